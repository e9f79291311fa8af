"""The interfaces of the contract. Each takes the lock `key`, awaits `body(held)`, and releases.

They are coroutines so that one text serves threads and asyncio. With threads they never suspend.
"""

import asyncio
import subprocess
import threading
from functools import partial
from types import SimpleNamespace
from typing import Any, NamedTuple, Optional

import redismutex
from support.processes import run_program
from support.waiting import LONG_LEASE, PATIENCE, done, finish


class Busy(Exception):
    """Stands for the results by which an interface says that the lock is busy."""


class Caller(NamedTuple):
    #: The module `redismutex` or `redismutex.aio`, or `None` for the command line.
    api: Any
    server: Any
    settings: dict
    #: Collects the mutexes, if the connection to a URL is to outlive each call.
    kept: Optional[list] = None
    #: `None` leaves the lease to the URL.
    expiry: Optional[float] = LONG_LEASE
    #: Whether a `with` block ends the lock, instead of an explicit release.
    uses_block: bool = False

    def lease(self):
        return {} if self.expiry is None else {"expiry": self.expiry}

    def with_settings(self, **settings):
        return self._replace(settings={**settings, **self.settings})

    def options(self, wait, **more):
        waiting = {"block_time": wait, "delay": 0.1} if wait else {"blocking": False, "block_time": 0}
        return {**self.lease(), **waiting, **more, **self.settings}

    def mutex(self, wait, **more):
        mutex = self.api.RedisMutex(self.server, **self.options(wait, **more))
        if self.kept is not None:
            self.kept.append(mutex)
        return mutex

    def callback(self, function):
        return (lambda *args: finish(function(*args))) if self.api is redismutex else function

    async def work_and_end(self, block, work, release):
        if self.uses_block:
            await within(block, work)
        else:
            await work()
            await done(release())

    def command(self, *words):
        if len(self.server) == 1:
            return ["env", f"REDISMUTEX_URL={self.server[0]}", "redismutex", *map(str, words)]
        return ["redismutex", *map(str, words), *(f"--url={url}" for url in self.server)]


async def within(block, work):
    if hasattr(block, "__aenter__"):
        async with block:
            return await work()
    with block:
        return await work()


async def acquire(caller, key, wait, body, **settings):
    guard = await done(caller.mutex(wait, **settings).acquire(key))
    await caller.work_and_end(guard, partial(body, guard), guard.release)


async def acquire_lock(caller, key, wait, body):
    mutex = caller.mutex(wait)
    if caller.uses_block:
        await within(mutex.acquire_lock(key), partial(body, mutex))
        return
    await done(mutex.acquire_lock(key))
    await body(mutex)
    await done(mutex.release_lock())


async def decorator(caller, key, wait, body, **settings):
    async def work():
        await body(None)

    decorate = redismutex.with_redismutex(caller.server, key, **caller.options(wait, **settings))
    await done(decorate(caller.callback(work))())


async def lock(caller, key, wait, body, timeout=None):
    lease = {"timeout": timeout} if timeout else caller.lease()
    lock = caller.api.Lock(caller.server, key, **lease, **caller.settings)
    if caller.uses_block:
        lock.blocking_timeout = wait
        await within(lock, partial(body, None))
        return
    if not await done(lock.acquire(blocking=wait > 0, blocking_timeout=wait)):
        raise Busy
    assert await done(lock.owned()) and await done(lock.locked())
    assert not lock.timeout or await done(lock.reacquire())
    extend = partial(lock.extend, replace_ttl=True)
    await body(SimpleNamespace(value=lock.local.token.decode(), fence=lock.fence, extend=extend))
    await done(lock.release())


async def reentrant(caller, key, wait, body):
    await acquire(caller, key, wait, lambda _: acquire(caller, key, 0, body, reentrant=True), reentrant=True)


async def acquire_all(caller, key, wait, body):
    guards = await done(caller.mutex(wait).acquire_all([f"{key}:other", key]))
    held = SimpleNamespace(
        value=guards.values[key], fence=guards.fences[key], extend=guards.extend, refund=guards.refund
    )
    await caller.work_and_end(guards, partial(body, held), guards.release)


async def single_flight(caller, key, wait, body, **settings):
    async def compute():
        await body(None)
        return b"result"

    assert await done(caller.mutex(wait, **settings).get_or_compute(key, caller.callback(compute))) == b"result"


async def once(caller, key, wait, body):
    turn = await done(caller.mutex(wait).once(key, 3600))
    await caller.work_and_end(turn, partial(body, turn), turn.finish)


