"""Keys, decorated functions, errors and durations: regression tests for the bugs of 1.0.0."""

from __future__ import annotations

import asyncio
import inspect
import time
from datetime import timedelta
from typing import Any

import pytest
import redis

import redismutex
from redismutex import (
    BlockTimeExceedError,
    LockLost,
    MutexConfigError,
    MutexError,
    MutexLockError,
    MutexUnavailableError,
    MutexUnlockError,
    RedisMutex,
    with_redismutex,
)
from support.locks import has_lease, leftovers, requests
from support.waiting import LONG_LEASE, PATIENCE, PATIENT, eventually


@pytest.mark.parametrize("expiry", [59.5, timedelta(seconds=59, milliseconds=500)])
def test_times_may_be_fractions_and_timedeltas(
    conn: redis.StrictRedis, key: str, transport: str, expiry: Any
) -> None:
    mutex = RedisMutex(conn, expiry=expiry, block_time=timedelta(seconds=PATIENCE), transport=transport)
    assert mutex.expiry == expiry
    begin = time.monotonic()
    with mutex.acquire_lock(key):
        assert has_lease(conn, key, 59.5, begin)
        mutex.extend(timedelta(seconds=600))
        assert has_lease(conn, key, 600, begin)


def test_try_acquire_raises_nothing(mutex: RedisMutex, conn: redis.StrictRedis, key: str) -> None:
    guard = mutex.try_acquire(key)
    assert guard is not None
    assert mutex.try_acquire(key) is None
    guard.release()
    assert leftovers(conn, key) == []


def test_mutex_works_after_a_failed_release(mutex: RedisMutex, conn: redis.StrictRedis, key: str) -> None:
    mutex.acquire_lock(key)
    conn.delete(key)
    with pytest.raises(LockLost):
        mutex.release_lock()
    assert (mutex.key, mutex.value) == (None, None)


@pytest.mark.timed
def test_release_that_meets_no_server_goes_on(own_server: Any, key: str, transport: str) -> None:
    server = own_server()
    client = server.client(socket_timeout=0.2)
    guard = RedisMutex(client, transport=transport, **PATIENT).acquire(key)
    server.signal("SIGSTOP")
    with pytest.raises(MutexUnavailableError):
        guard.release()
    server.signal("SIGCONT")
    eventually(lambda: not server.client().exists(key))


def test_lost_reply_locks_nobody_out(mutex: RedisMutex, conn: redis.StrictRedis, key: str) -> None:
    """The same token may ask again and again."""
    value = "7f6c1c3a-0000-4000-8000-000000000000"
    mutex.generate_unique_id = lambda: value  # type: ignore[method-assign]
    conn.set(key, value, ex=LONG_LEASE)
    begin = time.monotonic()
    with mutex.acquire_lock(key):
        assert mutex.value == value
    assert time.monotonic() - begin < PATIENCE


def test_errors_are_one_family() -> None:
    errors = (BlockTimeExceedError, LockLost, MutexConfigError, MutexLockError, MutexUnavailableError)
    assert all(issubclass(error, MutexError) for error in (*errors, MutexUnlockError))
    assert issubclass(BlockTimeExceedError, TimeoutError)
    assert issubclass(LockLost, MutexUnlockError)
    assert issubclass(MutexUnavailableError, ConnectionError)
    assert issubclass(MutexConfigError, ValueError)
    assert set(dir(redismutex)) >= {error.__name__ for error in errors}


def test_errors_travel_between_processes() -> None:
    import pickle

    error = pickle.loads(pickle.dumps(LockLost("gone", "key")))
    assert (type(error), str(error), error.key) == (LockLost, "gone", "key")


def test_decorated_function_keeps_its_name_and_signature(conn: redis.StrictRedis) -> None:
    @with_redismutex(conn, "key")
    def named(word: str) -> None:
        """What it does."""

    assert (named.__name__, named.__doc__) == ("named", "What it does.")
    assert list(inspect.signature(named).parameters) == ["word"]


def test_methods_can_be_decorated(conn: redis.StrictRedis, key: str) -> None:
    class Thing:
        @with_redismutex(conn, key, **PATIENT)
        def locked(self, word: str) -> tuple[Any, str, int]:
            return self, word, conn.exists(key)

    thing = Thing()
    assert thing.locked("a") == (thing, "a", 1)


def test_coroutines_are_locked_and_generators_refused(conn: redis.StrictRedis, key: str) -> None:
    @with_redismutex(conn, key, **PATIENT)
    async def locked() -> int:
        return conn.exists(key)

    assert asyncio.run(locked()) == 1
    assert not conn.exists(key)

    def generator() -> Any:
        yield

    async def agenerator() -> Any:
        yield

    for function in (generator, agenerator):
        with pytest.raises(TypeError, match="generator"):
            with_redismutex(conn, key)(function)


def test_callable_objects_are_treated_as_what_they_return(conn: redis.StrictRedis, key: str) -> None:
    class Work:
        async def __call__(self) -> int:
            return conn.exists(key)

    class Rows:
        def __call__(self) -> Any:
            yield

    assert asyncio.run(with_redismutex(conn, key, **PATIENT)(Work())()) == 1
    with pytest.raises(TypeError, match="generator"):
        with_redismutex(conn, key)(Rows())


