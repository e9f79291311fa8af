"""The habits of a decorator."""

from __future__ import annotations

from habits.cell import (
    KEEP_THE_GUARD,
    LATER_WORK,
    LOCK_INSIDE,
    NOT_ASKED,
    Cell,
    fill,
)

# OURS is the decorator with its arguments, and BARE is its name alone.
SOUND_HABITS = {
    "function": "@OURS\ndef job(): work(LOCK_KEY)\njob()",
    "coroutine": "@OURS\nasync def job(): await awork(LOCK_KEY)\nasyncio.run(job())",
    "below classmethod": "class A:\n    @classmethod\n    @OURS\n    def job(cls): work(LOCK_KEY)\nA.job()",
}
RISKY_HABITS = {
    "no parentheses": "@BARE\ndef job(order): work(LOCK_KEY)\njob(7)",
    "as a block": "with OURS: work(LOCK_KEY)",
    "generator": "@OURS\ndef job(): yield work(LOCK_KEY)\nlist(job())",
    "returns a coroutine": "@OURS\ndef job(): return awork(LOCK_KEY)\nasyncio.run(job())",
    "above classmethod": "class A:\n    @OURS\n    @classmethod\n    def job(cls): work(LOCK_KEY)\nA.job()",
    "above contextmanager": "@OURS\n@contextlib.contextmanager\ndef held(): yield\nwith held(): work(LOCK_KEY)",
    "below contextmanager": "@contextlib.contextmanager\n@OURS\ndef held(): yield\nwith held(): work(LOCK_KEY)",
}


def of_decorator(
    name: str, arguments: str, setup: str = "", lock_key: str = "KEY", variant: str = ""
) -> list[Cell]:
    words = {"OURS": f"{name}({arguments}, **PATIENT)", "BARE": name, "LOCK_KEY": lock_key}
    return [
        Cell(f"@{name}{variant}: {habit}", fill(template, words), remedy, setup=setup)
        for habits, remedy in [(SOUND_HABITS, None), (RISKY_HABITS, f"{LOCK_INSIDE}|parenthes")]
        for habit, template in habits.items()
    ]


CELLS = [
    Cell(
        "decorator: on a class",
        """
        @locked
        class Command:
            def handle(self):
                work()
        Command().handle()
        """,
        "method",
        limit="looks like a lock for the constructor",
    ),
    Cell(
        "decorator: method is overridden",
        """
        class A:
            @locked
            def job(self):
                pass
        class B(A):
            def job(self):
                work()
        B().job()
        """,
        KEEP_THE_GUARD,
        limit=NOT_ASKED,
    ),
    Cell(
        "decorator: returns map",
        """
        @locked
        def job():
            return map(work, [KEY])
        list(job())
        """,
        LOCK_INSIDE,
    ),
    Cell(
        "decorator: returns enumerate of a generator",
        """
        @locked
        def job():
            return enumerate(work() for _ in [1])
        list(job())
        """,
        LOCK_INSIDE,
        limit=LATER_WORK,
    ),
    Cell(
        "decorator: starts a task",
        """
        async def main():
            tasks = []
            @locked
            async def job():
                tasks.append(asyncio.create_task(awork()))
            await job()
            await tasks[0]
        asyncio.run(main())
        """,
        LOCK_INSIDE,
        limit=LATER_WORK,
    ),
]
