"""What a program sees while the primary behind its one address is cut off from two replicas."""

import asyncio
import contextlib
import pickle
import time
import uuid
from unittest import mock

import celery
import pytest
import redis
import redis.asyncio
from celery.exceptions import Ignore
from redis.backoff import ConstantBackoff, NoBackoff
from redis.retry import Retry as ClientRetry

from redismutex import (
    Lock,
    LockLost,
    MutexLockError,
    MutexPausedError,
    MutexUnavailableError,
    RedisMutex,
    aio,
    single_flight,
    with_redismutex,
)
from redismutex.celery import MutexTask
from support.families import LEASES
from support.host import unix_only
from support.replicas import PRIMARY_OPTIONS, add_replicas, silence, thaw
from support.servers import Server
from support.waiting import LONG_LEASE, PATIENCE, SHORT_LEASE, done, end_other_tasks, eventually

pytestmark = unix_only

CAUSE = "locks are stopped: the primary is cut off from 2 replicas"
WAYS_OUT = ("when any replica follows it again", "redismutex pause --end", "acknowledged_by=0")
CUT_PATTERN = "~redismutex:{0}:cut"
WAIT = 0.5


@pytest.fixture(scope="module")
def stopped():
    with contextlib.ExitStack() as stack:

        def start(*options):
            server = Server(*options)
            stack.callback(server.end)
            return server

        # It would drop its silent replicas after a minute, perhaps before a client has seen them.
        primary = start(*PRIMARY_OPTIONS, "--repl-timeout", "3600")
        silence(primary, add_replicas(primary, start))
        yield primary


@pytest.fixture(params=["threads", "asyncio"])
async def is_async(request):
    yield request.param == "asyncio"
    await end_other_tasks()


@pytest.fixture
def work(is_async):
    async def awaited():
        return "ran"

    return awaited if is_async else lambda: "ran"


def assert_names_the_stop(error):
    assert isinstance(error, MutexUnavailableError) and not isinstance(error, MutexPausedError)
    assert all(words in str(error) for words in (CAUSE, *WAYS_OUT)), str(error)


async def test_mutex_is_unavailable_and_leaves_no_lock(stopped, key, is_async):
    mutex = (aio.RedisMutex if is_async else RedisMutex)(stopped.url, expiry=LONG_LEASE, block_time=WAIT)
    for acquire in (mutex.try_acquire, mutex.acquire, lambda key: mutex.acquire_all([key, f"{key}:2"])):
        with pytest.raises(MutexUnavailableError) as raised:
            await done(acquire(key))
        assert_names_the_stop(raised.value)
        await asyncio.to_thread(eventually, lambda: not stopped.client().exists(key, f"{key}:2"))
    assert_names_the_stop(pickle.loads(pickle.dumps(raised.value)))


def test_user_without_the_cut_record_is_stopped_too_and_warned_once(stopped, key, caplog):
    keys = ["~test:*", "~redismutex:{test:*", "~redismutex:*:era", "~redismutex:*:lineage", f"~{LEASES}"]
    stopped.admin().execute_command("ACL", "SETUSER", "app", "on", ">secret", *keys, "&*", "+@all")
    mutex = RedisMutex(stopped.url.replace("//", "//app:secret@"), expiry=LONG_LEASE)
    for _ in range(2):
        with pytest.raises(MutexUnavailableError) as raised:
            mutex.try_acquire(key)
        assert_names_the_stop(raised.value)
        assert CUT_PATTERN in str(raised.value)
        eventually(lambda: not stopped.client().exists(key))
    assert sum(CUT_PATTERN in line and "two holders" in line for line in caplog.messages) == 1


def test_way_out_by_acknowledged_by_0_works_as_a_keyword(stopped, key):
    RedisMutex(stopped.client(), expiry=LONG_LEASE, acknowledged_by=0).acquire(key).release()
    with Lock(stopped.client(), key, LONG_LEASE, blocking_timeout=PATIENCE, acknowledged_by=0):
        pass


@pytest.mark.parametrize("on_pause", ["raise", "return_false"])
@pytest.mark.parametrize(
    "wait", [{"blocking": False}, {"blocking_timeout": WAIT}, {}], ids=["try", "wait", "for ever"]
)
async def test_lock_raises_the_connection_error_of_redis_py(stopped, key, is_async, wait, on_pause):
    library, kind = (redis.asyncio, aio.Lock) if is_async else (redis, Lock)
    retry = library.retry.Retry(NoBackoff(), 0)
    client = library.Redis(host=stopped.host, port=stopped.port, socket_timeout=PATIENCE, retry=retry)
    lock = kind(client, key, LONG_LEASE, on_pause=on_pause)
    with pytest.raises(redis.ConnectionError) as raised:
        await done(lock.acquire(**wait))
    assert_names_the_stop(raised.value)
    assert lock.local.token is None
    await done(client.connection_pool.disconnect())


