"""Source text for child processes: `PATCH` applies the monkey patches of gevent or eventlet, and
`SPAWN` defines `spawn` and `join` for each kind of concurrency."""

from __future__ import annotations

PATCH = {
    "gevent": "from gevent import monkey; monkey.patch_all()",
    "eventlet": """
import eventlet; eventlet.monkey_patch()
# redis-py 8 remembers from its import that there is select.poll, which eventlet takes away.
import redis._parsers.hiredis as parser; parser._HAS_POLL = False
""",
}
SPAWN = {
    "gevent": """
import gevent
spawn, join = gevent.spawn, lambda greenlets: gevent.joinall(greenlets, raise_error=True)
""",
    "eventlet": """
import eventlet
spawn, join = eventlet.spawn, lambda greenlets: [one.wait() for one in greenlets]
""",
    "threads": """
from concurrent.futures import ThreadPoolExecutor
spawn, join = ThreadPoolExecutor(10).submit, lambda futures: [one.result() for one in futures]
""",
    # As a coroutine calls code that blocks: in a thread, with a copy of its context.
    "asyncio": """
import asyncio, functools
async def all_of(calls):
    await asyncio.gather(*(asyncio.to_thread(call) for call in calls))
spawn, join = functools.partial, lambda calls: asyncio.run(all_of(calls))
""",
    "uvloop": """
import asyncio, functools, uvloop
async def all_of(calls):
    await asyncio.gather(*(asyncio.to_thread(call) for call in calls))
spawn, join = functools.partial, lambda calls: uvloop.run(all_of(calls))
""",
    "prefork": """
import os, traceback
def spawn(work, *args):
    child = os.fork()
    if child:
        return child
    try:
        work(*args)
        os._exit(0)
    except BaseException:
        traceback.print_exc()
        os._exit(1)
def join(children):
    assert [os.waitpid(child, 0)[1] for child in children] == [0] * len(children)
""",
}
