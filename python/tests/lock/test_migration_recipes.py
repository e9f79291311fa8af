"""The manual's recipes for those who switch from another lock, also through a loss."""

from __future__ import annotations

import time
from types import SimpleNamespace

import fakeredis
import pytest

from redismutex import LockLost, MutexConfigError, MutexPausedError
from support.documents import example
from support.waiting import PATIENCE, SHORT_LEASE, eventually

pytestmark = pytest.mark.usefixtures("no_dropped_guard")


def load(text, server):
    names = {}
    exec(text.replace("redis://localhost:6379/1", server.url), names)
    return SimpleNamespace(**names)


@pytest.fixture
def recipe(quiet_server):
    text = example("switching/other-libraries.md", "From your own `SET NX`")
    return load(text.replace("expiry=30", f"expiry={SHORT_LEASE}"), quiet_server)


def test_recipe_and_set_nx_exclude_each_other(recipe, quiet_conn):
    token = recipe.begin_import("new")
    assert recipe.mutex().holder("import").label == "new"
    assert not quiet_conn.set("import", "old", nx=True)
    recipe.finish_import("new", token, [])
    assert quiet_conn.set("import", "old", nx=True)
    assert recipe.begin_import("new") is None


def test_lock_that_is_lost_before_its_adoption_starts_no_work(recipe, quiet_server, capsys):
    token = recipe.begin_import("new")
    quiet_server.kill()
    quiet_server.start()
    with pytest.raises(MutexPausedError):
        recipe.begin_import("rival")
    with pytest.raises(LockLost):
        recipe.finish_import("new", token, ["unprotected"])
    assert "unprotected" not in capsys.readouterr().out


def test_work_outlives_a_restart_and_stops_at_a_loss(recipe, quiet_server, quiet_conn, capsys):
    def rows():
        quiet_server.kill()
        quiet_server.start()
        eventually(lambda: quiet_conn.exists("import"))
        assert recipe.mutex().holder("import").label == "new"
        yield "restored"
        quiet_conn.set("import", "rival")
        for row in range(10 * PATIENCE):
            time.sleep(0.1)
            yield row

    remaining = rows()
    with pytest.raises(LockLost):
        recipe.finish_import("new", recipe.begin_import("new"), remaining)
    assert "restored" in capsys.readouterr().out
    assert next(remaining, None) is not None
    assert quiet_conn.get("import") == b"rival"


def test_fakeredis_works_once_the_failover_settings_are_left_out(server, monkeypatch):
    recipe = load(example("guides/testing.md", "Leaving out the failover settings"), server)
    recipe.Config.conn = fakeredis.FakeRedis()
    with pytest.raises(MutexConfigError, match="longest_lease"):
        recipe.report_lock().acquire()
    recipe.test_report_is_exclusive(monkeypatch)
