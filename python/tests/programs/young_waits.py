"""Calls wait at a young server until its warning is in the log, and are then ended from outside."""

import asyncio
import ctypes
import logging
import os
import signal
import sys
import threading
import time

from redismutex import Lock, RedisMutex, aio

url, runtime = sys.argv[1:]
records = []
logging.getLogger("redismutex").addFilter(records.append)


def has_warned():
    return any("has just started" in record.getMessage() for record in records)


def calls(mutex_class, lock_class):
    mutex = mutex_class(url, expiry=60, block_time=0.1)
    return [
        lambda: mutex.try_acquire("try"),
        lambda: mutex.acquire("wait"),
        lambda: mutex.acquire("no wait", blocking=False),
        lambda: mutex.acquire_all(["a", "b"]),
        lambda: mutex.once("once", 3600),
        lambda: lock_class(url, "lock", 60).acquire(blocking=False),
    ]


class TimeLimit(BaseException):
    pass


ended = []


def until_ended(call):
    try:
        call()
    except (TimeLimit, KeyboardInterrupt):
        ended.append(call)


def await_warning(sleep=time.sleep):
    while not has_warned():
        sleep(0.05)


async def in_asyncio():
    tasks = [asyncio.ensure_future(call()) for call in calls(aio.RedisMutex, aio.Lock)]
    while not has_warned():
        await asyncio.sleep(0.05)
    assert all(task.cancel() for task in tasks)
    await asyncio.wait(tasks)


blocking_calls = calls(RedisMutex, Lock)
if runtime == "asyncio":
    asyncio.run(in_asyncio())
elif runtime == "main thread":
    signal.signal(signal.SIGINT, signal.default_int_handler)
    threading.Thread(target=lambda: (await_warning(), os.kill(os.getpid(), signal.SIGINT))).start()
    until_ended(blocking_calls[0])
    assert ended
elif runtime == "threads":
    threads = [threading.Thread(target=until_ended, args=[call]) for call in blocking_calls]
    for thread in threads:
        thread.start()
    await_warning()
    for thread in threads:
        # As the time limit of Dramatiq does.
        ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(thread.ident), ctypes.py_object(TimeLimit))
    for thread in threads:
        thread.join()
    assert len(ended) == len(threads)
else:
    green = __import__(runtime.split()[0])
    greenlets = [green.spawn(until_ended, call) for call in blocking_calls]
    await_warning(green.sleep)
    for one in greenlets:
        one.kill(TimeLimit)
    while len(ended) < len(greenlets):
        green.sleep(0.05)
print("done")
