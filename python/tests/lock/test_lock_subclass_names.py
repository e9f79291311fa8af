"""A subclass may use any name that is free in redis-py's class, in any way, and the lock works."""

from __future__ import annotations

import pytest

from redismutex import Lock, aio
from support.processes import read_program, run_script
from support.waiting import LIMITS, LONG_LEASE, PATIENCE, done

# Names that a subclass is likely to use. The table adds all that today's classes have.
NAMES = """
fence transport redis valkey raise_on_release_error _mutex _on_pause _renews_in_block _last_block _origin
_unswitched _mutex_class _replaced_module _own_methods _script_owner _local_token _last_hold _guard_place
_guard_home _entering _acquire_steps _enter_block _hold_of_block _release_steps _do_release _forget_local_token
_check_extension _extend_steps _locked_steps _owned_steps _failed_exit _checked_timeout _fits_plain_lock
_lock_of_client _not_owned _not_acquired _watch_transactions _BaseLock__key _BaseLock__token _BaseLock__hold
_Lock__release_by_shortcut _key _token _lock _client
"""

TABLE = LIMITS + f"NAMES = {NAMES.split()}\n" + read_program("subclass_names")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("library", "how"),
    [
        *((library, "patched") for library in ("redis", "redis.asyncio", "valkey", "valkey.asyncio")),
        ("redis", "derived from ours"),
        ("redis.asyncio", "derived from ours"),
    ],
)
def test_subclass_may_use_any_free_name(server, key, library, how):
    ended = run_script(TABLE, server.url, key, library, how, timeout=3 * PATIENCE)
    assert (ended.returncode, ended.stdout) == (0, ""), ended.stderr


@pytest.mark.parametrize("kind", [Lock, aio.Lock])
async def test_deleted_value_gives_the_name_back(server, key, kind):
    lock = kind(server.url, key, LONG_LEASE)
    lock.fence = None
    assert await done(lock.acquire()) and lock.fence is None
    del lock.fence
    assert lock.fence > 0
    await done(lock.release())


@pytest.mark.parametrize("kind", [Lock, aio.Lock])
async def test_subclass_may_add_a_setter_and_a_deleter_to_our_property(server, key, kind):
    calls = []

    class Sets(kind):
        @kind.fence.setter
        def fence(self, value):
            calls.append(value)

    class Deletes(kind):
        @kind.fence.deleter
        def fence(self):
            calls.append("deleted")

    del Deletes(server.url, key, LONG_LEASE).fence
    lock = Sets(server.url, key, LONG_LEASE)
    lock.fence = None
    assert calls == ["deleted", None]
    assert await done(lock.acquire()) and lock.fence > 0
    await done(lock.release())


FILTERS = LIMITS + read_program("subclass_filters")


def test_subclass_may_filter_dunder_names(server, key):
    ended = run_script(FILTERS, server.url, key)
    assert ended.returncode == 0, ended.stderr
