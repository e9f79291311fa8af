"""What a refused login leaves on the server, and what its error advises."""

from __future__ import annotations

import asyncio
import socket
import time
from typing import Any
from urllib.parse import quote

import pytest
import redis
import redis.asyncio
from redis.backoff import NoBackoff
from redis.retry import Retry

from redismutex import MutexConfigError, MutexError, RedisMutex, aio
from support.relay import Relay
from support.servers import Server
from support.waiting import LONG_LEASE, PATIENCE, done, end_other_tasks, eventually_async


def set_password(server: Server, password: str) -> None:
    server.admin().execute_command("ACL", "SETUSER", "app", "on", "resetpass", f">{password}", "~*", "&*", "+@all")


class ExpiringLogin(Relay):
    """Closes the connection in place of the reply that grants "stranded", and changes the password."""

    def __init__(self, server: Server) -> None:
        super().__init__(server.port)
        self._server = server
        self._has_expired = False

    def _intercept(self, client: socket.socket, data: bytes, is_request: bool) -> bool:
        if is_request or self._has_expired or not self._server.client().exists("stranded"):
            return False
        self._has_expired = True
        set_password(self._server, "other")
        self._server.admin().client_kill_filter(user="app")
        client.shutdown(socket.SHUT_RDWR)
        return True


async def close(mutex: Any) -> None:
    """Ends the releases that are still repeated, and the client's connections."""
    await end_other_tasks()
    await done(mutex.redis.connection_pool.disconnect())


def retrying_mutex(port: int, runtime: str, transport: Any) -> Any:
    options: dict[str, Any] = {"port": port, "db": 1, "username": "app", "password": "secret"}
    options.update(host="127.0.0.1", socket_timeout=PATIENCE, retry_on_error=[redis.ConnectionError])
    if runtime == "asyncio":
        awaited = redis.asyncio.Redis(retry=redis.asyncio.retry.Retry(NoBackoff(), 1), **options)
        return aio.RedisMutex(awaited, transport=transport, expiry=LONG_LEASE)
    return RedisMutex(redis.Redis(retry=Retry(NoBackoff(), 1), **options), transport=transport, expiry=LONG_LEASE)


@pytest.mark.parametrize("runtime", ["blocking", "asyncio"])
async def test_grant_is_released_when_its_retry_is_refused(
    quiet_server: Server, runtime: str, transport: str
) -> None:
    set_password(quiet_server, "secret")
    with ExpiringLogin(quiet_server) as relay:
        mutex = retrying_mutex(relay.port, runtime, transport)
        with pytest.raises(MutexError):
            await done(mutex.try_acquire("stranded"))
        assert quiet_server.client().exists("stranded")
        set_password(quiet_server, "secret")
        await eventually_async(lambda: not quiet_server.client().exists("stranded"))
        await close(mutex)


@pytest.mark.timed
async def test_client_transport_releases_soon_after_a_login(quiet_server: Server, own_server: Any) -> None:
    mutexes = []

    async def seconds_until_release(server: Server, runtime: str) -> float:
        set_password(server, "secret")
        with ExpiringLogin(server) as relay:
            mutex = retrying_mutex(relay.port, runtime, "client")
            mutexes.append(mutex)
            with pytest.raises(MutexError):
                await done(mutex.try_acquire("stranded"))
            # By then, a back-off that doubles has reached 4 s.
            await asyncio.sleep(4.2)
            set_password(server, "secret")
            await done((await done(mutex.acquire("other"))).release())
            logged_in = time.monotonic()
            await eventually_async(lambda: not server.client().exists("stranded"))
            return time.monotonic() - logged_in

    cases = seconds_until_release(quiet_server, "blocking"), seconds_until_release(own_server(), "asyncio")
    assert max(await asyncio.gather(*cases)) < 2.5
    for mutex in mutexes:
        await close(mutex)


@pytest.mark.parametrize("runtime", ["blocking", "asyncio"])
async def test_releases_after_many_refusals_share_their_logins(quiet_server: Server, runtime: str) -> None:
    def refused_logins() -> int:
        return sum(entry["count"] for entry in quiet_server.admin().acl_log())

    set_password(quiet_server, "other")
    mutex = retrying_mutex(quiet_server.port, runtime, "client")
    for number in range(40):
        with pytest.raises(MutexConfigError):
            await done(mutex.try_acquire(number))
    began = time.monotonic()
    before = refused_logins()
    await asyncio.sleep(1)
    # The client logs in up to four times for one request.
    assert refused_logins() - before <= 4 * (2 * (time.monotonic() - began) + 2)
    await close(mutex)


def refusal(conn: Any, **settings: Any) -> str:
    with pytest.raises(MutexConfigError) as raised:
        RedisMutex(conn, **settings).try_acquire("key")
    return str(raised.value)


def test_hint_offers_only_what_python_takes(own_server: Any) -> None:
    servers = [own_server() for _ in range(3)]
    for server in servers:
        set_password(server, "secret")
    urls = [server.url.replace("//", "//app:wrong@") for server in servers]
    clients = [redis.from_url(url, retry=None) for url in urls]
    errors = {
        "URL": refusal(urls[0]),
        "client": refusal(clients[0]),
        "client transport": refusal(clients[0], transport="client"),
        "quorum of URLs": refusal(urls),
        "quorum of clients": refusal(clients),
    }
    for name, error in errors.items():
        assert "check the user and the password" in error, name
        assert not any(words in error for words in ("file", "--password", "Rust")), name
    assert [name for name, error in errors.items() if "credential_provider" in error] == ["URL"]


@pytest.mark.parametrize("ending", ["\n", "\r\n"])
def test_hint_names_a_line_break_after_the_password(quiet_server: Server, ending: str) -> None:
    set_password(quiet_server, "secret")
    url = quiet_server.url.replace("//", f"//app:secret{quote(ending)}@")
    for conn in (url, redis.from_url(url)):
        assert "ends in a line break: remove it" in refusal(conn)
