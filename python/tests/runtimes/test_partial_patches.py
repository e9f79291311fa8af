"""Waits under gevent and eventlet, with each subset of their patches."""

from __future__ import annotations

import itertools
import sys

import pytest

from support.locks import leftovers
from support.marks import slow_except
from support.processes import frozen, read_program, run_program
from support.relay import Relay
from support.waiting import LIMITS, PATIENCE, eventually

PARTS = ("socket", "select", "thread", "time")
SUBSETS = [" ".join(it) for size in (1, 2, 3) for it in itertools.combinations(PARTS, size)]
LIBRARIES = ["eventlet", "gevent"]

PATCHED = LIMITS + read_program("partial_patch_setup")
TAKES_TURNS = read_program("partial_patch_turns")


def run(script, server, key, library, parts, tests_exit=False):
    program = (PATCHED if tests_exit else frozen(PATCHED)) + script + "print('done')"
    ran = run_program([sys.executable, "-c", program, server.url, key, library, parts], PATIENCE)
    assert ran.stdout == "done\n", ran.stderr


@pytest.mark.parametrize("library", LIBRARIES)
@pytest.mark.parametrize("parts", slow_except(SUBSETS, *PARTS))
def test_waiters_queue_in_order_and_block_nobody(server, key, library, parts):
    run(TAKES_TURNS, server, key, library, parts)


GIVES_UP = read_program("partial_patch_gives_up")

FORKS = """
got = []
guard = mutex.acquire(key)
waiter = green.spawn(lambda: got.append(mutex.acquire(key)))
until_waiting(1)
guard.release()
if (child := os.fork()) == 0:
    green.sleep(0.1)
    waiter.kill()
    os._exit(len(got))
assert os.waitpid(child, 0)[1] == 0
join([waiter])
got.pop().release()
"""

# Neither the hub itself nor a thread without a hub can sleep as a greenlet does.
CANNOT_SWITCH = """
ended = []
def wait_in_vain():
    try:
        mutex.acquire(key, block_time=0.05)
    except BlockTimeExceedError:
        hub = green.hub._get_hub() if library == "gevent" else getattr(green.hubs._threadlocal, "hub", None)
        ended.append(hub is not None)

with mutex.acquire(key):
    if library == "gevent":
        green.get_hub().loop.run_callback(wait_in_vain)
    else:
        green.hubs.get_hub().schedule_call_global(0, wait_in_vain)
    green.sleep(0.01)
    thread = threading.Thread(target=wait_in_vain)
    thread.start()
    thread.join()
assert ended == [True, False], ended
"""


@pytest.mark.parametrize("library", LIBRARIES)
@pytest.mark.parametrize(
    ("script", "parts"),
    [(GIVES_UP, "select thread time"), (GIVES_UP, "time"), (FORKS, "time"), (CANNOT_SWITCH, "time")],
    ids=["gives up", "gives up with real threads", "forks", "cannot switch"],
)
def test_wait_beside_blocking_sockets_leaves_nothing(server, conn, key, library, script, parts):
    run(script, server, key, library, parts)
    eventually(lambda: not any(leftovers(conn, key + end) for end in ("", ":a", ":b")))


SLEEPS = """
from unittest import mock
from redismutex._transport import threaded_wait

sleeps = []
def sleep(seconds):
    sleeps.append(seconds)
    if len(sleeps) == 20:
        guard.release()
    green.sleep(seconds)

green.sleep(0)
guard = RedisMutex(conn, **PATIENT).acquire(key)
with mock.patch.object(threaded_wait, "sleep", sleep), mutex.acquire(key):
    assert sleeps == sorted(sleeps) and sleeps[0] <= 0.001 and sleeps[-1] == threaded_wait.POLL_SECONDS, sleeps
"""


def test_first_sleeps_are_short_so_that_a_short_wait_is_quick(server, key):
    run(SLEEPS, server, key, "gevent", "time")


# A thread that has never yielded has no hub, and so waits as any other thread does.
STARTS_HUB = "green.sleep(0)\n"

FREE = """
from redismutex._transport import threaded_wait
threaded_wait._WAIT_WITHOUT_TRY_SECONDS = PATIENCE
others = []
green.spawn(others.append, "ran")
for way, acquire in ways(**PATIENT).items():
    with acquire(key + way):
        assert not others, way
mutex.acquire(key + "permit", limit=2).leak()
with Chooses(conn, limit=2, **PATIENT).acquire(key + "permit"):
    assert not others
with Lock(conn, key, LONG_LEASE):
    assert not mutex.once(key + "once", 10**8)
for result in (b"first", b"second"):
    assert mutex.get_or_compute(key, lambda: result, ttl=LONG_LEASE) == b"first"
assert not others
"""


