"""`Lock` beside redis-py's lock through restarts and stalls, with clients of each patience.

Each cell has its own client, and all cells of one outage run side by side.

Each lock makes every call with the default retries, none and long ones, and with short and long
timeouts.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import pickle
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NamedTuple

import pytest
import redis
import redis.asyncio
import redis.asyncio.retry
import redis.lock
import redis.retry
from redis.backoff import ConstantBackoff, NoBackoff

from redismutex import Lock, MutexPausedError, MutexUnavailableError, RedisMutex, aio
from support.relay import Relay
from support.servers import port_of
from support.waiting import PATIENCE, done, end_other_tasks, eventually, eventually_async

pytestmark = pytest.mark.timed

HOST, HOUR = "127.0.0.1", 3600
# The backoff and the number of retries. The default of redis-py 8 sleeps for at most 5.3 s in all.
RETRIES = {"default": None, "none": (NoBackoff(), 0), "long": (ConstantBackoff(0.5), 60)}
KINDS = {"redis-py": redis.lock.Lock, "threads": Lock, "asyncio": aio.Lock}
CALLS = ("acquire", "release", "release without timeout", "extend", "reacquire", "owned")


class Outcome(NamedTuple):
    result: Any
    seconds: float


def client_of(port, kind, retries, **settings):
    library = redis.asyncio if kind is aio.Lock else redis
    if RETRIES.get(retries, retries) is not None:
        settings["retry"] = library.retry.Retry(*RETRIES.get(retries, retries))
    return library.Redis(host=HOST, port=port, **settings)


def through(outage, locks):
    """The outcome of each cell's call, which begins when `outage` calls its argument."""
    ready, begun = threading.Semaphore(0), threading.Event()

    async def run(call, lock):
        # With a short `socket_timeout`, the crowd of this test may be too much for a first try.
        for _ in range(100):
            with contextlib.suppress(redis.TimeoutError):
                if await done(lock.acquire(blocking=False)):
                    break
            lock.name += "'"
        if call == "acquire":
            lock.name += " anew"
        ready.release()
        await eventually_async(begun.is_set) if isinstance(lock, aio.Lock) else begun.wait(PATIENCE)
        began = time.monotonic()
        try:
            result = await done(getattr(lock, call.split()[0])(*([60] if call == "extend" else [])))
        except MutexPausedError:
            # The call has outlasted the outage, and has met the pause that follows a restart.
            result = True
        except redis.RedisError as error:
            result = error
        took = time.monotonic() - began
        await done(lock.redis.connection_pool.disconnect())
        return Outcome(result, took)

    async def together(cells):
        return dict(zip(cells, await asyncio.gather(*(run(cell[-1], locks[cell]) for cell in cells))))

    groups = [[cell] for cell in locks if cell[0] != "asyncio"] + [[cell for cell in locks if cell[0] == "asyncio"]]
    with ThreadPoolExecutor(len(groups)) as pool:
        runs = [pool.submit(asyncio.run, together(cells)) for cells in groups]
        assert all(ready.acquire(timeout=PATIENCE) for _ in locks)
        outage(begun.set)
    return {cell: outcome for one in runs for cell, outcome in one.result().items()}


def table(server, retries, timeouts, calls=CALLS, **settings):
    """A lock for each cell of (kind, retries, socket_timeout, call)."""
    locks = {}
    for cell in itertools.product(KINDS, retries, timeouts, calls):
        name, retry, timeout, call = cell
        client = client_of(server.port, KINDS[name], retry, socket_timeout=timeout)
        ours = {} if name == "redis-py" else settings
        # Without a limit, redis-py would wait for its own lock if it has repeated a `SET NX`.
        locks[cell] = KINDS[name](client, repr(cell), None if "without" in call else HOUR, 0.1, True, 1, **ours)
    return locks


def restart(server, seconds):
    def outage(begin):
        server.process.terminate()
        server.process.wait()
        begin()
        time.sleep(seconds)
        server.start()

    return outage


def stall(server, seconds):
    def outage(begin):
        server.signal("SIGSTOP")
        begin()
        time.sleep(seconds)
        server.signal("SIGCONT")

    return outage


