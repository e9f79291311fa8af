"""Ends waits by a timeout or a kill."""

from __main__ import (
    LONG_LEASE,
    PATIENCE,
    BlockTimeExceedError,
    Lock,
    conn,
    green,
    key,
    mutex,
    parts,
    threading,
    until_waiting,
)


def times_out(wait):
    with green.Timeout(0.05, False):
        wait()
        raise AssertionError("it got the lock")


guard = mutex.acquire(key + ":b")
for wait in (
    lambda: mutex.acquire(key + ":b"),
    lambda: mutex.acquire_all([key + ":a", key + ":b"]),
    lambda: Lock(conn, key + ":b", LONG_LEASE).acquire(),
):
    times_out(wait)
    until_waiting(0, key + ":b")
try:
    mutex.acquire(key + ":b", block_time=0.1)
    raise AssertionError("it got the lock")
except BlockTimeExceedError as error:
    assert error.holder and error.key == key + ":b", error  # noqa: PT017
guard.release()


def holds(lock):
    with lock():
        green.sleep(PATIENCE)


# The lock is granted, and its greenlet is killed before it has noticed, unless `select` switches.
for lock in (lambda: mutex.acquire(key), lambda: Lock(conn, key, LONG_LEASE)):
    with mutex.acquire(key):
        waiter = green.spawn(holds, lock)
        until_waiting(1)
    while not conn.exists(key):
        pass
    waiter.kill()
    mutex.acquire(key).release()
# Nothing is left that a program could try to join.
assert not [it for it in threading.enumerate() if it.name.startswith("Dummy")] or "thread" in parts
