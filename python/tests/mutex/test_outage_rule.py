"""The rule of "How long an outage a holder survives" in docs/concepts/leases.md."""

import time

import pytest

from redismutex import RedisMutex

OUTAGE = 4

#: Whether the lock is kept, by `expiry` and `longest_lease`.
KEPT = {(15, 15): True, (60, 15): True, (60, 3): False, (3, 60): False}


@pytest.mark.timed
def test_smaller_of_expiry_and_longest_lease_decides(own_server):
    server = own_server()
    guards = {}
    for db, (expiry, longest_lease) in enumerate(KEPT):
        url = f"redis://127.0.0.1:{server.port}/{db}?longest_lease={longest_lease}"
        guards[expiry, longest_lease] = RedisMutex(url, expiry=expiry, renew=True).acquire("job")
    assert all(guard.is_valid() for guard in guards.values())

    server.signal("SIGSTOP")
    time.sleep(OUTAGE)
    server.signal("SIGCONT")

    assert {case: guard.is_valid() for case, guard in guards.items()} == KEPT
    for case, guard in guards.items():
        if KEPT[case]:
            guard.release()  # This raises unless the server has kept the lock too.
