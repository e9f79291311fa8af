"""A `Lock` with a `timeout` keeps a guard, which restores it only while its holder wants it."""

import asyncio
import contextlib
import pickle
import textwrap
import time
from concurrent.futures import ThreadPoolExecutor

import anyio
import pytest
import redis.asyncio
from redis.exceptions import LockError, LockNotOwnedError

from redismutex import Lock, LockLost, RedisMutex, aio
from support.host import unix_only
from support.locks import has_lease, queued, requests
from support.processes import run_script
from support.relay import Relay
from support.runtimes import PATCH
from support.servers import follows, port_of
from support.waiting import PATIENCE, done, end_other_tasks, eventually_async

HOUR = 3600


@pytest.fixture(params=[Lock, aio.Lock], ids=["threads", "asyncio"])
def kind(request):
    return request.param


@contextlib.asynccontextmanager
async def block(lock):
    if isinstance(lock, Lock):
        with lock:
            yield lock
    else:
        async with lock:
            yield lock


async def held(lock):
    assert await done(lock.acquire())
    return lock


def in_background(call):
    return asyncio.ensure_future(asyncio.to_thread(call) if isinstance(call.__self__, Lock) else call())


def restart(server):
    server.kill()
    server.start()


async def restart_and_restore(server, kind):
    """Returns once the locks that work in the background have had the time to come back."""
    async with block(kind(server.url, "witness", HOUR)):
        restart(server)
        await eventually_async(lambda: server.client().exists("witness"))
        await asyncio.sleep(0.3)


# --- what is restored


@pytest.mark.parametrize("share", [{}, {"limit": 2}])
async def test_block_and_extensions_restore_the_lock(quiet_server, quiet_conn, kind, share):
    begin = time.monotonic()
    beat, added, cut = [await held(kind(quiet_server.url, name, HOUR, **share)) for name in ("beat", "add", "cut")]
    async with block(kind(quiet_server.url, "block", HOUR, **share)) as lock:
        restart(quiet_server)
        await eventually_async(lambda: quiet_conn.exists("block"))
        assert await done(lock.owned())
    assert not quiet_conn.exists("block")
    await done(beat.reacquire())
    await done(added.extend(1000))
    await done(cut.extend(100, replace_ttl=True))
    assert has_lease(quiet_conn, "beat", HOUR, begin) and has_lease(quiet_conn, "cut", 100, begin)
    assert HOUR + 800 < quiet_conn.ttl("add") <= HOUR + 1000


async def test_tasks_that_share_an_object_are_restored_after_a_hand_off(quiet_server, quiet_conn):
    lock = aio.Lock(quiet_server.url, "key", HOUR)
    async with lock:
        second = asyncio.ensure_future(lock.__aenter__())
        await eventually_async(lambda: queued(quiet_conn, "key"))
    await second
    restart(quiet_server)
    await eventually_async(lambda: quiet_conn.ttl("key") > HOUR / 2)
    await lock.__aexit__()
    assert not quiet_conn.exists("key")


async def test_outside_a_block_nothing_is_undone(quiet_server, quiet_conn, kind):
    names = "released", "deleted", "shortened"
    locks = [await held(kind(quiet_server.url, name, HOUR)) for name in names]
    Lock(quiet_conn, "released").do_release(locks[0].local.token)
    quiet_conn.delete("deleted")
    quiet_conn.expire("shortened", 100)
    quiet_conn.save()
    await restart_and_restore(quiet_server, kind)
    assert [await done(lock.owned()) for lock in locks] == [False, False, True]
    assert quiet_conn.ttl("shortened") <= 100


@pytest.mark.timed
async def test_idle_lock_is_only_confirmed_and_outlives_its_guard(quiet_server, quiet_conn, kind):
    lock = await held(kind(quiet_server.url, "key", HOUR, longest_lease=2))
    quiet_conn.expire("key", 100)
    before = requests(quiet_conn)
    await asyncio.sleep(2.1)
    assert before < requests(quiet_conn) <= before + 4 and quiet_conn.ttl("key") <= 100
    assert await done(lock.reacquire())
    await done(lock.release())


