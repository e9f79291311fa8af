"""The lock over the user's own client where scripts are refused: the same rules by plain
commands."""

from __future__ import annotations

import threading
from typing import Any, Callable

import pytest
import redis
import redis.asyncio

from redismutex import MutexConfigError, MutexUnavailableError, RedisMutex, _core, aio
from redismutex._runtime.steps import drive
from redismutex._transport.client.commands import Dialect
from redismutex._types import NativeSettings, ShareOptions
from support.servers import Server
from support.waiting import PATIENT

TOKEN = "ours"
SETTINGS: NativeSettings = {
    "block_time": 0.0, "delay": 0.5, "expiry": 200.0, "renew": False, "max_hold": None, "label": "",
    "has_block_time": True,
    "young_wait": None,
    "stays_at_young_server": False,
    "after_restart": None,
    "mutex_expiry": 200.0,
    "has_tls_fallback": False,
    "share": ShareOptions(), "wait_for_release": True, "min_hold": 0.0, "on_unavailable": "raise",
    "lock": None, "fence_retention": None,
}  # fmt: skip


def acquisition(key: str) -> _core.Acquisition:
    return _core.Acquisition(key, TOKEN, SETTINGS, True, None)


def grant(conn: redis.StrictRedis, key: str) -> _core.Grant:
    begun = acquisition(key)
    begun.answered(drive(Dialect(conn).ask(begun.step())))
    granted: _core.Grant = begun.step().value
    return granted


OPERATIONS: dict[str, Callable[[redis.StrictRedis, str], Any]] = {
    "acquire": lambda conn, key: acquisition(key),
    "renew": lambda conn, key: grant(conn, key).renew(),
    "extend": lambda conn, key: grant(conn, key).extend(400.0),
    "release": lambda conn, key: grant(conn, key).release(),
}
RECORDS = {
    "free": None,
    "ours, for less": (TOKEN, 100_000),
    "ours, for more": (TOKEN, 600_000),
    "another's": ("theirs", 100_000),
    "another's forever": ("theirs", None),
}


def outcome(conn: redis.StrictRedis, key: str, name: str, record: Any, has_scripts: bool) -> tuple[Any, ...]:
    """What an operation says and what it leaves behind, from this record on."""
    conn.delete(key)
    operation = OPERATIONS[name](conn, key)
    if record is None:
        conn.delete(key)
    else:
        conn.set(key, record[0], px=record[1])
    dialect = Dialect(conn)
    dialect._known = _core.Dialect(has_scripts)
    step = operation.step()
    operation.answered(drive(dialect.ask(step)))
    assert dialect.has_queue is has_scripts
    try:
        step = operation.step()
        said = type(getattr(step, "value", step)).__name__
    except Exception as error:
        said = type(error).__name__
    return said, conn.get(key), round(conn.pttl(key) / 100_000)


@pytest.mark.parametrize("record", RECORDS)
@pytest.mark.parametrize("name", OPERATIONS)
def test_plain_commands_do_what_the_scripts_do(conn: redis.StrictRedis, key: str, name: str, record: str) -> None:
    said = [outcome(conn, key, name, RECORDS[record], has_scripts) for has_scripts in (True, False)]
    assert said[0] == said[1]


def test_renewal_that_meets_an_extension_cuts_nothing(conn: redis.StrictRedis, key: str) -> None:
    """They may come by two connections of the client, in any order."""

    class Extending(redis.StrictRedis):
        def pipeline(self, *args: Any, **kwargs: Any) -> Any:
            conn.pexpire(key, 600_000)
            return super().pipeline(*args, **kwargs)

    renewal = grant(conn, key).renew()
    conn.pexpire(key, 100_000)
    dialect = Dialect(Extending(connection_pool=conn.connection_pool))
    dialect._known = _core.Dialect(False)
    renewal.answered(drive(dialect.ask(renewal.step())))
    assert conn.pttl(key) > 500_000


class Refusing(redis.StrictRedis):
    """A server that answers every script with one error, as redis-py shows it: without the code
    `ERR`."""

    error = ""

    def execute_command(self, *words: Any, **options: Any) -> Any:
        if words[0] in ("EVAL", "EVALSHA"):
            raise redis.ResponseError(self.error)
        return super().execute_command(*words, **options)


@pytest.mark.parametrize(
    "error", ["unknown command 'EVALSHA'", "command is not supported", "This instance has scripting disabled"]
)
def test_lock_works_whatever_words_refuse_scripts(conn: redis.StrictRedis, key: str, error: str) -> None:
    client = Refusing(connection_pool=conn.connection_pool)
    client.error = error
    with RedisMutex(client, **PATIENT).acquire_lock(key) as mutex:
        assert conn.exists(key) and mutex.fence is None


def test_scripts_are_sent_in_full_where_evalsha_is_refused(own_server: Callable[..., Server], key: str) -> None:
    server = own_server()
    server.client().execute_command("ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all", "-evalsha")
    with RedisMutex(server.client(username="app", password="secret"), transport="client", **PATIENT).acquire_lock(
        key
    ) as mutex:
        assert mutex.fence is not None


def test_error_within_a_script_is_known_by_its_code(conn: redis.StrictRedis, key: str) -> None:
    """As Redis 6 tells it. The memory may be free again later; plain commands would meet the
    same."""
    client = Refusing(connection_pool=conn.connection_pool)
    client.error = "Error running script (call to f_0): @user_script:9: @user_script: 9: -OOM no room"
    with pytest.raises(MutexUnavailableError, match="maxmemory"):
        RedisMutex(client, block_time=0.5).acquire_lock(key)


def test_user_of_the_lock_s_key_alone_gets_a_fence(own_server: Callable[..., Server], key: str) -> None:
    """As over our own connection: one script needs no other key."""
    server = own_server()
    server.client().execute_command("ACL", "SETUSER", "narrow", "on", ">secret", f"~{key}", "+@all")
    client = server.client(username="narrow", password="secret")
    with RedisMutex(client, transport="client", **PATIENT).acquire_lock(key) as mutex:
        assert mutex.fence is not None


def test_refused_login_is_told_at_the_first_request(conn: redis.StrictRedis, key: str) -> None:
    """The client itself tries several times, for seconds."""
    asked = []

    class WrongPassword(redis.StrictRedis):
        def execute_command(self, *words: Any, **_: Any) -> Any:
            # Before that it is asked, without a connection, what it calls a key.
            asked.extend(words[:1] if any(key in str(word) for word in words) else ())
            raise redis.AuthenticationError("invalid username-password pair")

    with pytest.raises(MutexConfigError, match="invalid username-password pair"):
        RedisMutex(WrongPassword(connection_pool=conn.connection_pool), transport="client").acquire_lock(key)
    assert len(asked) == 1


async def test_waiter_outlasts_a_server_that_refuses_its_first_request(
    own_server: Callable[..., Server], key: str
) -> None:
    server = own_server()
    admin = server.client()
    mutexes = [
        (RedisMutex(admin, transport="client", **PATIENT), False),
        (aio.RedisMutex(redis.asyncio.from_url(server.url), transport="client", **PATIENT), True),
    ]
    for mutex, is_async in mutexes:
        admin.config_set("min-replicas-to-write", 1)
        timer = threading.Timer(0.3, admin.config_set, ("min-replicas-to-write", 0))
        timer.start()
        try:
            guard = mutex.acquire(key)
            guard = await guard if is_async else guard
        finally:
            timer.join()
        released = guard.release()
        if is_async:
            await released
            await mutex.redis.aclose()
