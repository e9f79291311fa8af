"""A subclass of a connection pool gets the native transport unless it overrides something."""

import pytest
import redis
import redis.asyncio

from redismutex import RedisMutex, aio
from support.host import unix_only
from support.waiting import PATIENT


def subclass(base, **members):
    return type("OwnPool", (base,), members)


@pytest.mark.parametrize("base", [redis.ConnectionPool, redis.BlockingConnectionPool])
def test_subclass_that_overrides_nothing_is_native(server, conn, key, base):
    class OwnPool(base):
        """Only adds to its base."""

        team: str = "shop"

        def __init__(self, **settings):
            super().__init__(max_connections=3, **settings)

        def describe(self):
            return self.team

    mutex = RedisMutex(redis.Redis(connection_pool=OwnPool.from_url(server.url)), **PATIENT)
    with mutex.acquire(key):
        assert mutex.transport == "native" and conn.exists(key)


async def test_asyncio_subclass_is_native(server, conn, key):
    pool = subclass(redis.asyncio.ConnectionPool).from_url(server.url)
    mutex = aio.RedisMutex(redis.asyncio.Redis(connection_pool=pool), **PATIENT)
    async with mutex.acquire(key):
        assert mutex.transport == "native" and conn.exists(key)


@unix_only
def test_subclass_of_the_sentinel_pool_is_native(sentinel):
    kind = subclass(redis.sentinel.SentinelConnectionPool)
    client = redis.Sentinel([("127.0.0.1", sentinel[0])]).master_for("it", connection_pool_class=kind)
    assert "sentinel" in repr(RedisMutex(client, transport="native"))


@pytest.mark.parametrize("name", ["get_connection", "release", "reset", "__getattribute__"])
def test_subclass_with_an_override_keeps_the_client_transport(server, name):
    def override(self, *args, **kwargs):
        return getattr(redis.ConnectionPool, name)(self, *args, **kwargs)

    pool = subclass(redis.ConnectionPool, **{name: override}).from_url(server.url)
    assert RedisMutex(redis.Redis(connection_pool=pool)).transport == "client"