async def test_end_of_a_block_ends_the_restoring_without_a_release(quiet_server, quiet_conn, kind):
    lock = kind(quiet_server.url, "overridden", HOUR)
    lock.release = lambda: None
    async with block(lock):
        pass
    assert quiet_conn.exists("overridden")
    moved = Lock(quiet_server.url, "moved", HOUR).__enter__()
    with ThreadPoolExecutor() as other, pytest.raises(LockError, match="unlocked"):
        other.submit(moved.__exit__).result()
    await restart_and_restore(quiet_server, kind)
    assert not quiet_conn.exists("overridden", "moved")


async def test_hooks_and_max_hold_keep_no_guard(quiet_server, quiet_conn):
    class Script(Lock):
        LUA_EXTEND_SCRIPT = "return 1"

    class Method(Lock):
        def do_reacquire(self):
            return True

    capped = Lock(quiet_server.url, "capped", 100, max_hold=200)
    for lock in (locks := [Script(quiet_server.url, "script", HOUR), Method(quiet_server.url, "do", HOUR), capped]):
        lock.__enter__()
    assert capped.extend(HOUR) and quiet_conn.ttl("capped") > HOUR
    await restart_and_restore(quiet_server, Lock)
    assert not any(lock.owned() for lock in locks)


async def test_release_beside_a_heartbeat_in_a_pause_lasts(quiet_server, quiet_conn, kind):
    locks = [await held(kind(quiet_server.url, f"key{n}", HOUR, thread_local=False)) for n in range(20)]
    restart(quiet_server)
    for lock in locks:
        beat, release = in_background(lock.reacquire), in_background(lock.release)
        await release
        with contextlib.suppress(LockError):
            await beat
    assert not quiet_conn.exists(*(lock.name for lock in locks))


# --- the server decides


async def test_extend_adds_to_the_time_on_the_server(server, conn, key, kind):
    begin, lock = time.monotonic(), await held(kind(server.url, key, HOUR))
    await done(lock.extend(10))
    assert conn.ttl(key) >= HOUR + 9 - (time.monotonic() - begin)
    conn.expire(key, 2 * HOUR)
    await done(lock.extend(5))
    assert conn.ttl(key) >= 2 * HOUR + 4 - (time.monotonic() - begin)
    conn.delete(key)
    for call in lambda: lock.extend(5), lock.reacquire, lock.release:
        with pytest.raises(LockNotOwnedError):
            await done(call())


async def test_end_of_the_guard_is_no_loss_and_logs_nothing(server, conn, key, kind, caplog):
    """The key outlives the guard after a foreign extension, as it does in its last hundredth."""
    async with block(kind(server.url, key, 2)):
        assert conn.expire(key, HOUR)
        with pytest.raises(LockNotOwnedError):
            async with block(kind(server.url, key + "expires", 1)):
                await asyncio.sleep(2)
    with pytest.raises(LockNotOwnedError):
        async with block(kind(server.url, key, HOUR, blocking=False)):
            conn.delete(key)
    assert key not in caplog.text


@pytest.mark.timed
@unix_only
@pytest.mark.parametrize("timeout", [HOUR, 1.9], ids=["long", "extended"])
async def test_stall_beyond_longest_lease_is_no_loss_but_warns_once(
    quiet_server, quiet_conn, kind, key, caplog, timeout
):
    async with block(kind(quiet_server.url, key, timeout, longest_lease=2)) as lock:
        if timeout < HOUR:
            await done(lock.extend(HOUR))
        quiet_server.signal("SIGSTOP")
        await eventually_async(lambda: key in caplog.text)
        quiet_server.signal("SIGCONT")
        assert await done(lock.owned()) and await done(lock.extend(HOUR))
    (warning,) = [line for line in caplog.messages if key in line]
    assert "no longer restored" in warning and not quiet_conn.exists(key)


@unix_only
def test_log_of_a_block_lets_gevent_end(server, key):
    script = f"""{PATCH["gevent"]}
import sys, gevent, redismutex
for _ in range(2):
    with redismutex.Lock(*sys.argv[1:], {HOUR}) as lock:
        pass
    gevent.wait()
"""
    assert run_script(script, server.url, key).returncode == 0


@unix_only
@pytest.mark.timed
async def test_heartbeat_after_a_long_outage_warns_once(quiet_server, key, kind, caplog):
    server = quiet_server
    beating, bare = [await held(kind(server.url, key + name, HOUR, longest_lease=2)) for name in ("beat", "bare")]
    server.signal("SIGSTOP")
    await asyncio.sleep(2.1)
    server.signal("SIGCONT")
    assert await done(beating.reacquire()) and await done(beating.extend(1))
    await done(beating.release())
    await done(bare.release())
    (warning,) = [line for line in caplog.messages if key in line]
    assert "no longer restored" in warning and key + "beat" in warning


