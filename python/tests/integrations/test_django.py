"""Django, with its own cache and django-redis, and a real manage.py."""

from __future__ import annotations

import re
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest
import redis

from redismutex import MutexConfigError, RedisMutex
from redismutex.django import with_cache_lock
from support.django_project import Project
from support.documents import example
from support.locks import pause, queued, requests
from support.processes import read_program
from support.relay import Relay
from support.servers import Server
from support.waiting import LIMITS, LONG_LEASE, PATIENCE, PATIENT, SHORT_LEASE, eventually


@pytest.fixture
def project(server: Server, tmp_path: Path) -> Project:
    return Project(tmp_path, server.url)


def test_cache_lock_excludes_that_of_django_redis(project: Project) -> None:
    script = (
        LIMITS
        + """
from django.core.cache import caches
from redismutex import MutexLockError, with_redismutex
from redismutex.django import cache_client, cache_lock

for using in ("default", "other"):
    theirs = caches["other"].lock("key", timeout=LONG_LEASE)
    with cache_lock("key", using=using, **PATIENT) as guard:
        assert guard.key == "app:1:key", guard.key
        assert not theirs.acquire(blocking=False)
    assert theirs.acquire(blocking=False)
    try:
        cache_lock("key", using=using, blocking=False)
    except MutexLockError:
        print("busy")
    cache_lock("key", using=using, version=2, blocking=False).release()
    theirs.release()

@with_redismutex(cache_client(), "key", **PATIENT)
def locked():
    return "done"

print(locked())
"""
    )
    assert project.script(script) == "busy\nbusy\ndone\n"


def test_cache_without_redis_is_refused(project: Project) -> None:
    script = """
from redismutex import MutexConfigError
from redismutex.django import cache_lock
try:
    cache_lock("key", using="memory")
except MutexConfigError as error:
    print(error)
"""
    assert re.search("LocMemCache.*LOCK_SERVER", project.script(script))


def test_expiry_in_the_lock_server_is_the_default_lease(project, server):
    script = f"""
import redis
from django.conf import settings
from django.core.management import call_command
from redismutex import with_redismutex
from redismutex.django import cache_client, with_cache_lock

settings.CACHES["default"]["LOCK_SERVER"] = "{server.url}&expiry=600"
redis.show = lambda: print("lease", round(redis.from_url("{server.url}").ttl("app:1:leased") / 200) * 200)
with_cache_lock("leased", block_time=100)(redis.show)()
with_redismutex(cache_client(raw_keys=True), "app:1:leased", block_time=100)(redis.show)()
for flags in [], ["--expiry=200"]:
    call_command("with_redismutex", *flags, "leased", "shell", "-c", "import redis; redis.show()")
"""
    assert re.findall(r"lease (\d+)", project.script(script)) == ["600", "600", "600", "200"]


def test_empty_lock_server_is_refused_by_name(project):
    script = """
from django.conf import settings
from redismutex import MutexConfigError
from redismutex.django import cache_lock
settings.CACHES["default"]["LOCK_SERVER"] = ""
try:
    cache_lock("key")
except MutexConfigError as error:
    print(error)
"""
    assert "LOCK_SERVER of the cache 'default' is empty" in project.script(script)


@pytest.mark.parametrize(
    ("using", "call"),
    [
        ("default", "cache_lock('key')"),
        ("other", "cache_lock('key', using='other')"),
        ("default", "cache_lock('key', longest_lease=15)"),
        ("default", "asyncio.run(view())"),
    ],
)
def test_lock_settings_in_the_location_get_a_warning_that_names_their_place(project, using, call):
    script = f"""
import asyncio, logging, sys
import pytest
from django.conf import settings
from redismutex import MutexConfigError
from redismutex.django import acache_lock, cache_lock

async def view():
    await acache_lock("key")

logging.basicConfig(stream=sys.stdout)
settings.CACHES[{using!r}]["LOCATION"] += "&longest_lease=15&after_restart=always_pause"
for _ in range(2):
    with pytest.raises((TypeError, MutexConfigError)):
        {call}
"""
    (warning,) = project.script(script).splitlines()
    assert re.search("after_restart, longest_lease.*LOCK_SERVER.*LOCATION", warning)
    assert "transport='client'" not in warning


def test_arguments_of_django_redis_get_their_new_names(project):
    script = """
from redismutex.django import cache_lock
for name in ("timeout", "blocking_timeout"):
    try:
        cache_lock("key", **{name: 5})
    except TypeError as error:
        print(error)
"""
    assert re.findall(r"pass (\w+)=", project.script(script)) == ["expiry", "block_time"]


def test_running_without_the_lock_is_refused_beside_a_transaction():
    with pytest.raises(MutexConfigError, match=r"atomic.*on_unavailable"):
        with_cache_lock("key", atomic=True, on_unavailable="run")


