"""If a leader or a repeating job does not work, the log and `wait_trouble` say why."""

import asyncio
import contextlib
import logging
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import anyio
import pytest
import redis
import redis.asyncio
import typer

from redismutex import MutexConfigError, MutexUnavailableError, RedisMutex, aio
from redismutex._runtime.wait_log import WaitLog, wait_log
from support.host import unix_only
from support.waiting import LONG_LEASE, PATIENCE, SHORT_LEASE, done, end_other_tasks, eventually, eventually_async

YEARS = 9 * 365 * 86400


def logged(caplog, text, level=logging.WARNING):
    return [one for one in caplog.records if one.levelno == level and text in one.getMessage()]


@contextlib.contextmanager
def background(work):
    stop = threading.Event()
    with ThreadPoolExecutor(1) as pool:
        try:
            yield pool.submit(work, stop)
        finally:
            stop.set()


WAITS = {
    "lead": lambda mutex, key, stop: mutex.lead(key, lambda guard: None, stop),
    "repeat": lambda mutex, key, stop: next(mutex.repeat(key, YEARS, stop=stop)).finish(),
    "acquire": lambda mutex, key, stop: mutex.acquire(key, block_time=PATIENCE).release(),
}


@pytest.mark.parametrize("wait", WAITS)
def test_outage_of_a_long_wait_is_logged_and_shown(quiet_server, key, transport, wait, caplog):
    quiet_server.kill()
    mutex = RedisMutex(redis.from_url(quiet_server.url), transport=transport, prefix="p:")
    with background(lambda stop: WAITS[wait](mutex, key, stop)) as waiting:
        assert str(quiet_server.port) in eventually(lambda: logged(caplog, key))[0].getMessage()
        assert isinstance(eventually(lambda: mutex.wait_trouble(key)), MutexUnavailableError)
        assert mutex.wait_trouble("other") is None
        quiet_server.start()
        waiting.result(PATIENCE)
    assert mutex.wait_trouble(key) is None
    eventually(lambda: logged(caplog, f'outage that delayed lock "p:{key}"'))


def test_signal_at_the_start_of_a_wait_does_not_silence_later_waits(key, caplog):
    log = WaitLog()
    with mock.patch.object(log._scheduler, "add", side_effect=KeyboardInterrupt), pytest.raises(KeyboardInterrupt):
        log.begin(key)
    log.set_fault(log, (None, key.encode()), "refused")
    log.begin(key)
    eventually(lambda: logged(caplog, key))
    log.clear_fault(log)
    log.end(key)
    log.failed([(None, key.encode())])


def test_outage_is_logged_for_each_server_while_waits_come_and_go(key, caplog):
    log = WaitLog()
    one, other = f"{key}-one", f"{key}-other"
    faults = {}
    log.current = faults.copy
    for number in range(3):
        faults.clear()
        faults.update({(place, b"%d" % number): f"{place} is down" for place in (one, other)})
        log._poll()
    assert len(logged(caplog, one)) == len(logged(caplog, other)) == 1
    del faults[one, b"2"]
    # The first poll leaves the wait time to fail.
    log._poll()
    log._poll()
    assert len(logged(caplog, f"available again on {one}")) == len(logged(caplog, other)) == 1


def test_end_of_computing_without_the_lock_is_logged(quiet_conn, key, transport, caplog):
    mutex = RedisMutex(quiet_conn, transport=transport, on_unavailable="compute")
    quiet_conn.config_set("maxmemory", 1)
    mutex.get_or_compute(key, bytes)
    assert logged(caplog, "without the lock") and not logged(caplog, "with its lock")
    quiet_conn.config_set("maxmemory", 0)
    eventually(lambda: mutex.get_or_compute(key, bytes) or logged(caplog, "with its lock"))


def test_untrusted_certificate_is_logged(encrypted, key, caplog):
    mutex = RedisMutex(encrypted.client(**encrypted.files("ssl_ca_certs")))
    with background(lambda stop: WAITS["lead"](mutex, key, stop)):
        eventually(lambda: logged(caplog, "certificate"))


async def test_changed_password_of_an_asyncio_standby_is_logged(quiet_server, quiet_conn, key, caplog):
    mutex = aio.RedisMutex(quiet_server.url)
    quiet_conn.set(key, "leader")
    assert await mutex.locked(key)
    standby = asyncio.ensure_future(mutex.lead(key, lambda guard: asyncio.sleep(0)))
    quiet_conn.config_set("requirepass", "new")
    quiet_conn.client_kill_filter(user="default", skipme=True)
    await eventually_async(lambda: logged(caplog, "NOAUTH"))
    assert "NOAUTH" in str(mutex.wait_trouble(key)) and not standby.done()
    await end_other_tasks()


def test_failure_of_the_work_is_logged_before_it_is_raised(mutex, key, caplog):
    with pytest.raises(ZeroDivisionError):
        mutex.lead(key, lambda guard: 1 / 0)
    assert logged(caplog, key, logging.ERROR)[0].exc_info


