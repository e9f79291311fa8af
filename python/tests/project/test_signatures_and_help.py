"""The signatures, types, help and `repr` that editors, type checkers and logs show."""

from __future__ import annotations

import importlib.metadata
import inspect
import subprocess
import sys
from pathlib import Path
from typing import Any, get_type_hints

import fakeredis
import pytest
import redis

import redismutex
from redismutex import MutexConfigError, RedisMutex, aio
from redismutex._settings import FlightOptions, LockOptions
from redismutex.decorators import once, single_flight, with_redismutex
from support.host import ROOT
from support.processes import run_script
from support.servers import Server
from support.waiting import PATIENT

SETTINGS = {
    "blocking": True, "block_time": 5, "delay": 0.5, "expiry": 7, "renew": None, "max_hold": None,
    "transport": "auto", "prefix": "", "label": "", "on_lost": "raise",
    "longest_lease": None, "after_restart": None, "acknowledged_by": None, "after_failover": None,
    "reentrant": False, "wait_for_release": True,
    "limit": None, "permits": 1, "shared": False,
}  # fmt: skip


@pytest.mark.parametrize("kind", [RedisMutex, aio.RedisMutex, with_redismutex])
def test_the_settings_are_in_the_signature(kind: Any) -> None:
    parameters = inspect.signature(kind).parameters
    assert next(iter(parameters)) == ("conn" if kind is with_redismutex else "redis_conn")
    assert {name: parameters[name].default for name in SETTINGS} == SETTINGS
    by_position = [name for name, one in parameters.items() if one.kind is one.POSITIONAL_OR_KEYWORD]
    assert [name for name in by_position if name in SETTINGS] == ["blocking", "block_time", "delay", "expiry"]
    assert not any(one.kind in (one.VAR_POSITIONAL, one.VAR_KEYWORD) for one in parameters.values())


def test_decorator_takes_every_setting_of_the_mutex_with_its_type():
    ours = inspect.signature(with_redismutex).parameters
    settings = list(inspect.signature(RedisMutex).parameters.values())[1:]
    settings = [one for one in settings if one.name != "on_unavailable"]
    assert [ours.get(one.name) for one in settings] == settings
    for options in (LockOptions, FlightOptions):
        assert get_type_hints(options).items() <= get_type_hints(RedisMutex.__init__).items()


@pytest.mark.parametrize("kind", [once, single_flight])
@pytest.mark.parametrize("name", ["blocking", "renew", "limit", "on_busy", "keys", "expirry"])
def test_decorator_refuses_a_keyword_that_is_not_in_its_signature(kind, name):
    with pytest.raises(TypeError, match=f"{kind.__name__}.*unexpected keyword argument '{name}'"):
        kind(None, "key", **{name: 1})


@pytest.mark.parametrize("name", ["expiry", "max_hold", "longest_lease"])
@pytest.mark.parametrize("value", [0.009, -1, float("nan"), float("inf"), 1e9])
def test_lease_out_of_range_is_refused_by_name(name, value):
    with_redismutex(None, "key", **{name: 0.01})
    with pytest.raises(MutexConfigError, match=name):
        with_redismutex(None, "key", **{name: value})


def test_arguments_have_the_names_that_they_had_in_1_0_0(conn: redis.StrictRedis, key: str) -> None:
    with RedisMutex(redis_conn=conn).acquire_lock(mutex_key=key) as mutex:
        assert mutex.key == key
    assert with_redismutex(conn=conn, key=key)(lambda: conn.exists(key))() == 1
    assert with_redismutex(conn).conn is conn


def test_every_setting_may_be_assigned_later(server: Server, conn: redis.StrictRedis, key: str) -> None:
    mutex = RedisMutex(server.url, **PATIENT)
    mutex.prefix, mutex.on_lost, mutex.label = f"{key}:", "log", "me"
    with mutex.acquire_lock("x"):
        assert mutex.key == f"{key}:x"
        conn.delete(f"{key}:x")
    with pytest.raises(AttributeError):
        mutex.transport = "client"  # type: ignore[misc]


@pytest.mark.parametrize("prefix", [None, 7, b"prefix:"])
def test_a_prefix_is_text(server: Server, prefix: Any) -> None:
    with pytest.raises(TypeError, match="prefix"):
        RedisMutex(server.url, prefix=prefix)


def test_a_number_that_no_float_can_hold_is_a_value_error(server: Server) -> None:
    with pytest.raises(ValueError, match="expiry"):
        RedisMutex(server.url, expiry=10**400)


def test_the_licences_come_with_the_wheel() -> None:
    files = [str(file) for file in importlib.metadata.files("redismutex") or []]
    for name in ("LICENSE-APACHE", "LICENSE-MIT", "THIRD-PARTY-NOTICES"):
        assert any(file.endswith(f"licenses/{name}") for file in files), files