@pytest.mark.parametrize("library", LIBRARIES)
def test_greenlet_does_not_yield_when_lock_is_free(server, key, library):
    with Relay(server.port, round_trip=0.05) as relay:
        relay.url += f"?socket_timeout={PATIENCE}"
        run(STARTS_HUB + FREE, relay, key, library, "time")


EXPIRED = """
held = []
def work(name):
    held.append(conn.exists(name))
    return b""

def holds(acquire):
    def call(name):
        with acquire(name):
            work(name)
    return call

# Only `max_hold` ends the lease of `get_or_compute`, which is renewed.
brief = dict(expiry=2, max_hold=2, renew=True, block_time=PATIENCE)
calls = {way: holds(acquire) for way, acquire in ways(expiry=2).items()}
calls["Lock"] = holds(lambda name: Lock(conn, name, 2))
calls["flight"] = lambda name: RedisMutex(conn, **brief).get_or_compute(name, lambda: work(name), ttl=1)
waiters = grant_unnoticed(calls)
block_hub_until(lambda: not conn.exists(*(key + way for way in calls if way != "once")))
rival = mutex.acquire(key + "acquire")
until_waiting(1, key + "acquire")
rival.release()
join(waiters)
assert held == [1] * len(calls), held
"""

AGED = """
left = []
def holds(acquire):
    def call(name):
        with acquire(name):
            left.append(conn.pttl(name))
    return call

# A renewed lease does not age.
unrenewed = ways(url + "&longest_lease=5", renew=False)
calls = {way: holds(acquire) for way, acquire in unrenewed.items() if way != "once"}
waiters = grant_unnoticed(calls)
block_hub_until(lambda: all(conn.pttl(key + way) < 2500 for way in calls))
join(waiters)
assert len(left) == len(calls) and all(2500 < it <= 5000 for it in left), left
"""

TOO_LATE = """
ended = []
def call(name):
    try:
        with mutex.acquire(name, block_time=2, expiry=2):
            ended.append(name)
    except BlockTimeExceedError:
        ended.append("busy")

waiters = grant_unnoticed({"taken": call, "free": call})
block_hub_until(lambda: not conn.exists(key + "taken", key + "free"))
with mutex.acquire(key + "taken"):
    while not all(it.dead for it in waiters):
        assert not conn.exists(f"redismutex:{{{key}taken}}:queue"), "it waits beyond its block_time"
        green.sleep(0.002)
assert set(ended) == {"busy", key + "free"}, ended
"""

LOST_TURN = """
turns = []
brief = RedisMutex(conn, expiry=2, max_hold=2, renew=True, block_time=PATIENCE)
waiters = grant_unnoticed({"": lambda name: turns.append(brief.once(name, 10**8))})
block_hub_until(lambda: not conn.exists(key))
join(waiters)
try:
    with turns[0]:
        raise AssertionError("it runs without the lock")
except LockLost:
    pass
"""


@pytest.mark.timed
@pytest.mark.parametrize("library", LIBRARIES)
@pytest.mark.parametrize(
    "script", [EXPIRED, AGED, TOO_LATE, LOST_TURN], ids=["expired", "aged", "block time is over", "lost turn"]
)
def test_grant_is_checked_when_hub_was_blocked(server, key, library, script):
    run(STARTS_HUB + script, server, key, library, "time")


OUTAGE = """
from unittest import mock
from redismutex._transport import threaded_wait

def waits_of(call):
    with mock.patch.object(threaded_wait, "_Wait", wraps=threaded_wait._Wait) as wait:
        try:
            call(key)
        except MutexUnavailableError:
            pass
    return [it.args[2]["block_time"] for it in wait.call_args_list]

url += "?reply_timeout=0.1"
assert waits_of(ways(url, block_time=0.05)["acquire"]) == []
assert all(it <= 0.9 for it in waits_of(ways(url, block_time=1)["acquire"]))
# Without a try, the one native call decides how long an outage takes.
assert len(waits_of(ways(url, block_time=0.05)["token"])) == 1
assert waits_of(ways(url)["once"]) == []
assert waits_of(lambda name: Lock(url, name, LONG_LEASE).acquire()) == []
optional = RedisMutex(url, on_unavailable="compute", **PATIENT)
assert waits_of(lambda name: optional.get_or_compute(name, bytes, ttl=1)) == []
"""