def test_function_that_returns_a_coroutine_is_refused(conn: redis.StrictRedis, key: str) -> None:
    """As other decorators make them of coroutine functions: nothing tells them apart before the
    call."""

    async def work() -> None:
        pytest.fail("it ran without the lock")

    with pytest.raises(TypeError, match="coroutine"):
        with_redismutex(conn, key)(lambda: work())()
    assert leftovers(conn, key) == []


def test_static_and_class_methods_in_either_order(conn: redis.StrictRedis, key: str) -> None:
    class Thing:
        @with_redismutex(conn, key, **PATIENT)
        @staticmethod
        def inside() -> int:
            return conn.exists(key)

        @with_redismutex(conn, key, **PATIENT)
        @classmethod
        def inner(cls) -> tuple[Any, int]:
            return cls, conn.exists(key)

        @classmethod
        @with_redismutex(conn, key, **PATIENT)
        def outer(cls) -> tuple[Any, int]:
            return cls, conn.exists(key)

    assert Thing.inside() == Thing().inside() == 1
    assert Thing.inner() == Thing().outer() == (Thing, 1)
    with pytest.raises(TypeError, match="decorated"):
        with_redismutex(conn, key)(None)  # type: ignore[type-var]


def test_static_key_comes_first(conn: redis.StrictRedis, key: str) -> None:
    class named(with_redismutex):
        def generate_key(self, *args: Any, **kwargs: Any) -> str:
            return key + ":generated"

    @named(conn, key)
    def static() -> tuple[int, int]:
        return conn.exists(key), conn.exists(key + ":generated")

    @named(conn)
    def generated() -> tuple[int, int]:
        return conn.exists(key), conn.exists(key + ":generated")

    assert (static(), generated()) == ((1, 0), (0, 1))


def test_key_may_be_made_by_a_function(conn: redis.StrictRedis, key: str) -> None:
    @with_redismutex(conn, lambda number: f"{key}:{number}", **PATIENT)
    def locked(number: int) -> int:
        return conn.exists(f"{key}:{number}")

    assert locked(7) == 1


def test_missing_key_is_refused_before_the_server_is_asked(conn: redis.StrictRedis) -> None:
    @with_redismutex(conn)
    def keyless() -> None:
        pytest.fail("it ran")

    with pytest.raises(ValueError, match="generate_key"):
        keyless()
    for key in (None, True, object()):
        with pytest.raises(TypeError, match="key"):
            RedisMutex(conn).acquire_lock(key)  # type: ignore[arg-type]


def test_empty_key_is_refused(mutex: RedisMutex, conn: redis.StrictRedis) -> None:
    with pytest.raises(MutexConfigError, match="empty"):
        mutex.acquire_lock("")
    assert not conn.exists("")


def test_keys_may_be_bytes(mutex: RedisMutex, conn: redis.StrictRedis, key: str) -> None:
    name = b"\xff" + key.encode()
    with mutex.acquire_lock(name):
        assert mutex.key == name
        assert conn.exists(name)
    assert not conn.exists(name)


def test_prefix_goes_before_the_key(conn: redis.StrictRedis, key: str) -> None:
    mutex = RedisMutex(conn, prefix="lock:", **PATIENT)
    with mutex.acquire_lock(key):
        assert conn.exists(f"lock:{key}")
        assert not conn.exists(key)
        assert mutex.key == f"lock:{key}"


def test_lock_costs_two_requests(quiet_conn: redis.StrictRedis, key: str, transport: str) -> None:
    conn, mutex = quiet_conn, RedisMutex(quiet_conn, transport=transport, **PATIENT)
    with mutex.acquire_lock(key):
        pass
    before = requests(conn)
    with mutex.acquire_lock(key):
        pass
    assert requests(conn) - before == 2


def test_holder_and_owned_tell_who_has_the_lock(mutex: RedisMutex, conn: redis.StrictRedis, key: str) -> None:
    mutex.label = "nightly import"
    assert mutex.holder(key) is None
    with mutex.acquire_lock(key):
        holder = mutex.holder(key)
        assert holder is not None
        assert (holder.value, holder.fence, holder.label) == (mutex.value, mutex.fence, "nightly import")
        assert holder.remaining is not None
        assert LONG_LEASE - PATIENCE < holder.remaining <= LONG_LEASE
        assert holder.since is not None
        assert abs(holder.since.timestamp() - time.time()) < 60
        assert LONG_LEASE - PATIENCE < mutex.remaining() < LONG_LEASE
        assert mutex.is_valid()
    assert mutex.release_by_force(key) is False
    conn.set(key, "somebody")
    holder = mutex.holder(key)
    assert holder is not None
    assert (holder.value, holder.fence, holder.remaining) == ("somebody", None, None)
    assert mutex.release_by_force(key) is True
    assert not conn.exists(key)


def test_subclass_may_make_its_own_owner_tokens(conn: redis.StrictRedis, key: str, transport: str) -> None:
    class Numbered(RedisMutex):
        count = 0

        def generate_unique_id(self) -> str:
            self.count += 1
            return f"id-{self.count}"

    with Numbered(conn, transport=transport, **PATIENT).acquire_lock(key) as mutex:
        assert mutex.value == "id-1"
        assert conn.get(key) == b"id-1"

    class Same(RedisMutex):
        def generate_unique_id(self) -> str:
            return "same"

    same = Same(conn)
    same.acquire_lock(key).release_lock()
    with pytest.raises(ValueError, match="same twice"):
        same.acquire_lock(key)
