"""`with_redismutex(on_unavailable="run")`: the work goes on while the server grants no lock."""

import asyncio
import logging
import time

import pytest
import redis.asyncio
from redis.backoff import NoBackoff

import redismutex
from redismutex import MutexConfigError, MutexLockError, RedisMutex, with_redismutex
from support.locks import pause
from support.servers import free_port
from support.waiting import LONG_LEASE, PATIENCE, SHORT_LEASE, Stopwatch, done, end_other_tasks, eventually

SKIPPED, LOCKED = "without its lock", "with its lock again"


@pytest.fixture(params=["threads", "asyncio"])
async def optional(request, transport):
    """Decorates `work`, for either API and either transport."""
    is_async, clients = request.param == "asyncio", []

    def decorate(server, work=lambda: "done", key="key", login=(), **settings):
        library = redis.asyncio if is_async else redis
        retry = library.retry.Retry(NoBackoff(), 0)
        # The client transport waits for as long as its client does.
        timeout = 1 if transport == "client" else PATIENCE
        clients.append(library.Redis(port=server.port, db=1, retry=retry, socket_timeout=timeout, **dict(login)))

        async def awaited():
            return work()

        settings = {"expiry": LONG_LEASE, "blocking": False, "transport": transport, **settings}
        return with_redismutex(clients[-1], key, on_unavailable="run", **settings)(awaited if is_async else work)

    yield decorate
    await end_other_tasks()
    for client in clients:
        await done(client.connection_pool.disconnect())


@pytest.mark.timed
@pytest.mark.parametrize(
    "settings", [{}, {"limit": 2}, {"limit": 1000, "min_hold": 1}], ids=["mutex", "share", "rate"]
)
@pytest.mark.parametrize("fault", ["stall", "kill"])
async def test_only_the_first_call_of_an_outage_waits(own_server, optional, settings, fault, caplog):
    # With `everysec`, a kill can lose the last release, and the lock is then rightly busy.
    server = own_server("--appendonly", "yes", "--appendfsync", "always")
    conn, is_up = server.client(), True
    # The lease is the length of the pause after the restart.
    settings = {"blocking": True, "expiry": SHORT_LEASE, **settings}
    call = optional(server, lambda: is_up and bool(conn.exists("key")), **settings)
    assert await done(call())
    is_up = False
    server.signal("SIGSTOP") if fault == "stall" else server.kill()
    began = time.monotonic()
    assert await done(call()) is False and time.monotonic() - began < 2.5
    with Stopwatch() as watch:
        for _ in range(50):
            await done(call())
    assert watch.seconds < 0.9
    server.signal("SIGCONT") if fault == "stall" else server.start()
    is_up = True
    began = time.monotonic()
    while LOCKED not in caplog.text:
        await done(call())
        assert time.monotonic() - began < PATIENCE
        await asyncio.sleep(0.05)
    assert await done(call()) and (caplog.text.count(SKIPPED), caplog.text.count(LOCKED)) == (1, 1)


@pytest.mark.timed
async def test_busy_lock_is_still_busy_and_a_wrong_password_is_an_error(own_server, optional):
    server = own_server()
    call = optional(server)
    assert await done(call()) == "done"
    with RedisMutex(server.url).acquire("key"), pytest.raises(MutexLockError):
        await done(call())
    with pytest.raises(MutexConfigError):
        await done(optional(server, login={"username": "nobody", "password": "wrong"})())
    admin = server.client()
    admin.execute_command("ACL", "SETUSER", "default", "resetpass", ">new")
    admin.client_kill_filter(_type="normal", skipme=True)
    errors, has_stalled, until = [], False, time.monotonic() + PATIENCE
    while len(errors) < 3:
        began = time.monotonic()
        assert began < until
        try:
            await done(call())
        except redismutex.MutexError as error:
            errors.append(str(error))
        else:
            # To a call, a stall that uses up its second looks like a silent server.
            has_stalled |= time.monotonic() - began > 0.95
            assert has_stalled, "the work ran although the login was refused"
            await asyncio.sleep(0.05)
    assert all("NOAUTH" in error or "WRONGPASS" in error for error in errors), errors


@pytest.mark.timed
async def test_outage_does_not_hide_a_wrong_password(own_server, optional):
    server = own_server("--requirepass", "new")
    server.kill()
    call = optional(server, login={"password": "old"})
    assert await done(call()) == "done"
    server.start()
    began = time.monotonic()
    with pytest.raises(MutexConfigError):
        while time.monotonic() - began < PATIENCE:
            await done(call())
            await asyncio.sleep(0.05)


async def test_full_server_lets_the_work_run_unless_a_key_is_busy(own_server, optional):
    server = own_server()
    server.client().set("b", "somebody")
    server.client().config_set("maxmemory", 1)
    assert await done(optional(server)()) == "done"
    assert await done(optional(server, key=None, keys=["a", "c"])()) == "done"
    with pytest.raises(MutexLockError):
        await done(optional(server, key=None, keys=["a", "b"])())


@pytest.mark.parametrize("transport", ["native"])
async def test_pause_is_not_waited_for(own_server, optional):
    server = own_server()
    pause(server)
    call = optional(server, lambda: server.client().exists("key"), blocking=True, block_time=PATIENCE)
    with Stopwatch() as watch:
        assert await done(call()) == 0
    assert watch.seconds < PATIENCE / 2


@pytest.mark.timed
@pytest.mark.parametrize("fault", ["deleted", "stall", "kill", "denied"])
async def test_work_that_has_begun_is_not_failed(own_server, optional, fault):
    server = own_server()
    faults = {
        "deleted": lambda: server.client().delete("key"),
        "stall": lambda: server.signal("SIGSTOP"),
        "kill": server.kill,
        "denied": lambda: server.client().execute_command("ACL", "SETUSER", "default", "resetkeys"),
    }
    began = time.monotonic()
    assert await done(optional(server, lambda: (faults[fault](), "done")[1])()) == "done"
    assert time.monotonic() - began < 2.9