@pytest.mark.timed
def test_first_try_adds_no_time_when_server_is_silent(server, key):
    with Relay(server.port) as relay:
        relay.fall_silent()
        run(STARTS_HUB + OUTAGE, relay, key, "gevent", "time")


REFUSED = """
for way, acquire in ways(**PATIENT).items():
    conn.config_set("min-replicas-to-write", 1)
    green.spawn(conn.config_set, "min-replicas-to-write", 0)
    with acquire(key + way):
        assert conn.exists(key + way), way
"""


def test_call_waits_when_first_try_meets_a_fault(own_server, key):
    run(STARTS_HUB + REFUSED, own_server(), key, "gevent", "time")


DELAYED = """
holder = mutex.acquire(key)
# As a young server does, this delays the first try beyond the block time.
conn.client_pause(4000)
green.spawn(holder.release)
with mutex.acquire(key, block_time=3):
    assert conn.exists(key)
"""


@pytest.mark.timed
def test_block_time_begins_after_first_try_when_that_is_delayed(own_server, key):
    run(STARTS_HUB + DELAYED, own_server(), key, "gevent", "time")


OVERTAKING = """
from unittest import mock
from redismutex._transport import threaded_wait
for way in ("token", "all"):
    with mock.patch.object(threaded_wait, "_Wait", wraps=threaded_wait._Wait) as wait:
        with ways(voters, **PATIENT)[way](key + way):
            assert wait.call_count == 1, way
"""


def test_no_try_overtakes_waiters_of_a_quorum_when_call_has_a_token_or_several_keys(server, own_server, key):
    voters = [own_server().url for _ in range(3)]
    run(f"{STARTS_HUB}voters = {voters}{OVERTAKING}", server, key, "gevent", "time")


BURST = """
from redismutex._transport import threaded_wait
threaded_wait._WAIT_WITHOUT_TRY_SECONDS = 1
threaded_wait._BLOCK_INTERVAL_SECONDS = PATIENCE
acquire = ways(**PATIENT)["token"]
with mutex.acquire(key):
    began = time.monotonic()
    waiters = [green.spawn(lambda: acquire(key).release()) for _ in range(12)]
    until_waiting(len(waiters))
    assert time.monotonic() - began < len(waiters), "each waiter has blocked the hub"
join(waiters)
"""


@pytest.mark.timed
def test_burst_of_waiters_blocks_hub_only_once_when_they_have_tokens(server, key):
    run(STARTS_HUB + BURST, server, key, "gevent", "time")


EXITS_BESIDE_WAITERS = """
import atexit

# gevent itself lets greenlets run once more before the exit hooks.
hooks = []
atexit.register(hooks.append, "begun")

def work():
    with mutex.acquire(key):
        if hooks:
            print("an exit hook has woken a greenlet")

with mutex.acquire(key):
    for count in (1, 2, 3):
        green.spawn(work)
        until_waiting(count)
"""


@pytest.mark.parametrize("library", LIBRARIES)
def test_exit_beside_waiting_greenlets_leaves_the_lock_free(server, key, library):
    run(EXITS_BESIDE_WAITERS, server, key, library, "select thread time", tests_exit=True)
    assert not server.client().exists(key, f"redismutex:{{{key}}}:queue")


JOINS_AFTER_EXIT_HOOKS = """
import atexit

def work():
    with mutex.acquire(key) as guard:
        assert conn.get(key) == guard.value.encode()

with mutex.acquire(key):
    waiters = [green.spawn(work) for _ in range(2)]
    until_waiting(2)
atexit._run_exitfuncs()
join(waiters)
"""


def test_waiter_that_a_later_exit_hook_joins_gets_its_lock(server, key):
    run(JOINS_AFTER_EXIT_HOOKS, server, key, "gevent", "select thread time", tests_exit=True)


MOCKS_SLEEP = """
from unittest import mock

with mock.patch("time.sleep", autospec=AUTOSPEC) as sleep:
    # A greenlet that called the mock would never let another one run.
    sleep.side_effect = lambda seconds: os._exit(1)
    with Lock(conn, key):
        green.sleep(0.01)
with Lock(conn, key):
    green.sleep(0.15)
"""


@pytest.mark.parametrize(("library", "autospec"), [("gevent", None), ("gevent", True), ("eventlet", None)])
def test_background_greenlet_does_not_call_a_mock_of_sleep(server, key, library, autospec):
    run(MOCKS_SLEEP.replace("AUTOSPEC", str(autospec)), server, key, library, " ".join(PARTS))
