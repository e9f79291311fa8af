"""Exits while a daemon thread is stalled in the given function."""

import asyncio
import os
import sys
import threading
import time
import redis
import redismutex.aio

url, key, transport, work, function = sys.argv[1:]
mutex = redismutex.RedisMutex(redis.from_url(url), transport=transport)


def block():
    with mutex.acquire(key):
        pass


def drop():
    mutex.acquire(key)


def busy():
    redis.from_url(url).set(key, "other")
    mutex.acquire(key, block_time=0)


def standby():
    class Stop(threading.Event):
        def is_set(self):
            return conn.keys(f"*{key}*") != [key.encode()] and queued()

    def queued():
        pass

    conn = redis.from_url(url)
    conn.set(key, "other")
    mutex.lead(key, print, Stop())


def event_loop():
    class Future(asyncio.Future):
        def set_result(self, result):
            super().set_result(result)

    loop = asyncio.new_event_loop()
    loop.create_future = Future
    loop.run_until_complete(redismutex.aio.RedisMutex(url).locked(key))


def stall(frame, event, _):
    code = frame.f_code
    if event == "call" and f"{code.co_filename}:{code.co_name}".endswith(function):
        stalled.set()
        while True:
            time.sleep(0.01)


class SlowExit:
    # Gives the thread time to ask for the GIL during finalization.
    def __del__(self, sleep=time.sleep, write=os.write, is_finalizing=sys.is_finalizing):
        sleep(0.2)
        write(1, b"%r" % is_finalizing())


stalled = threading.Event()
threading.Thread(target=lambda: (sys.setprofile(stall), globals()[work]()), daemon=True).start()
stalled.wait()
sys.modules["slow_exit"] = SlowExit()
