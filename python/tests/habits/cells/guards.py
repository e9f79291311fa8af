"""Further habits with guards, each tried on one call."""

from __future__ import annotations

from habits.cell import (
    KEEP_THE_GUARD,
    LATER_WORK,
    NOT_ASKED,
    Cell,
)
from habits.preludes import REDIS

CELLS = [
    Cell(
        "guard: with None",
        """
        handed_over()
        with mutex.try_acquire(KEY):
            work()
        """,
        KEEP_THE_GUARD,
    ),
    Cell(
        "guard: with Done",
        """
        mutex.once(KEY, 10**7).finish()
        with mutex.once(KEY, 10**7):
            work()
        """,
        KEEP_THE_GUARD,
    ),
    Cell(
        "guard: None is not checked",
        """
        other = mutex.acquire(KEY)
        held = mutex.try_acquire(KEY)
        other.release()
        work()
        """,
        KEEP_THE_GUARD,
        limit=NOT_ASKED,
    ),
    Cell(
        "guard: with the mutex itself",
        """
        with mutex:
            work()
        """,
        KEEP_THE_GUARD,
    ),
    Cell(
        "guard: with a and b",
        """
        with mutex.acquire(KEY) and mutex.acquire(KEY + "b"):
            work()
        """,
        KEEP_THE_GUARD,
    ),
    Cell(
        "guard: blocking=False",
        """
        if mutex.acquire(KEY, blocking=False):
            work()
        """,
        KEEP_THE_GUARD,
    ),
    Cell(
        "guard: polling",
        """
        while not mutex.try_acquire(KEY):
            time.sleep(1)
        work()
        """,
        KEEP_THE_GUARD,
    ),
    Cell("guard: call and work", "mutex.try_acquire(KEY) and work()", KEEP_THE_GUARD),
    Cell(
        "guard: condition on several lines",
        """
        if KEY and mutex.try_acquire(
            KEY,
        ):
            work()
        """,
        KEEP_THE_GUARD,
    ),
    Cell(
        "guard: bare call on several lines",
        """
        mutex.acquire(
            KEY,
            block_time=PATIENCE,
        )
        work()
        """,
        KEEP_THE_GUARD,
    ),
    Cell(
        "guard: only the token is kept",
        """
        token = mutex.acquire(KEY).value
        work()
        """,
        KEEP_THE_GUARD,
    ),
    Cell(
        "guard: all() of several",
        """
        if all(mutex.try_acquire(key) for key in [KEY, KEY + "b"]):
            work()
        """,
        KEEP_THE_GUARD,
    ),
    Cell(
        "guard: bare call of a helper",
        """
        def take():
            return mutex.acquire(KEY)
        take()
        work()
        """,
        KEEP_THE_GUARD,
    ),
    Cell(
        "guard: bare call in a contextmanager",
        """
        @contextlib.contextmanager
        def held():
            mutex.acquire(KEY)
            yield
        with held():
            work()
        """,
        KEEP_THE_GUARD,
    ),
    Cell(
        "guard: bare call in wait_for",
        """
        async def main():
            await asyncio.wait_for(amutex.acquire(KEY), PATIENCE)
            await awork()
        asyncio.run(main())
        """,
        KEEP_THE_GUARD,
    ),
    Cell(
        "guard: reentrant, if call",
        """
        if RedisMutex(URL, reentrant=True, **PATIENT).try_acquire(KEY):
            work()
        """,
        KEEP_THE_GUARD,
    ),
    Cell(
        "guard: semaphore, if call",
        """
        if mutex.try_acquire(KEY, limit=1):
            work()
        """,
        KEEP_THE_GUARD,
    ),
    Cell(
        "guard: client transport, if call",
        """
        mutex = RedisMutex(client, transport="client", **PATIENT)
        if mutex.try_acquire(KEY):
            work()
        """,
        KEEP_THE_GUARD,
        setup=REDIS,
    ),
    Cell(
        "guard: as a decorator",
        """
        @mutex.acquire(KEY)
        def job():
            work()
        job()
        """,
        KEEP_THE_GUARD,
    ),
    Cell(
        "guard: if not locked",
        """
        if not mutex.locked(KEY):
            work()
        """,
        KEEP_THE_GUARD,
        limit=NOT_ASKED,
    ),
    Cell(
        "guard: generator leaves the block",
        """
        with mutex.acquire(KEY):
            rows = (work() for _ in [1])
        list(rows)
        """,
        KEEP_THE_GUARD,
        limit=LATER_WORK,
    ),
    Cell(
        "guard: block outlasts the lease",
        """
        with RedisMutex(URL).acquire(KEY, expiry=1):
            time.sleep(1.2)
            work()
        """,
        "renew",
    ),
    Cell(
        "guard: kept for good, not renewed",
        """
        held = RedisMutex(URL).acquire(KEY, expiry=1)
        time.sleep(1.2)
        work()
        """,
        "renew",
        limit="looks like a lease that is meant to run out",
    ),
    Cell(
        "guard: repeat without with",
        """
        for turn in mutex.repeat(KEY, 3600):
            work()
            break
        """,
        KEEP_THE_GUARD,
    ),
]
