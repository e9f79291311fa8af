"""Plays one cell on servers of its own."""

from __future__ import annotations

import contextlib
import itertools
import json
import shutil
import sys
import time
from pathlib import Path

import redis

from server_settings.clients import KEY, Answer, Client
from server_settings.judge import Verdict, judge
from server_settings.outcome import Attempt, Outcome, Restart
from server_settings.rows import DEFAULTS
from support.deployments import SERVICE, Cluster, Sentinel
from support.nodes import PASSWORD, USER, Loopback
from support.processes import run_program
from support.waiting import LONG_LEASE, PATIENCE, POLL_SECONDS, wait_for

#: If a busy machine leaves a cell without a result, it is played with the next longer lease.
LEASE_FACTORS = (1, 2, 5)
ATTEMPT_GAP_SECONDS = 0.35


class LeaseTooShort(Exception):
    pass


def run(cell, factory):
    """Every other verdict is final, so no repetition can hide a fault."""
    for factor in LEASE_FACTORS:
        outcome = Outcome(lease=factor * cell.deployment.lease)
        with contextlib.ExitStack() as stack:
            try:
                Play(cell, factory, outcome, stack).run()
            except LeaseTooShort as error:
                outcome.breakage = str(error)
        if judge(cell, outcome) is not Verdict.INCONCLUSIVE:
            break
    return outcome


class Play:
    def __init__(self, cell, factory, outcome, stack):
        self.factory = factory
        self.outcome = outcome
        self.stack = stack
        self.row = row = cell.row
        self.username = USER if row.rules else "default"
        self.servers = cell.deployment.topology(Loopback(cell.program, stack, row.config, row.rules, row.renamed))
        self.servers.build()
        wait_for(self.servers.is_ready)
        parameters = f"expiry={outcome.lease}&longest_lease={outcome.lease}&{cell.deployment.protection}"
        self.urls = self.servers.urls_for(f"{self.username}:{PASSWORD}", parameters)

    def run(self):
        """Each rival has a restart of its own, or it could rely on a pause that the other has begun."""
        outcome = self.outcome
        outcome.redis_py_error = self.try_redis_py()
        with self.new_client() as old:
            outcome.own_error = self.take_free_lock(old)
            if outcome.own_error:
                return
            self.release(old)
            # It takes more CPU time than the rest of a cell, and only these verdicts depend on it.
            if self.row.lacks_info or self.row is DEFAULTS:
                outcome.findings = self.ask_doctor()
            with self.new_client() as holder:
                error = self.take_free_lock(holder)
                assert not error, f"the second client got no lock: {error}"
                self.restart_under(holder, old, "old client")
            if not outcome.restarts[-1].has_failed:
                # The old client has just got the lock, so it is the next holder.
                with self.new_client() as new:
                    self.restart_under(old, new, "new client")

    def new_client(self):
        return Client(self.factory, self.urls)

    def redis_py_client(self):
        options = {"username": self.username, "password": PASSWORD, "protocol": 2, "socket_timeout": PATIENCE}
        entry = self.servers.entry_points()[0]
        if self.servers.scheme == Sentinel.scheme:
            sentinel = redis.Sentinel([(entry.host, entry.port)], sentinel_kwargs={"protocol": 2})
            self.stack.callback(sentinel.sentinels[0].close)
            return sentinel.master_for(SERVICE, **options)
        kind = redis.RedisCluster if self.servers.scheme == Cluster.scheme else redis.StrictRedis
        return kind(entry.host, entry.port, **options)

    def try_redis_py(self):
        try:
            with self.redis_py_client() as client:
                lock = client.lock(f"{KEY}:redis-py", timeout=LONG_LEASE)
                assert lock.acquire(blocking=False)
                lock.release()
        # Not only its own errors: a cluster without endpoints gives a TypeError.
        except Exception as error:
            return f"{type(error).__name__}: {error}"
        return ""

    def take_free_lock(self, client):
        """Waits through the pause of a new server. Returns the text of the error, if any."""
        answer, text = client.acquire(block_time=self.outcome.lease + PATIENCE)
        return "" if answer is Answer.GRANTED else text

    def release(self, client):
        if error := client.call("release"):
            raise LeaseTooShort(f"a release has failed: {error}")

    def ask_doctor(self):
        program = shutil.which("redismutex", path=Path(sys.executable).parent)
        # The command line takes no password as an argument.
        password_file = Path(self.servers.primaries[0].dir, "password")
        password_file.write_text(PASSWORD)
        urls = [f"--url={url.replace(f':{PASSWORD}@', '@')}" for url in self.urls]
        report = run_program([program, "doctor", "--json", *urls, "--password-file", password_file, "app:*"])
        checks = [json.loads(line) for line in report.stdout.splitlines()]
        assert checks, report.stderr
        return [f"{it['check']}: {it['text']}" for it in checks if it.get("level") in ("warning", "remedy")]

    def restart_under(self, holder, rival, name):
        asked = time.monotonic()
        lease_end = asked + holder.call("remaining")
        holder.freeze()
        if not any(node.admin().exists(KEY) for node in self.servers.primaries):
            raise LeaseTooShort("the holder's lock has expired before the restart")
        killed = time.monotonic()
        for node in self.servers.primaries:
            node.kill()
        for node in self.servers.primaries:
            node.start()
        restart = Restart(name, lease_end - killed)
        self.compete(rival, restart, killed)
        restart.log = rival.call("log")
        self.outcome.restarts.append(restart)

    def compete(self, rival, restart, killed):
        """Asks until the lock is granted. Tries and waits take turns, as they run different commands."""
        is_ready = False
        for block_time in itertools.cycle([0, POLL_SECONDS]):
            is_ready = is_ready or self.servers.is_ready()
            began = time.monotonic() - killed
            if began > restart.lease_end:
                block_time = self.outcome.lease + PATIENCE
            answer, text = rival.acquire(block_time)
            if self.row.needs_outage and not restart.attempts:
                restart.missed_outage = not self.servers.is_down()
            restart.attempts.append(Attempt(began, time.monotonic() - killed, is_ready, answer, text))
            if answer in (Answer.GRANTED, Answer.ERROR) or began > restart.lease_end:
                return
            time.sleep(ATTEMPT_GAP_SECONDS)
