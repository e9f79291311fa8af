"""The private names of the standard library mean what the package takes them for."""

from __future__ import annotations

import _thread
import asyncio
import concurrent.futures
import multiprocessing.pool
import queue
import socket
import subprocess
import sys
import threading
from importlib import import_module
from types import SimpleNamespace

import pytest

from redismutex import MutexConfigError, RedisMutex
from redismutex._borrowed import cpython
from redismutex._borrowed import pool as pools
from redismutex._redis_py import patches
from redismutex._runtime import flow
from redismutex._transport import native, shared
from support.changed_library import first_use, message_of, renamed, warns_once
from support.host import unix_only
from support.waiting import PATIENCE

_owners: list[object] = []


def is_new_owner(*_: object) -> bool:
    """Whether this call owns locks as one, and apart from all earlier calls of its process."""
    owner = flow.lock_owner()
    is_new = owner not in _owners and owner == (lambda: flow.lock_owner())()
    _owners.append(owner)
    return is_new


def test_each_call_of_a_thread_pool_is_an_owner():
    with concurrent.futures.ThreadPoolExecutor(1, initializer=is_new_owner) as pool:
        assert list(pool.map(is_new_owner, range(3))) == [True] * 3


def test_callback_of_a_future_is_another_owner_than_its_call():
    added = threading.Event()
    seen = []
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        future = pool.submit(lambda: added.wait(PATIENCE) and is_new_owner())
        future.add_done_callback(lambda _: seen.append(is_new_owner()))
        added.set()
    assert (future.result(), seen) == (True, [True])


def test_each_call_of_a_multiprocessing_pool_is_an_owner():
    with multiprocessing.pool.ThreadPool(1) as pool:
        assert [pool.apply(is_new_owner) for _ in range(2)] == [True] * 2
        assert pool.map(is_new_owner, range(3), chunksize=3) == [True] * 3
        assert pool.starmap(is_new_owner, [()] * 3, chunksize=3) == [True] * 3


def run(program: str, *arguments: str) -> list[str]:
    """The words that `program` prints. It runs in its own process, because it forks or exits."""
    command = [sys.executable, "-W", "error::UserWarning", "-c", program, *arguments]
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE)
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout.split()


@unix_only
def test_each_call_of_a_process_pool_is_an_owner():
    program = """
import concurrent.futures, multiprocessing
from redismutex._runtime.flow import lock_owner
owners = []
def is_new(_):
    owners.append(lock_owner())
    return owners[-1] == lock_owner() and owners[-1] not in owners[:-1]
with concurrent.futures.ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as pool:
    print(*[pool.submit(is_new, 0).result() for _ in range(2)], *pool.map(is_new, range(3), chunksize=3))
"""
    assert run(program) == ["True"] * 5


@pytest.mark.parametrize(
    ("module", "name"),
    [
        (module, part)
        for module, pool in pools.WORKERS.items()
        if pool.borrowed.library.name == "Python"
        for path in pool.borrowed.names
        for part in path.split(".")
    ],
)
def test_pool_without_a_function_refuses_only_reentrant_locks(conn, key, monkeypatch, module, name):
    """A function in the changed module stands for its worker."""
    pool = pools.WORKERS[module]
    members = dict(vars(import_module(module)))
    if name == "run":
        members["_WorkItem"] = object
    members.pop(name, None)
    in_worker = eval("lambda call: call()", members)
    monkeypatch.setattr(pool, "is_checked", False)
    reentrant = RedisMutex(conn, reentrant=True)
    with first_use(pool.borrowed):
        for _ in range(2):
            with pytest.raises(MutexConfigError, match=message_of("Python", name)):
                in_worker(lambda: reentrant.acquire(key))
        assert not conn.exists(key)
        in_worker(lambda: RedisMutex(conn).acquire(key)).release()
        reentrant.acquire(key).release()


def end_of_this_call():
    has_ended = pools.pool_call_end()
    return has_ended, has_ended()


def test_end_of_a_call_in_a_thread_pool_is_seen():
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        has_ended, had_ended = pool.submit(end_of_this_call).result()
    assert (had_ended, has_ended()) == (False, True)


@pytest.mark.parametrize("name", ["_WorkItem", "run", "future"])
def test_acquire_lock_warns_and_works_without_a_name_of_the_work_item(conn, key, name):
    def lock():
        with RedisMutex(conn).acquire_lock(key):
            return conn.exists(key)

    changed = renamed(cpython.THREAD_POOL_MODULE, name)
    with warns_once(pools.WORK_ITEM, "Python", name), changed.ThreadPoolExecutor(1) as pool:
        assert [pool.submit(lock).result() for _ in range(2)] == [1, 1]


