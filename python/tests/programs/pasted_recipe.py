"""Replaces redis-py's lock classes without `patch_redis_py`."""

import re

import redis.asyncio
import redismutex.aio

SETTINGS = {"longest_lease": 15}


def switch(ours, *modules):
    plain = modules[0].Lock

    class Lock(ours):
        def __new__(cls, redis, *args, **kwargs):
            if hasattr(redis, "execute"):  # a pipeline
                return plain(redis, *args, **kwargs)
            return super().__new__(cls)

        def __init__(self, redis, name, *args, **kwargs):
            # kombu and dogpile.cache carry on without their locks.
            if not re.search("unacked_mutex$|^_lock", str(name)):
                kwargs.setdefault("on_pause", "raise")
            super().__init__(redis, name, *args, **{**SETTINGS, **kwargs})

    for module in modules:
        module.Lock = Lock


switch(redismutex.Lock, redis.lock, redis.client, redis.cluster)
switch(redismutex.aio.Lock, redis.asyncio.lock, redis.asyncio.client, redis.asyncio.cluster)
