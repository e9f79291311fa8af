"""Mutexes with equal arguments share their validated settings, and no other mutexes do."""

import inspect

import pytest

from redismutex import MutexConfigError, RedisMutex

PARAMETERS = dict(list(inspect.signature(RedisMutex).parameters.items())[1:])
SWITCHES = [name for name, it in PARAMETERS.items() if isinstance(it.default, bool) or name == "renew"]
# Two valid values of one type. A parameter that is not listed gets two numbers.
VALUES = {
    **dict.fromkeys(SWITCHES, (False, True)),
    **dict.fromkeys(("prefix", "label"), ("a", "b")),
    **dict.fromkeys(("after_restart", "after_failover"), ("pause", "grant_at_once")),
    "transport": ("auto", "native"),
    "on_lost": ("raise", "log"),
    "on_unavailable": ("raise", "compute"),
    "fence_retention": (600, 700),
}


@pytest.mark.parametrize("name", PARAMETERS)
def test_mutex_does_not_get_the_setting_of_an_earlier_one(server, name):
    def options(value):
        needed = {"limit": 2} if name == "permits" else {}
        return RedisMutex(server.url, **needed, **{name: value})._mutex_inner.options

    first, second = VALUES.get(name, (1, 2))
    cached = options(first)
    assert options(first) is cached
    assert vars(options(second)) != vars(cached)


def test_invalid_value_is_refused_after_an_equal_valid_one(server):
    RedisMutex(server.url, limit=1)
    with pytest.raises(MutexConfigError, match="limit"):
        RedisMutex(server.url, limit=True)


@pytest.mark.parametrize("name", SWITCHES)
def test_text_for_a_switch_warns_each_time(server, name):
    for _ in range(2):
        with pytest.warns(UserWarning, match=f"{name} is True or False"):
            RedisMutex(server.url, **{name: "true"})
