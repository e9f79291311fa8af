"""The habits of `Lock`, which come from redis-py's lock and `threading.Lock`."""

from __future__ import annotations

from habits.cell import AWAIT_IT, KEEP_THE_GUARD, NOT_ASKED, Cell, in_coroutine
from habits.preludes import REDIS


def of_lock(name: str, settings: str) -> list[Cell]:
    def cell(habit: str, program: str, remedy: str | None = None) -> Cell:
        return Cell(f"{name}: {habit}", program, remedy, setup=REDIS)

    lock = f"Lock(client, KEY, {settings})"
    async_lock = f"aio.Lock(aclient, KEY, {settings})"
    return [
        cell("with", f"with {lock}: work()"),
        cell("if call", f"lock = {lock}\nif lock.acquire(blocking=False): work()"),
        cell("temporary", f"{lock}.acquire()\ngc.collect()\nwork()"),
        cell("aio, with", in_coroutine(f"async with {async_lock}: await awork()")),
        cell("aio, temporary", in_coroutine(f"await {async_lock}.acquire()\ngc.collect()\nawait awork()")),
        cell("aio, no await", in_coroutine(f"if {async_lock}.acquire(): await awork()"), AWAIT_IT),
    ]


CELLS = [
    Cell("Lock: never acquired", "if Lock(client, KEY): work()", KEEP_THE_GUARD, limit=NOT_ASKED, setup=REDIS),
    Cell("Lock: with acquire()", "with Lock(client, KEY).acquire(): work()", KEEP_THE_GUARD, setup=REDIS),
]
