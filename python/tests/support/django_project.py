"""A Django project with several caches and one management command, run in child processes."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

from support.processes import frozen, read_program, run_program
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


class Project:
    def __init__(self, place: Path, url: str) -> None:
        self.place = place
        self.environment = {**os.environ, "TEST_URL": url}
        commands = place / "jobs/management/commands"
        commands.mkdir(parents=True)
        for package in (place / "jobs", place / "jobs/management", commands):
            (package / "__init__.py").touch()
        (commands / "job.py").write_text(read_program("django_job"))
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