@pytest.mark.parametrize("is_async", [False, True])
async def test_leader_stands_again_after_its_retry_delay(server, key, caplog, is_async):
    terms = []

    def work(guard):
        terms.append((time.monotonic(), guard.fence))
        value = 1 / (len(terms) - 1)
        return asyncio.sleep(0, value) if is_async else value

    mutex = (aio.RedisMutex if is_async else RedisMutex)(server.url, expiry=LONG_LEASE)
    result = mutex.lead(key, work, retry_delay=0.5)
    assert (await result if is_async else result) == 1
    assert terms[1][0] - terms[0][0] >= 0.5 and terms[1][1] > terms[0][1]
    assert len(logged(caplog, key, logging.ERROR)) == 1


@pytest.mark.parametrize("shutdown", ["anyio", "twice", "end of the loop"])
def test_work_is_cancelled_once_and_cleans_up_under_the_lock(server, conn, key, shutdown):
    steps, mutex = [], aio.RedisMutex(server.url, expiry=LONG_LEASE)

    async def work(guard):
        try:
            steps.append("begun")
            await asyncio.sleep(LONG_LEASE)
        finally:
            await asyncio.sleep(0.3)
            steps.append(conn.exists(key))

    async def main():
        if shutdown == "anyio":
            async with anyio.create_task_group() as group:
                group.start_soon(mutex.lead, key, work)
                await eventually_async(lambda: steps)
                group.cancel_scope.cancel()
            return
        leader = asyncio.ensure_future(mutex.lead(key, work))
        await eventually_async(lambda: steps)
        while shutdown == "twice" and leader.cancel():
            await asyncio.sleep(0.1)

    asyncio.run(main())
    assert steps == ["begun", 1]
    eventually(lambda: not conn.exists(key))


@pytest.mark.parametrize("end", ["loss", "second cancellation"])
async def test_clean_up_that_hangs_is_ended(server, conn, key, end):
    begun = asyncio.Event()

    async def work(guard):
        try:
            begun.set()
            await asyncio.sleep(LONG_LEASE)
        finally:
            await asyncio.sleep(LONG_LEASE)

    leader = asyncio.ensure_future(aio.RedisMutex(server.url, expiry=SHORT_LEASE).lead(key, work))
    await begun.wait()
    leader.cancel()
    await asyncio.sleep(0.1)
    conn.delete(key) if end == "loss" else leader.cancel()
    await eventually_async(leader.cancelled)


@pytest.mark.parametrize("is_async", [False, True])
async def test_stopped_run_does_not_wait_for_a_server_that_is_down(own_server, key, transport, is_async):
    server, begin = own_server(), time.monotonic()
    client = (redis.asyncio if is_async else redis).from_url(server.url)
    turn = (aio.RedisMutex if is_async else RedisMutex)(client, expiry=LONG_LEASE, transport=transport).once(
        key, YEARS
    )
    with pytest.raises(asyncio.CancelledError):
        async with contextlib.AsyncExitStack() as stack:
            await stack.enter_async_context(await turn) if is_async else stack.enter_context(turn)
            server.kill()
            raise asyncio.CancelledError
    assert time.monotonic() - begin < PATIENCE
    await end_other_tasks()


@pytest.mark.parametrize("repeats", [False, True])
def test_exit_from_a_turn_is_a_failure_only_in_repeat(mutex, key, repeats):
    with pytest.raises(SystemExit), next(mutex.repeat(key, YEARS)) if repeats else mutex.once(key, YEARS):
        sys.exit()
    assert mutex.once(key, YEARS).last.exit_code == repeats


def test_retry_delay_holds_for_all_replicas_but_not_for_once(mutex, key):
    def fail(_):
        turn = next(mutex.repeat(key, YEARS, retries=3, retry_delay=1))
        began = time.monotonic()
        turn.finish(1)
        return began

    with ThreadPoolExecutor(3) as pool:
        first, second, third = sorted(pool.map(fail, range(3)))
    assert min(second - first, third - second) > 0.99
    mutex.once(key, YEARS, retries=3).finish()


def test_cron_line_may_step_from_a_number(mutex, key):
    with mutex.once(key, cron="0 0/5 8-20 * * *") as turn:
        assert turn.due.minute % 5 == 0 and 8 <= turn.due.hour <= 20


@pytest.mark.parametrize(
    ("line", "remedy"), [("@every 1h", "period"), ("0 12 * * ? *", "AWS"), ("rate(1 hour)", "period")]
)
def test_foreign_schedule_names_the_form_to_use(mutex, key, line, remedy):
    with pytest.raises(MutexConfigError, match=remedy):
        mutex.once(key, cron=line)


