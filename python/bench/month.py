"""Plays the events of an ordinary month against a payments service, once with each of three locks.

`cargo xtask bench --month` writes the table into docs/internals/benchmarks.md, which describes the
method. With this package installed, `python python/bench/month.py` prints it. It needs Linux.
"""

from __future__ import annotations

import argparse
import ctypes
import itertools
import logging
import multiprocessing
import os
import random
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack
from multiprocessing.process import BaseProcess
from multiprocessing.synchronize import Event as Flag
from pathlib import Path
from typing import Any, NamedTuple

import redis

import redismutex

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests"))

from support.deployments import SERVICE
from support.replicas import PRIMARY_OPTIONS, add_replicas
from support.servers import REMOTE_HOST, REMOTE_OPTIONS, Server, listens, running_sentinel
from support.waiting import eventually

LOCKS = ("`RedisMutex`", "`Lock`", "redis-py")
ACCOUNTS = 10
WORKERS = 2
PAYMENTS_PER_SECOND = 5
HOLD_SECONDS = 0.04
SLOW_SECONDS = 1
GIVE_UP_SECONDS = 60
CRON_LEASE_SECONDS = 60
CRON_LEAD_SECONDS = 15
CRON_HOLD_SECONDS = 45
LEASES_HASH = "redismutex:{0}:leases"
#: Keys open early only if that hash is this old.
HASH_AGE_SECONDS = 70
#: The hash ages meanwhile, and the payments that have waited for the new server are worked off.
CALM_SECONDS = 110
#: Longer than a failover and the whole pause after it.
WATCH_SECONDS = 75
PROCESSES = multiprocessing.get_context("forkserver")

log = logging.getLogger("month")


class Client(NamedTuple):
    """A lock, and the port of its server or Sentinel."""

    lock: str
    port: int
    has_sentinel: bool

    def connect(self, lease: int | None = None) -> Callable[[str], AbstractContextManager[Any]]:
        """Returns what locks a key. It has no failover settings."""
        address = f"{REMOTE_HOST}:{self.port}"
        url = f"redis+sentinel://{address}/{SERVICE}" if self.has_sentinel else f"redis://{address}"
        if self.lock == "`RedisMutex`":
            mutex = redismutex.RedisMutex(url, expiry=lease) if lease else redismutex.RedisMutex(url)
            return mutex.acquire
        if self.has_sentinel:
            conn = redis.Sentinel([(REMOTE_HOST, self.port)]).master_for(SERVICE)
        else:
            conn = redis.from_url(url)
        lock_class = redismutex.Lock if self.lock == "`Lock`" else None
        return lambda key: conn.lock(key, timeout=lease or 30, blocking_timeout=5, lock_class=lock_class)


class Payment(ctypes.Structure):
    """Its times are those of `time.monotonic`, and 0 for what has not happened."""

    _fields_ = (
        ("account", ctypes.c_int),
        ("due", ctypes.c_double),
        ("granted", ctypes.c_double),
        ("succeeded", ctypes.c_double),
    )


class Books:
    """What the processes of a service share, in the place of its database and its queue of requests."""

    def __init__(self, began: float, seconds: float, seed: int) -> None:
        chance = random.Random(seed)
        times = sorted(chance.uniform(0, seconds) for _ in range(round(seconds * PAYMENTS_PER_SECOND)))
        self.payments = PROCESSES.RawArray(Payment, [(chance.randrange(ACCOUNTS), began + at) for at in times])
        self.balances = PROCESSES.RawArray(ctypes.c_int, ACCOUNTS)
        self.taken = PROCESSES.Value(ctypes.c_int)

    def next_payment(self) -> Payment | None:
        with self.taken.get_lock():
            index = self.taken.value
            self.taken.value += 1
        return self.payments[index] if index < len(self.payments) else None


def sleep_until(moment: float) -> None:
    time.sleep(max(0, moment - time.monotonic()))


def serve(name: str, client: Client, books: Books, retired: Flag) -> None:
    """A synchronous web worker. Two holders of an account's lock lose an update of its balance."""
    logging.basicConfig(format=f"{name}: %(message)s")
    lock = client.connect()
    while not retired.is_set() and (payment := books.next_payment()):
        sleep_until(payment.due)
        try:
            with lock(f"account:{payment.account}"):
                payment.granted = time.monotonic()
                balance = books.balances[payment.account]
                time.sleep(HOLD_SECONDS)
                books.balances[payment.account] = balance + 1
            payment.succeeded = time.monotonic()
        except (redis.RedisError, redismutex.MutexError) as error:
            log.warning("a payment failed: %r", error)


