"""A native connection that loses packets, is paused or slow, or belongs to a copied process."""

import ctypes
import os
import socket
import struct
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from redismutex import RedisMutex
from support.processes import run_script
from support.relay import Relay
from support.waiting import PATIENCE, PATIENT

linux_only = pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")
SO_ATTACH_FILTER, SO_DETACH_FILTER, BPF_RET = 26, 27, 6


@linux_only
def test_replaced_connection_does_not_retransmit_its_acquire(server, conn, key):
    script = """
import sys, redismutex
lock = redismutex.Lock(sys.argv[1], sys.argv[2], timeout=3600, reply_timeout=9)
with lock: pass
input("\\n")
with lock: pass
"""
    with Relay(server.port) as relay:
        line = [sys.executable, "-c", script, relay.url, key]
        with subprocess.Popen(line, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as program:
            program.stdout.readline()
            # The kernel drops all packets for these sockets, and does not acknowledge them.
            drop_all = ctypes.create_string_buffer(struct.pack("HBBI", BPF_RET, 0, 0, 0))
            deaf, begin = relay._sockets[1::2], time.monotonic()
            for one in deaf:
                one.setsockopt(
                    socket.SOL_SOCKET, SO_ATTACH_FILTER, struct.pack("HP", 1, ctypes.addressof(drop_all))
                )
            program.communicate(b"\n", PATIENCE)
        assert program.returncode == 0
        for one in deaf:
            one.setsockopt(socket.SOL_SOCKET, SO_DETACH_FILTER, 0)
        # TCP doubles its pause, so the next retransmission would come within this time.
        time.sleep(time.monotonic() - begin + 1)
        assert not conn.exists(key)


@pytest.mark.timed
def test_tries_outlast_a_write_pause_that_replaces_their_connection_twice(own_server, key):
    server = own_server(patient=False)
    mutex = RedisMutex(server.url, reply_timeout=18, **PATIENT)
    mutex.acquire(key).release()
    server.client().client_pause(14_000, all=False)
    with ThreadPoolExecutor(20) as pool:
        tries = pool.map(lambda number: time.sleep(number * 0.6) or mutex.try_acquire(f"{key}{number}"), range(20))
        for guard in list(tries):
            guard.release()


@pytest.mark.timed
@pytest.mark.parametrize("direction", ["read", "stored"])
def test_large_result_crosses_a_slow_link_once(server, key, direction):
    result = b"BEGIN" + bytes(900_000)
    # This also loads the scripts, for lack of which a request is sent twice.
    RedisMutex(server.url).get_or_compute(key if direction == "read" else f"{key}:other", lambda: result, ttl=600)
    with Relay(server.port, bytes_per_second=200_000) as relay:
        mutex = RedisMutex(relay.url, reply_timeout=9, **PATIENT)
        assert mutex.get_or_compute(key, lambda: result, ttl=600) == result
        assert relay.forwarded_bytes < len(result) * 1.2


@linux_only
def test_tokens_come_from_the_system_after_a_snapshot_is_restored(server, key, tmp_path):
    """A restored machine has new random numbers. Here they change with an environment variable."""
    source = """#include <stdlib.h>
    #include <string.h>
    long getrandom(void *to, size_t size, unsigned flags) {
        memset(to, getenv("RESTORED") ? 0xbb : 0xaa, size);
        return size;
    }"""
    subprocess.run(
        ["cc", "-shared", "-fPIC", "-xc", "-o", tmp_path / "it.so", "-"], input=source.encode(), check=True
    )
    script = """
import contextlib, os, sys, redis, redismutex
mutex, conn, key = redismutex.RedisMutex(sys.argv[1]), redis.from_url(sys.argv[1]), sys.argv[2]
mutex.acquire(key).release()
os.environ["RESTORED"] = "1"
print(mutex.acquire(key + "free").value[:8])
conn.set(key, "other")
while not (channels := conn.pubsub_channels("redismutex:" + "[ab]" * 8 + "*")):
    with contextlib.suppress(redismutex.BlockTimeExceedError):
        mutex.acquire(key, block_time=1)
print(channels[0].decode()[:19])
"""
    ran = run_script(script, server.url, key, env={**os.environ, "LD_PRELOAD": str(tmp_path / "it.so")})
    assert ran.stdout.split() == ["bbbbbbbb", "redismutex:bbbbbbbb"], ran.stderr
