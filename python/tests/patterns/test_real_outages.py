"""The decorator plays a sample of the table in `crates/redismutex/tests/without_lock`."""

import asyncio
import contextlib
import threading
import time
from functools import partial

import pytest
import redis

from redismutex import (
    BlockTimeExceedError,
    MutexConfigError,
    MutexError,
    MutexLockError,
    RedisMutex,
    single_flight,
    with_redismutex,
)
from support.relay import Relay
from support.tls import Encrypted
from support.waiting import LONG_LEASE, PATIENCE, done, end_other_tasks, eventually

pytestmark = pytest.mark.timed

SKIPPED, LOCKED = "without its lock", "with its lock again"
# A server is silent after so many seconds without an answer.
SILENCE = 1.0


@pytest.fixture(params=["threads", "asyncio"])
async def work(request):
    async def awaited(*_):
        return "ran"

    yield awaited if request.param == "asyncio" else lambda *_: "ran"
    await end_other_tasks()


def optional(url, work, key="key", **settings):
    settings = {"expiry": LONG_LEASE, "blocking": False, **settings}
    return with_redismutex(url, key, on_unavailable="run", **settings)(work)


@contextlib.contextmanager
def unless_stalled(server, round_trip=0.0):
    """Excuses a failure of the block only after a measured stall, which a client takes for silence."""
    conn, is_over, gaps = redis.Redis(port=server.port, socket_timeout=PATIENCE), threading.Event(), [0.0]

    def watch():
        last = time.monotonic()
        while conn.ping():
            now = time.monotonic()
            gaps.append(now - last)
            last = now
            if is_over.wait(0.02):
                return

    watcher = threading.Thread(target=watch)
    watcher.start()
    try:
        try:
            yield
        finally:
            is_over.set()
            watcher.join()
    except (AssertionError, pytest.fail.Exception):
        # A request and its reply can each meet a stall.
        if max(gaps) >= (SILENCE - round_trip) / 2:
            pytest.skip(f"the machine has stalled for {max(gaps):.2f} s")
        raise


def server_with_holder(own_server, *options):
    server = own_server(*options, patient=False)
    server.client().set("key", "somebody")
    return server


async def test_cancelled_calls_do_not_get_the_next_one_past_a_holder(own_server):
    async def work():
        return "ran"

    server = server_with_holder(own_server)
    with Relay(server.port, round_trip=0.3) as relay, unless_stalled(server, 0.3):
        call = optional(relay.url, work)
        with pytest.raises(MutexLockError):
            await call()
        await asyncio.gather(*(asyncio.wait_for(call(), 0.1) for _ in range(30)), return_exceptions=True)
        with pytest.raises(MutexLockError):
            await call()
    await end_other_tasks()


async def test_unanswered_request_counts_for_five_seconds(own_server):
    async def work():
        return "ran"

    server = server_with_holder(own_server)
    with Relay(server.port) as silent, Relay(server.port) as replaced, unless_stalled(server):
        calls = {relay: optional(relay.url, work) for relay in (replaced, silent)}
        for relay, call in calls.items():
            with pytest.raises(MutexLockError):
                await call()
            relay.fall_silent()
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(call(), 0.2)
        replaced.lead_to_successor()
        await asyncio.sleep(3.2)
        assert await asyncio.wait_for(calls[silent](), 0.8) == "ran"
        await asyncio.sleep(1.8)
        with pytest.raises(MutexLockError):
            await calls[replaced]()
    await end_other_tasks()


async def test_slow_tls_handshake_is_no_outage(own_server, work, tmp_path):
    server = server_with_holder(own_server)
    with contextlib.ExitStack() as stack:
        encrypted = Encrypted(server, tmp_path)
        stack.callback(encrypted.end)
        relay = stack.enter_context(Relay(encrypted.port, round_trip=0.6, delays_connect=False))
        query = "&".join(f"{name}={path}" for name, path in encrypted.files().items())
        with unless_stalled(server, 0.6), pytest.raises(MutexLockError):
            await done(optional(f"rediss://127.0.0.1:{relay.port}/1?{query}", work)())


async def test_first_call_after_the_return_asks_the_server(own_server, work):
    server = server_with_holder(own_server, "--appendonly", "yes", "--appendfsync", "always")
    call = optional(server.url, work)
    server.kill()
    assert await done(call()) == "ran"
    server.start()
    await asyncio.sleep(3)
    with unless_stalled(server), pytest.raises(MutexLockError):
        await done(call())


async def test_full_server_does_not_let_a_waiter_past_a_holder(own_server, work):
    server = server_with_holder(own_server)
    server.client().config_set("maxmemory", 1)
    with unless_stalled(server), pytest.raises(BlockTimeExceedError):
        await done(optional(server.url, work, blocking=True, block_time=0.5)())


async def test_voter_that_is_down_does_not_hide_a_wrong_password(own_server, work):
    voters = [own_server("--requirepass", "new", patient=False) for _ in range(2)] + [own_server(patient=False)]
    watched = own_server(patient=False)
    voters[2].kill()
    call = optional([voter.url.replace("://", "://:old@") for voter in voters], work)
    with unless_stalled(watched):
        for _ in range(3):
            with pytest.raises(MutexError, match="WRONGPASS"):
                await done(call())


