"""The fixtures that every test may use: private servers, their clients, and unique keys."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import gc
import logging
import sys
import tempfile
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Callable

import pytest
import redis

# A failed assertion in `support` shows its values only if this comes before the imports.
pytest.register_assert_rewrite("support")

import redismutex
from redismutex import _log
from support.dropped_guards import forbid_dropped_guards
from support.postgres import Database, Postgres
from support.servers import Server, follows, knows, port_of, promoted, running_sentinel
from support.tls import Encrypted
from support.waiting import PATIENT, eventually


@pytest.fixture(autouse=True)
def log_state() -> _log.LogState:
    """Each test logs as a new process does, except for dropped guards. Those of earlier tests may be
    collected at any time, so a test of that line first collects them, and then turns it on."""
    _log.state = _log.LogState()
    _log.state.has_logged_drop = True
    return _log.state


@pytest.fixture
def local_place(monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """The directory of a private server apart from that of the user. A socket's path is short, and
    pytest's directories are not."""
    with tempfile.TemporaryDirectory(prefix="redismutex-", dir="/tmp") as place:
        monkeypatch.setenv("REDISMUTEX_LOCAL_DIR", f"{place}/redismutex")
        yield Path(place, "redismutex")
        redismutex.stop_local_server(force=True)


@pytest.fixture
def no_dropped_guard(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """For tests that run an example of the manual, none of which may log on `redismutex.dropped`."""
    with forbid_dropped_guards(tmp_path_factory.mktemp("dropped")):
        yield


def pytest_sessionstart() -> None:
    # Background releases outlive a test's servers. The errors that their clients then log would
    # land in the `caplog` of a later test.
    for library in ("redis", "valkey"):
        logging.getLogger(library).setLevel(logging.CRITICAL)
    # pytest-asyncio 1.2 asks for the current loop, which would create one that nobody closes.
    if sys.version_info < (3, 11):
        asyncio.set_event_loop(None)
    # redis-py parses its package's metadata for each new client, which is most of a client's cost.
    if hasattr(redis.utils, "get_lib_version"):
        redis.utils.get_lib_version = functools.cache(redis.utils.get_lib_version)


def pytest_collection_finish() -> None:
    # The test modules and their frameworks stay to the end, and each collection would visit them.
    gc.collect()
    gc.freeze()


@pytest.fixture(scope="session")
def server() -> Iterator[Server]:
    server = Server()
    yield server
    server.end()


@pytest.fixture
def own_servers() -> Iterator[dict[int, Server]]:
    """The servers that `own_server` has started, also for other fixtures, by their first port."""
    started: dict[int, Server] = {}
    yield started
    for server in started.values():
        server.end()


@pytest.fixture
def own_server(own_servers: dict[int, Server], request: pytest.FixtureRequest) -> Callable[..., Server]:
    """Starts servers that one test alone may kill or stop. A test whose subject is silence asks for
    the default limits by `patient=False`. A busy machine reaches those, so it must be `timed`."""

    def start(*options: str, patient: bool = True, young: bool = False) -> Server:
        assert patient or request.node.get_closest_marker("timed"), "patient=False needs @pytest.mark.timed"
        server = Server(*options, patient=patient, young=young)
        own_servers[server.port] = server
        return server

    return start


@pytest.fixture
def conn(server: Server) -> Iterator[redis.StrictRedis]:
    client = server.client()
    yield client
    # redis-py 3.5 trips over a connection that the thread which uses it closes at the same time.
    with contextlib.suppress(AttributeError):
        client.connection_pool.disconnect()


@pytest.fixture
def quiet_server(own_server: Callable[..., Server]) -> Server:
    """For tests that count a server's requests or connections. On the shared server, earlier tests
    still release in the background: an interrupted request is released until its lease ends."""
    return own_server()


@pytest.fixture
def quiet_conn(quiet_server: Server) -> redis.StrictRedis:
    return quiet_server.client()


@pytest.fixture
def mutex(conn: redis.StrictRedis, transport: str) -> redismutex.RedisMutex:
    return redismutex.RedisMutex(conn, delay=0.1, transport=transport, **PATIENT)


@pytest.fixture
def key() -> str:
    return f"test:{uuid.uuid4()}"


@pytest.fixture(params=["native", "client"])
def transport(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture
def cluster(own_server: Callable[..., Server]) -> redis.StrictRedis:
    """The only server of a cluster."""
    server = own_server("--cluster-enabled", "yes")
    plain = redis.StrictRedis(host="127.0.0.1", port=server.port)
    plain.execute_command("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
    eventually(lambda: b"cluster_state:ok" in plain.execute_command("CLUSTER", "INFO", NEVER_DECODE=True))
    return plain


@pytest.fixture
def sentinel(own_server: Callable[..., Server]) -> Iterator[tuple[int, redis.StrictRedis]]:
    """The port of a Sentinel that knows the service `it`, and the primary of that."""
    server = own_server()
    with running_sentinel(f"sentinel monitor it 127.0.0.1 {server.port} 1") as port:
        eventually(lambda: knows(redis.Sentinel([("127.0.0.1", port)])))
        yield port, redis.StrictRedis(host="127.0.0.1", port=server.port)


@pytest.fixture
def sentinel_failover(
    sentinel: tuple[int, redis.StrictRedis], own_server: Callable[..., Server]
) -> tuple[str, Callable[[], None]]:
    """A URL, and what makes another server the primary there."""
    port, primary = sentinel
    place = redis.StrictRedis(host="127.0.0.1", port=port)
    replica = own_server("--replicaof", f"127.0.0.1 {port_of(primary)}").client()

    def begins() -> bool:
        """Once the Sentinel knows the replica well."""
        try:
            return bool(place.execute_command("SENTINEL", "FAILOVER", "it"))
        except redis.ResponseError:
            return False

    def fail_over() -> None:
        eventually(lambda: follows(replica))
        eventually(begins)
        eventually(lambda: promoted(replica))

    return f"redis+sentinel://127.0.0.1:{port}/it/0", fail_over


@pytest.fixture
def encrypted(server: Server, tmp_path: Path) -> Iterator[Encrypted]:
    encrypted = Encrypted(server, tmp_path)
    yield encrypted
    encrypted.end()


@pytest.fixture(scope="session")
def postgres() -> Iterator[Postgres]:
    server = Postgres()
    yield server
    server.end()


@pytest.fixture
def database(postgres: Postgres) -> Database:
    return postgres.create_database()
