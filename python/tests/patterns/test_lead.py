"""`lead` and `next_holder`, for threads and for asyncio."""

# ruff: noqa: F811

from __future__ import annotations

import asyncio
import signal
import subprocess
import sys
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import redis

from redismutex import MutexLockError, MutexUnavailableError, RedisMutex
from support.host import unix_only
from support.impatient import IMPATIENT, aio_mutex, mutex  # noqa: F401 (fixtures)
from support.locks import leftovers, queued
from support.processes import read_program, run_script
from support.servers import Server
from support.waiting import LONG_LEASE, PATIENCE, eventually, eventually_async


def test_standby_takes_over_and_returns_the_value(mutex, conn, key):
    with ThreadPoolExecutor() as pool:
        with mutex.acquire(key) as first:
            standby = pool.submit(mutex.lead, key, lambda guard: guard.fence)
            eventually(lambda: queued(conn, key))
        assert standby.result(PATIENCE) > first.fence
    assert leftovers(conn, key) == []


def test_stop_ends_the_wait_of_a_standby(mutex, conn, key):
    stop = threading.Event()
    with ThreadPoolExecutor() as pool, mutex.acquire(key):
        standby = pool.submit(mutex.lead, key, lambda _: "led", stop)
        eventually(lambda: queued(conn, key))
        stop.set()
        assert standby.result(PATIENCE) is None
        eventually(lambda: not queued(conn, key))
    assert mutex.lead(key, lambda _: "led", stop) is None


@unix_only
def test_stop_ends_the_wait_of_a_greenlet(server, conn, key):
    conn.set(key, "other", ex=LONG_LEASE)
    script = """
from gevent import monkey, spawn_later; monkey.patch_all()
import sys, threading, redismutex
stop = threading.Event()
spawn_later(0.3, stop.set)
print(redismutex.RedisMutex(sys.argv[1]).lead(sys.argv[2], lambda _: "led", stop))
"""
    ended = run_script(script, server.url, key)
    assert ended.stdout == "None\n", ended.stderr


@pytest.mark.parametrize("raises", [False, True])
def test_leader_stands_again_after_a_loss(mutex, conn, key, raises):
    terms = []

    def work(guard):
        terms.append(time.monotonic())
        if len(terms) == 1:
            conn.delete(key)
            if raises:
                raise OSError("the store has refused the fence")
        return len(terms)

    assert mutex.lead(key, work) == 2
    assert terms[1] - terms[0] >= 0.99


@pytest.mark.parametrize("error", [OSError, MutexUnavailableError, KeyboardInterrupt])
def test_exception_of_the_work_releases_and_propagates(mutex, conn, key, error):
    def work(_):
        raise error

    with pytest.raises(error):
        mutex.lead(key, work)
    assert leftovers(conn, key) == []


def test_limit_gives_several_leaders(conn, key, transport):
    mutex, both = RedisMutex(conn, transport=transport, limit=2, **IMPATIENT), threading.Barrier(2)
    with ThreadPoolExecutor() as pool:
        assert set(pool.map(lambda _: mutex.lead(key, lambda _: both.wait(PATIENCE)), "ab")) == {0, 1}


async def test_bad_input_is_refused_even_for_a_standby(mutex, aio_mutex, conn, key):
    def plain(_): ...

    async def awaited(_): ...

    with pytest.raises(TypeError, match=r"aio\.RedisMutex"):
        mutex.lead(key, lambda guard: awaited(guard))
    with pytest.raises(TypeError, match="async def"):
        await aio_mutex.lead(key, lambda _: None)
    assert leftovers(conn, key) == []
    with mutex.acquire(key):
        with pytest.raises(TypeError, match=r"aio\.RedisMutex"):
            mutex.lead(key, awaited)
        with pytest.raises(TypeError, match=r"threading\.Event"):
            mutex.lead(key, plain, True)
        with pytest.raises(TypeError, match="Holder"):
            mutex.next_holder(key, "token")
        with pytest.raises(MutexLockError, match="wait for itself"):
            mutex.lead(key, plain)