def test_command_locks_on_the_lock_server(project, conn, key):
    words = ("with_redismutex", "--using", "dummy", "-n", "--quiet-busy", key, "job", "0")
    with RedisMutex(conn, **PATIENT).acquire(f"app:1:{key}"):
        assert project.run(*words) == (0, "", "")
    assert project.run(*words) == (0, "works\n", "")


def test_command_runs_once_at_a_time(project: Project, conn: redis.StrictRedis, key: str) -> None:
    first = project.begin("with_redismutex", key, "job", str(10 * PATIENCE))
    try:
        assert first.stdout is not None
        assert first.stdout.readline() == "works\n"
        assert conn.exists(f"app:1:{key}")
        code, out, err = project.run("with_redismutex", "-n", key, "job", "0")
        assert (code, out) == (1, "")
        assert "held by someone else" in err
        assert project.run("with_redismutex", "-n", "--quiet-busy", key, "job", "0") == (0, "", "")
        waiting = project.begin("with_redismutex", key, "job", "0")
        eventually(lambda: queued(conn, f"app:1:{key}"))
        assert waiting.poll() is None
    finally:
        first.kill()
        first.communicate(timeout=PATIENCE)
    # It could not give it back, and the lease lasts for 30 s.
    assert RedisMutex(conn).release_by_force(f"app:1:{key}")
    assert waiting.communicate(timeout=PATIENCE)[0] == "works\n"
    assert waiting.returncode == 0
    assert not conn.exists(f"app:1:{key}")


def test_waiting_command_names_the_full_key_and_each_holder(project, conn, key):
    name = f"app:1:{key}"
    guard = RedisMutex(conn, label="pod-1 migrate", **PATIENT).acquire(name)
    with project.begin("with_redismutex", key, "job", "0") as process:
        try:
            assert process.stderr.readline().startswith(f'waiting for "{name}": held by "pod-1 migrate" since ')
            conn.set(name, "token of another library")
            assert process.stderr.readline() == f'waiting for "{name}": held by another client\n'
            conn.set(name, guard.value, ex=LONG_LEASE)
            guard.release()
            assert process.communicate(timeout=PATIENCE)[0] == "works\n"
        finally:
            process.kill()


@pytest.mark.timed
def test_command_is_stopped_after_max_hold(project, key):
    code, _, err = project.run("with_redismutex", "--max-hold", "1", key, "job", str(LONG_LEASE))
    assert code == 79
    assert "without its lock" in err and "--max-hold" in err
    assert project.run("with_redismutex", "--max-hold", "-1", key, "job", "0")[0] == 70


@pytest.mark.timed
def test_loss_as_the_command_starts_has_the_exit_code_of_a_loss(project, key):
    script = f"""
import threading, time
from django.core.management import CommandError, call_command
start = threading.Thread.start
# As on a busy host, the thread that watches the lock runs before `start` returns.
threading.Thread.start = lambda self: (start(self), time.sleep(4 * ("_stop_on_loss" in self.name)))
try:
    call_command("with_redismutex", "--max-hold=3", {key!r}, "job", "{LONG_LEASE}")
except CommandError as error:
    print(error.returncode)
"""
    assert project.script(script).endswith("79\n")


def test_async_backend_of_django_valkey_gets_the_remedy(project):
    script = """
import pytest
from django.conf import settings
from redismutex import MutexConfigError
from redismutex.django import cache_lock
cache = settings.CACHES["default"]
cache["BACKEND"] = "django_valkey.async_cache.cache.AsyncValkeyCache"
with pytest.raises(MutexConfigError, match="async.*LOCK_SERVER"):
    cache_lock("key")
cache["LOCK_SERVER"] = cache["LOCATION"]
with cache_lock("valkey", expiry=60) as guard:
    print(guard.key)
"""
    assert project.script(script) == "app:1:valkey\n"


def test_command_keeps_the_exit_code_of_what_it_runs(project: Project, conn: redis.StrictRedis, key: str) -> None:
    assert project.run("with_redismutex", key, "job", "0", "--fail")[0] == 7
    assert not conn.exists(f"app:1:{key}")
    code, _, err = project.run("with_redismutex", key)
    assert code == 1
    assert "which command" in err


def test_command_tells_of_a_lost_lock(project: Project, conn: redis.StrictRedis, key: str) -> None:
    process = project.begin("with_redismutex", key, "job", "0", "--read")
    assert process.stdout.readline() == "works\n"
    assert conn.delete(f"app:1:{key}")
    _, err = process.communicate(timeout=PATIENCE)
    assert process.returncode == 79
    assert "without its lock" in err


