"""Random sequences of calls give the same results on `Lock` as on redis-py's lock."""

from __future__ import annotations

import asyncio
import os
import uuid
from contextlib import suppress
from itertools import product
from typing import Any, Callable, NamedTuple, Optional

import pytest
import redis.asyncio
from hypothesis import HealthCheck, given, seed, settings
from hypothesis import strategies as st
from hypothesis.configuration import set_hypothesis_home_dir
from redis.exceptions import LockError

from redismutex import Lock, aio
from support.host import ROOT
from support.servers import Server
from support.waiting import LONG_LEASE, done, end_other_tasks

set_hypothesis_home_dir(ROOT / "target/hypothesis")
SEED = int(os.environ.get("REDISMUTEX_SEED", 0))
# Leases are compared in whole hours, so no stall changes a result. That also hides a listed
# difference: a lock without a `timeout` has a short lease instead of none.
HOUR = 3600


class Step(NamedTuple):
    #: Which of the two locks on the key acts.
    actor: int
    action: str
    arguments: dict[str, Any]


PLAIN = "locked owned acquire release reacquire enter exit take_token release_other delete_key replace_key"
CALLS: list[tuple[str, dict[str, Any]]] = [
    *((action, {}) for action in PLAIN.split()),
    *(("acquire", {"blocking": True, "blocking_timeout": wait}) for wait in (0, 0.005)),
    *(("acquire", {"token": token}) for token in ("worker", b"worker")),
    *(
        ("extend", {"additional_time": time, "replace_ttl": replaces})
        for time, replaces in product((0, HOUR, 3 * HOUR), (False, True))
    ),
]
STEPS = st.sampled_from([Step(actor, *call) for call in CALLS for actor in (0, 1)])


def is_listed_difference(step: Step, timeout: Optional[int]) -> bool:
    """An extension to no time, or with `timeout=0`; see the docstring of `Lock`."""
    if timeout == 0:
        return step.action in ("extend", "reacquire")
    return step.arguments == {"additional_time": 0, "replace_ttl": True}


class Side:
    """Two locks of one class on a key of their own."""

    def __init__(self, conn: redis.Redis, make_lock: Callable[[str], Any]) -> None:
        self.conn, self.key = conn, f"test:{uuid.uuid4()}"
        self.locks = make_lock(self.key), make_lock(self.key)
        self._tokens: set[bytes] = set()

    async def outcome(self, step: Step) -> object:
        try:
            return await done(self._perform(step))
        except LockError as error:
            return type(error)
        finally:
            self._tokens.update(lock.local.token for lock in self.locks if lock.local.token)

    def _perform(self, step: Step) -> object:
        lock, other = self.locks[step.actor], self.locks[1 - step.actor]
        is_async = hasattr(lock, "__aenter__")
        if step.action == "enter":
            return self._enter(lock, lock.__aenter__ if is_async else lock.__enter__)
        if step.action == "exit":
            return (lock.__aexit__ if is_async else lock.__exit__)(None, None, None)
        if step.action == "take_token":
            return setattr(lock.local, "token", other.local.token)
        if step.action == "release_other":
            return lock.do_release(other.local.token or b"unknown")
        if step.action == "delete_key":
            return self.conn.delete(self.key)
        if step.action == "replace_key":
            return self.conn.set(self.key, "stranger", ex=5 * HOUR)
        return getattr(lock, step.action)(**step.arguments)

    async def _enter(self, lock: Any, enter: Callable[[], object]) -> bool:
        return await done(enter()) is lock

    def state(self) -> object:
        """The hours of the lease, and for each lock whether it has a token and whether that counts."""
        value, tokens = self.conn.get(self.key), [lock.local.token for lock in self.locks]
        hours = None if value is None else round(self.conn.ttl(self.key) / HOUR)
        return hours, [None if token is None else token == value for token in tokens]

    async def end(self) -> None:
        """Stops the renewals, which would otherwise go on during later tests."""
        for lock, token in product(self.locks, self._tokens):
            with suppress(LockError):
                await done(lock.do_release(token))


@pytest.mark.parametrize("is_async", [False, True])
@seed(SEED)
# Both limits on time would fail on a busy machine, and the fixtures keep no state of an example.
@settings(
    max_examples=25,
    database=None,
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow, HealthCheck.function_scoped_fixture],
)
@given(
    steps=st.lists(STEPS, min_size=30, max_size=60),
    # Most calls do something only with a `timeout`.
    timeout=st.sampled_from([2 * HOUR, 4 * HOUR, None, 0]),
    raises=st.booleans(),
)
def test_lock_does_what_the_lock_of_redis_py_does(
    server: Server,
    conn: redis.Redis,
    transport: str,
    is_async: bool,
    steps: list[Step],
    timeout: Optional[int],
    raises: bool,
) -> None:
    common = {"timeout": timeout, "sleep": 0.001, "blocking": False, "raise_on_release_error": raises}

    async def compare(client: Any, kind: Any) -> None:
        ours = Side(conn, lambda key: kind(client, key, **common, transport=transport, expiry=LONG_LEASE))
        theirs = Side(conn, lambda key: client.lock(key, **common))
        try:
            for step in steps:
                if not is_listed_difference(step, timeout):
                    assert await ours.outcome(step) == await theirs.outcome(step), step
                    assert ours.state() == theirs.state(), step
        finally:
            await ours.end()
            await end_other_tasks()

    async def compare_in_asyncio() -> None:
        async with redis.asyncio.from_url(server.url) as client:
            await compare(client, aio.Lock)

    asyncio.run(compare_in_asyncio() if is_async else compare(conn, Lock))
