"""A program whose mutexes hold and take locks on each shard of a cluster.

For each line of input, it prints how many of them have since taken a lock on every shard."""

import contextlib
import logging
import sys
import threading
import time

from redismutex import MutexError, RedisMutex

TAGS = ["{b}", "{c}", "{a}"]


def work(url, number, locked):
    mutex = RedisMutex(url, renew=True, expiry=3)
    held = {}
    while True:
        for tag in TAGS:
            with contextlib.suppress(MutexError):
                if not (held.get(tag) and held[tag].is_valid()):
                    held[tag] = mutex.try_acquire(f"{tag}held{number}")
                with mutex.acquire(f"{tag}free{number}", block_time=1):
                    locked[tag].set()
            time.sleep(0.1)


def main(url, count, patience):
    logging.disable(logging.WARNING)
    mutexes = [{tag: threading.Event() for tag in TAGS} for _ in range(count)]
    for number, locked in enumerate(mutexes):
        threading.Thread(target=work, args=[url, number, locked], daemon=True).start()
    events = [event for locked in mutexes for event in locked.values()]
    for _ in sys.stdin:
        for event in events:
            event.clear()
        end = time.monotonic() + patience
        for event in events:
            event.wait(end - time.monotonic())
        print(sum(all(event.is_set() for event in locked.values()) for locked in mutexes), flush=True)


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]), float(sys.argv[3]))
