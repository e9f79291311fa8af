"""Fixtures for the tests of `lead` and `repeat`: mutexes that are set not to wait."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any

import pytest
import redis
import redis.asyncio

from redismutex import RedisMutex, aio
from support.servers import Server
from support.waiting import LONG_LEASE, end_other_tasks

# `lead` and `repeat` must wait although these settings say not to.
IMPATIENT: dict[str, Any] = {"blocking": False, "block_time": 0, "delay": 0.05, "expiry": LONG_LEASE}


@pytest.fixture
def mutex(conn: redis.StrictRedis, transport: Any) -> RedisMutex:
    return RedisMutex(conn, transport=transport, **IMPATIENT)


@pytest.fixture
async def aio_mutex(server: Server, transport: Any) -> AsyncIterator[aio.RedisMutex]:
    client = redis.asyncio.from_url(server.url)
    yield aio.RedisMutex(client, transport=transport, **IMPATIENT)
    await end_other_tasks()
    await client.aclose()
