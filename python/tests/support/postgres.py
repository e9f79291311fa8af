"""A private PostgreSQL, for the tests of locks that last until a commit."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import tempfile
import uuid

from support.host import ROOT
from support.processes import run_program
from support.servers import free_port
from support.waiting import PATIENCE, eventually

BIN = ROOT / "target/tools/postgresql/bin"
NOBODY = 65534


def _unprivileged(directory):
    """The prefix of a command that is not root and may write to `directory`: PostgreSQL refuses root."""
    if os.geteuid() != 0:
        return []
    nobody = ["setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups"]
    if run_program([*nobody, "test", "-x", BIN / "postgres"]).returncode != 0:
        # Only root may enter the checkout. In a user namespace it does so under another id.
        return ["unshare", "--user"]
    os.chown(directory, NOBODY, NOBODY)
    return nobody


class Postgres:
    def __init__(self):
        assert (BIN / "postgres").exists(), "PostgreSQL is missing: run `cargo xtask servers`"
        self.dir = tempfile.mkdtemp(prefix="redismutex-postgres-", dir="/tmp")
        self.port = free_port()
        prefix = _unprivileged(self.dir)
        options = ["--username=postgres", "--auth=trust", "--no-sync", "--no-locale", "--encoding=UTF8"]
        made = run_program([*prefix, BIN / "initdb", *options, self.dir], cwd=self.dir)
        assert made.returncode == 0, made.stderr
        address = ["-h", "127.0.0.1", "-p", str(self.port)]
        command = [*prefix, BIN / "postgres", "-D", ".", "-k", "", "-c", "max_prepared_transactions=2", *address]
        self.process = subprocess.Popen(command, cwd=self.dir)
        eventually(lambda: run_program([BIN / "pg_isready", "-U", "postgres", *address]).returncode == 0)

    def create_database(self):
        name = f"db_{uuid.uuid4().hex}"
        Database(self.port, "postgres").execute(f"CREATE DATABASE {name}")
        return Database(self.port, name)

    def end(self):
        self.process.send_signal(signal.SIGQUIT)
        self.process.wait(PATIENCE)
        shutil.rmtree(self.dir, ignore_errors=True)


class Database:
    def __init__(self, port, name):
        self.port, self.name = port, name
        self.url = f"postgresql://postgres@127.0.0.1:{port}/{name}"
        #: An entry of Django's `DATABASES`.
        self.django = {
            "ENGINE": "django.db.backends.postgresql",
            "HOST": "127.0.0.1",
            "PORT": port,
            "USER": "postgres",
            "NAME": name,
        }

    def connect(self, autocommit=True):
        # The main tests load this module, but do not install psycopg.
        import psycopg

        return psycopg.connect(self.url, autocommit=autocommit)

    def execute(self, sql, parameters=None):
        """Commits `sql` on a connection of its own, and returns the rows."""
        with self.connect() as connection:
            cursor = connection.execute(sql, parameters)
            return cursor.fetchall() if cursor.description else []
