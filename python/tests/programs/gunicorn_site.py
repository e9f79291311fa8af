"""A WSGI application, served as `web`, that works or blocks gevent's hub under a lock."""

import json
import os
import time
import redis
from gevent.monkey import get_original
from redismutex import RedisMutex

from web import PATIENCE, SHORT_LEASE


# A server that takes no part in the failover.
witness = redis.from_url(os.environ["WITNESS"])
settings = {"renew": True, "expiry": SHORT_LEASE, "longest_lease": SHORT_LEASE, "block_time": PATIENCE}
mutex = RedisMutex(os.environ["LOCKS"], **settings)
# With --preload, the master connects before it forks and before any patch.
with mutex.acquire("work"):
    pass


def work():
    with mutex.acquire("work") as guard:
        inside = witness.incr("inside")
        witness.rpush("fences", guard.fence)
        time.sleep(0.005)
        witness.decr("inside")
    return inside


def block():
    name = f"block:{os.getpid()}"
    with mutex.acquire(name) as guard:
        witness.rpush("blocked", name)
        get_original("time", "sleep")(3 * SHORT_LEASE)
        is_kept = guard.is_valid() and mutex.holder(name).value == guard.value
    return is_kept and work()


def application(environ, start_response):
    result = {"/": int, "/work": work, "/block": block}[environ["PATH_INFO"]]()
    start_response("200 OK", [("Content-Type", "application/json")])
    return [json.dumps([os.getpid(), mutex.transport, result]).encode()]
