"""The habits of a call that returns a guard, in blocking code and in asyncio."""

from __future__ import annotations

from habits.cell import AWAIT_IT, KEEP_THE_GUARD, Cell, fill, in_coroutine

# `_cells` fills in the capitals, apart from KEY.
WITH_BLOCK = "WITH BLOCK: WORK"
KEPT = "held = CALL\nWORK\nAWAIT held.release()"
BARE_CALL = "CALL\nWORK"

HABITS = {
    "with": WITH_BLOCK,
    "kept, then released": KEPT,
    "if call": "if CALL:\n    WORK",
    "if not call": "if not CALL:\n    sys.exit()\nWORK",
    "if call is not None": "if CALL is not None:\n    WORK",
    "bare call": BARE_CALL,
    "helper returns it to an if": "DEF take():\n    return CALL\nif AWAIT take():\n    WORK",
    "helper keeps it in a local": (
        "DEF take():\n    held = CALL\n    return held is not None\nif AWAIT take():\n    WORK"
    ),
    "reassigned in a loop": "for key in KEY, KEY + 'next':\n    held = EACH\nWORK",
}
ASYNCIO_HABITS = {
    "no await": "if UNAWAITED:\n    WORK",
    "no async before with": "with UNAWAITED:\n    WORK",
}
KEPT_MUTEX_HABITS = {"bare call, release on the mutex": "CALL\ntry: WORK\nfinally: AWAIT mutex.release()"}
TEMPORARY_MUTEX_HABITS = {"temporary mutex, with": WITH_BLOCK, "temporary mutex, bare call": BARE_CALL}


def of_method(name: str, call: str, settings: str = "", *, needs_await: bool = False) -> list[Cell]:
    """The cells of `mutex.{call}`. With `needs_await`, asyncio's block is `async with await`."""
    arguments = ", ".join(filter(None, ["URL", settings, "**PATIENT"]))
    cells = []
    for api, constructor in [("sync", "RedisMutex"), ("aio", "aio.RedisMutex")]:
        is_async = api == "aio"
        habits = HABITS | KEPT_MUTEX_HABITS | (ASYNCIO_HABITS if is_async else {})
        if "handed_over()" in call:
            # That token fits only one key.
            del habits["reassigned in a loop"]
        setup = f"mutex = {constructor}({arguments}, renew=True)"
        temporary = f"{constructor}({arguments}).{call}"
        cells += _cells(f"{api}.{name}", f"mutex.{call}", habits, setup, is_async, needs_await)
        cells += _cells(f"{api}.{name}", temporary, TEMPORARY_MUTEX_HABITS, "", is_async, needs_await)
    return cells


def of_function(name: str, call: str, setup: str, *, is_async: bool = False) -> list[Cell]:
    habits = HABITS | (ASYNCIO_HABITS if is_async else {})
    return _cells(name, call, habits, setup, is_async, needs_await=False)


def _cells(
    name: str, call: str, habits: dict[str, str], setup: str, is_async: bool, needs_await: bool
) -> list[Cell]:
    awaited = f"await {call}" if is_async else call
    words = {
        "CALL": awaited,
        "UNAWAITED": call,
        "EACH": awaited.replace("KEY", "key"),
        "BLOCK": awaited if needs_await else call,
        "AWAIT ": "await " if is_async else "",
        "WITH": "async with" if is_async else "with",
        "DEF": "async def" if is_async else "def",
        "WORK": "await awork()" if is_async else "work()",
    }
    cells = []
    for habit, template in habits.items():
        program = fill(in_coroutine(template) if is_async else template, words)
        cells.append(Cell(f"{name}: {habit}", program, _remedy(template), setup=setup))
    return cells


def _remedy(template: str) -> str | None:
    if template in (WITH_BLOCK, KEPT):
        return None
    return AWAIT_IT if "UNAWAITED" in template else KEEP_THE_GUARD
