"""A URL's `expiry` acts as if it were written wherever the code names no lease."""

import copy
import pickle

import pytest
import redis

from contract.interfaces import Caller
from contract.table import check_all, interfaces
from redismutex import Lock, MutexConfigError, RedisMutex, with_redismutex
from support.waiting import LONG_LEASE, PATIENCE

IN_URL = 10 * LONG_LEASE


@pytest.fixture
def url(quiet_server):
    # The server is the test's own, because a `longest_lease` stays in its records.
    return f"{quiet_server.url}&expiry={IN_URL}&longest_lease={LONG_LEASE}"


@pytest.mark.parametrize("in_code", [None, 4 * LONG_LEASE])
def test_every_interface_takes_the_lease_of_the_url_unless_it_names_one(url, quiet_conn, in_code):
    async def cell(name, interface, api):
        expected = 2 * LONG_LEASE if name.startswith("Lock with timeout") else in_code or IN_URL
        leases = []

        async def body(_):
            leases.append(quiet_conn.pttl(name) / 1000)

        await interface.hold(Caller(api, url if api else [url], {}, expiry=in_code), name, PATIENCE, body)
        assert leases == [pytest.approx(expected, abs=LONG_LEASE / 2)]

    check_all([(name, api, cell(name, one, api)) for name, one, _, api in interfaces(["url"])], threads=4)


def test_renewed_block_holds_the_lease_of_the_url(url, quiet_conn, key):
    with Lock(url, key, timeout=10 * IN_URL, renew=True):
        assert IN_URL / 2 < quiet_conn.ttl(key) <= IN_URL


def test_lease_follows_an_assigned_url_also_in_a_copy(url, quiet_server, quiet_conn, key):
    first = RedisMutex(url)
    for mutex in copy.copy(first), pickle.loads(pickle.dumps(first)), first:
        for lease in IN_URL, 3 * IN_URL:
            with mutex.acquire(key):
                assert lease / 2 < quiet_conn.ttl(key) <= mutex.expiry == lease
            mutex.redis = url.replace(f"expiry={IN_URL}", f"expiry={3 * IN_URL}")
        mutex.redis = quiet_server.url
        assert mutex.expiry == 7


def test_value_in_code_wins_even_if_it_equals_the_default(server):
    assert RedisMutex(f"{server.url}&expiry=15", expiry=7).expiry == 7


def test_shortest_value_of_a_quorum_counts():
    assert RedisMutex(["redis://a?expiry=20", "redis://b?longest_lease=5", "redis://c?expiry=15"]).expiry == 15


@pytest.mark.parametrize("make", [RedisMutex, with_redismutex])
def test_block_time_is_checked_only_against_an_expiry_in_code(server, make):
    url = f"{server.url}&expiry=2"
    make(url, block_time=5)
    with pytest.raises(MutexConfigError, match="greater than block_time"):
        make(url, block_time=5, expiry=2)


@pytest.mark.parametrize("value", ["", "0", "1ms", "-1", "nan", "soon", "15x", "9999d"])
def test_bad_value_gets_the_forms_to_write(server, key, value):
    with pytest.raises(MutexConfigError, match=r"expiry .*write it like 15, 2\.5, 500ms"):
        RedisMutex(f"{server.url}&expiry={value}", expiry=7).acquire(key)


def test_url_of_a_client_gets_a_warning(server, caplog):
    RedisMutex(redis.Redis.from_url(f"{server.url}&expiry=15"))
    assert "expiry, which only redismutex understands" in caplog.text
