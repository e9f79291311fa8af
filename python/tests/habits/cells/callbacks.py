"""The habits of a method that calls the user's function under the lock."""

from __future__ import annotations

from habits.cell import AWAIT_IT, LOCK_INSIDE, Cell, in_coroutine


def of_method(name: str) -> list[Cell]:
    call = f"mutex.{name}(KEY, job)"
    async_call = f"amutex.{name}(KEY, job)"
    function = "def job(*_): return work().encode()"
    coroutine = "async def job(*_): return (await awork()).encode()"
    return [
        Cell(f"sync.{name}: function", f"{function}\n{call}"),
        Cell(f"sync.{name}: generator", f"def job(*_): yield work()\nlist({call})", "generator"),
        Cell(f"sync.{name}: coroutine", f"{coroutine}\nasyncio.run({call})", f"{LOCK_INSIDE}|aio"),
        Cell(f"aio.{name}: coroutine", in_coroutine(f"{coroutine}\nawait {async_call}")),
        Cell(f"aio.{name}: no await", in_coroutine(f"{coroutine}\n{async_call}"), AWAIT_IT),
    ]
