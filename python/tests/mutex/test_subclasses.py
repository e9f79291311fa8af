"""Subclasses that have attributes named like settings, or their own way to be pickled."""

import copyreg
import pickle

import pytest
import redis

from redismutex import RedisMutex, aio


@pytest.mark.parametrize("base", [RedisMutex, aio.RedisMutex])
def test_assignment_before_the_constructor_is_overwritten(server, base):
    class Early(base):
        def __init__(self):
            self.expiry, self.prefix = 30, "early:"
            super().__init__(server.url, expiry=2 * self.expiry)

    assert (Early().expiry, Early().prefix) == (60, "")


@pytest.mark.parametrize("own", [property(lambda _: 30), property(lambda _: 30, lambda *_: None)])
def test_only_the_passed_expiry_counts_beside_a_property(conn, key, own):
    kind = type("Own", (RedisMutex,), {"expiry": own})
    with kind(conn, expiry=600).acquire(key):
        assert conn.ttl(key) > 30
    with kind(conn).acquire(key):
        assert conn.ttl(key) <= 7


class Shop(RedisMutex):
    prefix, expiry, label = "shop:", 600, None


def test_class_attribute_is_the_default_of_its_setting(conn, key, caplog):
    mutex = Shop(conn)
    assert (mutex.prefix, Shop.prefix, mutex.expiry, mutex.label) == ("shop:", "shop:", 600, "")
    with mutex.acquire(key):
        assert conn.ttl(f"shop:{key}") > 30
    assert "shadows" not in caplog.text


async def test_class_attribute_of_a_mixin_applies_in_asyncio(server, conn, key):
    kind = type("Own", (type("Mixin", (), {"prefix": "shop:"}), aio.RedisMutex), {})
    async with kind(server.url).acquire(key):
        assert conn.exists(f"shop:{key}")


def test_argument_and_assignment_override_a_class_attribute(server, conn, key):
    passed, assigned = Shop(server.url, prefix="own:"), Shop(server.url)
    assigned.prefix = "own:"
    for mutex in passed, assigned, pickle.loads(pickle.dumps(assigned)):
        with mutex.acquire(key):
            assert mutex.prefix == "own:" and conn.exists(f"own:{key}")


def test_attribute_that_cannot_be_the_setting_is_only_logged(conn, key, caplog):
    class Own(RedisMutex):
        prefix, delay, limit = property(lambda _: "own:"), "none", 2

    for _ in range(2):
        with Own(conn, expiry=600).acquire(key) as guard:
            assert conn.get(key) == guard.value.encode()
    assert [caplog.text.count(f"Own.{name}") for name in ("prefix", "delay", "limit")] == [1, 1, 1]


class WithState(RedisMutex):
    def __getstate__(self):
        return {**super().__getstate__(), "_redis": self.url}


class Reduced(RedisMutex):
    def __reduce__(self):
        return Reduced, (self.url,)


@pytest.mark.parametrize("kind", [WithState, Reduced, RedisMutex])
def test_own_rule_for_pickling_counts(server, conn, key, kind, monkeypatch):
    mutex = kind(conn)
    mutex.url = server.url
    if kind is RedisMutex:
        monkeypatch.setitem(copyreg.dispatch_table, type(conn), lambda _: (redis.from_url, (server.url,)))
    with pickle.loads(pickle.dumps(mutex)).acquire(key, expiry=600):
        assert conn.exists(key)


@pytest.mark.parametrize("base", [RedisMutex, aio.RedisMutex])
@pytest.mark.parametrize("name", ["prefix", "redis"])
def test_assignment_to_a_copy_by_dict_leaves_the_original(server, base, name):
    original, twin = base(server.url), object.__new__(base)
    before = original.prefix, repr(original)
    vars(twin).update(vars(original))
    setattr(twin, name, server.url.replace("/1?", "/2?"))
    assert (original.prefix, repr(original)) == before != (twin.prefix, repr(twin))
