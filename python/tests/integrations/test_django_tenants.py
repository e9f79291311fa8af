"""Django's async entry points find the tenant: a sample of the table, and what the table leaves out."""

import shutil
import sys
from importlib.metadata import version
from pathlib import Path

import asgiref
import pytest

from support.celery_worker import Worker
from support.django_project import Project
from support.django_tenant_table import check_rows
from support.processes import read_program, run_program
from support.waiting import LIMITS, LONG_LEASE, PATIENCE


@pytest.fixture
def project(server, tmp_path):
    return Project(tmp_path, server.url)


# A row for each step of the rule, and for each kind of mistake that a release has made.
SAMPLE = [
    "worker with one task | connection | sync_to_async in a subtask | no leftover",
    "asyncio.run | connection | the calling thread | a leftover in the shared thread",
    "asyncio.run | connection | sync_to_async | a leftover in the first thread",
    "asyncio.run | connection, and the key also has a context variable's language | the task | no leftover",
    "asyncio.run after a fork | connection | the calling thread | a shared thread without a tenant",
    "asyncio.run after async_to_sync | connection | the calling thread | no leftover",
    "run_coroutine_threadsafe | asgiref's Local | the calling thread | no leftover",
    "WSGI async view | connection | sync middleware | no leftover",
    "ASGI async view | connection | MiddlewareMixin | no leftover",
    "ASGI async view | connection | async middleware | no leftover",
    "ASGI async view | connection | nobody | a leftover in the first thread",
    "ASGI async view | connection, and the key function raises without a tenant | the task | no leftover",
    "ASGI sync view, asyncio.run | connection | the task | no leftover",
    "outliving task, after a query | connection | MiddlewareMixin | no leftover",
    "outliving task behind sync middleware | connection | sync middleware | no leftover",
]


def test_no_cell_of_the_sample_is_wrong(quiet_server):
    check_rows(quiet_server.url, first=0, step=97, names=SAMPLE)


def test_only_default_keys_skip_the_search(quiet_server):
    command = [sys.executable, "-m", "support.django_key_cases", quiet_server.url]
    ran = run_program(command, cwd=Path(__file__).parents[1])
    assert ran.returncode == 0, ran.stderr
    assert not ran.stdout, ran.stdout


TENANTS = read_program("tenants_prelude")


@pytest.mark.parametrize("serve", ["under_asgi", "in_own_loop_behind_middleware"])
def test_each_kind_of_cache_makes_the_key_of_the_tenant(project, key, serve):
    script = f"serve, KEY = {serve}, {key!r}\n" + read_program("tenants_caches")
    project.script(LIMITS + TENANTS + script)


@pytest.mark.slow
@pytest.mark.parametrize("has_middleware", [True, False])
def test_task_that_outlives_its_view_locks_and_warns_once(project, key, has_middleware):
    script = f"""
KEY = {key!r}
logging.basicConfig(stream=sys.stdout)

async def job():
    for using in ("default", "other", "shards", "subclass"):
        async with acache_lock(KEY, using=using, **PATIENT) as guard:
            assert guard.key == "public:" + KEY
        assert await with_cache_lock(KEY, using=using, **PATIENT)(echo)()
        assert await with_cache_lock(keys=[KEY], using=using, **PATIENT)(echo)()
    assert await with_redismutex(cache_client("shards"), KEY, **PATIENT)(echo)()
    enter("b")
    async with acache_lock(KEY, **PATIENT) as guard:
        assert guard.key == "b:" + KEY

left_running("a", job, {has_middleware})
"""
    (line,) = project.script(LIMITS + TENANTS + script).splitlines()
    assert "has outlived its request" in line


@pytest.mark.slow
@pytest.mark.parametrize("has_middleware", [True, False])
def test_task_that_outlives_its_view_shares_nothing_until_it_follows_the_warning(project, key, has_middleware):
    script = f"""
KEY = {key!r}
logging.basicConfig(stream=sys.stdout)
stored = cache_single_flight(lambda *_: KEY, ttl=LONG_LEASE)(echo)
for flight in (stored, single_flight(cache_client("shards"), lambda *_: KEY, ttl=LONG_LEASE)(echo)):
    assert [left_running("a", partial(flight, value), {has_middleware}) for value in (1, 2)] == [1, 2]
    left_running("a", flight.invalidate, {has_middleware})

# It keeps its values in a context variable.
from asgiref.local import Local
store = Local()

def follow_remedy(tenant, value):
    async def job():
        enter(tenant)
        return await stored(value)
    return left_running(tenant, job, {has_middleware}, partial(contextvars.Context().run, asyncio.create_task))

assert [follow_remedy("a", 1), follow_remedy("b", 2), follow_remedy("a", 3)] == [1, 2, 1]
"""
    (line,) = project.script(LIMITS + TENANTS + script).splitlines()
    assert "contextvars.Context()" in line


