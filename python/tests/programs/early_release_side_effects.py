"""The check for early releases keeps the user's wrappers, and leaves none of its own."""

from __main__ import (
    KEY,
    LONG_LEASE,
    URL,
    Lock,
    LockLost,
    atomic,
    client,
    connection,
    django_internals,
    gc,
    in_thread,
    mutex,
    pickle,
    suppress,
    time,
    warns,
    write,
)

calls = []


def own(execute, *arguments):
    calls.append(1)
    return execute(*arguments)


with warns(1), atomic():
    with connection.execute_wrapper(own):
        guard = mutex.acquire(KEY)
        write()
    write()
    with connection.execute_wrapper(own):
        guard.release()
        assert connection.execute_wrappers == [own]
        write()
assert len(calls) == 2

with warns(1), atomic(), Lock(URL, KEY, LONG_LEASE, thread_local=False) as lock:
    write()
    assert pickle.loads(pickle.dumps(lock)).extend(1)
with warns(1), atomic():
    guard = mutex.acquire(KEY)
    write()
    in_thread(guard.release)
with warns(0), connection.execute_wrapper(own):
    in_thread(mutex.acquire(KEY).release)
    write()
    assert connection.execute_wrappers == [own] and len(calls) == 3

with warns(0), atomic():
    mutex.acquire(KEY + "dropped")
    Lock(client, KEY + "forgotten", LONG_LEASE).acquire()
    guard = mutex.acquire(KEY + "leaked")
    guard.leak()
    gc.collect()
with warns(0):
    guard = mutex.acquire(KEY + "a")
    with suppress(LockLost):
        guard.extend(0.05)
    time.sleep(0.1)
    write(), write("other")

for name in "on_commit_first", "in_transaction", "in_test_case":
    setattr(django_internals, name, None)
    with warns(0), atomic(), mutex.acquire(KEY):
        write()