def set_password(server, password):
    """Also closes the connections of that user."""
    admin = redis.Redis(port=server.port)
    admin.execute_command("ACL", "SETUSER", "app", "on", "resetpass", f">{password}", "~*", "&*", "+@all")
    admin.client_kill_filter(user="app")


async def test_single_flight_computes_after_a_change_of_the_password_but_other_work_does_not_run(own_server, work):
    server = own_server(patient=False)
    set_password(server, "old")
    url = server.url.replace("://", "://app:old@")
    call = single_flight(url, lambda name: name, ttl=60, block_time=0.5, on_unavailable="compute")(work)
    assert await done(call("before")) == "ran"
    set_password(server, "new")
    with unless_stalled(server):
        # The client has to notice the close, or it takes the broken connection for an outage.
        await asyncio.sleep(0.5)
        began = time.monotonic()
        for _ in range(40):
            assert await done(call("after")) == "ran"
        # A call that waited for its turn to connect would take half a second.
        assert time.monotonic() - began < 10
        with pytest.raises(MutexError, match="WRONGPASS"):
            await done(optional(url, work)())


async def test_single_flight_computes_while_its_credential_provider_is_down_too(own_server, work):
    class Unreachable(redis.CredentialProvider):
        def get_credentials(self):
            raise ConnectionError("the token service is unreachable")

    server = own_server()
    client = redis.Redis(port=server.port, credential_provider=Unreachable())
    server.kill()
    call = single_flight(client, lambda: "key", ttl=60, block_time=0.5, on_unavailable="compute")(work)
    assert await done(call()) == "ran"


def serves_all_slots(node):
    info = node.execute_command("CLUSTER", "INFO", NEVER_DECODE=True)
    return b"cluster_state:ok" in info and b"ok:16384" in info


def two_shards(own_server):
    """The slot of "b" is the first node's, and that of "a" the second's."""
    options = ["--cluster-enabled", "yes", "--cluster-require-full-coverage", "no"]
    up, down = own_server(*options), own_server(*options)
    first, second = redis.Redis(port=up.port), redis.Redis(port=down.port)
    first.execute_command("CLUSTER", "ADDSLOTS", *range(8192))
    second.execute_command("CLUSTER", "ADDSLOTS", *range(8192, 16384))
    first.execute_command("CLUSTER", "MEET", "127.0.0.1", down.port)
    for node in first, second:
        eventually(partial(serves_all_slots, node))
        # The other node must not react to the outage.
        node.config_set("cluster-node-timeout", 600_000)
    return up, down


async def test_single_flight_computes_at_a_silent_shard_although_another_node_refuses_the_login(own_server, work):
    other, owner = two_shards(own_server)
    set_password(owner, "old")
    url = f"redis+cluster://app:old@127.0.0.1:{owner.port}"
    call = single_flight(url, lambda: "a", ttl=60, on_unavailable="compute")(work)
    with unless_stalled(other):
        assert await done(call()) == "ran"
        owner.signal("SIGSTOP")
        # Steady calls keep the outage from expiring.
        for _ in range(30):
            assert await done(call()) == "ran"
            await asyncio.sleep(0.1)


def test_broken_check_of_a_holder_sends_no_call_to_a_shard_that_is_down(own_server):
    other, owner = two_shards(own_server)
    admin = redis.Redis(port=owner.port)
    set_password(owner, "old")
    url = f"redis+cluster://app:old@127.0.0.1:{owner.port}"
    mutex = RedisMutex(url, expiry=LONG_LEASE)
    with unless_stalled(owner):
        mutex.acquire("a").leak()
        other.signal("SIGSTOP")
        admin.execute_command("CLIENT", "PAUSE", 60_000, "WRITE")
        # The first close begins the check, and the second breaks it.
        admin.client_kill_filter(user="app")
        eventually(lambda: admin.info()["blocked_clients"])
        admin.client_kill_filter(user="app")
        admin.execute_command("CLIENT", "UNPAUSE")
        time.sleep(0.2)
        assert mutex.try_acquire("a") is None


async def test_shard_that_is_down_is_logged_once_and_so_is_its_return(own_server, work, caplog):
    up, down = two_shards(own_server)
    url = f"redis+cluster://127.0.0.1:{up.port}"
    call = optional(url, work, key=lambda name: name, limit=100)
    with unless_stalled(up):
        for name in "ab":
            await done(call(name))
        down.signal("SIGSTOP")
        for _ in range(2):
            await done(call("a"))
            # For a second after a skip, no other lock ends an outage anyway.
            await asyncio.sleep(1.3)
            await done(call("b"))
        assert (caplog.text.count(SKIPPED), caplog.text.count(LOCKED)) == (1, 0)
        down.signal("SIGCONT")
        until = time.monotonic() + PATIENCE
        while LOCKED not in caplog.text:
            assert time.monotonic() < until
            await done(call("a"))
            await asyncio.sleep(0.05)
        assert (caplog.text.count(SKIPPED), caplog.text.count(LOCKED)) == (1, 1)


async def test_empty_list_of_keys_is_refused_as_without_the_option(server, work):
    with pytest.raises(MutexConfigError):
        await done(optional(server.url, work, key=None, keys=list)())
