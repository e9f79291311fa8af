"""The mutexes of a pool share a `Binding`, and each still behaves as if it had inspected its client."""

from __future__ import annotations

import asyncio
import gc
import weakref
from unittest import mock

import pytest
import redis
import redis.asyncio

from redismutex import Lock, MutexConfigError, RedisMutex, aio
from support.host import unix_only
from support.processes import run_script
from support.servers import free_port, port_of
from support.waiting import eventually

HOUR = 3600


def use(client, key, **settings):
    with Lock(client, key, HOUR, **settings) as lock:
        return lock._redismutex_mutex.transport


def binding_of(client, key):
    return Lock(client, key)._redismutex_mutex._mutex_inner.binding


@pytest.mark.parametrize(
    ("owner", "method"),
    [
        (lambda client: client, "evalsha"),
        (type, "evalsha"),
        (type, "execute_command"),
        (lambda client: client.connection_pool, "get_connection"),
        (lambda client: type(client.connection_pool), "get_connection"),
        (lambda client: client.connection_pool.connection_class, "send_command"),
    ],
)
def test_later_patch_is_noticed(conn, key, owner, method):
    assert use(conn, key) == "native"
    original = getattr(owner(conn), method)
    with mock.patch.object(owner(conn), method, lambda *args, **options: original(*args, **options)):
        assert use(conn, key) == "client"
    assert use(conn, key) == "native"


def test_later_change_of_the_pool_is_noticed(server, conn, key):
    use(conn, key)
    conn.connection_pool.connection_kwargs["db"] = 2
    with Lock(conn, key, HOUR), redis.Redis("127.0.0.1", server.port, db=2) as other:
        assert other.exists(key)
    conn.connection_pool.connection_kwargs["unknown"] = True
    assert Lock(conn, key, HOUR)._redismutex_mutex.transport == "client"


def test_single_connection_on_a_known_pool_is_noticed(conn, key):
    use(conn, key)
    with conn.client() as single:
        assert use(single, key) == "client"


def test_bad_arguments_are_reported_each_time(conn, key):
    use(conn, key, limit=1)
    for _ in range(2):
        with pytest.raises(MutexConfigError, match="limit"):
            Lock(conn, key, HOUR, limit=True)
        with pytest.raises(TypeError, match="label"):
            Lock(conn, key, HOUR, label=[])
        with pytest.warns(UserWarning, match="shared"):
            Lock(conn, key, HOUR, shared="no")


def test_change_of_one_lock_leaves_the_others(server, conn, key):
    moved = Lock(conn, key, HOUR)
    moved.redis = redis.Redis("127.0.0.1", server.port, db=2)
    with moved:
        assert not conn.exists(key)
        with Lock(conn, key, HOUR, blocking=False) as lock:
            assert conn.exists(key) and lock.redis is conn


def test_locks_of_one_pool_keep_their_own_timeouts(conn, key):
    for timeout in HOUR, HOUR // 4, HOUR:
        with Lock(conn, key, timeout):
            assert timeout / 2 < conn.ttl(key) <= timeout


def test_pool_and_connection_end_with_their_client(quiet_server, quiet_conn, key):
    before, client = len(quiet_conn.client_list()), quiet_server.client()
    use(client, key)
    use(client, key)
    pool = weakref.ref(client.connection_pool)
    del client
    gc.collect()
    assert pool() is None
    eventually(lambda: len(quiet_conn.client_list()) <= before)


def test_one_client_serves_several_event_loops(server, conn, key):
    client = redis.asyncio.from_url(server.url)

    async def lock_twice():
        for _ in range(2):
            async with aio.Lock(client, key, HOUR):
                assert conn.exists(key)

    asyncio.run(lock_twice())
    asyncio.run(lock_twice())


@unix_only
def test_forked_child_locks_under_its_own_label(server, key):
    script = """
import os, sys, redis, redismutex
client, key = redis.from_url(sys.argv[1]), sys.argv[2]
def label():
    with redismutex.Lock(client, key, 3600):
        return redismutex.RedisMutex(client).holder(key).label
parent = label()
import warnings; warnings.simplefilter("ignore", DeprecationWarning)
if os.fork() == 0:
    os._exit(0 if parent != label() == label() else 1)
assert os.wait()[1] == 0 and label() == parent
print("done")
"""
    assert run_script(script, server.url, key).stdout == "done\n"


def test_later_change_of_the_sentinels_is_noticed(key):
    """Makes no request, so the Sentinels need not exist."""
    manager = redis.Sentinel([("127.0.0.1", free_port())])
    client = manager.master_for("it")
    first = binding_of(client, key)
    assert binding_of(client, key) is first
    manager.sentinels[0] = redis.Redis("127.0.0.1", port := free_port())
    assert f":{port}/" in binding_of(client, key).server["url"]


