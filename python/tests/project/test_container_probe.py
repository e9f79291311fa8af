"""The manual's liveness probe for a pod that may be waiting for its lock."""

import http.server
import re
import shutil
import subprocess
import sys
import threading
import uuid

import pytest

from support.host import ROOT
from support.processes import run_program

# The page's image has grep but no pgrep, and the page asks for wget.
PROGRAMS = ("grep", "wget")

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")


class StatusFromPath(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(int(self.path.lstrip("/")))
        self.end_headers()


@pytest.fixture
def health_address():
    with http.server.HTTPServer(("127.0.0.1", 0), StatusFromPath) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"127.0.0.1:{server.server_port}"
        server.shutdown()


def test_probe_fails_only_for_a_worker_that_is_unhealthy(tmp_path, health_address):
    for program in PROGRAMS:
        path = shutil.which(program) or shutil.which("busybox") or pytest.skip(f"needs {program}")
        (tmp_path / program).symlink_to(path)
    page = (ROOT / "docs/integrations/systemd-and-containers.md").read_text()
    probe = re.search(r'livenessProbe:\s+exec:\s+command: \[sh, -c, "(.*)"\]', page)[1]
    # The host may have a process named `worker`.
    worker = tmp_path / uuid.uuid4().hex[:12]
    worker.write_text("#!/bin/sh\necho up\nread line\n")
    worker.chmod(0o755)

    def passes(status):
        line = re.sub(r"localhost:\S+", f"{health_address}/{status}", probe.replace("worker", worker.name))
        return run_program(["/bin/sh", "-c", line], env={"PATH": str(tmp_path)}).returncode == 0

    assert passes(500)
    with subprocess.Popen([worker], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout.readline() == b"up\n"
        assert passes(200)
        assert not passes(500)


def test_probe_gives_a_worker_the_promised_time_to_start():
    page = (ROOT / "docs/integrations/systemd-and-containers.md").read_text()
    period = re.search(r"periodSeconds: (\d+)", page)
    failures = re.search(r"failureThreshold: (\d+)", page)
    assert period and failures, "Kubernetes' defaults kill a slow worker at its takeover"
    # The first probe can come just as the worker starts.
    seconds = int(period[1]) * (int(failures[1]) - 1)
    assert f"give it {seconds} s" in " ".join(page.split())
