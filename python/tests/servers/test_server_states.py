"""A held lock survives a server that refuses commands for a while, on either transport."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import pytest
import redis
import redis.asyncio

from redismutex import MutexUnavailableError, RedisMutex, aio
from support.host import unix_only
from support.locks import leftovers, renewed
from support.servers import Server
from support.waiting import PATIENCE, PATIENT, SHORT_LEASE, eventually

Admin = redis.StrictRedis


@contextmanager
def config(admin: Admin, name: str, value: Any, usual: Any) -> Iterator[None]:
    admin.config_set(name, value)
    try:
        yield
    finally:
        admin.config_set(name, usual)


@contextmanager
def replica(admin: Admin) -> Iterator[None]:
    """As after a failover: READONLY."""
    admin.execute_command("REPLICAOF", "127.0.0.1", "1")
    try:
        yield
    finally:
        admin.execute_command("REPLICAOF", "NO", "ONE")


@contextmanager
def busy(admin: Admin) -> Iterator[None]:
    """A script of somebody else that does not end: BUSY."""
    port = admin.connection_pool.connection_kwargs["port"]
    endless = redis.StrictRedis(host="127.0.0.1", port=port, socket_timeout=None)

    def run() -> None:
        with pytest.raises(redis.RedisError):
            endless.eval("while true do end", 0)

    def is_busy() -> bool:
        try:
            return not admin.ping()
        except redis.ResponseError:
            return True

    script = threading.Thread(target=run)
    with config(admin, "lua-time-limit", 1, 5000):
        script.start()
        eventually(is_busy)
        try:
            yield
        finally:
            admin.execute_command("SCRIPT", "KILL")
            script.join(PATIENCE)


STATES: dict[str, Callable[[Admin], Any]] = {
    "NOREPLICAS": lambda admin: config(admin, "min-replicas-to-write", 1, 0),
    "OOM": lambda admin: config(admin, "maxmemory", 1, 0),
    "READONLY": replica,
    "BUSY": busy,
}


class Awaited:
    """An object of asyncio, used from a thread that blocks."""

    def __init__(self, loop: asyncio.AbstractEventLoop, inner: Any) -> None:
        self._loop = loop
        self._inner = inner

    def acquire(self, key: str) -> Awaited:
        return Awaited(self._loop, self._run(self._inner.acquire(key)))

    def release(self) -> None:
        self._run(self._inner.release())

    def is_valid(self) -> bool:
        return bool(self._inner.is_valid())

    def remaining(self) -> float:
        return float(self._inner.remaining())

    def _run(self, work: Any) -> Any:
        async def run() -> Any:
            return await work

        return asyncio.run_coroutine_threadsafe(run(), self._loop).result(PATIENCE)


Make = Callable[..., Any]


@pytest.fixture(params=[RedisMutex, aio.RedisMutex], ids=["threads", "asyncio"])
def make(request: pytest.FixtureRequest, transport: Any) -> Iterator[Make]:
    """Makes a mutex on a server."""
    if request.param is RedisMutex:
        yield lambda server, **settings: RedisMutex(server.client(), transport=transport, **settings)
        return
    loop = asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever)
    thread.start()
    clients: list[Any] = []

    def make(server: Server, **settings: Any) -> Awaited:
        clients.append(redis.asyncio.from_url(server.url))
        return Awaited(loop, aio.RedisMutex(clients[-1], transport=transport, **settings))

    yield make
    for client in clients:
        asyncio.run_coroutine_threadsafe(client.aclose(), loop).result(PATIENCE)
    loop.call_soon_threadsafe(loop.stop)
    thread.join()
    loop.close()


@pytest.fixture(params=STATES)
def state(request: pytest.FixtureRequest) -> Callable[[Admin], Any]:
    return STATES[request.param]


def test_passing_refusal_costs_no_lock(
    own_server: Callable[..., Server], key: str, make: Make, state: Callable[[Admin], Any], transport: str
) -> None:
    server = own_server()
    admin = server.client()
    # READONLY ends with a promotion, after which a native client would pause for its long lease.
    pauses = state is STATES["READONLY"] and transport == "native"
    no_pause = {"after_restart": "grant_at_once"} if pauses else {}
    mutex, renewing = make(server, **PATIENT, **no_pause), make(server, expiry=SHORT_LEASE, renew=True)
    kept, released, found = renewing.acquire(key), mutex.acquire(f"{key}:released"), list[Any]()

    def release() -> None:
        # The background goes on with what is refused for too long.
        with contextlib.suppress(MutexUnavailableError):
            released.release()

    threads = [threading.Thread(target=release)]
    threads.append(threading.Thread(target=lambda: found.append(mutex.acquire(f"{key}:free"))))
    with state(admin):
        # Both sleeps together outlast the time to the first renewal.
        time.sleep(SHORT_LEASE / 3 - 1)
        for thread in threads:
            thread.start()
        time.sleep(1.2)
        assert found == []
        has_grown = renewed(kept)
    for thread in threads:
        thread.join(PATIENCE)
    found[0].release()
    eventually(lambda: leftovers(admin, f"{key}:released") == [])
    eventually(has_grown)
    kept.release()


@pytest.mark.timed
@unix_only
def test_silent_server_costs_no_lock_of_another(own_server: Callable[..., Server], key: str, make: Make) -> None:
    silent, well = own_server(patient=False), own_server(patient=False)
    lost = make(silent, expiry=2, renew=True).acquire(key)
    kept = make(well, expiry=SHORT_LEASE, renew=True).acquire(key)
    silent.signal("SIGSTOP")
    eventually(lambda: not lost.is_valid())
    for _ in range(2):
        eventually(renewed(kept))
    kept.release()
    os.kill(silent.process.pid, signal.SIGKILL)
