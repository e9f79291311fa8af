"""Plays one scene on servers of its own, and lists what the tools got wrong."""

from __future__ import annotations

import contextlib
import os
import re
import subprocess
import time
from pathlib import Path

from diagnoses.scenes import PLACES
from diagnoses.tools import PROGRAM
from support.nodes import USER
from support.processes import run_program
from support.waiting import PATIENCE, POLL_SECONDS, wait_for

#: The health check of the image allows `doctor` this many seconds.
DOCTOR_LIMIT = 10
TIMED_RUNS = 3
HEALTHY_LINES = 3
#: The exporter tries a new connection only this often.
TRIAL_SECONDS = 30
#: The gauges with which the alert RedismutexExporterRestricted fires.
RESTRICTED = ({"up": 1}, {"up": 0, "grantable": 1})
WORKS = "Locks work"
MAY_RESTART = "may be restarted now"
#: More than any scene needs, in case cures undo each other.
MOST_CURES = 8
LONGEST_GAP_SECONDS = 5
#: For how long an acquire is repeated after a cure. Every pause of a scene is longer.
CURE_SECONDS = 5
#: The level of each kind of row, from the mildest kind to the worst.
LEVELS = {
    None: "ok",
    "inherent": "ok",
    "unchecked": "warning",
    "slows": "warning",
    "loses_locks": "warning",
    "two_holders": "remedy",
    "blocks": "remedy",
}


def play(scene, program, factory):
    """Returns the faults of the tools, and what they have printed."""
    with contextlib.ExitStack() as stack:
        stage = Play(scene, scene.site(program, factory, stack))
        stage.run()
        return stage.faults, stage.transcript


def is_problem(row):
    return row["level"] != "ok" and row.get("kind") != "unchecked"


def has_kind(problems, kind):
    return any(it.get("kind") == kind for it in problems)


def severity(rows):
    return max(list(LEVELS).index(it.get("kind")) for it in rows)


def acknowledgements(urls):
    return [re.findall(r"acknowledged_by=[1-9]", url) for url in urls]


def subject(problem):
    return [problem[field] for field in ("check", "requirement", "server", "cure")]


def comes_true(holds, seconds=PATIENCE):
    until = time.monotonic() + seconds
    gap = POLL_SECONDS
    while not holds():
        if time.monotonic() > until:
            return False
        time.sleep(gap)
        # A question may cost much CPU time, which the other scenes need.
        gap = min(2 * gap, LONGEST_GAP_SECONDS)
    return True


