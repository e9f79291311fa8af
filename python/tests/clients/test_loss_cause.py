"""A loss names the server if that is what stalled."""

import time

import pytest

from redismutex import LockLost, RedisMutex
from support.waiting import PATIENCE

EXPIRY = 6


@pytest.mark.timed
@pytest.mark.parametrize("keys", [["one"], ["one", "two", "three"]])
def test_frozen_server_is_not_blamed_on_the_process(own_server, keys):
    server = own_server()
    client = server.client(socket_timeout=PATIENCE)
    mutex = RedisMutex(client, transport="client", renew=True, expiry=EXPIRY)
    holding = mutex.acquire(keys[0]) if len(keys) == 1 else mutex.acquire_all(keys)
    with pytest.raises(LockLost, match="the server did not answer"), holding:
        server.signal("SIGSTOP")
        time.sleep(EXPIRY + 1)
        server.signal("SIGCONT")