def results(outcomes, retries=None):
    """The results of our cells, or of those with these `retries`."""
    return {
        cell: it.result for cell, it in outcomes.items() if cell[0] != "redis-py" and retries in (None, cell[1])
    }


def failures(outcomes, retries=None):
    return {cell: it for cell, it in results(outcomes, retries).items() if isinstance(it, Exception)}


@pytest.mark.parametrize("seconds", [1, 2.5, 10])
def test_call_survives_each_restart_that_redis_py_survives(own_server, seconds):
    server = own_server("--appendonly", "yes")
    outcomes = through(restart(server, seconds), table(server, RETRIES, (2, 30)))
    for (kind, *cell), ours in outcomes.items():
        theirs = outcomes[("redis-py", *cell)].result
        assert isinstance(theirs, Exception) or ours.result == theirs, (kind, cell, ours)
        if isinstance(ours.result, Exception):
            assert isinstance(ours.result, redis.ConnectionError), (kind, cell, ours)
            assert not isinstance(ours.result, redis.TimeoutError), (kind, cell, ours)
    assert not failures(outcomes, "long")
    # Past its client's retries, no call goes on.
    for retries in ("none", "default") if seconds == 10 else ():
        assert failures(outcomes, retries) == results(outcomes, retries)


def test_stall_fails_a_call_after_the_socket_timeout_only_without_retries(own_server):
    server = own_server()
    outcomes = through(stall(server, 8), table(server, RETRIES, (0.25, 5, 30)))
    for cell, (result, seconds) in outcomes.items():
        kind, retries, timeout, _ = cell
        if timeout == 30:
            assert not isinstance(result, Exception), (cell, result)
        elif kind != "redis-py":
            assert isinstance(result, redis.TimeoutError) and isinstance(result, redis.ConnectionError), (
                cell,
                result,
            )
            low, high = (0.24, 3) if (retries, timeout) == ("none", 0.25) else (4.9, 8)
            assert low < seconds < high, (cell, seconds)
        elif retries == "none":
            assert isinstance(result, redis.TimeoutError), (cell, result)


def test_reply_timeout_limits_the_retries_and_replaces_the_socket_timeout(own_server):
    server = own_server("--appendonly", "yes")
    outcomes = through(stall(server, 2), table(server, ["none"], [0.25], reply_timeout=5))
    assert not failures(outcomes)
    outcomes = through(restart(server, 6), table(server, ["long"], [5], reply_timeout=3))
    assert failures(outcomes) == results(outcomes)


def test_retries_begin_anew_when_the_server_starts_to_load(own_server):
    """redis-py retries the connection, and then the command."""
    server = own_server("--appendonly", "yes")
    server.client().eval("for i = 1, 25 do redis.call('set', i, string.rep('x', 2048) .. i) end", 0)
    server.client().bgrewriteaof()
    eventually(lambda: server.client().info()["aof_base_size"] > 1000)
    server.options += ("--key-load-delay", "100000", "--loading-process-events-interval-bytes", "1024")
    retries = ConstantBackoff(0.5), 14
    outcomes = through(restart(server, 5), table(server, [retries], [5], ("acquire", "release", "reacquire")))
    assert not failures(outcomes)
    assert min(outcome.seconds for outcome in outcomes.values()) > 7.2


@pytest.mark.parametrize("down", [2.2, 3.6, 4.2, 5])
def test_wait_for_a_turn_to_connect_is_no_silence(own_server, down):
    """The server is down, and then loads for 4 s, in which it answers only once."""
    server = own_server("--appendonly", "yes")
    server.client().eval("for i = 1, 30 do redis.call('set', i, i) end", 0)
    server.client().bgrewriteaof()
    eventually(lambda: server.client().info()["aof_base_size"] > 200)
    server.options += ("--key-load-delay", "100000")
    assert not failures(through(restart(server, down), table(server, ["long"], [5], ["acquire"])))