def run_cron_job(name: str, client: Client, seconds: float) -> None:
    logging.basicConfig(format=f"{name}, cron job: %(message)s")
    with client.connect(CRON_LEASE_SECONDS)("cron:report"):
        time.sleep(seconds)


class Event(NamedTuple):
    title: str
    play: Callable[[Service], None]
    has_replica: bool = False
    has_sentinel: bool = False
    calm_seconds: int = CALM_SECONDS
    #: Whether the cron job has also run at the first start. Its lease may be what creates the hash.
    has_earlier_job: bool = True


class Service:
    """The servers and the processes that one lock has for one event. They end with `stack`."""

    def __init__(self, stack: ExitStack, event: Event, lock: str, seed: int) -> None:
        self.stack = stack
        self.name = f"{event.title}, {lock}"
        self.primary = self.start_server()
        self.replicas = add_replicas(self.primary, self.start_server, 1) if event.has_replica else []
        port = self.start_sentinel() if event.has_sentinel else self.primary.port
        self.client = Client(lock, port, event.has_sentinel)
        self.began = time.monotonic()
        self.books = Books(self.began, event.calm_seconds + WATCH_SECONDS, seed)
        self.workers = [self.start_worker() for _ in range(WORKERS)]

    def start_server(self, *options: str) -> Server:
        lasting = ("--appendonly", "yes", "--logfile", "log", "--replica-announce-ip", REMOTE_HOST)
        server = Server(*REMOTE_OPTIONS, *PRIMARY_OPTIONS, *lasting, *options, young=True)
        self.stack.callback(server.end)
        server.host = REMOTE_HOST
        return server

    def start_sentinel(self) -> int:
        lines = (
            f"bind 127.0.0.1 {REMOTE_HOST}",
            f"sentinel monitor {SERVICE} {REMOTE_HOST} {self.primary.port} 1",
            f"sentinel down-after-milliseconds {SERVICE} 3000",
        )
        return self.stack.enter_context(running_sentinel(*lines))

    def start_process(self, work: Callable[..., None], *arguments: object) -> BaseProcess:
        process = PROCESSES.Process(target=work, args=(self.name, self.client, *arguments))
        process.start()
        self.stack.callback(process.kill)
        return process

    def start_worker(self) -> tuple[BaseProcess, Flag]:
        retired = PROCESSES.Event()
        return self.start_process(serve, self.books, retired), retired

    def check_hash_age(self) -> None:
        born_us = self.primary.admin().hget(LEASES_HASH, "born")
        if born_us and time.time() - int(born_us) / 1e6 < HASH_AGE_SECONDS:
            raise RuntimeError(f"{self.name}: {LEASES_HASH} is not yet {HASH_AGE_SECONDS} s old")

    def deploy(self) -> None:
        for index, (old, retired) in enumerate(self.workers):
            self.workers[index] = self.start_worker()
            retired.set()
            old.join(GIVE_UP_SECONDS)

    def restart(self) -> None:
        self.primary.signal("SIGTERM")
        eventually(lambda: not listens(self.primary.port))
        time.sleep(1)
        self.primary.start()

    def move_address(self) -> None:
        self.primary.kill()
        time.sleep(3)
        successor = self.replicas[0].admin()
        successor.replicaof("NO", "ONE")
        successor.config_set("port", self.primary.port)

    def fail_over(self) -> None:
        redis.Redis(REMOTE_HOST, self.client.port).execute_command("SENTINEL", "FAILOVER", SERVICE)

    def crash(self) -> None:
        self.primary.kill()


EVENTS = (
    Event("first start", lambda _: None, calm_seconds=0, has_earlier_job=False),
    Event("rolling deploy", Service.deploy),
    Event("clean restart, down for 1 s", Service.restart),
    Event("a replica takes the address after 3 s", Service.move_address, has_replica=True),
    Event("plain `SENTINEL FAILOVER`", Service.fail_over, has_replica=True, has_sentinel=True),
    Event("Sentinel's primary crashes", Service.crash, has_replica=True, has_sentinel=True),
    Event("the restart, in the cron job's first run", Service.restart, has_earlier_job=False),
    Event("the takeover, in its first run", Service.move_address, has_replica=True, has_earlier_job=False),
)


