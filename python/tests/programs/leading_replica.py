"""Leads and repeats a job, and notes both in a log that it shares with other processes."""

import asyncio
import os
import signal
import sys
import threading
import time
import redis
import redis.asyncio
import redismutex

url, log, face, transport, lease = sys.argv[1:]
log = os.open(log, os.O_WRONLY | os.O_APPEND)
settings = {"transport": transport, "expiry": float(lease), "delay": 0.1}
if transport == "native":
    settings["longest_lease"] = float(lease)


def note(kind, name, at):
    os.write(log, f"{kind} {os.getpid()} {name} {at}\n".encode())


def is_leading(guard):
    # A guard that is valid now was valid at the earlier reading, too.
    at = time.clock_gettime(time.CLOCK_MONOTONIC)
    if guard.is_valid():
        note("lead", guard.value, at)
        return True
    return None


def threads():
    mutex = redismutex.RedisMutex(url if transport == "native" else redis.from_url(url), **settings)

    def job():
        for turn in mutex.repeat("job", 0.25):
            try:
                with turn:
                    note("run", turn.due.timestamp(), time.clock_gettime(time.CLOCK_MONOTONIC))
            except redismutex.MutexError:
                pass

    def work(guard):
        while is_leading(guard):
            time.sleep(0.02)

    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    threading.Thread(target=job, daemon=True).start()
    mutex.lead("leader", work)


async def tasks():
    mutex = redismutex.aio.RedisMutex(url if transport == "native" else redis.asyncio.from_url(url), **settings)

    async def job():
        async for turn in mutex.repeat("job", 0.25):
            try:
                async with turn:
                    note("run", turn.due.timestamp(), time.clock_gettime(time.CLOCK_MONOTONIC))
            except redismutex.MutexError:
                pass

    async def work(guard):
        while True:
            is_leading(guard)
            await asyncio.sleep(0.02)

    _repeating, leading = asyncio.create_task(job()), asyncio.create_task(mutex.lead("leader", work))
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, leading.cancel)
    await asyncio.wait({leading})


threads() if face == "threads" else asyncio.run(tasks())
