"""Releases each kind of exclusive lock inside a transaction that wrote under it."""

from __main__ import (
    KEY,
    LONG_LEASE,
    PATIENT,
    Lock,
    RedisMutex,
    atomic,
    cache_lock,
    client,
    connection,
    in_thread,
    mutex,
    reentrant,
    suppress,
    warns,
    with_redismutex,
    write,
)

for lock in (
    lambda: mutex.acquire(KEY),
    lambda: mutex.try_acquire(KEY),
    lambda: mutex.acquire_lock(KEY),
    lambda: mutex.acquire_all(f"{KEY}:{n}" for n in range(1100)),
    lambda: reentrant.acquire_all([KEY, KEY + "b"]),
    lambda: RedisMutex(client, transport="client", **PATIENT).acquire_all([KEY, KEY + "b"]),
    lambda: cache_lock(KEY, atomic=False, **PATIENT),
    lambda: Lock(client, KEY),
    lambda: Lock(client, KEY, LONG_LEASE),
):
    with warns(1), atomic():
        for _ in range(2):
            with lock():
                write()
    with warns(0), lock(), atomic():
        write()
    with warns(0), suppress(KeyError), atomic(), lock():
        write()
        raise KeyError
with warns(1, 'atomic="other"'), atomic("other"):
    with_redismutex(client, KEY, **PATIENT)(write)("other")
with warns(1), atomic():
    mutex.acquire_lock(KEY)
    write()
    mutex.release_lock()
with warns(1), atomic():
    lock = Lock(client, KEY)
    lock.acquire(token="mine")
    write()
    lock.release()
with warns(1), atomic():
    outer, inner = reentrant.acquire(KEY), reentrant.acquire(KEY)
    write()
    outer.release()
    inner.release()


def opens_later():
    guard = mutex.acquire(KEY)
    with atomic():
        write()
    with atomic():
        write()
        guard.release()
    connection.close()


with warns(1):
    in_thread(opens_later)
