"""Runs the command line with the URLs of a site, and with its default time limits."""

from __future__ import annotations

import contextlib
import json
import os
import re
import shutil
import subprocess
import sys
import urllib.request
from pathlib import Path

from support.nodes import PASSWORD
from support.processes import run_program
from support.waiting import PATIENCE

PROGRAM = os.environ.get("REDISMUTEX_PROGRAM") or shutil.which("redismutex", path=Path(sys.executable).parent)


class Tools:
    def __init__(self, site):
        self.site = site
        self.password_file = Path(site.primaries[0].dir, "password")
        self.password_file.write_text(PASSWORD)

    def command(self, name, *arguments):
        urls = [f"--url={url}" for url in self.site.client_urls]
        return [PROGRAM, name, *urls, "--password-file", self.password_file, *arguments]

    def run(self, name, *arguments):
        return run_program(self.command(name, *arguments), stdin=subprocess.DEVNULL)

    def doctor(self):
        """Returns its exit code and its rows."""
        report = self.run("doctor", "--json", "app:*")
        rows = [json.loads(line) for line in report.stdout.splitlines()]
        return report.returncode, [row for row in rows if row["event"] == "checked"]

    def doctor_on_terminal(self):
        """Returns the lines that a person sees."""
        reader, terminal = os.openpty()
        shown = b""
        with subprocess.Popen(self.command("doctor", "app:*"), stdout=terminal, stderr=terminal):
            os.close(terminal)
            # Linux reports the end of a terminal as an error.
            with contextlib.suppress(OSError):
                while chunk := os.read(reader, 4096):
                    shown += chunk
        os.close(reader)
        return shown.decode().splitlines()

    def start_exporter(self):
        """Returns a function that reads the gauges without labels. They are empty if it has exited."""
        log = Path(self.site.primaries[0].dir, "exporter.log")
        with log.open("w") as file:
            process = subprocess.Popen(self.command("exporter", "--listen=127.0.0.1:0"), stderr=file)
        self.site.stack.callback(process.wait)
        self.site.stack.callback(process.kill)
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

        def gauges():
            address = re.search(r"http://127\.0\.0\.1:\d+/metrics", log.read_text())
            if not address or process.poll() is not None:
                return {}
            with opener.open(address[0], timeout=PATIENCE) as reply:
                found = re.findall(r"^redismutex_(up|grantable) (\d)$", reply.read().decode(), re.MULTILINE)
            return {name: int(value) for name, value in found}

        return gauges
