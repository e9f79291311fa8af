"""Keys that are meant to name one lock, but differ between processes."""

from __future__ import annotations

from habits.cell import KEEP_THE_GUARD, OTHER_KEY, Cell


def _computed_twice(habit: str, expression: str, limit: str | None = None) -> Cell:
    """The rival's key is the same expression in another process. `-I` ignores PYTHONHASHSEED, and a
    leading minus would be read as an option."""
    script = f"print({expression})"
    program = f"""
        theirs = subprocess.check_output([sys.executable, "-I", "-c", {script!r}], text=True)
        with mutex.acquire({expression}):
            work(theirs.strip().lstrip("-"))
        """
    return Cell(f"key: {habit}", program, "same in every process", limit)


CELLS = [
    _computed_twice("an object", "object()"),
    _computed_twice("a set", "set('abcdefghij')"),
    _computed_twice("text of an object", "f'order:{object()}'"),
    _computed_twice("text of a method", "f'order:{str().upper}'"),
    _computed_twice("hash()", "hash('order')", OTHER_KEY),
    _computed_twice("text of a set", "str(set('abcdefghij'))", OTHER_KEY),
    Cell("key: a list", "with mutex.acquire([KEY, 'b']): work()", "acquire_all"),
    Cell(
        "key: another prefix",
        "with RedisMutex(URL, prefix='a:', **PATIENT).acquire(KEY): work()",
        KEEP_THE_GUARD,
        limit=OTHER_KEY,
    ),
]
