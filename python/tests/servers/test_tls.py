"""TLS: the native transport follows the client's settings, and picks up renewed certificates."""

from __future__ import annotations

import asyncio
import inspect
import signal
import ssl
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest import mock

import pytest
import redis
import redis.asyncio

from redismutex import Lock, MutexError, MutexUnavailableError, RedisMutex, aio
from support.host import unix_only
from support.servers import running_sentinel
from support.tls import Encrypted
from support.waiting import PATIENCE, PATIENT, eventually


def test_encrypted_client_is_native(encrypted: Encrypted, conn: redis.StrictRedis, key: str) -> None:
    url = f"rediss://127.0.0.1:{encrypted.port}/1"
    for client in (
        encrypted.client(**encrypted.files(), ssl_check_hostname=True),
        encrypted.client(**encrypted.files("ssl_ca_certs"), ssl_cert_reqs="none", ssl_check_hostname=False),
        redis.from_url(url, **encrypted.files()),
    ):
        mutex = RedisMutex(client, **PATIENT)
        assert mutex.transport == "native"
        with mutex.acquire_lock(key):
            assert conn.exists(key)


def test_empty_file_names_count_as_unset(encrypted: Encrypted, conn: redis.StrictRedis, key: str) -> None:
    authority = (encrypted.place / "ca.pem").read_text()
    identity = encrypted.files("ssl_ca_certs")
    both = encrypted.place / "both.pem"
    both.write_text("".join((encrypted.place / name).read_text() for name in ("client.pem", "client.key")))
    unchecked = {"ssl_cert_reqs": "none", "ssl_check_hostname": False}
    for client in (
        encrypted.client(**identity, **unchecked, ssl_ca_certs=""),
        encrypted.client(ssl_certfile=str(both), ssl_keyfile="", **unchecked),
        redis.from_url(f"rediss://127.0.0.1:{encrypted.port}/1?ssl_ca_certs=", **identity, ssl_ca_data=authority),
        encrypted.client(**identity, ssl_ca_certs="", ssl_ca_data=authority),
    ):
        mutex = RedisMutex(client, **PATIENT)
        with mutex.acquire(key):
            assert conn.exists(key)
        assert mutex.transport == "native"
    assert RedisMutex(encrypted.client(ssl_certfile="", ssl_keyfile="", **unchecked)).transport == "native"


def test_locks_share_a_binding_until_the_authorities_change(encrypted: Encrypted, key: str) -> None:
    authority = (encrypted.place / "ca.pem").read_text()
    client = encrypted.client(**encrypted.files(), ssl_ca_data=authority, socket_timeout=PATIENCE)

    def snapshot() -> Any:
        with Lock(client, key, 3600) as lock:
            return lock._redismutex_mutex._mutex_inner.binding.snapshot

    # The first request decides whether locks fall back to the client.
    assert snapshot() is None
    first = snapshot()
    assert first is not None and snapshot() is first
    encrypted.end()
    encrypted.start()
    assert snapshot() is not first


def test_settings_that_are_not_understood_go_through_the_client(encrypted: Encrypted) -> None:
    client = encrypted.client(**encrypted.files(), ssl_ciphers="AES128-SHA")
    assert RedisMutex(client).transport == "client"


def test_authority_that_is_not_trusted_is_refused(encrypted: Encrypted, key: str) -> None:
    if not ssl.create_default_context().get_ca_certs():
        pytest.skip("this machine trusts no authority")
    client = encrypted.client(**encrypted.files("ssl_ca_certs"), ssl_check_hostname=True)
    mutex = RedisMutex(client, block_time=1, delay=0.1)
    assert mutex.transport == "native"

    def names_the_authority() -> bool:
        with pytest.raises(MutexUnavailableError, match=r"authority|in time") as raised:
            mutex.acquire_lock(key)
        return "authority" in str(raised.value)

    # On a busy machine, loading the system's authorities may take longer than one attempt.
    eventually(names_the_authority)


def test_name_in_the_certificate_is_checked_if_the_client_does(encrypted: Encrypted, key: str) -> None:
    encrypted.end()
    (encrypted.place / "other").write_text("subjectAltName=DNS:other.invalid\n")
    encrypted.start(*SIGN.split(), "-extfile", "other", "-out", "server.pem")
    for checks in (True, False):
        client = encrypted.client(**encrypted.files(), ssl_check_hostname=checks)
        mutex = RedisMutex(client, block_time=2, delay=0.1)
        assert mutex.transport == "native"
        if checks:
            with pytest.raises(MutexUnavailableError, match="name"):
                mutex.acquire_lock(key)
        else:
            mutex.acquire_lock(key, **PATIENT).release_lock()


def test_renewed_certificates_are_read_at_the_next_connection(encrypted: Encrypted, key: str) -> None:
    mutex = RedisMutex(encrypted.client(**encrypted.files()), **PATIENT)
    assert mutex.transport == "native"
    mutex.acquire_lock(key).release_lock()
    encrypted.end()
    encrypted.start()
    mutex.acquire_lock(key).release_lock()


