"""Thirty greenlets take turns with one mutex.

Each sees what is its own, nobody is inside with another, and the others go on while one waits.
"""

from __main__ import (
    PATIENCE,
    SHORT_LEASE,
    MutexUnlockError,
    RedisMutex,
    conn,
    expected,
    join,
    key,
    mutex,
    spawn,
    time,
    wanted,
)

assert mutex.transport == expected, mutex.transport
inside, fences, ticks, done = [], [], 0, False


def work(number):
    with mutex.acquire_lock(key) as held:
        inside.append(number)
        assert inside == [number], inside
        assert (mutex.key, mutex.value) == (key, held.value)
        fences.append(held.fence)
        time.sleep(0.01)
        assert conn.get(key) == mutex.value.encode()
        inside.remove(number)
    assert mutex.key is None
    try:
        mutex.release_lock()
    except MutexUnlockError:
        return
    raise AssertionError("it released somebody else's lock")


def tick():
    global ticks
    while not done:
        ticks += 1
        time.sleep(0.005)


ticking = spawn(tick)
begin = time.monotonic()
join([spawn(work, number) for number in range(30)])
took = time.monotonic() - begin
assert len(fences) == 30 and fences == sorted(fences), fences
assert took < PATIENCE, took
assert ticks > 20, ticks
with RedisMutex(conn, expiry=SHORT_LEASE, renew=True, transport=wanted).acquire_lock(key) as held:
    before = float("inf")
    while 0 < (left := held.remaining()) <= before:
        before = left
        time.sleep(0.01)
    assert held.owned
thrown_away = mutex.acquire(key)
del thrown_away
with mutex.acquire_lock(key):
    pass
done = True
join([ticking])
print("done")