@unix_only
@pytest.mark.parametrize(("then", "code"), [("end", 0), ("signal", -signal.SIGTERM), ("loss", 79)])
def test_finish_run_spares_the_job_from_the_first_term(server, conn, key, then, code):
    line = ["redismutex", "once", "--repeat", "--finish-run", "--every=1s", "--expiry=15", "--url", server.url, key]
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with subprocess.Popen([*line, "-c", "echo run; read _"], text=True, **pipes) as job:
        assert job.stdout.readline() == "run\n"
        job.terminate()
        assert any("second signal" in said for said in job.stderr)
        time.sleep(1.1)
        assert job.poll() is None
        {
            "end": lambda: print(file=job.stdin, flush=True),
            "signal": job.terminate,
            "loss": lambda: conn.delete(key),
        }[then]()
        assert (job.wait(PATIENCE), job.stdout.read()) == (code, "")


def test_job_that_is_stopped_in_an_outage_has_not_recovered(quiet_server, quiet_conn, key, caplog):
    mutex, stop = RedisMutex(quiet_server.url), threading.Event()
    assert not mutex.locked(key)
    quiet_conn.config_set("requirepass", "new")
    quiet_conn.client_kill_filter(user="default", skipme=True)
    turns = mutex.repeat(key, YEARS, stop=stop)
    with background(lambda _: list(turns)):
        try:
            eventually(lambda: logged(caplog, f'{key}", and asking again'))
        finally:
            stop.set()
    assert mutex.wait_trouble(key) is None
    wait_log()._poll()
    assert not logged(caplog, f'outage that delayed lock "{key}"')


def test_full_server_is_not_called_silent(quiet_conn, key, transport, caplog):
    mutex = RedisMutex(quiet_conn, transport=transport)
    quiet_conn.config_set("maxmemory", 1)
    with pytest.raises(MutexUnavailableError, match=f'^"{key}": .*OOM') as caught:
        mutex.try_acquire(key)
    mutex.get_or_compute(key, bytes, on_unavailable="compute")
    with background(lambda stop: WAITS["lead"](mutex, key, stop)):
        assert str(eventually(lambda: mutex.wait_trouble(key))).startswith("OOM")
    (line,) = logged(caplog, "without the lock")
    assert "no answer" not in f"{caught.value} {line.getMessage()}"


@pytest.mark.parametrize("ending", ["timeout", "asyncio timeout", "cancellation"])
async def test_short_wait_that_fails_has_not_recovered(quiet_server, key, transport, ending, caplog):
    quiet_server.kill()
    kind, library = (RedisMutex, redis) if ending == "timeout" else (aio.RedisMutex, redis.asyncio)
    mutex = kind(library.from_url(quiet_server.url), transport=transport, block_time=2)

    async def wait():
        await (asyncio.to_thread(mutex.acquire, key) if ending == "timeout" else mutex.acquire(key))

    # The wait is short, so it starts again if a stall has hidden its fault.
    while not logged(caplog, f'{key}", and retrying'):
        waiting = asyncio.ensure_future(wait())
        await eventually_async(lambda waiting=waiting: mutex.wait_trouble(key) or waiting.done())
        # Another, long wait keeps the log polling like this.
        wait_log()._poll()
        if ending == "cancellation":
            waiting.cancel()
        with pytest.raises((MutexUnavailableError, asyncio.CancelledError)):
            await waiting
    await eventually_async(lambda: mutex.wait_trouble(key) is None)
    wait_log()._poll()
    assert not logged(caplog, f'outage that delayed lock "{key}"')
    await end_other_tasks()


@pytest.mark.parametrize("wait", WAITS)
def test_outage_is_shown_only_for_its_own_server(quiet_server, conn, key, transport, wait):
    quiet_server.kill()
    failing = RedisMutex(redis.from_url(quiet_server.url), transport=transport)
    with background(lambda stop: WAITS[wait](failing, key, stop)) as waiting:
        try:
            eventually(lambda: failing.wait_trouble(key))
            assert RedisMutex(conn, transport=transport).wait_trouble(key) is None
            eventually(lambda: RedisMutex(quiet_server.url).wait_trouble(key))
        finally:
            quiet_server.start()
        waiting.result(PATIENCE)


@pytest.mark.parametrize("kind", [RedisMutex, aio.RedisMutex])
async def test_successful_exit_of_typer_ends_a_leader(server, conn, key, kind, caplog):
    terms = []

    def work(guard):
        terms.append(guard)
        if len(terms) > 1:
            pytest.fail("finished work was repeated")
        raise typer.Exit()

    async def async_work(guard):
        work(guard)

    mutex = kind(server.url, expiry=LONG_LEASE)
    with pytest.raises(typer.Exit):
        await done(mutex.lead(key, work if kind is RedisMutex else async_work, retry_delay=0.01))
    assert not conn.exists(key)
    assert not logged(caplog, "has failed", logging.ERROR)


def test_exit_of_typer_after_a_loss_does_not_end_a_leader(server, conn, key):
    terms = []

    def work(guard):
        terms.append(guard)
        if len(terms) == 1:
            conn.delete(key)
            assert guard.lost.wait(PATIENCE)
        raise typer.Exit()

    with pytest.raises(typer.Exit):
        RedisMutex(server.url, expiry=SHORT_LEASE).lead(key, work, retry_delay=0.01)
    assert len(terms) == 2