@pytest.mark.parametrize("more", [[], ["--ignore-term"]])
def test_command_is_stopped_when_the_lock_is_lost(project, conn, key, more):
    with project.begin(
        "with_redismutex", "--expiry", str(SHORT_LEASE), key, "job", str(LONG_LEASE), *more
    ) as process:
        assert process.stdout.readline() == "works\n"
        conn.delete(f"app:1:{key}")
        _, err = process.communicate(timeout=PATIENCE)
    assert process.returncode == 79
    assert "without its lock" in err
    assert "Traceback" not in err


@pytest.mark.timed
@pytest.mark.parametrize(("pool", "end"), [("joined", "outage"), ("left", "outage"), ("left", "max-hold")])
def test_threads_of_a_command_end_before_the_next_holder_begins(server, conn, tmp_path, key, pool, end):
    limit = "--expiry=3" if end == "outage" else "--max-hold=3"
    with Relay(server.port) as relay:
        process = Project(tmp_path, relay.url).begin("with_redismutex", limit, key, "job", "60", f"--pool={pool}")
        try:
            assert process.stdout.readline() == "works\n"
            if end == "outage":
                relay.fall_silent()
            eventually(lambda: not conn.exists(f"app:1:{key}"))
            free_at = time.time()
            steps, err = process.communicate(timeout=PATIENCE)
        finally:
            process.kill()
    assert float(steps.split()[-1]) < free_at
    assert process.returncode == 79
    assert "without its lock" in err


@pytest.mark.timed
def test_command_is_renewed_every_sixth_and_its_stop_stands_if_the_server_returns(server, conn, tmp_path, key):
    name = f"app:1:{key}"
    with Relay(server.port) as relay:
        words = ("with_redismutex", "--expiry=9", key, "job", "60", "--clean-up")
        with Project(tmp_path, relay.url).begin(*words) as process:
            try:
                assert process.stdout.readline() == "works\n"
                eventually(lambda: conn.pttl(name) < 8000)
                shortest = []
                eventually(lambda: shortest.append(conn.pttl(name)) or shortest[-1] > 8000)
                assert min(shortest) > 6500, "at a third of the lease, 6 s would be left"
                relay.replies_pass.clear()
                assert process.stdout.readline() == "cleans up\n"
                relay.replies_pass.set()
                _, err = process.communicate("\n", timeout=PATIENCE)
            finally:
                process.kill()
    assert process.returncode == 79
    assert "CommandError: job was stopped before it would run without its lock" in err
    assert not conn.exists(name)


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP])
def test_command_releases_the_lock_on_a_signal(project, conn, key, number):
    with project.begin("with_redismutex", key, "job", str(LONG_LEASE)) as process:
        assert process.stdout.readline() == "works\n"
        process.send_signal(number)
        assert process.communicate(timeout=PATIENCE) == ("", "")
    assert process.returncode == -number
    assert not conn.exists(f"app:1:{key}")


def test_command_waits_out_a_pause(own_server, tmp_path, key):
    server = own_server()
    pause(server)
    with Project(tmp_path, server.url).begin(
        "with_redismutex", "-n", "--wait-out-pause", key, "job", "0"
    ) as process:
        try:
            assert "failover pause" in process.stderr.readline()
            # Ends the pause as `redismutex pause --end` does, by moving it into the past.
            conn, era = server.client(decode_responses=True), "redismutex:{0}:era"
            conn.set(era, f"{conn.get(era).split()[0]} 1000000060000000 1000000000000000 60000 1", keepttl=True)
            assert process.communicate(timeout=PATIENCE)[0] == "works\n"
        finally:
            process.kill()
    assert process.returncode == 0


def test_command_without_a_wait_outlasts_the_start_of_a_server_with_data(own_server, tmp_path, key):
    server = own_server()
    with server.client() as conn:
        conn.set("data", 1)
        conn.save()
    server.kill()
    server.start()
    words = ("with_redismutex", "-n", "--expiry", "14", key, "job", "0")
    assert Project(tmp_path, server.url).run(*words)[:2] == (0, "works\n")


def test_command_with_the_server_down_says_so_in_one_line(own_server, tmp_path, key):
    server = own_server()
    server.kill()
    code, out, err = Project(tmp_path, server.url).run("with_redismutex", "-n", key, "job", "0")
    assert (code, out) == (69, "")
    assert re.fullmatch(r"CommandError: job was not run: .*\n", err)


