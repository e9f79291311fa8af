"""A `Lock` on a quorum carries its fence to the servers that are behind, with or without a guard."""

import pytest

from redismutex import Lock

RECORD = "redismutex:{key}:grant"
#: A last fence in the future has the effect of a fast clock.
AHEAD = 4_000_000_000_000_000


class LockWithoutGuard(Lock):
    """A hook makes a `Lock` send its requests by token."""

    def do_release(self, expected_token):
        super().do_release(expected_token)


@pytest.mark.parametrize("kind", [Lock, LockWithoutGuard])
@pytest.mark.parametrize("ending", ["release", "renewed", "min_hold", "shorten"])
def test_lock_raises_the_last_fence_of_a_slower_server(own_server, kind, ending):
    fast, slow, taken = clients = [own_server().client() for _ in range(3)]
    fast.set(RECORD, f"{AHEAD} 0 ")
    taken.set("key", "rival")
    options = {"min_hold": 30} if ending == "min_hold" else {}
    lock = kind(clients, "key", timeout=None if ending == "renewed" else 600, **options)
    assert lock.acquire()
    # A late vote makes the acquisition try again, and each try draws a fence.
    fence = lock.fence
    # The acquisition may itself have set the lease, and so have raised the record.
    slow.setrange(RECORD, 0, "1")
    if ending == "shorten":
        lock.extend(60, replace_ttl=True)
    else:
        lock.release()
    assert int(slow.get(RECORD).split()[0]) == fence > AHEAD