async def lead(caller, key, wait, body):
    async def work(guard):
        await body(guard)
        return True

    if caller.api is redismutex:
        stop = threading.Event()
        (timer := threading.Timer(wait, stop.set)).start()
        try:
            if not caller.mutex(wait).lead(key, caller.callback(work), stop):
                raise Busy
        finally:
            timer.cancel()
    else:
        try:
            await asyncio.wait_for(caller.mutex(wait).lead(key, work), wait)
        except asyncio.TimeoutError:
            raise Busy from None


JOB = 'echo "$REDISMUTEX_VALUE,$REDISMUTEX_FENCE"; read _'
ERRORS = {
    1: Busy,
    69: redismutex.MutexUnavailableError,
    79: redismutex.LockLost,
    **dict.fromkeys((2, 70), redismutex.MutexConfigError),
}


def check_exit(code, message):
    if code:
        raise ERRORS.get(code, AssertionError)(f"exit {code}: {message}")


async def command(caller, key, wait, body, words, releases=False):
    flags = [f"--{name.replace('_', '-')}={value}" for name, value in {**caller.lease(), **caller.settings}.items()]
    line = [*caller.command(*words.split(), "--wait", wait, *flags), key]
    script = ["sh", "-c", f'eval "$("$@")" || exit; {JOB}', "sh"]
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    line = [*script, *line] if words == "hold" else [*line, "-c", JOB]
    with subprocess.Popen(line, text=True, **pipes) as job:  # noqa: ASYNC220 (no event loop runs)
        if said := job.stdout.readline().strip():
            value, fence = said.split(",")
            await body(SimpleNamespace(value=value, fence=int(fence) if fence else None))
            if releases:
                ran = run_program(caller.command("release", key, "--value", value))
                check_exit(ran.returncode, ran.stderr)
                await wait_until_free(caller, key, PATIENCE)
        _, message = job.communicate("\n", PATIENCE)
    check_exit(job.returncode, message)


async def wait_until_free(caller, key, wait, body=None):
    ran = run_program(caller.command("wait", key, "--wait", wait), 2 * PATIENCE)
    check_exit(ran.returncode, ran.stderr)
    if body:
        await command(caller, key, PATIENCE, body, "run")


# The values of `Interface.in_outage`, for a call that may wait for its lock.
WAITS = "waits for the server"
FAILS = "fails without waiting"
RUNS = "runs without its lock"


class Interface(NamedTuple):
    hold: Any
    #: Its column in the table of docs/reference/platforms.md.
    feature: str = "locks"
    #: The flows for which it has no method or option.
    lacks: str = ""
    in_outage: str = WAITS


PYTHON = {
    "acquire": Interface(acquire),
    "acquire_lock": Interface(acquire_lock),
    "decorator": Interface(decorator, lacks="lease refund"),
    "Lock": Interface(lock, lacks="lease refund", in_outage=FAILS),
    "Lock with timeout": Interface(partial(lock, timeout=2 * LONG_LEASE), lacks="refund", in_outage=FAILS),
    "re-entrant": Interface(reentrant, lacks="refund"),
    "semaphore": Interface(partial(acquire, limit=2), "shares"),
    "read lock": Interface(partial(acquire, shared=True), "shares"),
    "rate": Interface(partial(acquire, limit=2, min_hold=0.2), "shares"),
    "acquire_all": Interface(acquire_all),
    "single flight": Interface(single_flight, "single flight", lacks="lease refund min_hold"),
    "once": Interface(once, "once", in_outage=FAILS),
    "lead": Interface(lead, lacks="busy_at_once"),
    '"run"': Interface(partial(decorator, on_unavailable="run"), lacks="lease refund", in_outage=RUNS),
    '"compute"': Interface(
        partial(single_flight, on_unavailable="compute"),
        "single flight",
        lacks="lease refund min_hold",
        in_outage=RUNS,
    ),
}
COMMANDS = {
    "run": Interface(partial(command, words="run"), lacks="lease refund"),
    "run --limit": Interface(partial(command, words="run --limit 2"), "shares", lacks="lease refund"),
    "once": Interface(partial(command, words="once --every 1h"), "once", lacks="lease refund"),
    "hold": Interface(partial(command, words="hold"), lacks="lease refund min_hold"),
    "release": Interface(partial(command, words="hold", releases=True), lacks="lease refund min_hold"),
    "wait": Interface(wait_until_free, lacks="lease refund min_hold", in_outage=FAILS),
}
