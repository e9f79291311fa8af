"""Passes guards between real threads that each have a hub."""

from concurrent.futures import ThreadPoolExecutor

from __main__ import conn, eventually, gevent, key, mutex, queued, take_turns


with ThreadPoolExecutor(3) as pool:
    turns = [pool.submit(take_turns, mutex) for _ in range(3)]
    take_turns(mutex)
    [one.result() for one in turns]

    # The hub of the guard is blocked, and one of its greenlets waits for the lock.
    guard = mutex.acquire(key)
    waiter = gevent.spawn(mutex.acquire, key)
    eventually(queued)
    pool.submit(guard.release).result()
    guard = waiter.get()

    # The other thread has to reconnect, and the hub must then watch the new socket.
    conn.client_kill_filter(_type="normal", skipme=True)
    conn.client_kill_filter(_type="pubsub")
    pool.submit(guard.extend, 600).result()
    guard.release()

    guard = pool.submit(mutex.acquire, key).result()
# The thread of the guard has ended.
guard.extend(600)
guard.release()


def in_thread():
    with ThreadPoolExecutor(1) as pool:
        pool.submit(take_turns, mutex, 1).result()


before = len(conn.client_list())
for _ in range(10):
    in_thread()
# The mutex keeps the connection that it used last, and killed ones may still be reopened.
eventually(lambda: len(conn.client_list()) < before + 5)