@pytest.mark.parametrize("kind", [Lock, aio.Lock])
async def test_every_call_of_a_stall_is_short_on_both_transports(own_server, transport, kind):
    server = own_server()
    client = client_of(server.port, kind, "none", socket_timeout=0.25)
    timed, renewed, free = (kind(client, str(it), it, transport=transport) for it in (HOUR, None, 2 * HOUR))
    assert await done(timed.acquire()) and await done(renewed.acquire())
    server.signal("SIGSTOP")
    began = time.monotonic()
    # The later calls meet a connection that is being replaced.
    for call in (timed.reacquire, timed.release, renewed.release, *[free.acquire] * 7):
        with pytest.raises(redis.TimeoutError) as caught:
            await done(call())
    assert time.monotonic() - began < 6
    copy = pickle.loads(pickle.dumps(caught.value))
    assert type(copy) is type(caught.value) and isinstance(copy, MutexUnavailableError)
    server.signal("SIGCONT")
    await asyncio.to_thread(eventually, lambda: not redis.Redis(HOST, server.port).exists(timed.name, renewed.name))
    await end_other_tasks()
    await done(client.connection_pool.disconnect())


def test_mutex_ignores_the_patience_of_its_client(own_server):
    server = own_server()
    mutex = RedisMutex(client_of(server.port, Lock, "none", socket_timeout=0.25))
    mutex.acquire("warm").release()
    server.signal("SIGSTOP")
    began = time.monotonic()
    with pytest.raises(redis.ConnectionError) as caught:
        mutex.try_acquire("key")
    assert time.monotonic() - began > 2.7 and not isinstance(caught.value, redis.TimeoutError)


def test_short_socket_timeout_spares_connecting_and_a_wait(own_server):
    class SlowLogin(redis.CredentialProvider):
        def get_credentials(self):
            time.sleep(1.5)
            return "default", "secret"

    server = own_server("--requirepass", "secret")
    client = client_of(server.port, Lock, "none", socket_timeout=0.5, credential_provider=SlowLogin())
    holder = Lock(client, "key", HOUR, thread_local=False)
    assert holder.acquire()
    with ThreadPoolExecutor() as pool:
        waiter = pool.submit(Lock(client, "key", HOUR).acquire)
        eventually(lambda: redis.Redis(HOST, server.port, password="secret").exists("redismutex:{key}:queue"))
        stall(server, 2)(lambda: None)
        holder.release()
        assert waiter.result(PATIENCE)


def test_short_socket_timeout_survives_a_connection_that_a_nat_has_forgotten(server, key):
    with Relay(server.port) as nat:
        lock = Lock(client_of(nat.port, Lock, "none", socket_timeout=1.5), key, HOUR)
        assert lock.acquire()
        nat.forget_flows()
        lock.release()


def test_new_lock_follows_a_retry_that_was_set_later(own_server):
    server = own_server("--appendonly", "yes")
    client = client_of(server.port, Lock, "none")
    with Lock(client, "earlier", HOUR):
        client.set_retry(redis.retry.Retry(*RETRIES["long"]))
    outcomes = through(restart(server, 4), {("threads", "release"): Lock(client, "key", HOUR)})
    assert not failures(outcomes)


@pytest.mark.parametrize("timeout", [None, HOUR])
def test_renewed_lease_that_ends_during_its_release_is_no_loss(own_server, timeout):
    """The work was over in time, and redis-py's lock would still be there."""
    server = own_server("--appendonly", "yes")
    with Lock(client_of(server.port, Lock, "long"), "key", timeout, expiry=3, **{"renew": True} if timeout else {}):
        server.kill()
        threading.Timer(5, server.start).start()
    assert not redis.Redis(HOST, server.port).exists("key")


def test_cluster_client_retries_while_the_cluster_is_down(cluster):
    client = redis.RedisCluster(HOST, port_of(cluster), retry=redis.retry.Retry(NoBackoff(), 40))
    lock = Lock(client, "key", HOUR, after_failover="grant_at_once")
    cluster.execute_command("CLUSTER", "DELSLOTS", 0)
    eventually(lambda: b"cluster_state:fail" in cluster.execute_command("CLUSTER", "INFO", NEVER_DECODE=True))
    threading.Timer(1, cluster.execute_command, ["CLUSTER", "ADDSLOTS", 0]).start()
    assert lock.acquire(blocking=False)
    client.close()
