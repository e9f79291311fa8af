"""Follows one row of the page at an imitation of its service, and lists what is untrue."""

from __future__ import annotations

import contextlib
import re
import time
from collections import Counter
from dataclasses import replace
from functools import partial
from types import SimpleNamespace

from diagnoses.tools import Tools
from server_settings.clients import KEY, Answer, Client
from services import page
from services.dialect import shows
from services.facts import SERVICES, Form
from services.imitation import Imitation
from support.nodes import PASSWORD, USER
from support.replicas import silence, thaw
from support.waiting import PATIENCE, POLL_SECONDS, wait_for

#: Leases and outages are this many times shorter than the page's and the provider's.
SPEED_UP = 3
#: A holder renews after a third of its lease, so the worst moment for an outage is just before.
WORST_PART_OF_LEASE = 0.3
RIVAL_GAP_SECONDS = 0.5
#: For how long a client relies on a list of the replicas.
READING_SECONDS = 3
#: For how long a new connection confirms the address.
QUESTION_SECONDS = 5
#: The pause of a URL without `longest_lease`.
LONGEST_PAUSE_SECONDS = 60
CUT_RECORD = "redismutex:{0}:cut"
UNPROTECTED = "expiry=30&after_failover=grant_at_once"
#: The words with which `doctor` promises a wait after each kind of crash.
PROMISES = {
    Imitation.fail_over: r"after a crash[^.;]*new locks wait",
    Imitation.lose_all: r"[Aa]fter a restart, (this URL waits|new locks wait)|each start of Redis pauses",
}


def trials():
    """By their names. Each takes a server program and a factory of clients."""
    rows = page.rows()
    found = {name: partial(play, Trial.run, service, rows[service.row]) for name, service in SERVICES.items()}
    for name in ("elasticache", "elasticache-cluster", "railway"):
        row = replace(rows[SERVICES[name].row], query=UNPROTECTED)
        found[f"control, {name} without a pause"] = partial(play, Trial.run_control, SERVICES[name], row)
    lossy = replace(SERVICES["memorydb"], is_durable=False)
    found["control, memorydb that loses writes"] = partial(play, Trial.run_control, lossy, rows[lossy.row])
    return {**found, **trials_of_silence(rows)}


def trials_of_silence(rows):
    """Every service with replicas that a plain URL can reach, with the basic set of parameters."""
    services = {name: it for name, it in SERVICES.items() if it.replicas and it.form is not Form.CLUSTER}
    # Without a replication id, no client looks at the placeholder.
    cloud = SERVICES["redis-cloud-pro"]
    services["redis-cloud-pro with a replication id"] = replace(
        cloud,
        info_fields=f"{cloud.info_fields} master_replid",
        placeholder_replica=cloud.placeholder_replica.replace("lag=0", "lag=60"),
    )
    basic = {"query": page.parameter_sets()["basic"], "names_cluster": False, "replicas": None}
    return {
        f"{name}, silent replicas": partial(play, Trial.run_silence, it, replace(rows[it.row], **basic))
        for name, it in services.items()
    }


def play(steps, service, row, program, factory):
    """Returns the faults, and what has happened."""
    with contextlib.ExitStack() as stack:
        site = Imitation(service, row.replicas or service.replicas, program, stack)
        trial = Trial(site, row, factory)
        steps(trial)
        return trial.faults, trial.transcript


def sped_up(query):
    return re.sub(r"(expiry|longest_lease)=([\d.]+)", lambda it: f"{it[1]}={float(it[2]) / SPEED_UP:g}", query)


def advised_urls(findings):
    """The scheme and the query of each URL in a cure."""
    cures = " ".join(command for it in findings for command in it["cure"])
    return re.findall(r"REDISMUTEX_URL='?([\w+]+)://[^?'\s]+\??([\w.=&]*)", cures)


def words_of(finding):
    return " ".join(it for it in finding.values() if isinstance(it, str))


