"""Queues a greenlet for each way to wait, and checks their order.

The main greenlet sees each waiter arrive, so no waiter blocks it.
"""

from __main__ import (
    LONG_LEASE,
    PATIENCE,
    PATIENT,
    Lock,
    RedisMutex,
    conn,
    green,
    join,
    key,
    mutex,
    os,
    until_waiting,
)

through_client = RedisMutex(conn, transport="client", delay=0.05, **PATIENT)


# A subclass with its own tokens, which are good for one request only.
class Chooses(RedisMutex):
    def generate_unique_id(self):
        return os.urandom(8).hex()


ways = {
    "acquire": lambda: mutex.acquire(key),
    "Lock": lambda: Lock(conn, key, LONG_LEASE, blocking_timeout=PATIENCE),
    "acquire_lock": lambda: RedisMutex(conn, **PATIENT).acquire_lock(key),
    "client": lambda: through_client.acquire(key),
    "endless Lock": lambda: Lock(conn, key, blocking_timeout=PATIENCE),
    "chosen token": lambda: Chooses(conn, **PATIENT).acquire(key),
    "acquire_all": lambda: mutex.acquire_all([key]),
}
order = []


def work(way):
    with ways[way]():
        order.append(way)
        green.sleep(0.002)
        order.append(way)


waiters = []
with mutex.acquire(key):
    for way in ways:
        waiters.append(green.spawn(work, way))
        until_waiting(len(waiters))
join(waiters)
assert order == [way for way in ways for _ in range(2)], order


def compute():
    order.append("compute")
    green.sleep(0.02)
    return b"result"


def run_once():
    if turn := mutex.once(key + ":once", 10**8):
        with turn:
            order.append("once")
            green.sleep(0.02)


order.clear()
join([green.spawn(mutex.get_or_compute, key + ":flight", compute, ttl=LONG_LEASE) for _ in range(2)])
join([green.spawn(run_once) for _ in range(2)])
assert order == ["compute", "once"], order
