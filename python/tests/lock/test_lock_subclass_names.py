"""redis-py's `Lock` has no private names, so its subclasses use the obvious ones for themselves."""

from __future__ import annotations

import pytest

from redismutex import Lock, aio
from support.waiting import LONG_LEASE, done

NAMES = "acquire error extend forget held hold home inspect key locked module owned place plain release"
NAMES += " remaining timeout token write"


@pytest.mark.parametrize("timeout", [LONG_LEASE, None])
@pytest.mark.parametrize("base", [Lock, aio.Lock])
async def test_attributes_of_a_subclass_leave_the_lock_working(server, key, base, timeout):
    own = {f"_{name}": "the subclass's" for name in NAMES.split()}
    lock = type("Own", (base,), own)(server.url, key, timeout)
    assert await done(lock.acquire())
    assert await done(lock.locked()) and await done(lock.owned())
    if timeout:
        assert await done(lock.extend(1)) and await done(lock.reacquire())
    await done(lock.release())
    assert not await done(lock.locked())
    assert own.keys().isdisjoint(dir(base))