class Outcome(NamedTuple):
    seconds_without_lock: float
    failed_payments: int
    slow_payments: int
    lost_updates: int
    failed_cron_jobs: int


def play(event: Event, lock: str, seed: int) -> Outcome:
    with ExitStack() as stack:
        service = Service(stack, event, lock, seed)
        payments = service.books.payments
        moment = service.began + event.calm_seconds
        cron_jobs = [service.start_process(run_cron_job, 0)] if event.has_earlier_job else []
        sleep_until(moment - CRON_LEAD_SECONDS)
        cron_jobs.append(service.start_process(run_cron_job, CRON_HOLD_SECONDS))
        sleep_until(moment)
        if event.has_earlier_job:
            service.check_hash_age()
        event.play(service)
        end = moment + WATCH_SECONDS
        for process in (*(worker for worker, _ in service.workers), *cron_jobs):
            process.join(max(0, end + GIVE_UP_SECONDS - time.monotonic()))
        if any(worker.exitcode for worker, _ in service.workers):
            raise RuntimeError(f"{service.name}: a worker has crashed")

        grants = sorted(it.granted for it in payments if it.granted)
        times = [moment, *(at for at in grants if at > moment)]
        times.append(max(end, times[-1]))
        # A payment that was under way at the event counts too.
        watched = [it for it in payments if it.due > moment - SLOW_SECONDS]
        delays = [it.succeeded - it.due for it in watched if 0 < it.succeeded < it.due + GIVE_UP_SECONDS]
        outcome = Outcome(
            seconds_without_lock=max(later - earlier for earlier, later in zip(times, times[1:])),
            failed_payments=len(watched) - len(delays),
            slow_payments=sum(delay > SLOW_SECONDS for delay in delays),
            lost_updates=len(grants) - sum(service.books.balances),
            failed_cron_jobs=sum(job.exitcode != 0 for job in cron_jobs),
        )
        sys.stderr.write(f"{service.name}: {outcome}\n")
        return outcome


def span(values: list[float]) -> str:
    least, most = round(min(values)), round(max(values))
    return str(most) if least == most else f"{least}\N{EN DASH}{most}"


def cell(rounds: list[Outcome]) -> str:
    seconds = span([it.seconds_without_lock for it in rounds])
    failed = span([it.failed_payments for it in rounds])
    slow = span([it.slow_payments for it in rounds])
    return f"**{seconds} s** / {failed} / {slow}"


def table(outcomes: dict[tuple[Event, str], list[Outcome]]) -> str:
    rows = {event.title: [cell(outcomes[event, lock]) for lock in LOCKS] for event in EVENTS}
    months = [[it for event in EVENTS for it in outcomes[event, lock]] for lock in LOCKS]
    rows["lost updates, in total"] = [str(sum(it.lost_updates for it in month)) for month in months]
    rows["failed cron jobs, in total"] = [str(sum(it.failed_cron_jobs for it in month)) for month in months]
    lines = [f"| event | {' | '.join(LOCKS)} |", "|---|" + "--:|" * len(LOCKS)]
    return "\n".join(lines + [f"| {title} | {' | '.join(cells)} |" for title, cells in rows.items()])


def server_name() -> str:
    with ExitStack() as stack:
        server = Server("--logfile", "log")
        stack.callback(server.end)
        about = server.admin().info("server")
    return f"Valkey {about['valkey_version']}" if "valkey_version" in about else f"Redis {about['redis_version']}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3, help="each takes about three minutes")
    rounds = parser.parse_args().rounds
    if rounds < 1:
        parser.error("--rounds must be at least 1")
    # The imports happen once and now, so that they do not count as time without a lock.
    PROCESSES.set_forkserver_preload(["pytest", "redis", "redismutex"])
    warm_up = PROCESSES.Process()
    warm_up.start()
    warm_up.join()

    outcomes: dict[tuple[Event, str], list[Outcome]] = {it: [] for it in itertools.product(EVENTS, LOCKS)}
    with ThreadPoolExecutor(len(outcomes)) as pool:
        for seed in range(rounds):
            playing = {(event, lock): pool.submit(play, event, lock, seed) for event, lock in outcomes}
            for key, future in playing.items():
                outcomes[key].append(future.result())
    print(table(outcomes))
    print(
        f"\nThe ranges cover {rounds} rounds on {os.cpu_count()} cores, "
        f"with {server_name()} and redis-py {redis.__version__}."
    )


if __name__ == "__main__":
    main()
