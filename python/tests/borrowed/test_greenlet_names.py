"""The private names of gevent, eventlet and gunicorn. Nothing here patches this process."""

from __future__ import annotations

import subprocess
import sys
import threading
from importlib.util import find_spec
from types import SimpleNamespace
from unittest.mock import MagicMock

import pytest

from redismutex._borrowed import eventlet, gevent, gunicorn, pool
from support.borrowed import Row, check_loss
from support.changed_library import first_use, warns_once
from support.host import unix_only
from support.waiting import PATIENCE

# The first line of each program defines `in_pool`, and the second makes this thread's hub.
PROGRAMS = {
    "gevent": """
import gevent.threadpool; in_pool = gevent.threadpool.ThreadPool(1).apply
hub = gevent.get_hub()
""",
    "eventlet": """
from eventlet import hubs, tpool; tpool.set_num_threads(1); in_pool = tpool.execute
hub = hubs.get_hub().greenlet
""",
}
CHECKS = """
assert existing_hub() is hub
owners = [in_pool(lambda: (lock_owner(), lock_owner())) for _ in range(2)]
assert owners[0][0] == owners[0][1] != owners[1][0] == owners[1][1]
"""


def needs(library: str) -> None:
    """Does not import the library, because eventlet changes a process that imports it."""
    if find_spec(library) is None:
        pytest.skip(f"{library} is not installed")


@pytest.mark.parametrize("library", PROGRAMS)
def test_hub_is_found_without_making_one_and_each_call_of_the_pool_is_an_owner(library):
    needs(library)
    start = f"""
from redismutex._borrowed.{library} import existing_hub
from redismutex._runtime.flow import lock_owner
assert existing_hub() is None
"""
    command = [sys.executable, "-c", start + PROGRAMS[library] + CHECKS]
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE)
    assert done.returncode == 0, done.stderr
    assert "redismutex cannot" not in done.stderr


def test_hub_of_gevent_is_made_without_the_private_function(monkeypatch):
    module = pytest.importorskip("gevent.hub")
    hub = object()
    monkeypatch.delattr(module, "_get_hub")
    monkeypatch.setattr(module, "get_hub", lambda: hub)
    with warns_once(gevent.HUB, "gevent", "_get_hub"):
        assert gevent.existing_hub() is hub


def test_hub_of_eventlet_is_made_without_its_private_place(server):
    needs("eventlet")
    imports = "from redismutex._borrowed.eventlet import existing_hub"
    use = "assert existing_hub() is not None"
    check_loss(Row(eventlet.HUB, "_threadlocal"), server.url, imports=imports, use=use, outcome="warning")


def test_hub_of_eventlet_is_found_under_any_name(monkeypatch):
    class Hub:
        greenlet = object()

    place = threading.local()
    monkeypatch.setitem(sys.modules, "eventlet.hubs", SimpleNamespace(_threadlocal=place))
    with first_use(eventlet.HUB):
        place.Hub = Hub
        assert eventlet.existing_hub() is None
        place.renamed = Hub()
        assert eventlet.existing_hub() is Hub.greenlet


@pytest.mark.parametrize("library", PROGRAMS)
def test_pool_without_its_function_refuses_a_reentrant_lock(server, library):
    needs(library)
    borrowed = pool.WORKERS[{"gevent": "gevent.threadpool", "eventlet": "eventlet.tpool"}[library]].borrowed
    (name,) = borrowed.names
    # Python prefixes the name of gevent's method, so the source has another word.
    remove = """
    import gevent.threadpool
    worker = gevent.threadpool._WorkerGreenlet
    worker.run_task = worker._WorkerGreenlet__run_task
    del worker._WorkerGreenlet__run_task
    worker.__getattr__ = lambda self, name: object.__getattribute__(self, name.replace("_WorkerGreenlet__", ""))
    """
    use = """
    def attempt():
        try:
            RedisMutex(url, reentrant=True).acquire("in a pool")
        except MutexConfigError as error:
            return error
    raise in_pool(attempt)
    """
    check_loss(
        Row(borrowed, name),
        server.url,
        imports="from redismutex import MutexConfigError, RedisMutex" + PROGRAMS[library],
        use=use,
        outcome="error",
        remove=remove if library == "gevent" else None,
    )


@unix_only
def test_hook_post_fork_of_gunicorn_is_recognized(monkeypatch):
    module = pytest.importorskip("gunicorn.arbiter")
    seen = []

    def post_fork(*_):
        seen.append(gunicorn.is_spawning_worker())
        raise SystemExit

    arbiter = MagicMock(WORKERS={})
    arbiter.cfg.post_fork = post_fork
    arbiter.cfg.reuse_port = False
    monkeypatch.setattr(module.os, "fork", lambda: 0)
    monkeypatch.setattr(module.util, "_setproctitle", lambda _: None)
    with pytest.raises(SystemExit):
        module.Arbiter.spawn_worker(arbiter)
    assert seen == [True]
    assert not gunicorn.is_spawning_worker()
    monkeypatch.delattr(module.Arbiter, "spawn_worker")
    with warns_once(gunicorn.ARBITER, "gunicorn", "spawn_worker"):
        assert not gunicorn.is_spawning_worker()
