"""Exits while a guard is alive."""

import sys
import threading
import time
import asyncio
import redis
from redismutex import RedisMutex, aio

from __main__ import PATIENT

port, key, how = int(sys.argv[1]), sys.argv[2], sys.argv[3]
conn = redis.StrictRedis(host="127.0.0.1", port=port, db=1)
mutex = RedisMutex(conn, renew=True, **PATIENT)
if how == "held":
    guard = mutex.acquire(key)
    mutex.acquire_lock(key + "2")
elif how == "client":
    guard = RedisMutex(conn, transport="client", renew=True, **PATIENT).acquire(key)
elif how == "client held":
    plain = RedisMutex(conn, transport="client", **PATIENT)
    plain.acquire_lock(key)
elif how == "waiting":
    guard = mutex.acquire(key)
    threading.Thread(target=mutex.acquire, args=(key,), daemon=True).start()
    time.sleep(0.2)
elif how == "asyncio":

    async def main():
        global guard
        guard = await aio.RedisMutex(conn, renew=True, **PATIENT).acquire(key)
        asyncio.ensure_future(guard.lost.wait())  # noqa: RUF006 (the task is abandoned)
        await asyncio.sleep(0.1)

    asyncio.run(main())
elif how == "exit":
    guard = mutex.acquire(key)
    sys.exit(0)
