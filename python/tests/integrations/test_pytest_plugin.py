"""The pytest plugin that the package offers for its users' tests."""

from __future__ import annotations

import sys
from pathlib import Path

from support.processes import run_program
from support.waiting import LIMITS

TESTS = (
    LIMITS
    + """
import redis, redis.asyncio
from redismutex import RedisMutex, aio

URLS = set()

def test_it(redismutex_url):
    URLS.add(redismutex_url)
    client = redis.from_url(redismutex_url)
    mutex = RedisMutex(client, **PATIENT)
    assert mutex.transport == "native"
    mutex.acquire("key").leak()
    assert client.exists("key")

def test_it_is_empty(redismutex_url):
    assert RedisMutex(redismutex_url).try_acquire("key")
    assert URLS == {redismutex_url}
"""
)


def test_each_test_has_an_empty_private_server(tmp_path: Path) -> None:
    (tmp_path / "test_it.py").write_text(TESTS)
    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", "test_it.py"]
    ran = run_program(command, cwd=tmp_path)
    assert "2 passed" in ran.stdout, ran.stdout + ran.stderr