def test_decorator_takes_the_lock_of_cache_lock_on_the_shard_of_the_key(project, key):
    script = (
        LIMITS
        + f"""
import asyncio
from django.core.cache import caches
from redismutex import MutexConfigError, RedisMutex, with_redismutex
from redismutex.django import cache_client, cache_lock, with_cache_lock

async def awaited(name):
    return name

skip = dict(expiry=LONG_LEASE, blocking=False, on_busy="skip")
for using, theirs in (("default", "other"), ("other", "other"), ("shards", "shards")):
    decorator = with_cache_lock(lambda name: name, using=using, **skip)
    functions = [decorator(lambda name: name), lambda name: asyncio.run(decorator(awaited)(name))]
    if using == "shards":
        functions.append(with_redismutex(cache_client(using), lambda name: name, **skip)(lambda name: name))
    for name in (f"{key}:{{number}}" for number in range(12)):
        with cache_lock(name, using=using, **PATIENT):
            assert not caches[theirs].lock(name).acquire(blocking=False)
            assert all(function(name) is None for function in functions)
        assert all(function(name) == name for function in functions)
try:
    RedisMutex(cache_client("shards"))
except MutexConfigError as error:
    print(error)
"""
    )
    assert "use cache_lock or with_cache_lock" in project.script(script)


def test_cache_client_warns_once_that_its_keys_differ(project, key):
    script = f"""
import logging, sys
from redismutex import RedisMutex, with_redismutex
from redismutex.django import cache_client

logging.basicConfig(stream=sys.stdout)
for client in (cache_client(), cache_client(), cache_client("other", raw_keys=True)):
    assert with_redismutex(client, {key!r})(lambda: client.exists({key!r}))()
"""
    (line,) = project.script(script).splitlines()
    assert 'does not exclude cache_lock("report"), whose key is "app:1:report"' in line


@pytest.mark.parametrize(
    ("heading", "using"), [("Keep the locks out of `cache.clear()`", "default"), ("A cache for the locks", "locks")]
)
def test_cache_of_the_guide_keeps_its_locks_through_a_clear(own_server, heading, using):
    caches = example("integrations/django.md", heading)
    script = f"""
{caches.replace("localhost:6379", f"127.0.0.1:{own_server().port}")}
from django.conf import settings
settings.configure(CACHES=CACHES)
from django.core.cache import cache
from redismutex.django import cache_lock
with cache_lock("report", using={using!r}, block_time={PATIENCE}, renew=True):
    cache.clear()
"""
    subprocess.run([sys.executable, "-c", script], check=True, timeout=2 * PATIENCE)


def test_no_password_on_the_error_page(own_server, tmp_path):
    server = own_server("--requirepass", "another")
    script = read_program("django_error_page")
    page = Project(tmp_path, server.url.replace("//", "//:S3cret@")).script(script)
    assert [line for line in page.splitlines() if "S3cret" in line] == []


def test_no_password_of_a_lock_server_among_the_settings_of_an_error_mail(tmp_path):
    script = """
import os
from django.conf import settings
from django.views.debug import ExceptionReporter

settings.SECRET_KEY = "test"
server = settings.CACHES["dummy"]["LOCK_SERVER"]
assert isinstance(server, str) and server == os.environ["TEST_URL"]
for cache in settings.CACHES.values():
    # Django shows this one regardless.
    cache.pop("LOCATION", None)
report = ExceptionReporter(None, None, None, None, is_email=True)
print(report.get_traceback_text(), report.get_traceback_html())
"""
    mail = Project(tmp_path, "redis://:S3cret@127.0.0.1:1/0").script(script)
    assert "LOCK_SERVER" in mail and "S3cret" not in mail


def test_command_takes_a_permit(project, conn, key):
    holder = RedisMutex(conn, limit=2, **PATIENT).acquire(f"app:1:{key}")
    command = ["with_redismutex", "--nonblock", "--limit", "2"]
    assert project.run(*command, "--permits", "2", key, "check")[0] == 1
    assert project.run(*command, key, "check")[0] == 0
    holder.release()


@pytest.mark.parametrize("using", ["dummy", "default"], ids=["LOCK_SERVER", "pool of each thread"])
@pytest.mark.parametrize("entry", ["cache_lock('key', **settings).release()", "decorated()"])
def test_locks_of_a_cache_keep_one_connection(quiet_server, quiet_conn, tmp_path, using, entry):
    """A new connection would not know the server, and so would miss a restart."""
    script = f"""{LIMITS}
import gc, threading
from redismutex.django import cache_lock, with_cache_lock
# The collections below need not visit the imports.
gc.freeze()
settings = dict(using={using!r}, **PATIENT)
decorated = with_cache_lock("key", **settings)(int)
for _ in range(30):
    request = threading.Thread(target=lambda: {entry})
    request.start(), request.join(), gc.collect()
"""
    before = quiet_conn.info()["total_connections_received"]
    Project(tmp_path, quiet_server.url).script(script)
    assert requests(quiet_conn) >= 60
    assert quiet_conn.info()["total_connections_received"] - before == 1
