"""The log speaks of an error only if the work had one."""

import asyncio
import sys

import click
import pytest
import typer

from redismutex import Lock, RedisMutex, aio
from support.processes import run_program
from support.waiting import LONG_LEASE, PATIENT

ENDINGS = [
    (SystemExit, (), "before the exit"),
    (SystemExit, (0,), "before the exit"),
    (click.exceptions.Exit, (0,), "before the exit"),
    (typer.Exit, (), "before the exit"),
    (SystemExit, (1,), "after an error"),
    (SystemExit, ("",), "after an error"),
    (typer.Exit, (2,), "after an error"),
    (asyncio.CancelledError, (), "after its block was interrupted"),
    (GeneratorExit, (), "after its block was interrupted"),
]
each_ending = pytest.mark.parametrize(("kind", "arguments", "when"), ENDINGS)


def release_lines(caplog):
    return [line.partition(":")[0] for line in caplog.messages if "could not be released" in line]


@each_ending
@pytest.mark.parametrize("method", ["acquire", "acquire_lock", "acquire_all"])
async def test_failed_release_says_how_the_block_ended(server, conn, key, method, kind, arguments, when, caplog):
    keys = [key, f"{key}2"] if method == "acquire_all" else key
    with pytest.raises(kind), getattr(RedisMutex(server.url, **PATIENT), method)(keys):
        conn.delete(key)
        raise kind(*arguments)
    with pytest.raises(kind):
        async with getattr(aio.RedisMutex(server.url, **PATIENT), method)(keys):
            conn.delete(key)
            raise kind(*arguments)
    assert release_lines(caplog) == [f"the lock could not be released {when}"] * 2


def test_exit_from_the_block_of_a_lock_is_no_error(conn, key, caplog):
    with pytest.raises(SystemExit), Lock(conn, key, LONG_LEASE):
        conn.delete(key)
        raise SystemExit(0)
    assert release_lines(caplog) == ["the lock could not be released before the exit"]


def test_exit_of_a_leader_in_an_outage_is_no_error(quiet_server, key, caplog):
    def work(_):
        quiet_server.kill()
        raise SystemExit(0)

    with pytest.raises(SystemExit):
        RedisMutex(quiet_server.url, **PATIENT).lead(key, work)
    assert release_lines(caplog) == ["the lock could not be released before the exit"]


@pytest.mark.parametrize("code", [0, 1])
def test_exit_of_an_async_leader_is_a_failure_only_by_its_code(server, key, code):
    program = f"""
import asyncio, sys
from redismutex import aio

async def work(_):
    sys.exit({code})

asyncio.run(aio.RedisMutex({server.url!r}, **{PATIENT!r}).lead({key!r}, work))
"""
    ran = run_program([sys.executable, "-c", program])
    assert ran.returncode == code
    assert ("has failed" in ran.stderr) == bool(code), ran.stderr


@pytest.mark.parametrize("code", [0, 1])
async def test_exit_of_typer_at_a_shutdown_is_a_failure_only_by_its_code(server, key, code, caplog):
    async def work(_):
        leader.cancel()
        try:
            await asyncio.Future()
        finally:
            raise typer.Exit(code)

    leader = asyncio.ensure_future(aio.RedisMutex(server.url, **PATIENT).lead(key, work))
    with pytest.raises(asyncio.CancelledError):
        await leader
    assert ("has failed" in caplog.text) == bool(code)