async def test_error_of_the_work_is_kept_without_a_server(own_server, optional):
    server = own_server()
    server.kill()
    with pytest.raises(ZeroDivisionError) as caught:
        await done(optional(server, lambda: 1 / 0)())
    assert caught.value.__context__ is None


@pytest.mark.timed
def test_busy_key_of_a_living_shard_decides_and_free_ones_are_released(own_server, transport):
    nodes = [own_server("--cluster-enabled", "yes", "--cluster-require-full-coverage", "no") for _ in range(2)]
    first, second = (redis.Redis(port=node.port) for node in nodes)
    first.execute_command("CLUSTER", "ADDSLOTS", *range(8192))
    second.execute_command("CLUSTER", "ADDSLOTS", *range(8192, 16384))
    first.execute_command("CLUSTER", "MEET", "127.0.0.1", nodes[1].port)
    for node in first, second:
        eventually(
            lambda node=node: (
                b"cluster_state:ok" in (info := node.execute_command("CLUSTER", "INFO", NEVER_DECODE=True))
                and b"ok:16384" in info
            )
        )
    url = f"redis+cluster://127.0.0.1:{nodes[0].port}"
    settings = {"blocking": False, "limit": 1, "min_hold": 600, "expiry": 601, "transport": transport}
    cluster = url
    if transport == "client":
        cluster = redis.RedisCluster("127.0.0.1", nodes[0].port, retry=redis.retry.Retry(NoBackoff(), 0))
    # The slots of "b" and "c" are the first node's, and those of "a" and "d" the second's.
    calls = [
        with_redismutex(cluster, keys=keys, on_unavailable="run", **settings)(lambda: first.exists("b"))
        for keys in (["b", "d"], ["a", "b"])
    ]
    eventually(lambda: RedisMutex(url).try_acquire("a"))
    nodes[1].kill()
    assert [call() for call in calls] == [0, 0]
    if transport == "client":
        # This transport cannot tell the shards apart, so it now skips all of them.
        return
    first.set("b", "somebody")
    for call in calls:
        with pytest.raises(MutexLockError):
            call()


@pytest.mark.timed
def test_quorum_without_a_majority_is_skipped_until_it_has_one(own_server):
    servers = [own_server(patient=False) for _ in range(3)]
    conn = servers[0].client()
    # A request that a stopped server delays for more than a lease leaves its vote behind (P12).
    optional = with_redismutex([it.url for it in servers], "key", on_unavailable="run", expiry=LONG_LEASE)
    call = optional(lambda: conn.exists("key"))
    # A release returns once a majority has answered, and a server that is stopped before its own
    # release keeps its vote. So every server first grants the lock and releases it.
    eventually(optional(lambda: all(server.client().exists("key") for server in servers)))
    eventually(lambda: not any(server.client().exists("key") for server in servers))
    for server in servers[1:]:
        server.signal("SIGSTOP")
    call()
    for _ in range(30):
        with Stopwatch() as watch:
            call()
        assert watch.seconds < 0.9
        time.sleep(0.05)
    servers[1].signal("SIGCONT")
    eventually(lambda: conn.delete("key") == 0 and call(), 3)


@pytest.mark.timed
@pytest.mark.parametrize("fault", ["stall", "kill"])
def test_quorum_with_a_full_voter_does_not_wait_for_one_that_is_down(own_server, fault):
    servers = [own_server(patient=False) for _ in range(3)]
    urls = [server.url for server in servers]
    call = with_redismutex(urls, lambda key: key, blocking=False, on_unavailable="run")(lambda key: key)
    eventually(lambda: call("warm"))
    for server in servers:
        server.client().set("busy", "somebody")
    servers[0].client().config_set("maxmemory", 1)
    servers[1].signal("SIGSTOP") if fault == "stall" else servers[1].kill()
    call("first")
    call("second")
    with Stopwatch() as watch:
        for number in range(20):
            assert call(f"free:{number}")
    assert watch.seconds < 5

    def is_busy():
        try:
            return not call("busy")
        except MutexLockError:
            return True

    eventually(is_busy)


def test_address_without_a_server_is_logged_as_a_warning(caplog):
    with caplog.at_level(logging.WARNING):
        assert with_redismutex(f"redis://127.0.0.1:{free_port()}", "key", on_unavailable="run")(lambda: 7)() == 7
    assert SKIPPED in caplog.text


def test_setting_of_the_mutex_does_not_turn_it_on_and_contradictions_are_refused(server):
    for refused in ({"acknowledged_by": 1}, {"on_busy": "retry"}, {"on_busy": "requeue"}, {"on_lost": "raise"}):
        with pytest.raises(MutexConfigError, match=next(iter(refused))):
            with_redismutex(server.url, "key", on_unavailable="run", **refused)
    with pytest.raises(MutexConfigError, match="acknowledged_by"):
        with_redismutex(server.url_with(acknowledged_by=1), "key", on_unavailable="run")(print)()
    with pytest.raises(MutexConfigError, match="'raise' or 'run'"):
        with_redismutex(server.url, "key", on_unavailable="compute")
    with pytest.raises(TypeError, match="on_unavailable"):
        redismutex.once(server.url, "key", every=60, on_unavailable="run")
    for make in RedisMutex, lambda url, **option: redismutex.single_flight(url, "key", **option):
        with pytest.raises(MutexConfigError, match="only for with_redismutex"):
            make(server.url, on_unavailable="run")
