"""A Django project with several caches and one management command, run in child processes."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

from support.processes import frozen, run_program
from support.waiting import PATIENCE

MANAGE = """
import os, sys
from django.conf import settings

def cache(backend, **more):
    return {"BACKEND": backend, "LOCATION": os.environ["TEST_URL"], "KEY_PREFIX": "app", **more}

settings.configure(
    INSTALLED_APPS=["redismutex.django", "jobs"],
    CACHES={
        "default": cache("django.core.cache.backends.redis.RedisCache"),
        "other": cache("django_redis.cache.RedisCache"),
        "shards": cache(
            "django_redis.cache.RedisCache",
            LOCATION=[os.environ["TEST_URL"][:-1] + database for database in "34"],
            OPTIONS={"CLIENT_CLASS": "django_redis.client.ShardClient"},
        ),
        "memory": {"BACKEND": "django.core.cache.backends.locmem.LocMemCache"},
        "dummy": cache("django.core.cache.backends.dummy.DummyCache", LOCK_SERVER=os.environ["TEST_URL"]),
    },
)
if __name__ == "__main__":
    from django.core.management import execute_from_command_line
    execute_from_command_line(sys.argv)
"""
JOB = """
import signal, sys, time
from django.core.cache import caches
from django.core.management import BaseCommand, CommandError

class Command(BaseCommand):
    def add_arguments(self, parser):
        parser.add_argument("seconds", type=float)
        parser.add_argument("--read", action="store_true")
        parser.add_argument("--fail", action="store_true")
        parser.add_argument("--ignore-term", action="store_true")

    def handle(self, *_, seconds, read, fail, ignore_term, **__):
        if ignore_term:
            signal.signal(signal.SIGTERM, signal.SIG_IGN)
        print("works", flush=True)
        # Since Python 3.14, a signal that comes just after `print` can wait for the end of a sleep.
        for _ in range(round(seconds * 20)):
            time.sleep(0.05)
        if read:
            sys.stdin.read()
        if fail:
            raise CommandError("no", returncode=7)
"""


class Project:
    def __init__(self, place: Path, url: str) -> None:
        self.place = place
        self.environment = {**os.environ, "TEST_URL": url}
        commands = place / "jobs/management/commands"
        commands.mkdir(parents=True)
        for package in (place / "jobs", place / "jobs/management", commands):
            (package / "__init__.py").touch()
        (commands / "job.py").write_text(JOB)
        (place / "manage.py").write_text(MANAGE)

    def begin(self, *words: str) -> subprocess.Popen[str]:
        command = [sys.executable, "manage.py", *words]
        pipe = subprocess.PIPE
        return subprocess.Popen(
            command, cwd=self.place, env=self.environment, stdin=pipe, stdout=pipe, stderr=pipe, text=True
        )

    def run(self, *words: str) -> tuple[int, str, str]:
        process = self.begin(*words)
        out, err = process.communicate(timeout=PATIENCE)
        return process.returncode, out, err

    def script(self, text: str) -> str:
        script = frozen("import manage, django\ndjango.setup()") + text
        command = [sys.executable, "-W", "error", "-c", script]
        ran = run_program(command, cwd=self.place, env=self.environment)
        assert ran.returncode == 0, ran.stderr
        return ran.stdout