async def test_block_that_outlasts_its_timeout_does_not_warn_of_the_restoring(server, key, kind, caplog):
    with pytest.raises(LockNotOwnedError):
        async with block(kind(server.url, key, HOUR)) as lock:
            await done(lock.extend(1, replace_ttl=True))
            await asyncio.sleep(1.5)
    assert key not in caplog.text


async def test_heartbeat_learns_of_a_grant_that_skipped_the_pause(quiet_server, quiet_conn, kind):
    holder, rival = (kind(quiet_server.url, "key", HOUR, after_failover="grant_at_once") for _ in range(2))
    await held(holder)
    # Only a heartbeat restores a lock whose grant the server remembers.
    quiet_conn.delete("key")
    quiet_conn.save()
    restart(quiet_server)
    await held(rival)
    await done(rival.release())
    with pytest.raises(LockNotOwnedError):
        await done(holder.reacquire())


async def test_heartbeat_in_an_outage_fails_early_and_restores_later(quiet_server, quiet_conn, kind):
    lock = await held(kind(quiet_server.url, "key", HOUR))
    quiet_server.kill()
    with pytest.raises(redis.ConnectionError):
        await done(lock.reacquire())
    quiet_server.start()
    assert await done(lock.reacquire()) and quiet_conn.get("key") == lock.local.token


@pytest.mark.timed
def test_unanswered_heartbeat_does_not_limit_a_later_extension(server, conn, key):
    with Relay(server.port) as relay, Lock(relay.url, key, 60) as lock:
        relay.hold_next(key.encode(), closes=True)
        with contextlib.suppress(redis.ConnectionError):
            lock.reacquire()
        lock.extend(HOUR)
        relay.deliver()
        assert conn.ttl(key) > 60 and lock.local.grant.guard.remaining() > 60


@pytest.mark.timed
async def test_heartbeat_without_its_replica_is_an_outage(own_server):
    primary = own_server("--repl-diskless-sync-delay", "0", patient=False)
    replica = own_server("--replicaof", f"127.0.0.1 {primary.port}", patient=False)
    await eventually_async(lambda: follows(replica.client()))
    await eventually_async(lambda: primary.client().pipeline(False).set("a", 1).wait(1, 100).execute()[1])
    lock = await held(Lock(primary.url, "key", HOUR, acknowledged_by=1, longest_lease=3))
    replica.kill()
    with pytest.raises(redis.ConnectionError):
        lock.reacquire()
    assert lock.owned()


@pytest.mark.parametrize("attribute", ["name", "redis"])
def test_guard_is_not_used_for_another_key_or_client(server, conn, key, attribute):
    lock = Lock(conn, key, HOUR)
    assert lock.acquire()
    setattr(lock, attribute, f"redis://127.0.0.1:{server.port}/2")
    with pytest.raises(LockNotOwnedError):
        lock.release()
    assert conn.exists(key)


async def test_tiny_timeout(server, conn, key, kind):
    await held(kind(server.url, key, 0.002))
    assert conn.pttl(key) <= 2


# --- the life of the object


@unix_only
def test_neither_collection_nor_fork_nor_exit_releases(server, conn, key):
    script = """if True:
        import asyncio, gc, os, sys, threading, warnings
        from redismutex import Lock, aio
        url, key = sys.argv[1:]
        cycle = Lock(url, key + "cycle", 3600).__enter__()
        cycle.itself = cycle
        asyncio.run(aio.Lock(url, key + "loop", 3600).__aenter__())
        moved = aio.Lock(url, key + "moved", 3600)
        for call in moved.acquire, moved.reacquire, moved.release:
            asyncio.run(call())
        del cycle
        gc.collect()
        kept, given = Lock(url, key + "exit", 3600).__enter__(), Lock(url, key + "given", 3600).__enter__()
        warnings.simplefilter("ignore", DeprecationWarning)
        if not os.fork():
            del kept
            given.reacquire(), given.release()
            os._exit(0)
        assert os.wait()[1] == 0
        entered = threading.Event()
        def work():
            with Lock(url, key + "daemon", 3600):
                entered.set(), threading.Event().wait()
        threading.Thread(target=work, daemon=True).start()
        entered.wait()
    """
    ran = run_script(script, server.url, key)
    assert (ran.returncode, ran.stderr) == (0, "")
    assert conn.exists(*(key + name for name in ("cycle", "loop", "exit", "daemon"))) == 4
    assert not conn.exists(key + "moved", key + "given")


