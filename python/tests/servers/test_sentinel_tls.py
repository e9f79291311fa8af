"""Clients whose Sentinels have TLS."""

import subprocess
import sys

import pytest
import redis
import redis.asyncio

from redismutex import RedisMutex, aio
from support.host import unix_only
from support.servers import free_port
from support.tls import PROXY
from support.waiting import PATIENT

pytestmark = unix_only


@pytest.mark.parametrize("kind", ["both", "only Sentinels", "common name"])
async def test_encrypted_sentinels(sentinel, encrypted, server, conn, key, kind):
    if kind == "common name":
        # Only the client's TLS library accepts this certificate.
        (encrypted.place / "plain").write_text("basicConstraints=CA:FALSE\nauthorityKeyIdentifier=keyid\n")
        sign = (
            "x509 -req -in server.csr -CA ca.pem -CAkey ca.key -out server.pem -subj /CN=localhost -extfile plain"
        )
        encrypted.end()
        encrypted.start(*sign.split())
    tls = {"ssl": True, **encrypted.files()}
    primary, settings = (encrypted.port, tls) if kind == "both" else (server.port, {})
    admin, port = redis.Redis("127.0.0.1", sentinel[0]), free_port()
    admin.execute_command("SENTINEL", "MONITOR", "tls", "127.0.0.1", primary, 1)
    # The Sentinel speaks no TLS itself, so it must not give up on the primary.
    admin.execute_command("SENTINEL", "SET", "tls", "down-after-milliseconds", 600000)

    def client(library):
        return library.Sentinel([("localhost", port)], sentinel_kwargs=tls).master_for("tls", db=1, **settings)

    command = [sys.executable, "-c", PROXY, str(port), str(sentinel[0]), str(encrypted.place)]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as proxy:  # noqa: ASYNC220
        try:
            proxy.stdout.readline()
            mutex = RedisMutex(client(redis), **PATIENT)
            assert mutex.transport == "native"
            with mutex.acquire(key):
                assert conn.exists(key)
            assert mutex.transport == ("client" if kind == "common name" else "native")
            if kind != "common name":
                async with aio.RedisMutex(client(redis.asyncio), transport="native", **PATIENT).acquire(key):
                    assert conn.exists(key)
        finally:
            proxy.kill()


@pytest.mark.parametrize("own", [{"ssl_cert_reqs": "none"}, {"ssl_ciphers": "AES128-SHA"}])
def test_sentinels_with_other_tls_settings_go_through_the_client(own):
    tls = {"ssl": True, "ssl_ca_certs": "ca.pem"}
    sentinels = redis.Sentinel([("127.0.0.1", free_port())], sentinel_kwargs={**tls, **own})
    assert RedisMutex(sentinels.master_for("it", **tls)).transport == "client"
