"""The services of `python/examples`, with three workers, through faults and a deployment."""

import contextlib
import os
import re
import shutil
import signal
import subprocess
import sys
import time

import httpx
import pytest

from support.host import ROOT, unix_only
from support.processes import run_script
from support.servers import free_port
from support.waiting import PATIENCE, eventually

pytestmark = pytest.mark.usefixtures("no_dropped_guard")

COMMANDS = {
    "fastapi_leader": "uvicorn fastapi_leader:app --workers 3 --timeout-worker-healthcheck 60 --port {}",
    "gunicorn_leader": "gunicorn --config gunicorn_hooks.py gunicorn_leader:app --workers 3 -b 127.0.0.1:{}",
}
FAULTS = """
PERIOD_SECONDS, real_batch = 1, publish_batch
def publish_batch(fence):
    if os.path.exists("broken"):
        raise OSError("the database is down")
    return real_batch(fence)
"""


@pytest.mark.slow
@unix_only
@pytest.mark.timed
@pytest.mark.parametrize("name", COMMANDS)
def test_one_leader_works_or_the_service_says_why_not(own_server, tmp_path, request, name):
    server, log = own_server("--appendonly", "yes", "--appendfsync", "always"), tmp_path / "log"
    (tmp_path / f"{name}.py").write_text((ROOT / f"python/examples/{name}.py").read_text() + FAULTS)
    shutil.copy(ROOT / "python/examples/gunicorn_hooks.py", tmp_path)

    def deploy():
        port, env = free_port(), {**os.environ, "REDISMUTEX_URL": server.url, "HOME": str(tmp_path)}
        line = [sys.executable, "-m", *COMMANDS[name].format(port).split()]
        with log.open("a") as out:
            service = subprocess.Popen(line, cwd=tmp_path, env=env, stdout=out, stderr=out, start_new_session=True)
        request.addfinalizer(
            lambda: service.poll() is None and (os.killpg(service.pid, signal.SIGKILL), service.wait())
        )
        return service, port

    def end(service):
        begin = time.monotonic()
        service.terminate()
        service.wait(PATIENCE / 2)
        print(f"the exit took {time.monotonic() - begin:.1f} s")

    def health(port):
        with contextlib.suppress(httpx.TransportError):
            # To verify, each call would load all root certificates, even without TLS.
            return httpx.get(f"http://127.0.0.1:{port}/health", trust_env=False, verify=False).text
        return ""

    def logged(pattern):
        return re.findall(pattern, log.read_text())

    def works_again():
        batches, runs = len(logged("publishing")), len(logged("cleaning up"))
        eventually(lambda: len(logged("publishing")) > batches + 1 and len(logged("cleaning up")) > runs)

    server.kill()
    old, port = deploy()
    eventually(
        lambda: (
            health(port).count("refused") == 2 and logged("WARNING still waiting for .*, and retrying: .*refused")
        )
    )
    server.start()
    works_again()

    (tmp_path / "broken").touch()
    eventually(lambda: len(set(logged(r"(\d+) ERROR the leader's work"))) == 3)
    (tmp_path / "broken").unlink()
    works_again()

    new, port = deploy()
    admin = server.client()
    eventually(lambda: admin.zcard("redismutex:{leader-outbox}:queue") >= 5)
    end(old)
    works_again()

    admin.config_set("requirepass", "changed")
    admin.client_kill_filter(user="default", skipme=True)
    eventually(
        lambda: health(port).count("NOAUTH") == 2 and logged("WARNING still waiting for .*, and retrying: .*NOAUTH")
    )
    end(new)

    fences, periods = logged(r"publishing with fence (\d+)"), logged("cleaning up for (.*)")
    assert fences == sorted(fences)
    # Only a run that could not record its end is tried again.
    assert len(periods) - len(set(periods)) <= len(logged("the cleanup has failed")), log.read_text()


@unix_only
@pytest.mark.timed
def test_gunicorn_reloads_new_code_and_stops_a_long_job(own_server, tmp_path, request):
    shutil.copytree(ROOT / "python/examples", tmp_path, dirs_exist_ok=True)
    app, log = tmp_path / "gunicorn_leader.py", tmp_path / "log"
    endless = app.read_text().replace("return False", "return not threading.Event().wait(0.1)")
    app.write_text(endless)
    line = re.search("(?m)^gunicorn .*", endless)[0] + " -b 127.0.0.1:0 --graceful-timeout 600 --timeout 0"
    env = {**os.environ, "REDISMUTEX_URL": own_server().url, "HOME": str(tmp_path)}
    with log.open("a") as out:
        service = subprocess.Popen(
            [sys.executable, "-m", *line.split()], cwd=tmp_path, env=env, stderr=out, start_new_session=True
        )
    request.addfinalizer(
        lambda: service.poll() is None and (os.killpg(service.pid, signal.SIGKILL), service.wait())
    )
    eventually(lambda: "publishing" in log.read_text() and "cleaning up" in log.read_text())

    app.write_text(endless.replace("publishing", "new leader").replace("cleaning up", "new job"))
    service.send_signal(signal.SIGHUP)
    eventually(lambda: "new leader" in log.read_text())
    eventually(lambda: "RuntimeError: the cleanup stopped, because its worker" in log.read_text())


LONG_JOBS = {
    "fastapi_leader": """
async def clean_up(due):
    admin.delete(JOB)
    await asyncio.sleep(3600)
asyncio.run(repeat_clean_up())
""",
    "gunicorn_leader": """
def clean_up_batch(due):
    admin.delete(JOB)
    return not stop.wait(0.1)
repeat_clean_up()
""",
}


@pytest.mark.parametrize("name", COMMANDS)
def test_job_stops_when_its_lock_is_lost(own_server, name):
    script = (ROOT / f"python/examples/{name}.py").read_text()
    script += """
import redis, sys
admin = redis.from_url(os.environ["REDISMUTEX_URL"])
log.exception = lambda _: (print(sys.exc_info()[1], flush=True), os._exit(0))
"""
    ended = run_script(script + LONG_JOBS[name], env={**os.environ, "REDISMUTEX_URL": own_server().url})
    assert "its lock was lost" in ended.stdout, ended.stderr