async def test_optional_work_runs_unless_its_lock_is_held(stopped, key, is_async, work, caplog):
    # A process logs one outage for each database.
    url = stopped.url.replace("/1?", "/2?" if is_async else "/3?")
    call = with_redismutex(url, key, on_unavailable="run", blocking=False, expiry=LONG_LEASE)(work)
    assert [await done(call()) for _ in range(3)] == ["ran"] * 3
    (warning,) = [line for line in caplog.messages if "without its lock" in line and key in line]
    assert CAUSE in warning
    redis.from_url(url).set(key, "another client", ex=LONG_LEASE)
    with pytest.raises(MutexLockError):
        await done(call())


async def test_single_flight_computes_only_if_it_may_do_without_the_lock(stopped, key, work):
    settings = {"ttl": LONG_LEASE, "block_time": WAIT, "expiry": LONG_LEASE}
    with pytest.raises(MutexUnavailableError) as raised:
        await done(single_flight(stopped.url, key, **settings)(work)())
    assert_names_the_stop(raised.value)
    assert await done(single_flight(stopped.url, f"{key}:2", on_unavailable="compute", **settings)(work)()) == "ran"


async def test_single_flight_still_serves_a_stored_result(stopped, key, is_async):
    RedisMutex(stopped.url, acknowledged_by=0).get_or_compute(key, lambda: b"stored", ttl=LONG_LEASE)
    mutex = (aio.RedisMutex if is_async else RedisMutex)(stopped.url)
    assert await done(mutex.get_or_compute(key, pytest.fail, ttl=LONG_LEASE)) == b"stored"


@pytest.mark.parametrize("on_busy", ["raise", "skip", "requeue", "retry"])
def test_celery_task_goes_back_to_its_broker_however_long_the_stop_lasts(stopped, key, on_busy):
    app = celery.Celery("here", broker="memory://", set_as_current=False)
    options = {"mutex_conn": stopped.url, "mutex_key": key, "mutex_on_busy": on_busy}

    def body():
        pytest.fail("it has no lock, and must not run")

    task = app.task(body, name=key, base=MutexTask, lazy=False, shared=False, **options)
    task.push_request(id=str(uuid.uuid4()), called_directly=False, args=(), kwargs={})
    with mock.patch.object(task, "apply_async") as send, pytest.raises(Ignore):
        task()
    assert send.call_count == 1
    # Only this header puts an end to the requeues.
    assert "redismutex_outage_since" not in send.call_args.kwargs["headers"]


@pytest.mark.timed
def test_holders_learn_of_the_stop_and_waiters_outlast_it(own_server, caplog):
    primary = own_server(*PRIMARY_OPTIONS)
    replicas = add_replicas(primary, own_server)
    guard = RedisMutex(primary.url, expiry=SHORT_LEASE, renew=True).acquire("renewed")
    lock = Lock(primary.client(retry=ClientRetry(NoBackoff(), 0)), "extended", LONG_LEASE)
    assert lock.acquire()
    silence(primary, replicas)

    eventually(lambda: any("lost lock" in line and CAUSE in line for line in caplog.messages))
    with pytest.raises(LockLost, match=CAUSE):
        guard.release()
    with pytest.raises(redis.ConnectionError, match=CAUSE):
        lock.extend(LONG_LEASE)
    lock.release()

    async def wait_through_the_rest():
        patient = Lock(primary.client(retry=ClientRetry(ConstantBackoff(1), PATIENCE)), "by lock", LONG_LEASE)
        mutex = aio.RedisMutex(primary.url, expiry=LONG_LEASE, block_time=PATIENCE)

        async def use_mutex():
            async with mutex.acquire("by mutex"):
                return time.monotonic()

        def use_lock():
            with patient:
                return time.monotonic()

        calls = asyncio.gather(use_mutex(), asyncio.to_thread(use_lock))
        await asyncio.sleep(WAIT)
        thawed = time.monotonic()
        thaw(replicas[:1])
        assert min(await calls) > thawed

    asyncio.run(wait_through_the_rest())
