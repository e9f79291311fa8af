"""Uses every operation under gevent."""

from __main__ import LONG_LEASE, PATIENCE, LockLost, conn, gevent, key, mutex, redismutex

with mutex.acquire(key) as guard:
    assert mutex.try_acquire(key) is None and mutex.holder(key).value == guard.value
    guard.extend(600)
    assert conn.pttl(key) > 500_000
    written = guard.fence
    guard.downgrade()
    assert guard.fence > written
    mutex.acquire(key, shared=True).release()
with mutex.acquire_all([key, key + "2"]):
    assert conn.exists(key, key + "2") == 2

guard = mutex.acquire(key)
guard.leak()
guard = mutex.adopt(key, guard.value)
watcher = gevent.spawn(guard.lost.wait, PATIENCE)
assert not guard.lost.wait(0.01) and mutex.release_by_force(key)
try:
    guard.extend(LONG_LEASE)
except LockLost:
    pass
assert watcher.get()

with mutex.once(key + ":once", 10**8):
    pass
assert not mutex.once(key + ":once", 10**8)

computed = []


def compute():
    computed.append(gevent.sleep(0.01))
    return b"page"


calls = [gevent.spawn(mutex.get_or_compute, key + ":page", compute, LONG_LEASE) for _ in range(5)]
assert [call.get() for call in calls] == [b"page"] * 5 and len(computed) == 1
mutex.invalidate(key + ":page")
assert mutex.get_or_compute(key + ":page", lambda: b"new") == b"new"

with redismutex.Lock(conn, key, timeout=LONG_LEASE) as lock:
    assert lock.extend(600) and lock.owned() and conn.pttl(key) > 500_000

gevent.spawn(mutex.acquire(key).release).get()
mutex.acquire(key)
mutex.acquire(key).release()