def test_type_checker_finds_misspelt_settings_and_values(tmp_path: Path) -> None:
    script = tmp_path / "script.py"
    script.write_text(
        "from redismutex import RedisMutex, aio, once, with_redismutex\n"
        "RedisMutex('redis://h', block_time=3)\n"
        "RedisMutex('redis://h', block_tiem=3)\n"
        "aio.RedisMutex('redis://h', block_tiem=3)\n"
        "with_redismutex('redis://h', 'key', block_tiem=3)\n"
        "with_redismutex('redis://h', 'key', on_busy='skip')\n"
        "with_redismutex('redis://h', 'key', on_busy='ignore')\n"
        "RedisMutex('redis://h', on_lost='ignore')\n"
        "turn = RedisMutex('redis://h').once('key', 60)\n"
        "print(turn.due if turn else turn.last)\n"
        "@once('redis://h', 'key', every=60)\n"
        "def report(day: int) -> str: return 'done'\n"
        "report(1).upper()\n"
        "report('one')\n"
        "import uuid\n"
        "held: RedisMutex = RedisMutex('redis://h').acquire_lock(uuid.uuid4())\n"
        "async def hold() -> aio.RedisMutex: return await aio.RedisMutex('redis://h').acquire_lock('k')\n"
        "RedisMutex('redis://h').expirry = 3\n"
    )
    config = ["--config-file", str(ROOT / "python/pyproject.toml"), "--cache-dir", str(tmp_path / "cache")]
    checked = subprocess.run(
        [sys.executable, "-m", "mypy", *config, str(script)],
        capture_output=True,
        text=True,
        check=False,
        cwd=tmp_path,
    )
    wrong = [line.split(":")[1] for line in checked.stdout.splitlines() if "error:" in line]
    assert wrong == ["3", "4", "5", "7", "8", "13", "14", "18"], checked.stdout + checked.stderr


def test_every_public_name_has_a_type(tmp_path: Path) -> None:
    command = [sys.executable, "-m", "pyright", "--ignoreexternal", "--verifytypes", "redismutex"]
    checked = subprocess.run(command, capture_output=True, text=True, check=False, cwd=tmp_path)
    assert "Type completeness score" in checked.stdout, checked.stdout + checked.stderr
    # Celery and Django have no types, hence neither have the bases of the classes that are made for
    # them.
    theirs = ("Type of metaclass unknown", "Type of base class unknown")
    wrong = [line for line in checked.stdout.splitlines() if "error:" in line and not line.endswith(theirs)]
    assert wrong == [], checked.stdout


def test_help_explains_each_setting() -> None:
    for kind in (RedisMutex, aio.RedisMutex):
        explained = inspect.getdoc(kind.__init__) or ""
        assert all(f"\n    {name}: " in explained for name in inspect.signature(kind).parameters), explained
        assert f"{kind.__name__}.__init__)`" in (kind.__doc__ or "")


@pytest.mark.parametrize("base", [RedisMutex, aio.RedisMutex])
def test_subclasses_in_the_style_of_1_0_0(base: Any, conn: redis.StrictRedis) -> None:
    class Mine(base):  # type: ignore[misc]
        def __init__(self, redis_conn: Any, *args: Any, **kwargs: Any) -> None:
            self.early = True
            super().__init__(redis_conn, *args, **kwargs)
            self.expiry = 9

    class Named(base):  # type: ignore[misc]
        def __init__(self, redis_conn: Any, name: str, block_time: float = 3) -> None:
            base.__init__(self, redis_conn, block_time=block_time)
            self.name = name

    assert Mine(conn, True, 4, delay=0.25).block_time == 4
    assert Named(conn, "x").block_time == 3
    if base is RedisMutex:
        with Mine(conn).acquire_lock("subclass:1"):
            pass


@pytest.mark.parametrize("module", ["aio", "decorators", "local"])
def test_modules_come_with_the_package(module: str) -> None:
    script = f"import redismutex; print(redismutex.{module}.__name__)"
    assert run_script(script).stdout == f"redismutex.{module}\n"
    script = "import sys, redismutex; print('asyncio' in sys.modules)"
    assert run_script(script).stdout == "False\n"


@pytest.mark.parametrize("connection", [object(), "http://h", fakeredis.FakeRedis()])
def test_mutex_that_was_refused_can_be_shown(connection: Any) -> None:
    """Debuggers and error reports print what is in each frame."""
    with pytest.raises((TypeError, MutexConfigError)) as caught:
        aio.RedisMutex(connection)
    frames = [entry.frame.f_locals.get("self") for entry in caught.traceback]
    shown = [repr(mutex) for mutex in frames if isinstance(mutex, aio.RedisMutex)]
    assert shown and all("RedisMutex" in one for one in shown)


def test_no_owner_token_in_what_is_printed(server: Server, key: str) -> None:
    mutex = RedisMutex(server.url, **PATIENT)
    with mutex.acquire(key) as guard:
        holder = mutex.holder(key)
        assert holder is not None
        assert holder.value == guard.value
        for thing in (holder, guard, guard.lost, mutex):
            assert guard.value not in f"{thing} {thing!r}"
    assert "local_server" in redismutex.__all__
