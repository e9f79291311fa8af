"""Loads an application, drops its imports from `sys.modules`, and then runs it."""

import gc
import importlib
import sys
from unittest import mock

from __main__ import LONG_LEASE

url, key, transport, history, NO_SOCKET, source = sys.argv[1:]


def load():
    names = {"LONG_LEASE": LONG_LEASE, "NO_SOCKET": NO_SOCKET}
    exec(source, names)
    return names["check"]


import pytest  # noqa: F401 (imported here, it is not dropped)

if history != "dropped with its client":
    import redis
    import redis.asyncio  # noqa: F401
with mock.patch.dict(sys.modules):
    checks = [load()]
    if history == "used, then dropped":
        list(checks[0](url, key, transport))
assert "redismutex" not in sys.modules
gc.collect()
if history == "imported again":
    checks.append(load())
if history == "dropped twice":
    with mock.patch.dict(sys.modules):
        checks.append(load())
if history == "errors reloaded":
    checks.append(load())
    importlib.reload(sys.modules["redismutex.errors"])
for check in checks:
    was_imported = "redismutex" in sys.modules
    steps = check(url, key, transport)
    next(steps)
    assert ("redismutex" in sys.modules) == was_imported, "an error has imported the package again"
    next(steps)
print("done")