def test_lock_with_two_tenants_takes_that_of_the_thread_and_warns_once(project, key):
    script = f"""
logging.basicConfig(stream=sys.stdout)

async def name():
    async with acache_lock({key!r}, **PATIENT) as guard:
        return guard.key

assert in_script("a", after(sync_to_async(lambda: None), name)).startswith("a:")
print("no conflict")
for _ in range(2):
    assert with_two_tenants(name).startswith("a:")
"""
    first, second = project.script(LIMITS + TENANTS + script).splitlines()
    assert first == "no conflict" and "two tenants" in second


def test_flight_with_two_tenants_reads_no_result_and_invalidates_both(project, key):
    script = f"""
for using in ("default", "shards"):
    decorator = cache_single_flight(lambda *_: {key!r} + using, using=using, ttl=LONG_LEASE)

    def results(value):
        return [enter(tenant) or decorator(lambda: value)() for tenant in "abc"]

    results("old")
    assert with_two_tenants(partial(decorator(echo), "own")) == "own", using
    assert results("unused") == ["old", "old", "old"], using
    with_two_tenants(decorator(echo).invalidate)
    assert results("new") == ["new", "new", "old"], using
"""
    project.script(LIMITS + TENANTS + script)


@pytest.mark.parametrize("store", ["connection", "threading.local()"])
@pytest.mark.parametrize("set_tenant", ["sync_to_async(enter)", "in_task"])
def test_jobs_that_share_the_thread_of_their_tenant_store_no_result(project, key, store, set_tenant):
    script = f"""
logging.basicConfig(stream=sys.stdout)
store = {store}
decorator = cache_single_flight(lambda *_: {key!r}, ttl=LONG_LEASE)

async def in_task(tenant):
    enter(tenant)

async def job(tenant):
    await {set_tenant}(tenant)
    await sync_to_async(lambda: None)()
    return await decorator(echo)(tenant)

async def main():
    # The jobs inherit the connection that this creates.
    make_key("")
    return await asyncio.gather(job("a"), job("b"))

assert asyncio.run(main()) == ["a", "b"]
enter("b")
assert decorator(lambda: "view of b")() == "view of b"
"""
    [line] = project.script(LIMITS + TENANTS + script).splitlines()
    assert "keep the tenant in a context variable" in line


def test_flight_that_shares_nothing_keeps_its_options_and_needs_no_server(own_server, tmp_path, key):
    script = f"""
class Serializer:
    dumps = staticmethod(lambda value: memoryview(value.encode()))
    loads = staticmethod(lambda data: data.decode().upper())

async def fail():
    raise KeyError("own")

for mode in ("raise", "compute"):
    decorator = cache_single_flight(lambda *_: {key!r}, serializer=Serializer, ttl=len, on_unavailable=mode)
    print(with_two_tenants(partial(decorator(echo), mode)))
    try:
        with_two_tenants(decorator(fail))
    except KeyError as error:
        print(error, error.__context__)
"""
    server = own_server()
    server.kill()
    output = Project(tmp_path, server.url).script(LIMITS + TENANTS + script)
    assert output == "RAISE\n'own' None\nCOMPUTE\n'own' None\n"


def test_error_of_the_key_function_in_the_thread_of_the_tenant_is_raised(project, key):
    script = f"""
def failing_key(key, *_):
    if hasattr(store, "tenant"):
        raise LookupError("no such tenant")
    return make_key(key)

settings.CACHES["default"]["KEY_FUNCTION"] = failing_key
try:
    asyncio.run(after(partial(sync_to_async(enter), "a"), cache_single_flight(lambda *_: {key!r})(echo))())
except LookupError as error:
    print(error)
"""
    assert project.script(LIMITS + TENANTS + script) == "no such tenant\n"


