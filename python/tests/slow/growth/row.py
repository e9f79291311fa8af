"""One row of the table, in a process of its own: `python -m slow.growth.row API TRANSPORT CALL SCENE`.

It makes the call in rounds, and counts what is left after each. The first rounds fill the caches."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import itertools
import logging
import os
import sys
import time

import redis
import redis.asyncio

import redismutex
import redismutex.aio
from slow.growth import calls
from support.servers import Server
from support.waiting import PATIENCE, done, finish

CALLS_IN_A_ROUND = 150
WARM_UP_ROUNDS = 2
# A mutex keeps the last 1 000 locks that were left to expire.
ROUNDS_TO_FILL_STACK = 7
REST_SECONDS = 1
# How much more of each a round may leave: far less than one for each call.
SLACK = {"objects": 75, "connections": 2, "descriptors": 4, "threads": 2, "requests at rest": 10, "lasting keys": 2}
DENIED_SCENES = ("denied", "denied with a long lease")
FAILING_SCENES = ("busy", *DENIED_SCENES)
SETTING_SCENES = ("new timeout", "new database")
SCENES = ("new key", "new client", *SETTING_SCENES, *FAILING_SCENES)
# A release is repeated until its lease ends. One scene sees that end, and the other the back-off.
LEASES = {"denied": 1, "denied with a long lease": 3600}
# What the manual lets stay for each database of the native transport, and for each release that is
# still being repeated.
STATED_LIMITS = {"objects", "connections", "descriptors"}
# The release after each denied acquire is tried once in 30 s, which takes up to four requests.
BACKED_OFF_REQUESTS = (WARM_UP_ROUNDS + 1) * CALLS_IN_A_ROUND * 4 * REST_SECONDS // 30
DATABASES = 1000
NO_EXPIRY = -1


class Row:
    def __init__(self, server, api, transport, call, scene):
        self.server = server
        self.is_async = api == "asyncio"
        self.transport = transport
        self.call = getattr(calls, call)
        self.scene = scene
        self.fills_stack = self.call is calls.left_to_expire and scene == "new key"
        self.admin = server.admin()
        self.numbers = itertools.count()
        login = {}
        if scene in DENIED_SCENES:
            self.admin.execute_command("ACL", "SETUSER", "guest", "on", ">secret", "+@all", "&*", "~other:*")
            login = {"username": "guest", "password": "secret"}
        self.mutex = self.new_mutex(**login)

    def new_mutex(self, **changes):
        library = redis.asyncio if self.is_async else redis
        client = library.Redis(
            **{"host": self.server.host, "port": self.server.port, **self.server.timeouts, **changes}
        )
        make = redismutex.aio.RedisMutex if self.is_async else redismutex.RedisMutex
        expiry = LEASES.get(self.scene, 30)
        return make(client, block_time=0.01, expiry=expiry, transport=self.transport)

    async def call_once(self):
        number = next(self.numbers)
        key = f"key:{number}"
        if self.scene == "new key":
            await self.call(self.mutex, key)
        elif self.scene in FAILING_SCENES:
            await self.fail(key)
        else:
            changes = {
                "new client": {},
                "new timeout": {"socket_timeout": PATIENCE + number},
                "new database": {"db": number % DATABASES},
            }
            mutex = self.new_mutex(**changes[self.scene])
            await self.call(mutex, key)
            await done(mutex.redis.aclose() if self.is_async else mutex.redis.close())

    async def fail(self, key):
        if self.scene == "busy":
            self.admin.set(key, "another holder", ex=30)
        with contextlib.suppress(redismutex.MutexError, redis.RedisError):
            await self.call(self.mutex, key)

    async def rest(self):
        """Returns how many requests the server gets while the program makes no call."""

        def requests():
            # A request that the ACL refuses is not processed.
            stats = self.admin.info("stats")
            return stats["total_commands_processed"] + stats["total_error_replies"]

        before = requests()
        await done((asyncio.sleep if self.is_async else time.sleep)(REST_SECONDS))
        return requests() - before

    def lasting_keys(self):
        """The keys that would outlast what the manual says of this call."""
        limit = calls.HOURLY_RECORD_SECONDS if self.call is calls.once else calls.RECORD_SECONDS
        return sum(ttl == NO_EXPIRY or ttl > limit for ttl in map(self.admin.ttl, self.admin.keys()))

    async def count(self):
        requests = await self.rest()
        gc.collect()
        return {
            "objects": len(gc.get_objects()),
            "connections": self.admin.info("clients")["connected_clients"],
            "descriptors": len(os.listdir("/dev/fd")),
            "threads": len(os.listdir("/proc/self/task")),
            "requests at rest": requests,
            "lasting keys": self.lasting_keys(),
        }

    async def play_round(self):
        for _ in range(CALLS_IN_A_ROUND):
            await self.call_once()
        if self.fills_stack:
            # Only later calls drop the expired locks beyond the mutex's bound.
            await self.rest()
            for _ in range(CALLS_IN_A_ROUND):
                await calls.acquire_lock(self.mutex, "later")

    def has_stated_limit(self):
        keeps_mutexes = self.scene == "new database" and self.transport == "native"
        return keeps_mutexes or self.scene == "denied with a long lease"

    async def growth(self):
        """What the last round has left beyond its slack, once the background has had time to clean up."""
        for _ in range(WARM_UP_ROUNDS + (ROUNDS_TO_FILL_STACK if self.fills_stack else 0)):
            await self.play_round()
        before = await self.count()
        before["requests at rest"] = BACKED_OFF_REQUESTS if self.scene == "denied with a long lease" else 0
        await self.play_round()
        judged = SLACK.keys() - STATED_LIMITS if self.has_stated_limit() else SLACK.keys()
        until = time.monotonic() + PATIENCE
        while True:
            after = await self.count()
            grown = {
                name: after[name] - before[name] for name in judged if after[name] - before[name] > SLACK[name]
            }
            if not grown or time.monotonic() > until:
                return grown


def main():
    logging.disable()
    server = Server("--databases", str(DATABASES))
    try:
        row = Row(server, *sys.argv[1:])
        grown = (asyncio.run if row.is_async else finish)(row.growth())
    finally:
        server.end()
    print(", ".join(f"{amount} more {name}" for name, amount in sorted(grown.items())), file=sys.stderr)
    return 1 if grown else 0


if __name__ == "__main__":
    sys.exit(main())