def test_cluster_client_may_change_or_be_collected(cluster, key):
    client = redis.RedisCluster("127.0.0.1", port_of(cluster))
    first = RedisMutex(client)._mutex_inner.binding
    assert use(client, key) == "native" and RedisMutex(client, expiry=9)._mutex_inner.binding is first
    with mock.patch.object(client, "evalsha"):
        assert RedisMutex(client).transport == "client"
    client.nodes_manager.connection_kwargs["password"] = "changed"
    assert RedisMutex(client)._mutex_inner.binding.server["password"] == "changed"
    client.close()
    reference = weakref.ref(client)
    del client
    eventually(lambda: gc.collect() is not None and reference() is None)


def test_assignment_changes_only_its_own_mutex(conn, key):
    one, other = RedisMutex(conn, expiry=100), RedisMutex(conn, expiry=100)
    one.acquire(key).release()
    one.expiry = HOUR
    with one.acquire(key), other.acquire(f"{key}:2"):
        assert conn.ttl(f"{key}:2") <= 100 < conn.ttl(key)


def test_property_of_a_subclass_chooses_the_server(conn, key):
    class Fixed(RedisMutex):
        redis = property(lambda self: conn)

    with Fixed(None).acquire(key):
        assert conn.exists(key)


def test_client_with_a_hook_may_change_or_be_collected(server, key):
    class Service:
        def __init__(self):
            self.client = server.client(redis_connect_func=self.log_in)

        def log_in(self, connection):
            connection.on_connect()

    client = Service().client
    assert [use(client, key), use(client, key)] == ["client"] * 2
    with mock.patch.dict(client.connection_pool.connection_kwargs, redis_connect_func=None):
        assert RedisMutex(client).transport == Lock(client, key).transport == "native"
    assert use(client, key) == "client"
    pool = weakref.ref(client.connection_pool)
    del client
    eventually(lambda: gc.collect() is not None and pool() is None)


def test_setting_in_place_of_an_ignored_one_is_noticed(server, key):
    client = server.client(socket_read_size=4096)
    assert use(client, key) == "native"
    settings = client.connection_pool.connection_kwargs
    settings["unknown"] = settings.pop("socket_read_size")
    assert Lock(client, key, HOUR).transport == "client"


def test_new_provider_is_noticed_after_the_old_one_is_collected(server, key):
    client = server.client(credential_provider=redis.UsernamePasswordCredentialProvider("default", "old"))
    settings = client.connection_pool.connection_kwargs
    first = binding_of(client, key)
    assert binding_of(client, key) is first
    # The new provider may get the address of the old one.
    settings["credential_provider"] = None
    settings["credential_provider"] = redis.UsernamePasswordCredentialProvider("default", "new")
    assert binding_of(client, key) is not first


def test_patch_of_a_base_class_is_noticed(conn, key):
    class Client(redis.Redis):
        pass

    client = Client(connection_pool=conn.connection_pool)
    assert use(client, key) == "native"
    owner = next(kind for kind in Client.__mro__ if "evalsha" in vars(kind))
    with mock.patch.object(owner, "evalsha"):
        assert Lock(client, key, HOUR).transport == "client"


def test_clients_of_one_pool_share_a_binding_until_one_is_mocked(conn, key):
    """Django's cache makes a client for each call."""
    one, other = (redis.Redis(connection_pool=conn.connection_pool) for _ in range(2))
    assert binding_of(one, key) is binding_of(other, key)
    with mock.patch.object(other, "set"):
        assert [Lock(client, key).transport for client in (one, other)] == ["native", "client"]


def test_method_that_is_new_at_each_look_keeps_the_binding(conn, key):
    """A tracer's wrapper is such a descriptor."""
    function = redis.Redis.evalsha

    class Client(redis.Redis):
        evalsha = classmethod(function)

    client = Client(connection_pool=conn.connection_pool)
    assert Client.evalsha is not Client.evalsha
    assert binding_of(client, key) is binding_of(client, key)


def test_pool_ends_although_the_class_of_its_client_refers_to_it(server, key):
    class Client(redis.Redis):
        pool = redis.ConnectionPool.from_url(server.url)

    use(Client(connection_pool=Client.pool), key)
    pool = weakref.ref(Client.pool)
    Client = None
    eventually(lambda: gc.collect() is not None and pool() is None)


@pytest.mark.parametrize("depth", [0, 1], ids=["own class", "base class"])
def test_script_that_is_assigned_between_two_locks_runs(conn, key, depth):
    class Base(Lock):
        pass

    class Derived(Base):
        pass

    with Derived(conn, key, HOUR):
        pass
    Derived.__mro__[depth].LUA_RELEASE_SCRIPT = "redis.call('set', KEYS[1], 'by script') return 1"
    with Derived(conn, key, HOUR):
        pass
    assert conn.get(key) == b"by script"
