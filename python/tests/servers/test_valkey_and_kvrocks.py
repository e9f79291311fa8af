"""valkey-py's cluster client, and the replies of Kvrocks."""

import redis
import valkey
import valkey.asyncio
from redis._parsers import _RESP3Parser

from redismutex import RedisMutex, aio
from support.servers import port_of
from support.waiting import LONG_LEASE


async def test_valkey_cluster_is_native(cluster, key):
    address = {"host": "127.0.0.1", "port": port_of(cluster)}
    with valkey.ValkeyCluster(**address) as client:
        with RedisMutex(client, transport="native", expiry=LONG_LEASE).acquire(key) as guard:
            assert cluster.get(key) == guard.value.encode()
    with valkey.ValkeyCluster(**address, valkey_connect_func=lambda connection: None) as client:
        assert RedisMutex(client).transport == "client"
    async with valkey.asyncio.ValkeyCluster(**address, read_from_replicas=True) as client:
        assert aio.RedisMutex(client).transport == "native"


class KvrocksParser(_RESP3Parser):
    """redis-py's own parser, given the nil of RESP2, as Kvrocks sends it from scripts in RESP3."""

    def on_connect(self, connection):
        super().on_connect(connection)
        read = self._buffer.readline
        self._buffer.readline = lambda *args, **kwargs: b"$-1" if (line := read(*args, **kwargs)) == b"_" else line


def test_scripts_work_where_a_nil_is_misread(server, key):
    pool = redis.ConnectionPool.from_url(server.url, protocol=3, parser_class=KvrocksParser, socket_timeout=5)
    mutex = RedisMutex(redis.Redis(connection_pool=pool), transport="client", expiry=LONG_LEASE)
    assert mutex.holder(key) is None
    with mutex.once(key, 10**8) as turn:
        assert mutex.holder(key).fence == turn.fence
    assert not mutex.once(key, 10**8) and not mutex.locked(key)
    assert mutex.get_or_compute(key, lambda: b"result") == b"result"
    pool.disconnect()
