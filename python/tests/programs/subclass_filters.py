"""Takes locks whose subclasses filter dunder names."""

import copy
import pickle
import sys
import redis.lock
import redismutex

from __main__ import LONG_LEASE


URL, KEY = sys.argv[1:]
redismutex.patch_redis_py()


def refuse_unknown_dunder(name):
    if name.startswith("__") and name not in [*dir(object), "__dict__", "__setstate__"]:
        raise AttributeError(name)


for base, server in (redismutex.Lock, URL), (redis.lock.Lock, redis.from_url(URL)):

    class State(base):
        def __getstate__(self):
            return {name: value for name, value in vars(self).items() if not name.startswith("__")}

    class Sets(base):
        def __setattr__(self, name, value):
            refuse_unknown_dunder(name)
            super().__setattr__(name, value)

    class Gets(base):
        def __getattribute__(self, name):
            refuse_unknown_dunder(name)
            return super().__getattribute__(name)

    locks = [copy.copy(State(server, KEY, LONG_LEASE)), Sets(server, KEY, LONG_LEASE), Gets(server, KEY)]
    if server is URL:
        locks.append(pickle.loads(pickle.dumps(State(URL, KEY, LONG_LEASE))))
    for lock in locks:
        with lock:
            assert lock.owned() and lock.fence > 0