def test_task_that_the_shared_thread_waits_for_shares_nothing(project, key):
    script = f"""
stored = cache_single_flight(lambda *_: {key!r}, ttl=LONG_LEASE)(echo)

def job(tenant, loop):
    enter(tenant)
    return asyncio.run_coroutine_threadsafe(stored(tenant), loop).result()

async def main():
    return [await sync_to_async(job)(tenant, asyncio.get_running_loop()) for tenant in "ab"]

assert asyncio.run(main()) == ["a", "b"]
"""
    project.script(LIMITS + TENANTS + script)


def test_key_waits_for_a_busy_shared_thread_and_says_so(project, key):
    script = f"""
from redismutex.django import _threads
_threads._WARN_AFTER_SECONDS = 0
has_warned = threading.Event()
logging.getLogger("redismutex").addFilter(lambda record: "shared thread" in record.msg and has_warned.set())

def job():
    assert has_warned.wait(PATIENCE)
    enter("a")

async def name():
    async with acache_lock({key!r}, **PATIENT) as guard:
        return guard.key

SyncToAsync.single_thread_executor.submit(job)
assert asyncio.run(name()).startswith("a:")
"""
    project.script(LIMITS + TENANTS + script)


def test_reworded_refusal_names_asgiref_and_its_version(project, key):
    copy = project.place / "asgiref"
    shutil.copytree(Path(asgiref.__file__).parent, copy, ignore=shutil.ignore_patterns("__pycache__"))
    source = copy / "sync.py"
    source.write_bytes(source.read_bytes().replace(b"would deadlock", b"would hang"))
    script = f"""
from redismutex import MutexConfigError
locked = with_cache_lock({key!r}, **PATIENT)(echo)
assert under_asgi("a", locked)
try:
    asyncio.run(after(partial(sync_to_async(enter), "a"), locked)())
except MutexConfigError as error:
    print(error)
"""
    message = project.script(LIMITS + TENANTS + script)
    assert f"asgiref {version('asgiref')}" in message
    assert "would hang" in message


FORKS = """
import os, signal, warnings
warnings.simplefilter("ignore", DeprecationWarning)

def in_child(function):
    if not (child := os.fork()):
        signal.alarm(PATIENCE)
        os._exit(0 if function() else 1)
    assert os.waitpid(child, 0)[1] == 0
"""


@pytest.mark.parametrize("executor", ["SyncToAsync.single_thread_executor", "ThreadPoolExecutor(1)"])
@pytest.mark.parametrize("parent_locks", [False, True])
def test_forked_child_keeps_a_working_shared_executor(project, key, executor, parent_locks):
    script = f"""
executor = SyncToAsync.single_thread_executor = {executor}
if {parent_locks}:
    in_script("a", with_cache_lock({key!r}, **PATIENT)(echo))
in_child(lambda: SyncToAsync.single_thread_executor is executor and asyncio.run(sync_to_async(os.getpid)()))
"""
    project.script(LIMITS + TENANTS + FORKS + script)


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux shows which threads a process has")
def test_key_does_not_wait_for_a_shared_thread_that_uwsgi_left_in_the_parent(project, key):
    script = f"""
asyncio.run(sync_to_async(lambda: None)())
(thread,) = SyncToAsync.single_thread_executor._threads
# uWSGI forks without Python's hooks, so the child still believes this.
thread.is_alive = lambda: True
in_child(lambda: in_script("a", with_cache_lock({key!r}, **PATIENT)(echo)))
"""
    project.script(LIMITS + TENANTS + FORKS + script)


def test_celery_task_with_its_own_loop_keeps_tenants_apart(server, tmp_path, key):
    tasks = f"""
import asyncio, threading
from django.conf import settings
from redismutex.django import cache_single_flight

local = threading.local()
settings.configure(CACHES={{"default": {{
    "BACKEND": "django.core.cache.backends.redis.RedisCache",
    "LOCATION": {server.url!r},
    "KEY_FUNCTION": lambda key, *_: f"{{getattr(local, 'tenant', 'public')}}:{{key}}",
}}}})

@cache_single_flight(lambda *_: {key!r}, ttl={LONG_LEASE})
async def stored(value):
    return value

@app.task
def report(tenant):
    local.tenant = tenant
    return asyncio.run(stored(tenant))
"""
    with Worker(tmp_path, tasks, server.port, server.url, processes=1) as worker:
        assert [worker.send("report", tenant).get(PATIENCE) for tenant in "ab"] == ["a", "b"]


def test_cache_with_default_keys_pays_nothing_for_the_rule(project, key):
    script = f"KEY = {key!r}\n" + read_program("tenants_default_keys")
    project.script(LIMITS + script)
