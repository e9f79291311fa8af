"""Correct programs. None may fail, even where warnings are errors, or log unless it has a limit."""

from __future__ import annotations

from habits.cell import (
    Cell,
    Launcher,
)
from habits.preludes import CELERY

COLLECTED = "leaves its release to garbage collection"
DISCARDED = "looks like a discarded guard"


def _each_launcher(
    name: str, program: str, limit: str | None = None, setup: str = "", is_held_at_exit: bool = False
) -> list[Cell]:
    limits = {
        Launcher.PYTHON: limit,
        Launcher.STRICT_PYTHON: limit,
        # Under pytest, a program's globals are collected before the interpreter exits.
        Launcher.PYTEST: COLLECTED if is_held_at_exit else limit,
    }
    return [
        Cell(
            f"correct: {name} ({launcher.value})",
            program,
            limit=limits[launcher],
            setup=setup,
            launcher=launcher,
            is_correct=True,
        )
        for launcher in limits
    ]


CELLS = [
    *_each_launcher(
        "with",
        """
        with mutex.acquire(KEY):
            work()
        assert is_free()
        """,
    ),
    *_each_launcher(
        "tested, then with",
        """
        if held := mutex.try_acquire(KEY):
            with held:
                work()
        """,
    ),
    *_each_launcher(
        "rate limit",
        """
        limiter = RedisMutex(URL, limit=1, min_hold=LONG_LEASE, **PATIENT)
        if limiter.try_acquire(KEY):
            work()
        """,
    ),
    *_each_launcher(
        "rate limit in asyncio",
        """
        async def main():
            limiter = aio.RedisMutex(URL, min_hold=LONG_LEASE, **PATIENT)
            await limiter.acquire(KEY)
            await awork()
        asyncio.run(main())
        """,
    ),
    *_each_launcher(
        "leak",
        """
        mutex.acquire(KEY).leak()
        mutex.acquire_all([KEY + "a", KEY + "b"]).leak()
        work()
        """,
    ),
    *_each_launcher(
        "ended on one line",
        """
        mutex.acquire(KEY).release()
        mutex.acquire_all([KEY, KEY + "b"]).release()
        mutex.adopt(KEY, handed_over()).release()
        mutex.once(KEY, 60).finish()
        """,
    ),
    *_each_launcher(
        "ended on one line in asyncio",
        """
        async def main():
            await (await amutex.acquire(KEY)).release()
            await (await amutex.acquire_all([KEY, KEY + "b"])).release()
            (await amutex.acquire(KEY)).leak()
        asyncio.run(main())
        """,
    ),
    *_each_launcher(
        "dropped at return",
        """
        def job():
            held = mutex.acquire(KEY)
            work()
        job()
        assert is_free()
        """,
        limit=COLLECTED,
    ),
    *_each_launcher(
        "dropped after no time",
        """
        def job():
            held = mutex.acquire(KEY)
        job()
        job()
        assert is_free()
        """,
        limit=COLLECTED,
    ),
    *_each_launcher(
        "dropped by del",
        """
        held = mutex.acquire(KEY)
        work()
        del held
        assert is_free()
        """,
        limit=COLLECTED,
    ),
    *_each_launcher(
        "dropped by an exception",
        """
        def job():
            held = mutex.acquire(KEY)
            1 / 0
        with contextlib.suppress(ZeroDivisionError):
            job()
        assert is_free()
        """,
        limit=COLLECTED,
    ),
    *_each_launcher(
        "dropped in a cycle",
        """
        ring = [mutex.acquire(KEY)]
        ring.append(ring)
        del ring
        gc.collect()
        assert is_free()
        """,
        limit=COLLECTED,
    ),
    *_each_launcher(
        "dropped by the next round",
        """
        handed_over()
        for key in KEY + "a", KEY + "b", KEY:
            if held := mutex.try_acquire(key):
                work(key)
        """,
        limit=COLLECTED,
    ),
    *_each_launcher(
        "dropped by a round without a lock",
        """
        for key in KEY, None:
            held = mutex.acquire(key) if key else None
            if key:
                work()
        """,
        limit=COLLECTED,
    ),
    *_each_launcher(
        "dropped at a task's end",
        """
        async def main():
            held = await asyncio.wait_for(amutex.acquire(KEY), PATIENCE)
            await awork()
        asyncio.run(main())
        """,
        limit=COLLECTED,
    ),
    *_each_launcher(
        "passed to the work",
        """
        def job(held):
            work()
        job(mutex.acquire(KEY))
        assert is_free()
        """,
        limit=COLLECTED,
    ),
    *_each_launcher(
        "reentered",
        """
        again = RedisMutex(URL, reentrant=True, **PATIENT)
        for _ in 1, 2:
            held = again.acquire(KEY)
        again.acquire(KEY)
        work()
        """,
        is_held_at_exit=True,
    ),
    *_each_launcher(
        "ExitStack",
        """
        with contextlib.ExitStack() as stack:
            stack.enter_context(mutex.acquire(KEY))
            work()
        """,
    ),
    *_each_launcher(
        "acquire_lock",
        """
        mutex.acquire_lock(KEY)
        work()
        mutex.release_lock()
        """,
    ),
    *_each_launcher(
        "kept until exit",
        """
        held = mutex.acquire(KEY)
        work()
        """,
        is_held_at_exit=True,
    ),
    *_each_launcher(
        "fork",
        """
        # Python 3.12 warns of any fork beside a thread.
        warnings.filterwarnings("ignore", ".*multi-threaded")
        held = mutex.acquire(KEY)
        if not (child := os.fork()):
            del held
            os._exit(0)
        os.waitpid(child, 0)
        work()
        """,
        is_held_at_exit=True,
    ),
    *_each_launcher(
        "cancelled",
        """
        async def main():
            async def job():
                held = await amutex.acquire(KEY)
                await asyncio.sleep(60)
            for steps in range(40):
                task = asyncio.create_task(job())
                await asyncio.sleep(steps / 20000)
                task.cancel()
                await asyncio.gather(task, return_exceptions=True)
        asyncio.run(main())
        """,
        limit=COLLECTED,
    ),
    *_each_launcher(
        "threads",
        """
        def job(key):
            for step in range(100):
                held = mutex.try_acquire(f"{key}:{step}")
                if held:
                    time.sleep(0)
        threads = [threading.Thread(target=job, args=[f"{KEY}:{n}"]) for n in range(4)]
        for one in threads:
            one.start()
        for one in threads:
            one.join()
        """,
        limit=COLLECTED,
    ),
    *_each_launcher(
        "decorators",
        """
        locked(work)()
        once(URL, KEY + "a", every=60, **PATIENT)(lambda: 1)()
        single_flight(URL, KEY + "b", **PATIENT)(lambda: 1)()
        mutex.lead(KEY, lambda held: 1)
        """,
    ),
    *_each_launcher("a test that the lock is free", "assert mutex.try_acquire(KEY)", limit=DISCARDED),
    *_each_launcher(
        "waiting until the lock is free",
        """
        mutex.acquire(KEY)
        assert is_free()
        """,
        limit=DISCARDED,
    ),
    *_each_launcher(
        "task that calls super",
        """
        class Base(MutexTask):
            def __call__(self, *args):
                with site.app_context():
                    return super().__call__(*args)
        @app.task(name="job", shared=False, base=Base, mutex_key=KEY)
        def job():
            work()
        job.apply().get()
        """,
        setup=CELERY,
    ),
    *_each_launcher(
        "task's run() in a test",
        """
        app.conf.mutex_conn = None
        @app.task(base=MutexTask, shared=False)
        def add(a):
            return a + 1
        assert add.run(1) == 2
        """,
        setup=CELERY,
    ),
    *_each_launcher(
        "task that skips its lock in a test without a server",
        """
        handed_over()
        app.conf.mutex_conn = None
        class Base(MutexTask):
            def __call__(self, force):
                return self.run() if force else super().__call__()
        @app.task(name="job", shared=False, base=Base, mutex_key=KEY)
        def job():
            work()
        job.apply([True]).get()
        """,
        setup=CELERY,
    ),
]