async def test_cancelled_leader_holds_its_lock_until_the_work_has_ended(aio_mutex, conn, key):
    steps = []

    async def work(guard):
        try:
            steps.append("began")
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(0.2)
            steps.append(conn.get(key) == guard.value.encode())

    leading = asyncio.ensure_future(aio_mutex.lead(key, work))
    await eventually_async(lambda: steps)
    leading.cancel()
    await asyncio.wait({leading})
    assert leading.cancelled() and steps == ["began", True] and leftovers(conn, key) == []


async def test_loss_cancels_the_task_before_the_next_term(aio_mutex, conn, key, caplog):
    steps = []

    async def work(guard):
        steps.append("began")
        if len(steps) > 1:
            raise OSError("the second term fails")
        try:
            conn.delete(key)
            await asyncio.gather(guard.extend(LONG_LEASE), asyncio.Event().wait(), return_exceptions=True)
        finally:
            await asyncio.sleep(1.2)
            steps.append("ended")

    with pytest.raises(OSError, match="second term"):
        await asyncio.wait_for(aio_mutex.lead(key, work), PATIENCE)
    assert steps == ["began", "ended", "began"] and leftovers(conn, key) == []
    assert "lost lock" in caplog.text and "could not be released" not in caplog.text
    assert await aio_mutex.lead(key, lambda _: asyncio.sleep(0, "value")) == "value"


async def test_next_holder_returns_only_a_change(mutex, aio_mutex, key):
    with mutex.acquire(key) as guard:
        seen = mutex.next_holder(key)
        assert seen.value == guard.value
        followers = asyncio.gather(
            asyncio.to_thread(mutex.next_holder, key, seen), aio_mutex.next_holder(key, seen)
        )
        await asyncio.wait({followers}, timeout=0.3)
        assert not followers.done()
    assert await followers == [None, None]


def test_next_holder_takes_an_outage_as_an_error_and_waits_out_a_pause(own_server, key, transport):
    server = own_server()
    leader = RedisMutex(server.url, longest_lease=2, block_time=None)
    follower = RedisMutex(server.client(), transport=transport, delay=0.05)
    leader.acquire(key).leak()
    seen = follower.next_holder(key)
    server.kill()
    with pytest.raises(MutexUnavailableError):
        follower.next_holder(key, seen)
    server.start()

    def pause_end():
        asked = time.monotonic()
        try:
            leader.try_acquire("other")
        except MutexUnavailableError as error:
            return hasattr(error, "retry_after") and asked + error.retry_after
        return asked

    until = eventually(pause_end)
    assert follower.next_holder(key, seen) is None
    # The client transport knows of no failover pause.
    assert transport == "client" or time.monotonic() > until - 0.05


# --- three processes

REPLICA = read_program("leading_replica")
LEASE = 2


def now() -> float:
    return time.clock_gettime(time.CLOCK_MONOTONIC)


class Replicas:
    """Processes that lead and repeat a job, and the log that they share."""

    def __init__(self, log: Path) -> None:
        self.log = log
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        log.touch()

    def start(self, url: str, face: str, transport: str = "native", lease: float = LEASE) -> None:
        process = subprocess.Popen([sys.executable, "-c", REPLICA, url, self.log, face, transport, str(lease)])
        self.processes[process.pid] = process

    def notes(self, kind: str) -> list[tuple[float, int, str]]:
        lines = [line.split() for line in self.log.read_text().split("\n")[:-1]]
        return sorted((float(at), int(pid), name) for its, pid, name, at in lines if its == kind)

    def first(self, kind: str, since: float, other_than: int = 0) -> tuple[float, int, str]:
        return eventually(lambda: [it for it in self.notes(kind) if it[0] > since and it[1] != other_than])[0]

    def leader(self, other_than: int = 0) -> subprocess.Popen[bytes]:
        """Waits until a process leads and the job runs."""
        self.first("run", now())
        return self.processes[self.first("lead", now(), other_than)[1]]

    def check(self, data_lost_at: float = 0) -> None:
        terms = defaultdict(list)
        for at, _, token in self.notes("lead"):
            terms[token].append(at)
        spans = sorted((times[0], times[-1]) for times in terms.values())
        assert all(earlier[1] < later[0] for earlier, later in zip(spans, spans[1:])), spans
        runs = [(at > data_lost_at, due) for at, _, due in self.notes("run")]
        assert len(runs) == len(set(runs))