SIGN = "x509 -req -in server.csr -CA ca.pem -CAkey ca.key -days 2"
# What OpenSSL accepts and rustls does not, and the settings of the client.
ONLY_FOR_OPENSSL = {
    # OpenSSL 3.2 and later write version 3 here, without a subjectAltName.
    "version 1": (f"{SIGN} -out server.pem", {"ssl_check_hostname": False}),
    "common name": (f"{SIGN} -out server.pem -subj /CN=localhost -extfile plain", {"ssl_check_hostname": True}),
    "P-521 key": (
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:secp521r1 -nodes -keyout client.key -out client.pem "
        "-subj /CN=client -CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE",
        {},
    ),
}


@pytest.mark.parametrize("kind", ONLY_FOR_OPENSSL)
async def test_certificates_that_only_the_client_accepts(
    encrypted: Encrypted, conn: redis.StrictRedis, key: str, kind: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Python 3.13 refuses version 1 while it sets this flag.
    monkeypatch.setattr(ssl, "VERIFY_X509_STRICT", ssl.VERIFY_DEFAULT)
    command, settings = ONLY_FOR_OPENSSL[kind]
    (encrypted.place / "plain").write_text("basicConstraints=CA:FALSE\nauthorityKeyIdentifier=keyid\n")
    encrypted.end()
    encrypted.start(*command.split())
    settings = {**settings, **encrypted.files()}
    client = encrypted.client("localhost", **settings)
    assert client.ping()
    mutex = RedisMutex(client, **PATIENT)
    for _ in range(2):
        with mutex.acquire_lock(key):
            assert conn.exists(key)
    if kind != "version 1":  # See above: it may be version 3, which needs no fallback.
        assert mutex.transport == RedisMutex(client).transport == "client"
        with pytest.raises(MutexError, match=r"subjectAltName|P-256"):
            RedisMutex(client, block_time=0, transport="native").acquire_lock(key)
    async with redis.asyncio.Redis(host="localhost", port=encrypted.port, db=1, ssl=True, **settings) as awaited:
        async with aio.RedisMutex(awaited, **PATIENT).acquire_all([key]):
            assert conn.exists(key)
        async with aio.RedisMutex(awaited, **PATIENT).acquire_lock(key):
            assert conn.exists(key)


@pytest.mark.timed
@unix_only
async def test_first_call_falls_back_after_a_stall(encrypted: Encrypted, key: str) -> None:
    (encrypted.place / "plain").write_text("basicConstraints=CA:FALSE\nauthorityKeyIdentifier=keyid\n")
    encrypted.end()
    encrypted.start(*ONLY_FOR_OPENSSL["common name"][0].split())
    settings = {"port": encrypted.port, "ssl": True, "ssl_check_hostname": True, **encrypted.files()}
    async with redis.asyncio.Redis(**settings) as client:
        mutex, awaited = RedisMutex(redis.Redis(**settings), **PATIENT), aio.RedisMutex(client, **PATIENT)
        with ThreadPoolExecutor(1) as pool:
            encrypted.signal(signal.SIGSTOP)
            # Longer than the 3 s after which a request gives up on a silent server.
            asyncio.get_running_loop().call_later(4, encrypted.signal, signal.SIGCONT)
            waiting = pool.submit(mutex.acquire, key)
            await (await awaited.acquire(f"{key}:awaited")).release()
            waiting.result().release()
        assert mutex.transport == awaited.transport == "client"


async def test_new_locks_repeat_no_work_of_their_client(
    encrypted: Encrypted, key: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SSL_CERT_FILE", str(encrypted.place / "ca.pem"))
    settings = {"port": encrypted.port, "ssl": True, **encrypted.files("ssl_ca_certs")}
    client, awaited = redis.Redis(**settings), redis.asyncio.Redis(**settings)

    async def lock() -> None:
        with Lock(client, key, timeout=PATIENCE):
            pass
        async with aio.Lock(awaited, key, timeout=PATIENCE):
            pass

    await lock()
    work = [(ssl, "create_default_context"), (inspect, "signature")]
    spies = [mock.Mock(wraps=getattr(*one)) for one in work]
    for (module, name), spy in zip(work, spies):
        monkeypatch.setattr(module, name, spy)
    await lock()
    assert [spy.call_count for spy in spies] == [0, 0]
    # A new mutex trusts the file as it is now.
    encrypted.end()
    encrypted.start()
    await lock()


def test_self_signed_certificate_as_the_authority(encrypted: Encrypted, key: str) -> None:
    command = "req -x509 -key server.key -out server.pem -subj /CN=server -addext subjectAltName=IP:127.0.0.1"
    encrypted.end()
    encrypted.start(*command.split())
    files = {**encrypted.files(), "ssl_ca_certs": str(encrypted.place / "server.pem")}
    mutex = RedisMutex(encrypted.client(**files), **PATIENT)
    mutex.acquire_lock(key).release_lock()
    assert mutex.transport == "native"


@unix_only
def test_plain_sentinel_with_an_encrypted_primary(encrypted: Encrypted, key: str) -> None:
    watch = f"sentinel monitor it 127.0.0.1 {encrypted.port} 1"
    # This Sentinel speaks no TLS itself, so it must not give up on the primary.
    with running_sentinel(watch, "sentinel down-after-milliseconds it 600000") as port:
        sentinel = redis.Sentinel([("127.0.0.1", port)])
        mutex = RedisMutex(sentinel.master_for("it", ssl=True, **encrypted.files()), transport="native")
        assert mutex.holder(key) is None
