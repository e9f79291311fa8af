"""Drops guards while the server is stopped, and prints whether that was prompt."""

import asyncio
import gc
import os
import signal
import sys
import time
from redismutex import RedisMutex, aio

from __main__ import PATIENT

url, key, server, how = sys.argv[1], sys.argv[2], int(sys.argv[3]), sys.argv[4]


def dropping():
    os.kill(server, signal.SIGSTOP)
    return time.monotonic()


def drop(key):
    os.kill(server, signal.SIGCONT)
    if how == "asyncio":

        async def main():
            guard = await aio.RedisMutex(url, **PATIENT).acquire(key)
            begin = dropping()
            del guard
            return begin

        loop = asyncio.new_event_loop()
        begin = loop.run_until_complete(main())
        loop.close()
        del loop
        gc.collect()
    else:
        guard = RedisMutex(url, **PATIENT).acquire(key)
        begin = dropping()
        del guard
    return time.monotonic() - begin


# Keeps the imported modules out of the timed collection.
gc.freeze()
# A wait for the server would lengthen every drop, and a stall only one.
took = min(drop(f"{key}:{number}") for number in range(3))
if how != "ends":
    os.kill(server, signal.SIGCONT)
print(took < 0.2)