class Play:
    def __init__(self, scene, site):
        self.scene = scene
        self.site = site
        self.tools = site.tools
        self.faults = []
        self.transcript = []
        #: The problems in the last run of `doctor`.
        self.latest = None

    def expect(self, holds, fault):
        if not holds:
            self.faults.append(fault)
        return holds

    def run(self):
        scene = self.scene
        self.site.end_pause()
        self.nodes = list(PLACES[scene.place](self.site))
        if scene.loses_replicas:
            scene.change(self.site, self.nodes)
            self.check_losses()
            return
        if scene.requirement:
            repair = scene.change(self.site, self.nodes)
            problems = self.check_doctor()
        else:
            urls = self.site.client_urls
            # An outage meets an exporter that is connected already.
            gauges = None if scene.has_locks else self.healthy_exporter()
            repair = scene.change(self.site, self.nodes)
            if gauges is None or self.site.client_urls != urls:
                gauges = self.tools.start_exporter()
            problems = self.check_doctor()
            self.check_others_agree()
            if not scene.is_hidden_from_observers:
                self.check_exporter_agrees(gauges)
        refusal = self.site.take_locks()
        assert scene.has_locks == (not refusal), f"the state has not lasted: {refusal or 'locks work'}"
        self.check_curable(problems, repair)

    def check_doctor(self):
        """Returns its problems."""
        self.await_state()
        problems = self.problems()
        self.check_complete(problems)
        self.check_verdict(problems)
        if self.scene.is_timed:
            self.check_time()
        return problems

    def healthy_exporter(self):
        gauges = self.tools.start_exporter()
        self.expect(comes_true(lambda: gauges().get("grantable")), "agreeing: no gauge before the change")
        return gauges

    def await_state(self):
        """A real acquire decides whether locks work. The scene only says which answer to wait for."""

        def is_reached():
            self.refusal = self.site.take_locks()
            return self.scene.has_locks == (not self.refusal)

        assert comes_true(is_reached), f"the scene is wrong: {self.refusal or 'locks work'}"
        self.transcript.append(f"acquire: {self.refusal or 'granted'}")

    def rows(self):
        """Runs `doctor`, whose levels and exit code must follow from the kinds."""
        code, rows = self.tools.doctor()
        levels = [LEVELS[it.get("kind")] for it in rows]
        self.expect(levels == [it["level"] for it in rows], "graded: a level does not follow from its kind")
        # Without a connection, it has an error and no rows.
        is_right = code == int("remedy" in levels) if rows else code != 0
        self.expect(is_right, f"graded: the exit code is {code} with the levels {sorted(set(levels))}")
        return rows

    def check_losses(self):
        site = self.site
        site.end_pause()
        before = self.rows()
        while site.replicas:
            site.replicas.pop().kill()
            wait_for(
                lambda: site.primaries[0].admin().info("replication")["connected_slaves"] == len(site.replicas)
            )
            after = self.rows()
            self.transcript += [f"{len(site.replicas)} left: {it}" for it in after if it.get("kind")]
            self.expect(severity(after) >= severity(before), f"graded: milder with {len(site.replicas)} replicas")
            if site.replicas and has_kind(before, "two_holders"):
                self.expect(has_kind(after, "two_holders"), "graded: the risk of two holders has gone")
            before = after

    def problems(self):
        problems = list(filter(is_problem, self.rows()))
        if problems != self.latest:
            self.transcript += [f"doctor: {it}" for it in problems] or ["doctor: no problem"]
        self.latest = problems
        return problems

    def check_complete(self, problems):
        scene = self.scene
        if scene.is_healthy:
            self.expect(not problems, "complete: a false alarm")
        if scene.requirement:
            found = {it.get("requirement") for it in problems} - {None}
            self.expect(found == {scene.requirement, *scene.also}, f"complete: it finds {sorted(found)} broken")
        if scene.is_unsafe:
            self.expect(has_kind(problems, "two_holders"), "complete: no warning of two holders")
        if scene.requirement and scene.place in ("replica", "Sentinel"):
            address = self.nodes[0].address
            self.expect(address in str(problems), f"complete: no problem names {address}")

    def check_time(self):
        """A busy machine only adds time, so the fastest run counts."""
        for _ in range(TIMED_RUNS):
            began = time.monotonic()
            self.rows()
            seconds = time.monotonic() - began
            self.transcript.append(f"doctor: {seconds:.1f} s")
            if seconds < DOCTOR_LIMIT:
                return
        self.faults.append(f"agreeing: doctor takes more than {DOCTOR_LIMIT} s")

    def check_verdict(self, problems):
        lines = self.tools.doctor_on_terminal()
        self.transcript += [f"terminal: {line}" for line in lines]
        shown = " ".join(" ".join(lines).split())
        self.expect(re.search(self.scene.says, shown), f"complete: doctor does not say {self.scene.says!r}")
        # Without a connection, it has an error and no rows.
        blocks = has_kind(problems, "blocks") or (not problems and "redismutex: " in shown)
        self.expect(blocks == bool(self.refusal), "agreeing: doctor's findings contradict the acquire")
        if self.refusal:
            self.expect(WORKS not in shown, "agreeing: doctor says that locks work")
        else:
            self.expect(shown.startswith(WORKS), "agreeing: doctor does not begin by saying that locks work")
        if self.scene.is_unsafe:
            self.expect(f"{WORKS}." not in shown, "agreeing: doctor's verdict hides the risk")
        if self.scene.is_healthy:
            self.check_brevity(lines)

    def check_brevity(self, lines):
        rows = [it for it in lines if it.startswith("ok ")]
        self.expect(len(rows) == int(self.scene.has_remaining_risk), f"agreeing: doctor prints {len(rows)} rows")
        if rows:
            # A row is wrapped, and stands between empty lines.
            lines = [it for it in lines if it and it not in rows and not it.startswith(" ")]
        self.expect(len(lines) <= HEALTHY_LINES, f"agreeing: doctor prints {len(lines)} lines")

    def ask(self, *arguments):
        result = self.tools.run(*arguments)
        self.transcript.append(f"{arguments[0]}: {result.returncode} {result.stdout!r} {result.stderr!r}")
        return result

    def check_others_agree(self):
        pause = self.ask("pause", "--prove")
        ls = self.ask("ls", "--json")
        if self.refusal:
            self.expect(MAY_RESTART not in pause.stdout, "agreeing: pause allows a restart")
            self.expect(pause.stderr, "agreeing: pause names no obstacle")
            if not (self.scene.is_hidden_from_observers or self.scene.is_hidden_from_ls):
                self.expect(ls.stderr or "settling" in ls.stdout, "agreeing: ls names no obstacle")
            return
        # Its exit code also reports a voter that is paused or cannot be read.
        self.expect(pause.returncode or MAY_RESTART in pause.stdout, "agreeing: pause allows no restart")
        self.expect("settling" not in ls.stdout, "agreeing: ls shows a pause")
        for name, result in (("pause", pause), ("ls", ls)):
            self.expect("no lock can be" not in result.stderr.lower(), f"agreeing: {name} names an obstacle")
        self.expect(self.ask("run", "app:run", "--", "true").returncode == 0, "agreeing: run gets no lock")

    def check_exporter_agrees(self, gauges):
        """Has the conditions of the alerts in deploy/alerts.yml."""

        def agrees():
            seen = gauges()
            if self.scene.restricts_exporter and seen in RESTRICTED:
                return True
            # Without the gauge of grants, `up` decides whether anybody is paged.
            return seen.get("grantable", seen.get("up")) == 0 if self.refusal else seen.get("grantable") == 1

        self.expect(comes_true(agrees, TRIAL_SECONDS + PATIENCE), f"agreeing: the exporter has {gauges()}")

    def check_curable(self, problems, repair):
        """Pastes the cures, and then makes the scene's own repair. No problem may remain."""
        if self.scene.withholds_cure:
            self.expect(not self.has_cure(problems), "harmless: the cure is printed before the repair")
        if not self.paste_cures(problems):
            return
        if repair:
            repair()
        elif not self.latest:
            return
        self.site.end_pause()
        if self.scene.withholds_cure:
            self.expect(comes_true(lambda: self.has_cure(self.problems())), "curable: the cure stays withheld")
            self.paste_cures(self.latest)
        self.expect(comes_true(lambda: not self.problems()), "curable: a problem has no cure")

    def has_cure(self, problems):
        return any(it["cure"] for it in problems if it.get("requirement") == self.scene.requirement)

    def paste_cures(self, problems):
        """Pastes one cure after the other. Returns whether all have worked."""
        for _ in range(MOST_CURES):
            problem = next((it for it in problems if it.get("cure")), None)
            if problem is None:
                break
            was_unsafe = has_kind(problems, "two_holders")
            if not (self.paste(problem) and self.goes(problem)):
                return False
            problems = self.latest
            self.expect(was_unsafe or not has_kind(problems, "two_holders"), "curable: a cure allows two holders")
        return True

    def paste(self, problem):
        """Returns whether the cure is accepted, and a set-up that has granted locks still grants them."""
        site = self.site
        had_locks = not site.take_locks()
        acknowledged = acknowledgements(site.client_urls)
        if not all(map(self.follow, problem["cure"])):
            return False
        if not had_locks:
            return True
        if acknowledgements(site.client_urls) != acknowledged:
            # The first acquire with a new `acknowledged_by` may begin one pause.
            site.take_locks()
            self.tools.run("pause", "--end", "--yes")
        if comes_true(lambda: not site.take_locks(), CURE_SECONDS):
            return True
        return self.expect(False, f"harmless: the cure of {problem['check']} stops locks: {site.take_locks()}")

    def goes(self, problem):
        has_gone = comes_true(lambda: subject(problem) not in map(subject, self.problems()))
        return self.expect(has_gone, f"curable: {problem['check']} stays")

    def follow(self, cure):
        """Pastes a line into a shell, and gives the clients the URLs that it leaves there."""
        site = self.site
        if cure.startswith("until "):
            # The pause would outlast the table.
            self.tools.run("pause", "--end", "--yes")
        folders = [Path(PROGRAM).parent, Path(site.program.binary).parent, os.environ["PATH"]]
        before = " ".join(site.urls_with_password())
        variables = {**os.environ, "PATH": os.pathsep.join(map(str, folders)), "REDISMUTEX_URL": before}
        try:
            result = run_program(["sh", "-ec", f'{cure}\necho "$REDISMUTEX_URL"'], PATIENCE, env=variables)
        except subprocess.TimeoutExpired:
            return self.expect(False, f"curable: {cure} does not end")
        self.transcript.append(f"cure: {cure}: {result.stdout!r} {result.stderr!r}")
        # redis-cli exits with 0 after an error too.
        if not self.expect(result.returncode == 0 and "ERR" not in result.stdout, f"curable: {cure} fails"):
            return False
        after = result.stdout.splitlines()[-1]
        if after != before:
            # A cure leaves the login to the user.
            site.client_urls = [url.replace("://", f"://{USER}@") for url in after.split()]
        return True
