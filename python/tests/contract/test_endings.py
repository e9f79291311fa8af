"""However a lock ends, every way to hold it reports what the manual promises.

Each test is one ending. Its cells run side by side in the process of `holders`."""

import json
import pickle
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple, Optional

import pytest
import redis

from redismutex import LockLost, MutexUnavailableError, RedisMutex, aio
from support.host import unix_only
from support.locks import leftovers
from support.waiting import LONG_LEASE, PATIENCE, SHORT_LEASE, done, eventually


class Ending(NamedTuple):
    lease: float
    #: What happens to the locks once all are held.
    trouble: Optional[str]
    #: What the work does then.
    work: str
    result: str
    loss_found_by: Optional[str] = None


ENDINGS = {
    "exception": Ending(LONG_LEASE, None, "raise", "KeyError"),
    "cancelled_work": Ending(LONG_LEASE, None, "be cancelled", "cancelled"),
    "cancelled_release": Ending(LONG_LEASE, "stall", "return, and be cancelled", "cancelled"),
    "forced_before_a_renewal": Ending(2 * SHORT_LEASE, "force", "await the loss", "LockLost", "work"),
    "forced_before_the_release": Ending(LONG_LEASE, "force", "return", "LockLost", "release"),
    "outage": Ending(SHORT_LEASE, "outage", "await the loss", "LockLost", "work"),
    "short_freeze": Ending(3 * SHORT_LEASE, "short freeze", "await a renewal", "value"),
    "long_freeze": Ending(SHORT_LEASE, "long freeze", "return", "LockLost", "work"),
}


def promised(ending, way):
    is_lost, locks = ending.loss_found_by is not None, 2 if way == "keys" else 1
    runs = 2 if way == "repeat" or (way == "lead" and is_lost) else 1
    result = ending.result
    if is_lost:
        # As in redis-py, only the server decides whether a `Lock` was still owned.
        of_lock = "MutexUnavailableError" if ending.trouble == "outage" else "LockNotOwnedError"
        result = {"lead": "again", "lock": of_lock}.get(way, result)
    return {
        "result": result,
        "runs": runs,
        "valid in the work": ending.loss_found_by != "work",
        "valid afterwards": False,
        "signal": ending.loss_found_by == "work",
        "losses logged": locks * is_lost,
        "errors logged": int(way == "lead" and ending.work == "raise"),
        **({} if ending.trouble == "outage" else {"silence logged": False}),
        "acquired": locks * runs,
        "lost": locks * is_lost,
        "held": 0,
        "waiting": 0,
    }


def disturb(trouble, server, conn, holders, keys):
    if trouble == "force":
        assert all(map(RedisMutex(conn).release_by_force, keys))
    elif trouble in ("stall", "outage"):
        server.signal("SIGSTOP")
    elif trouble is not None:
        holders.send_signal(signal.SIGSTOP)
        if trouble == "long freeze":
            eventually(lambda: not conn.exists(*keys))
        else:
            # Less time is left than a sleep between two renewals would take.
            time.sleep(min(map(conn.pttl, keys)) / 1000 - 4)
        holders.send_signal(signal.SIGCONT)


@unix_only
@pytest.mark.timed
@pytest.mark.parametrize("ending", ENDINGS.values(), ids=ENDINGS)
def test_ending(ending, quiet_server, quiet_conn):
    url = quiet_server.url_with(socket_timeout=3 if ending.trouble == "outage" else PATIENCE)
    command = [sys.executable, "-m", "contract.holders", url, str(ending.lease), ending.work]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen(command, cwd=Path(__file__).parents[1], **pipes) as holders, ThreadPoolExecutor() as pool:

        def hear():
            return json.loads(pool.submit(holders.stdout.readline).result(2 * PATIENCE))

        def go_on():
            print(file=holders.stdin, flush=True)
            return hear()

        try:
            keys = hear()
            disturb(ending.trouble, quiet_server, quiet_conn, holders, keys)
            assert go_on() == "ended"
            quiet_server.signal("SIGCONT")
            broken = [
                f"{cell} {aspect}: {seen.get(aspect)!r}, not {right!r}"
                for cell, seen in go_on().items()
                for aspect, right in promised(ending, cell[1:].split()[0]).items()
                if seen.get(aspect) != right
            ]
            assert not broken, "\n".join(broken)
            eventually(lambda: not any(leftovers(quiet_conn, key) for key in keys))
        finally:
            holders.kill()


@pytest.mark.timed
def test_loss_in_an_outage_is_both_errors(quiet_server, key, transport):
    mutex = RedisMutex(redis.from_url(quiet_server.url), transport=transport)
    raising = mutex.acquire(key, expiry=3)
    mutex.on_lost = "log"
    with mutex.acquire(f"{key}2", expiry=3) as logging:
        quiet_server.kill()
        assert raising.lost.wait(PATIENCE) and logging.lost.wait(PATIENCE)
    with pytest.raises(LockLost) as caught:
        raising.release()
    for error in (caught.value, pickle.loads(pickle.dumps(caught.value))):
        assert all(isinstance(error, kind) for kind in (LockLost, MutexUnavailableError, redis.ConnectionError))
        assert error.key == key
    assert raising.lost.is_set()


def generator(_):
    yield


async def async_generator(_):
    yield


@pytest.mark.parametrize(
    ("kind", "work"),
    [(RedisMutex, work) for work in (done, generator, async_generator)]
    + [(aio.RedisMutex, work) for work in (id, generator, async_generator)],
)
async def test_wrong_kind_of_function_is_not_retried(conn, key, kind, work):
    terms = []

    def disguised(guard):
        terms.append(guard)
        if len(terms) > 1:
            pytest.fail("the work was retried")
        return work(guard)

    with pytest.raises(TypeError, match="work"):
        await done(kind(conn, expiry=LONG_LEASE).lead(key, disguised, retry_delay=0.01))
    assert leftovers(conn, key) == []