class Trial:
    def __init__(self, site, row, factory):
        self.site = site
        self.service = site.service
        self.row = row
        self.factory = factory
        self.faults = []
        self.transcript = []
        is_cluster = self.service.form in (Form.CLUSTER, Form.VIRTUAL_CLUSTER)
        self.scheme = "redis+cluster" if is_cluster and row.names_cluster else "redis"
        self.url = self.url_with(sped_up(row.query))
        self.lease = float(re.search(r"expiry=([\d.]+)", self.url)[1])
        self.crashes = [Imitation.fail_over] if site.replicas else []
        if self.service.can_lose_all:
            self.crashes.append(Imitation.lose_all)

    def url_with(self, query, scheme=None):
        return f"{scheme or self.scheme}://{USER}@127.0.0.1:{self.site.front.port}?{query}".rstrip("?")

    def client(self, url=None):
        return Client(self.factory, [(url or self.url).replace("@", f":{PASSWORD}@")])

    def tools(self, url=None):
        return Tools(SimpleNamespace(primaries=self.site.nodes, client_urls=[url or self.url]))

    def doctor(self, url=None):
        _, findings = self.tools(url).doctor()
        self.transcript.append(f"doctor with {url or self.url}")
        notable = [it for it in findings if it["level"] != "ok" or it.get("kind")]
        self.transcript += [f"  {it['level']} {it['check']} ({it.get('kind')}): {it['text']}" for it in notable]
        return findings

    def expect(self, holds, fault):
        if not holds:
            self.faults.append(fault)
        return holds

    def run(self):
        if not self.check_first_lock():
            return
        self.check_eviction()
        if self.row.stops_eviction:
            self.site.stop_eviction()
        self.check_doctor()
        self.check_advice()
        for crash in self.crashes:
            self.check_crash(crash)
        self.check_maintenance()

    def run_control(self):
        self.expect(self.gives_two_holders(self.crashes[0]), "the crash cannot show two holders")

    def run_silence(self):
        site = self.site
        lists_replicas = shows(self.service, "slave0")
        with self.client() as client:
            client.call("hold", "first-lock", PATIENCE)
            client.call("release")
            self.try_lock(client)
            log, connections = client.call("log"), site.front.connection_count
            silence(site.primary, site.replicas)
            time.sleep(QUESTION_SECONDS)
            answer, error = self.try_lock(client)
            self.transcript.append(f"{len(site.replicas)} silent: {answer.name} {error}")
            stops = lists_replicas and len(site.replicas) > 1
            self.expect((answer is Answer.GRANTED) != stops, f"with silent replicas, a try gets {answer.name}")
            self.expect(("locks are stopped" in error) == stops, f"with silent replicas, the error is {error!r}")
            has_asked = site.front.connection_count > connections
            self.expect(has_asked == lists_replicas, f"a new connection was {'' if has_asked else 'not '}made")
            has_record = bool(site.primary.admin().exists(CUT_RECORD))
            self.expect(has_record == lists_replicas, f"the cut was {'' if has_record else 'not '}recorded")
            thaw(site.replicas)
            wait_for(lambda: self.try_lock(client)[0] is Answer.GRANTED)
            self.expect(client.call("log") == log, f"silent replicas were logged: {client.call('log')[len(log) :]}")
            self.expect(not any(CUT_RECORD in line for line in log), f"the log names the cut record: {log}")
            if lists_replicas:
                self.check_moved_address(client)

    def try_lock(self, client):
        answer, error = client.call("acquire", f"probe:{time.monotonic()}", 0)
        if answer == Answer.GRANTED.name:
            client.call("release")
        return Answer[answer], error

    def check_moved_address(self, client):
        """`client` leaves the old primary, although its connection there stays open."""
        old = self.site.primary
        self.site.move_address()
        time.sleep(READING_SECONDS + QUESTION_SECONDS)
        answer, error = client.acquire(0)
        self.transcript.append(f"after the address has moved: {answer.name} {error}")
        is_granted_at_old = answer is Answer.GRANTED and old.admin().exists(KEY)
        self.expect(not is_granted_at_old, "the old primary still grants locks after the address has moved")
        self.expect(answer in (Answer.GRANTED, Answer.PAUSED), "the client has not reached the new primary")

    def check_first_lock(self):
        """The page's command, and then the other kinds of lock."""
        others = (
            [] if self.row.admits_only_locks else [["run", "--limit=2", "share"], ["once", "--every=1h", "hourly"]]
        )
        for words in (["run", "first-lock"], *others):
            wait = [f"-w{120 // SPEED_UP}"] if words[0] == "run" else []
            done = self.tools().run(*words, *wait, "--", "echo", "ran")
            if not self.expect(done.stdout == "ran\n", f"`{' '.join(words)}` has not run: {done.stderr}"):
                return False
        with self.client() as client:
            client.call("hold", "first-lock", PATIENCE)
            self.expect(not client.call("release"), "the first lock was not released")
            self.log = client.call("log")
        self.transcript += [f"log: {line}" for line in self.log]
        return True

    def check_eviction(self):
        """With the service's default policy."""
        is_logged = any("evict" in line for line in self.log)
        if self.service.policy == "noeviction":
            self.expect(not is_logged, "the log warns of eviction, although there is none")
            return
        can_warn = shows(self.service, "maxmemory_policy") and "grant_at_once" not in self.url
        self.expect(is_logged or not can_warn, "the log is silent about eviction")
        levels = {it["level"] for it in self.doctor() if it["check"] == "eviction"}
        self.expect(levels - {"ok"}, "doctor is silent about eviction")
        self.expect(self.row.stops_eviction or self.service.is_policy_fixed, "the row leaves eviction on")

    def check_doctor(self):
        self.findings = self.doctor()
        problems = [it for it in self.findings if it["level"] != "ok"]
        for problem in problems:
            check, words = problem["check"], words_of(problem)
            # The durable set relies on the provider's promise, which `doctor` cannot see.
            is_durable_set = "grant_at_once" in self.row.query and problem.get("requirement") == "protection"
            if self.row.promises_one_holder and not is_durable_set:
                self.expect(problem["level"] != "remedy", f"doctor demands a remedy in `{check}`")
            self.expect(problem.get("kind") != "blocks", f"doctor sees an obstacle in `{check}`")
            self.expect(not (self.site.replicas and "none can take over" in words), "doctor misses the replica")
            if self.service.info_fields and re.search(r"allow (INFO|this user \+info|what is refused)", words):
                self.expect(re.search("provider|managed", words), f"no customer can follow the hint of `{check}`")
        for check in self.row.confirming_checks:
            levels = {it["level"] for it in self.findings if it["check"] == check}
            self.expect(levels == {"ok"}, f"the line `{check}` does not confirm the row")
        if self.row.promises_one_holder:
            self.expect(all(it["check"] != "fallback" for it in problems), "doctor reports a fallback")

    def check_advice(self):
        """A URL that `doctor` prints as a cure grants a lock, whichever URL it was given."""
        self.check_advised_urls(self.findings)
        self.check_advised_urls(self.doctor(self.url_with("")))
        can_acknowledge = "WAIT" not in self.service.unknown_commands and shows(self.service, "role")
        if can_acknowledge and self.site.replicas:
            return
        url = self.url_with(sped_up(page.parameter_sets()["acknowledged"]))
        with self.client(url) as client:
            answer, error = client.acquire(0)
        self.transcript.append(f"with acknowledged_by: {error}")
        self.expect(answer is not Answer.GRANTED, "a lock was granted that no replica has acknowledged")
        self.expect(re.search(r"(remove|without) acknowledged_by", error), "the error offers no working URL")
        findings = self.doctor(url)
        self.expect(any(it.get("kind") == "blocks" for it in findings), "doctor misses that no lock is granted")
        if can_acknowledge:
            # Too few replicas look like a failover.
            queries = [query for _, query in advised_urls(findings)]
            self.expect(all("acknowledged_by=1" in it for it in queries), "doctor drops acknowledged_by")
        else:
            self.expect(advised_urls(findings), "doctor offers no URL without acknowledged_by")
            self.check_advised_urls(findings)

    def check_advised_urls(self, findings):
        for scheme, query in advised_urls(findings):
            url = self.url_with(query, scheme)
            with self.client(url) as client:
                answer, error = client.call("acquire", "advised", LONGEST_PAUSE_SECONDS + 2 * self.lease)
                self.expect(answer == Answer.GRANTED.name and not client.call("release"), f"{url} fails: {error}")

    def check_crash(self, crash):
        if not self.gives_two_holders(crash):
            return
        fault = f"two holders after {crash.__name__}"
        self.expect(not self.row.promises_one_holder, f"{fault}, but the row promises one")
        self.expect(any("two holders" in line for line in self.log), f"{fault}, but the log has not warned")
        is_warned = any(it["level"] != "ok" and it.get("kind") == "two_holders" for it in self.findings)
        self.expect(is_warned, f"{fault}, but doctor has not warned")
        promising = [it["check"] for it in self.findings if re.search(PROMISES[crash], words_of(it))]
        self.expect(not promising, f"{fault}, but doctor promises a wait in {promising}")

    def gives_two_holders(self, crash):
        """The holder is frozen, so that it cannot restore its lock before new clients ask for it."""
        site, key = self.site, crash.__name__
        self.await_locks()
        if crash is Imitation.fail_over and not self.service.is_durable:
            # A young replica would be protected by the wait after a restart.
            wait_for(lambda: site.replicas[0].admin().info("server")["uptime_in_seconds"] > self.lease + 2)
            site.cut_off_heir()
        with self.client() as holder:
            holder.call("hold", key, PATIENCE)
            deadline = time.monotonic() + holder.call("remaining")
            holder.freeze()
            crash(site, min(self.service.crash_seconds / SPEED_UP, self.lease / 3))
            answers = []
            while Answer.GRANTED.name not in answers and time.monotonic() < deadline:
                with self.client() as rival:
                    answer, _ = rival.call("acquire", key, 0)
                if time.monotonic() < deadline:
                    answers.append(answer)
                time.sleep(RIVAL_GAP_SECONDS)
        self.transcript.append(f"{key}: within the lease, rivals got {dict(Counter(answers))}")
        # An outage for the whole lease would give one holder too.
        has_served = set(answers) - {Answer.UNAVAILABLE.name, Answer.ERROR.name}
        self.expect(has_served, f"the lease ended before a rival reached the service after {key}")
        return Answer.GRANTED.name in answers

    def await_locks(self):
        self.site.heal()

        def grants():
            with self.client() as client:
                answer, error = client.call("acquire", f"probe:{time.monotonic()}", self.lease)
                assert answer != Answer.ERROR.name, error
                return answer == Answer.GRANTED.name and not client.call("release")

        wait_for(grants)

    def check_maintenance(self):
        self.await_locks()
        if self.service.restarts_clients:
            self.expect(self.row.admits_ended_jobs, "the row hides that maintenance restarts jobs")
            return
        with self.client() as holder:
            holder.call("hold", "maintained", PATIENCE)
            time.sleep(WORST_PART_OF_LEASE * self.lease)
            # Only a renewal after the switch can take the holder past this time.
            end = time.monotonic() + 1.1 * self.lease
            self.site.maintain(self.service.switch_seconds / SPEED_UP)
            while holder.call("remaining") and time.monotonic() < end:
                time.sleep(POLL_SECONDS)
            survives = holder.call("remaining") > 0
        self.transcript.append(f"maintenance: the holder {'keeps' if survives else 'loses'} its lock")
        self.expect(survives or self.row.admits_ended_jobs, "maintenance ends a job")
