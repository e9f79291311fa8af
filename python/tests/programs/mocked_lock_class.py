"""Checks that a mock of the library's own lock class still decides after `patch_redis_py`."""

import asyncio
import importlib
from unittest import mock

from __main__ import KEY, LIBRARY, LONG_LEASE, URL, conn, is_plain, patch_redis_py, works


library = importlib.import_module(LIBRARY)
importlib.import_module(f"{LIBRARY}.asyncio")
with mock.patch(f"{LIBRARY}.lock.Lock.release"), mock.patch(f"{LIBRARY}.lock.Lock.owned", autospec=True):
    patch_redis_py()
client = library.from_url(URL)
earlier = client.lock(KEY, timeout=LONG_LEASE)
for options in ({}, {"autospec": True}):
    with mock.patch(f"{LIBRARY}.lock.Lock.acquire", return_value=False, **options) as mocked:
        assert earlier.acquire() is False and client.lock(KEY).acquire() is False
        assert mocked.call_count == 2 and not conn.exists(KEY)
for name in ("locked", "owned", "reacquire", "release", "__enter__"):
    with mock.patch.object(library.lock.Lock, name, return_value=name):
        assert getattr(earlier, name)() == name
        getattr(earlier, name).assert_called_once()


class Subclass(library.lock.Lock):
    pass


special = client.lock(KEY, timeout=LONG_LEASE, lock_class=Subclass)
with mock.patch.object(type(special), "__enter__", autospec=True, return_value="entered"):
    assert special.__enter__() == "entered"
with mock.patch(f"{LIBRARY}.lock.Lock.do_acquire", return_value=False):
    assert not earlier.acquire(blocking=False)
with mock.patch(f"{LIBRARY}.lock.Lock.do_release") as mocked, earlier:
    assert earlier.fence
assert mocked.called and conn.delete(KEY)
with mock.patch("redismutex.Lock.acquire", return_value=False):
    assert not earlier.acquire()
assert works(earlier) and not is_plain(earlier)


async def main():
    client = library.asyncio.from_url(URL)
    with mock.patch(f"{LIBRARY}.asyncio.lock.Lock.acquire", return_value=False):
        assert await client.lock(KEY).acquire() is False
    async with client.lock(KEY) as lock:
        assert lock.fence
    await client.aclose()


asyncio.run(main())