def test_end_of_the_thread_pools_is_seen_at_exit(monkeypatch):
    program = """
import atexit, concurrent.futures.thread
from redismutex._borrowed.cpython import thread_pools_have_ended
atexit.register(lambda: print(thread_pools_have_ended()))
print(thread_pools_have_ended())
"""
    assert run(program) == ["False", "True"]
    with monkeypatch.context() as patch, warns_once(cpython.POOL_EXIT, "Python", "_shutdown"):
        patch.delattr(import_module(cpython.THREAD_POOL_MODULE), "_shutdown")
        assert not cpython.thread_pools_have_ended()


async def tasks_are_owners() -> bool:
    async def ask():
        return is_new_owner()

    return await asyncio.gather(ask(), ask()) == [True, True]


async def test_each_task_is_an_owner():
    assert await tasks_are_owners()
    assert cpython.running_loop() is asyncio.get_running_loop()
    assert await asyncio.to_thread(cpython.running_loop) is None


async def test_each_task_is_an_owner_without_the_quick_way_to_the_loop(monkeypatch):
    with monkeypatch.context() as patch, warns_once(cpython.RUNNING_LOOP, "Python", "_get_running_loop"):
        patch.setitem(sys.modules, "asyncio.events", SimpleNamespace())
        assert await tasks_are_owners()


def test_python_queue_waits_by_the_locks_of_threading(monkeypatch):
    made = []
    semaphore = threading.Semaphore
    monkeypatch.setattr(threading, "Semaphore", lambda value: made.append(value) or semaphore(value))
    items = cpython.python_queue()
    items.put(1)
    assert (made, items.get(timeout=0)) == ([0], 1)
    monkeypatch.delattr(queue, "_PySimpleQueue")
    with warns_once(cpython.PYTHON_QUEUE, "Python", "_PySimpleQueue"):
        assert cpython.python_queue() is None


def test_thread_local_is_that_of_threading(monkeypatch):
    def get_original(module, name):
        return getattr(sys.modules[module], name)

    assert cpython.real_thread_local(get_original) is threading.local
    monkeypatch.delattr(_thread, "_local")
    with warns_once(cpython.THREAD_LOCAL, "Python", "_local"):
        assert cpython.real_thread_local(get_original) is threading.local


def test_main_interpreter_is_assumed_with_a_warning_if_python_does_not_tell(monkeypatch):
    with first_use(cpython.MAIN_INTERPRETER):
        assert cpython.is_main_interpreter()
    with monkeypatch.context() as patch, warns_once(cpython.MAIN_INTERPRETER, "Python", "_is_main_interpreter"):
        patch.setattr(cpython, "sys", SimpleNamespace(version_info=(3, 13)))
        patch.delattr(_thread, "_is_main_interpreter", raising=False)
        assert cpython.is_main_interpreter()


def test_only_the_real_connect_counts_as_unpatched(monkeypatch):
    assert patches.sockets() is None
    monkeypatch.setattr(socket.socket, "connect", socket.socket.connect_ex)
    assert "has replaced socket.socket.connect" in patches.sockets()


@unix_only
@pytest.mark.parametrize("imports", ["import redismutex", ""], ids=["in the parent", "in the child"])
def test_hooks_run_at_the_end_of_a_child(imports):
    program = f"""
import multiprocessing, os
{imports}
def child():
    from redismutex._runtime.shutdown import at_exit
    at_exit(lambda: os.write(1, b"ran "))
process = multiprocessing.get_context("fork").Process(target=child)
process.start()
process.join()
"""
    assert set(run(program)) == {"ran"}


@pytest.mark.parametrize("name", cpython.CHILD_HOOKS.names)
def test_child_without_its_hooks_warns_only_at_a_lock(server, key, monkeypatch, name):
    monkeypatch.delattr(import_module("multiprocessing.util"), name)
    monkeypatch.setattr(multiprocessing, "parent_process", object)
    register = cpython.call_at_end_of_child if name == "Finalize" else cpython.call_at_end_of_forked_child
    register(print)
    # A child makes its connections anew.
    monkeypatch.setattr(native, "_shared", shared.SharedConnections)
    with warns_once(cpython.CHILD_HOOKS, "Python", name):
        RedisMutex(server.url).acquire(key).release()