@pytest.fixture
def replicas(tmp_path: Path) -> Iterator[Replicas]:
    replicas = Replicas(tmp_path / "log")
    yield replicas
    for process in replicas.processes.values():
        process.kill()
        process.wait()


@unix_only
@pytest.mark.timed
def test_one_leader_through_kill_and_stop(replicas: Replicas, own_server: Callable[..., Server], transport: str):
    server = own_server()
    for face in ("threads", "asyncio", "threads"):
        replicas.start(server.url, face, transport)
    eventually(lambda: queued(server.client(), "leader") == 2)
    stopped = replicas.leader()
    stopped.send_signal(signal.SIGSTOP)
    second = replicas.leader(other_than=stopped.pid)
    stopped.send_signal(signal.SIGCONT)
    second.kill()
    third = replicas.leader(other_than=second.pid)
    if third is not stopped:
        third.kill()
        assert replicas.leader(other_than=third.pid) is stopped
    replicas.check()


@unix_only
@pytest.mark.timed
def test_one_leader_through_a_restart(replicas: Replicas, own_server: Callable[..., Server]):
    server = own_server()
    for face in ("threads", "asyncio", "threads"):
        replicas.start(server.url, face)
    eventually(lambda: queued(server.client(), "leader") == 2)
    replicas.leader()
    server.kill()
    time.sleep(LEASE)
    restarted = now()
    server.start()
    replicas.leader()
    replicas.check(data_lost_at=restarted)


@unix_only
@pytest.mark.timed
def test_one_leader_through_a_sentinel_failover(replicas: Replicas, request: pytest.FixtureRequest):
    (_, primary), (url, fail_over) = map(request.getfixturevalue, ("sentinel", "sentinel_failover"))
    primary.config_set("repl-diskless-sync-delay", 0)
    for face in ("threads", "asyncio", "threads"):
        replicas.start(url, face)
    eventually(lambda: queued(primary, "leader") == 2)
    replicas.leader()
    replicas.check()
    fail_over()
    # The promoted replica lacks the runs that the old primary has recorded since.
    primary.shutdown(nosave=True)
    switched = now()
    time.sleep(LEASE)
    leader = replicas.leader()
    leader.kill()
    replicas.leader(other_than=leader.pid)
    replicas.check(data_lost_at=switched)


@unix_only
@pytest.mark.parametrize("face", ["threads", "asyncio"])
def test_sigterm_hands_over_before_the_lease_ends(replicas: Replicas, quiet_server: Server, face, transport):
    for _ in range(2):
        replicas.start(quiet_server.url, face, transport, LONG_LEASE * 2)
    eventually(lambda: queued(quiet_server.client(), "leader"))
    leader = replicas.processes[replicas.first("lead", 0)[1]]
    sent = now()
    leader.terminate()
    took = replicas.first("lead", sent, other_than=leader.pid)[0] - sent
    print(f"hand-over: {took * 1000:.0f} ms")
    assert took < PATIENCE and leader.wait(PATIENCE) == 0
    replicas.check()


@pytest.mark.timed
def test_standby_that_has_worked_outlasts_a_password_rotation(own_server, transport):
    class Rotating(redis.CredentialProvider):
        password = "old"

        def get_credentials(self):
            return (self.password,)

    server, login, stop = own_server("--requirepass", "old"), Rotating(), threading.Event()
    admin = redis.Redis(port=server.port, db=1, password="old", single_connection_client=True)
    admin.set("key", "other")
    mutex = RedisMutex(redis.from_url(server.url, credential_provider=login), transport=transport)
    with ThreadPoolExecutor() as pool:
        standby = pool.submit(mutex.lead, "key", lambda guard: "led", stop=stop)
        try:
            eventually(lambda: admin.keys("*:queue"))
            admin.config_set("requirepass", "new")
            for kind in "normal", "pubsub":
                admin.client_kill_filter(_type=kind, skipme=True)
            eventually(lambda: "errorstat_WRONGPASS" in admin.info("errorstats"))
            time.sleep(1)
            login.password = "new"
            admin.delete("key")
            assert standby.result(PATIENCE) == "led"
        finally:
            stop.set()