def test_dropped_and_replaced_guards_leave_nothing(quiet_server, quiet_conn, kind):
    """Runs in a child, because `gc.get_objects` also counts what other tests' threads allocate."""
    script = f"""
        import asyncio, gc, inspect, sys
        from {kind.__module__} import Lock

        async def main():
            reused = Lock(sys.argv[1], "key", {HOUR})
            for half in range(2):
                for number in range(300):
                    reused.name = f"reused:{{half}}:{{number}}"
                    for lock in (reused, Lock(sys.argv[1], f"dropped:{{half}}:{{number}}", {HOUR})):
                        outcome = lock.acquire()
                        assert await outcome if inspect.isawaitable(outcome) else outcome
                gc.collect()
                print(len(gc.get_objects()))

        asyncio.run(main())
    """
    ran = run_script(textwrap.dedent(script), quiet_server.url)
    assert ran.returncode == 0, ran.stderr
    before, after = map(int, ran.stdout.split())
    assert after - before < 150
    assert len(quiet_conn.keys("reused:*")) == len(quiet_conn.keys("dropped:*")) == 600


async def test_pickle_omits_the_guard(server, conn, key, kind):
    async with block(kind(server.url, key, HOUR, thread_local=False, raise_on_release_error=False)) as lock:
        copy = pickle.loads(pickle.dumps(lock))
        assert copy.fence == lock.fence and await done(copy.reacquire())
        await done(copy.release())
        assert not conn.exists(key)


@pytest.mark.parametrize("settings", [{}, {"max_hold": HOUR}], ids=["guard", "token"])
async def test_block_that_anyio_cancels_is_released(quiet_server, quiet_conn, transport, settings):
    client = redis.asyncio.from_url(quiet_server.url)
    lock = aio.Lock(client, "key", 600, transport=transport, **settings)
    with anyio.CancelScope() as scope:
        async with lock:
            quiet_conn.client_kill_filter(skipme=True, _type="normal")
            await client.connection_pool.disconnect()
            scope.cancel()
            await asyncio.sleep(PATIENCE)
    await eventually_async(lambda: not quiet_conn.exists("key"))
    await end_other_tasks()
    await client.connection_pool.disconnect()


# --- what the program is told


def test_transport(conn, key, transport):
    lock = Lock(conn, key, transport=transport)
    assert (
        lock.transport
        == aio.Lock(redis.asyncio.Redis(port=port_of(conn)), key, transport=transport).transport
        == transport
    )
    lock.transport = "of a subclass"
    assert lock.transport == "of a subclass"


@pytest.mark.parametrize("settings", [{}, {"acknowledged_by": 1, "longest_lease": 15, "transport": "native"}])
async def test_own_token_warns_once(server, key, kind, settings, caplog):
    for _ in range(2):
        client = (redis if kind is Lock else redis.asyncio).from_url(server.url)
        await done(kind(client, key, HOUR, **settings).acquire(blocking=False, token="secret"))
        await done(client.connection_pool.disconnect())
    (line,) = [line for line in caplog.messages if "token=" in line]
    assert "failovers" in line and "secret" not in line
    assert ("ignores" in line) == bool(settings) and all(name in line for name in settings)


@pytest.mark.parametrize("mutex_class", [RedisMutex, aio.RedisMutex])
async def test_failed_adopt_names_the_prefix_once(server, key, mutex_class):
    with pytest.raises(LockLost) as raised:
        await done(mutex_class(server.url, prefix="shop:").adopt(f"shop:{key}", "gone"))
    assert str(raised.value).count("shop:") == 1 and raised.value.key == f"shop:{key}"


@pytest.mark.timed
async def test_block_undoes_persist(quiet_server, quiet_conn, kind):
    """The manual lists this among the rare differences from redis-py."""
    async with block(kind(quiet_server.url, "kept", HOUR, longest_lease=6)):
        assert quiet_conn.persist("kept")
        await eventually_async(lambda: quiet_conn.ttl("kept") > 0)
