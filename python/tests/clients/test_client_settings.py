"""A mutex reads a client's settings as the client does."""

import pickle

import pytest
import redis
from redis.backoff import NoBackoff
from redis.maint_notifications import MaintenanceState
from redis.retry import Retry

from redismutex import MutexError, MutexUnavailableError, RedisMutex
from redismutex._redis_py import detection
from support.host import unix_only
from support.servers import free_port
from support.waiting import PATIENCE, PATIENT

pytestmark = pytest.mark.filterwarnings(
    "ignore:MultiDBClient is an experimental",
    # The health check of redis-py 8.2 passes that to a client of its own.
    "ignore:A synchronous redis.retry.Retry was passed to an asyncio client",
)


@pytest.fixture
def without_hiredis(monkeypatch):
    monkeypatch.setattr(redis.connection, "HIREDIS_AVAILABLE", False)


@pytest.mark.parametrize("has_hiredis", [False, True])
def test_password_has_the_bytes_that_the_client_sends(own_server, monkeypatch, has_hiredis):
    # Before redis-py 8.2, a client with hiredis ignores its encoding.
    sent_as = "utf-8" if has_hiredis and redis.VERSION < (8, 2) else "latin1"
    monkeypatch.setattr(redis.connection, "HIREDIS_AVAILABLE", has_hiredis)
    server = own_server()
    server.client().config_set("requirepass", "café".encode(sent_as))
    client = server.client(password="café", encoding="latin1")
    assert client.ping()
    with RedisMutex(client, transport="native" if sent_as == "utf-8" else "auto").acquire("job"):
        assert client.exists("job")


@pytest.mark.parametrize("password", ["café", b"caf\xe9"])
def test_sentinel_password_that_is_not_utf8_is_left_to_the_client(without_hiredis, password):
    settings = {"password": password, "encoding": "latin1"}
    client = redis.Sentinel([("127.0.0.1", free_port())], sentinel_kwargs=settings).master_for("main")
    assert "UTF-8" in detection.from_client(client).reason


def test_provided_password_that_is_not_utf8_names_the_remedy(without_hiredis, server):
    provider = redis.UsernamePasswordCredentialProvider("nobody", "café")
    client = server.client(credential_provider=provider, encoding="latin1")
    with pytest.raises(MutexError, match='transport="client"'):
        RedisMutex(client, blocking=False).acquire("job")


def test_moving_notice_changes_neither_host_nor_timeout(server):
    client = redis.Redis("localhost", server.port, protocol=3, socket_timeout=7)
    before = detection.from_client(client)
    client.connection_pool.update_connection_kwargs(
        maintenance_state=MaintenanceState.MOVING, host="127.0.0.1", socket_timeout=20
    )
    assert detection.from_client(client) == before


def multi_db_client(*servers):
    from redis.multidb.client import MultiDBClient
    from redis.multidb.config import DatabaseConfig, MultiDbConfig

    databases = [DatabaseConfig(from_url=f"redis://127.0.0.1:{server.port}") for server in servers]
    return MultiDBClient(MultiDbConfig(databases, command_retry=Retry(NoBackoff(), 0), health_check_probes=1))


@pytest.mark.parametrize("was_used", [False, True])
def test_multi_db_client_without_a_database_is_unavailable(own_server, was_used):
    from redis.multidb.circuit import State

    server = own_server()
    client = multi_db_client(server)
    if was_used:
        client.ping()
        client.command_executor.active_database.circuit.state = State.OPEN
    server.kill()
    with pytest.raises(MutexUnavailableError):
        RedisMutex(client).holder("job")
    client.close()


def test_multi_db_client_gets_one_warning_about_a_switch(server, own_server, caplog, key):
    client = multi_db_client(server, own_server())
    for database, _ in list(client.get_databases()):
        client.set_active_database(database)
        RedisMutex(client).acquire(key).release()
    client.close()
    assert [one.levelname for one in caplog.records if "switches databases" in one.message] == ["WARNING"]


@unix_only
@pytest.mark.parametrize("is_shared", [False, True])
@pytest.mark.parametrize("user", ["", "app"])
def test_login_of_freds_url_is_offered_to_sentinels_that_ask(sentinel, key, is_shared, user):
    port, primary = sentinel
    for server in [primary, redis.Redis("127.0.0.1", port)][: 1 + is_shared]:
        for name in "app", "default":
            server.execute_command("ACL", "SETUSER", name, "on", ">secret", "~*", "&*", "+@all")
    url = f"redis-sentinel://{user}:secret@127.0.0.1:{port}/0?sentinelServiceName=it&reply_timeout={PATIENCE}"
    with RedisMutex(url, **PATIENT).acquire(key):
        assert primary.exists(key)


def test_mutex_of_a_client_says_that_a_url_can_be_pickled(conn):
    with pytest.raises(TypeError, match="URL"):
        pickle.dumps(RedisMutex(conn))
