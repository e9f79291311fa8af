"""An object that replaces its client still remembers the server, and so notices a restart."""

from __future__ import annotations

import gc
import pickle
from collections.abc import Callable
from typing import Any

import pytest

from redismutex import MutexPausedError, RedisMutex, with_redismutex
from redismutex._transport import native
from support.servers import Server
from support.waiting import LONG_LEASE, PATIENT, eventually

SETTINGS = {"expiry": LONG_LEASE, "blocking": False}


@pytest.fixture(autouse=True)
def collects_before_connecting(monkeypatch: pytest.MonkeyPatch) -> None:
    """Runs the garbage collector at the worst moment, because a dropped pool may be in a cycle."""
    transport_for = native.transport_for

    def after_collection(*args: Any) -> Any:
        gc.collect()
        return transport_for(*args)

    monkeypatch.setattr(native, "transport_for", after_collection)


def restart_empty(server: Server) -> None:
    server.kill()
    server.start()


@pytest.mark.parametrize("make", [Server.client, Server.url_with], ids=["client", "URL"])
def test_mutex_notices_a_restart_after_assignments(quiet_server: Server, make: Callable[[Server], Any]) -> None:
    mutex = RedisMutex(make(quiet_server), **SETTINGS)
    mutex.acquire("key").release()
    restart_empty(quiet_server)
    mutex.redis = make(quiet_server)
    mutex.redis = make(quiet_server)
    mutex.delay = 0.1
    with pytest.raises(MutexPausedError):
        mutex.acquire("key")


def test_decorator_notices_a_restart_with_a_new_client(quiet_server: Server) -> None:
    """Django's own cache gives `with_cache_lock` a new client for each call, and a new pool for each
    thread."""
    decorator = with_redismutex(quiet_server.client(), "key", **SETTINGS)
    function = decorator(lambda: None)
    function()
    restart_empty(quiet_server)
    decorator.conn = quiet_server.client()
    with pytest.raises(MutexPausedError):
        function()


def test_former_connection_ends_with_the_move_to_another_server(quiet_server: Server, server: Server) -> None:
    admin = quiet_server.client()
    before = len(admin.client_list())
    mutex = RedisMutex(quiet_server.url, **PATIENT)
    mutex.acquire("key").release()
    mutex.redis = quiet_server.url
    assert pickle.loads(pickle.dumps(mutex)).redis == quiet_server.url
    mutex.redis = server.url
    eventually(lambda: len(admin.client_list()) <= before)
