"""A turn of the reactor: its wake-ups, its writes, and an exception in the middle of it."""

from __future__ import annotations

import asyncio
import os
import select

from redismutex._transport import event_loop
from redismutex.aio import RedisMutex
from support.host import unix_only
from support.waiting import PATIENCE, PATIENT, eventually_async


class TimeLimit(Exception):
    """What a signal handler of the user raises."""


def interrupt_once(owner, name, monkeypatch):
    """Makes the next call of a method raise before it has done anything."""
    real = getattr(owner, name)

    def interrupted(*_arguments, **_keywords):
        monkeypatch.setattr(owner, name, real)
        raise TimeLimit

    monkeypatch.setattr(owner, name, interrupted)


def loop_errors():
    errors = []
    asyncio.get_running_loop().set_exception_handler(lambda _loop, context: errors.append(context.get("exception")))
    return errors


async def test_exception_in_one_completion_loses_none(server, conn, key, monkeypatch):
    class Future(asyncio.Future):
        pass

    loop = asyncio.get_running_loop()
    errors = loop_errors()
    mutex = RedisMutex(server.url, **PATIENT)
    await mutex.holder(key)
    with monkeypatch.context() as patch:
        patch.setattr(loop, "create_future", Future)
        calls = [asyncio.ensure_future(mutex.holder(f"{key}:{number}")) for number in range(10)]
        await asyncio.sleep(0)
    interrupt_once(Future, "set_result", monkeypatch)
    _, pending = await asyncio.wait(calls, timeout=PATIENCE)
    assert not pending
    reached = errors + [call.exception() for call in calls if call.exception()]
    assert [type(error) for error in reached] == [TimeLimit]


@unix_only
async def test_exception_while_a_socket_is_added_leaves_it_watched(quiet_server, key, monkeypatch):
    loop = asyncio.get_running_loop()
    errors = loop_errors()
    event_loop.current()
    added = []
    add_reader = loop.add_reader
    monkeypatch.setattr(loop, "add_reader", lambda fd, *rest: (added.append(fd), add_reader(fd, *rest)))
    interrupt_once(loop, "add_reader", monkeypatch)
    # A connection that is ready within the call's own turn would raise in the caller instead.
    quiet_server.signal("SIGSTOP")
    call = asyncio.ensure_future(RedisMutex(quiet_server.url, **PATIENT).holder(key))
    await asyncio.sleep(0)
    quiet_server.signal("SIGCONT")
    await eventually_async(lambda: added)
    assert await call is None
    assert [type(error) for error in errors] == [TimeLimit]


@unix_only
async def test_loop_hears_again_after_a_lost_byte(quiet_server, server, key):
    wake_socket = event_loop.current()._reactor.fileno()
    mutex = RedisMutex(quiet_server.url, **PATIENT)
    # The I/O thread wakes the loop for the new connection, and only after the call's own turn.
    quiet_server.signal("SIGSTOP")
    call = asyncio.ensure_future(mutex.holder(key))
    await asyncio.sleep(0)
    quiet_server.signal("SIGCONT")
    assert select.select([wake_socket], [], [], PATIENCE)[0]
    os.read(wake_socket, 64)
    calls = [call, asyncio.ensure_future(RedisMutex(server.url, **PATIENT).holder(key))]
    _, pending = await asyncio.wait(calls, timeout=PATIENCE)
    assert not pending
