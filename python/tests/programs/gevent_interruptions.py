"""Kills greenlets, or lets them time out, while they acquire and release."""

from __main__ import PATIENCE, PATIENT, RedisMutex, conn, eventually, gevent, key, mutex, queued


def wait_briefly():
    with gevent.Timeout(0.05, False):
        mutex.acquire(key)


with mutex.acquire(key):
    waiter = gevent.spawn(mutex.acquire, key)
    eventually(queued)
    waiter.kill()
    gevent.spawn(wait_briefly).get()
    eventually(lambda: not queued())

# The grant has reached the socket when its waiter is killed.
guard = RedisMutex(conn, transport="client", **PATIENT).acquire(key)
waiter = gevent.spawn(mutex.acquire, key)
eventually(queued)
guard.release()
waiter.kill()
del waiter

# The release is killed before the turn that would send it.
guard = mutex.acquire(key)
waiter = gevent.spawn(mutex.acquire, key)
eventually(queued)
releasing = gevent.spawn(guard.release)
gevent.spawn(releasing.throw)
waiter.get().release()

# The idle connection is no reason for the hub to go on.
assert gevent.wait(timeout=PATIENCE)
