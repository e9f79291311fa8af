"""Waiters that no message reaches, or that know when the lock will be free."""

import time
from concurrent.futures import ThreadPoolExecutor

from redismutex import Lock, RedisMutex
from support.locks import queued
from support.waiting import PATIENCE, eventually

HOUR = 3600


def test_waiters_of_a_lock_notice_each_del_in_turn(conn, key, transport):
    def acquire():
        return Lock(conn, key, HOUR, transport=transport, expiry=60).acquire(blocking_timeout=2 * PATIENCE)

    assert acquire()
    with ThreadPoolExecutor(2) as pool:
        waiters = []
        for count in 1, 2:
            waiters.append(pool.submit(acquire))
            eventually(lambda count=count: queued(conn, key) == count)
        for waiter in waiters:
            # Every waiter asks once more soon after it has queued.
            time.sleep(1)
            assert not waiter.done()
            conn.delete(key)
            assert waiter.result(PATIENCE)


def test_waiters_poll_with_one_warning_if_scripts_cannot_publish(own_server, key, transport, caplog):
    client = own_server().client()
    client.execute_command("ACL SETUSER default -publish")
    mutex = RedisMutex(client, expiry=60, block_time=60, transport=transport)
    guard = mutex.acquire(key)
    with ThreadPoolExecutor(1) as pool:
        for _ in range(2):
            waiter = pool.submit(mutex.acquire, key)
            eventually(lambda: queued(client, key) == 1)
            time.sleep(1)
            guard.release()
            guard = waiter.result(PATIENCE)
    guard.release()
    assert caplog.text.count("waiters poll") == 1
