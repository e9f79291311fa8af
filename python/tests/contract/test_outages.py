"""Each interface meets a dead and a frozen server on each set-up, in a client's first call and in
later ones. The interface decides the outcome, and TLS plays no part."""

import contextlib
import signal
import threading
import time
import uuid
from functools import partial

import pytest

from contract.interfaces import FAILS, RUNS, WAITS, Busy
from contract.setups import SETUPS, refusal
from contract.table import check_all, interfaces, reach
from redismutex import MutexError, MutexUnavailableError
from support.host import unix_only
from support.marks import slow_except
from support.waiting import PATIENCE

pytestmark = [unix_only, pytest.mark.timed]

SOCKET_TIMEOUT = 1
#: The block time of a call that is expected to use it up. It outlasts several timeouts.
WAIT = 6
#: If each of these optional calls asked a frozen server, they would take longer than PATIENCE.
OPTIONAL_CALLS = 50
#: A proxy accepts the connection although its server is away. `once` waits only for a connection,
#: and `wait` only after it has had one.
BEHIND_A_PROXY = {"redismutex once": FAILS, "redismutex wait": WAITS}


async def nothing(held):
    pass


async def never(held):
    pytest.fail("it has no lock, and must not run")


async def waits(hold):
    began = time.monotonic()
    # A leader waits until it is stopped.
    with pytest.raises((MutexUnavailableError, Busy)):
        await hold(WAIT, never)
    assert WAIT - 0.2 < time.monotonic() - began < PATIENCE


async def fails(hold):
    for _ in range(2):
        began = time.monotonic()
        with pytest.raises(MutexUnavailableError):
            await hold(PATIENCE, never)
        assert time.monotonic() - began < PATIENCE


async def runs(hold):
    began, calls = time.monotonic(), []

    async def work(held):
        calls.append(held)

    for _ in range(OPTIONAL_CALLS):
        await hold(PATIENCE, work)
        assert time.monotonic() - began < PATIENCE
    assert len(calls) == OPTIONAL_CALLS


async def lock_once(interface, caller):
    """On a busy machine, SOCKET_TIMEOUT can end a call to a healthy server."""
    until = time.monotonic() + PATIENCE
    while time.monotonic() < until:
        with contextlib.suppress(MutexError):
            return await interface.hold(caller, f"app:{uuid.uuid4()}", PATIENCE, nothing)
    pytest.fail("it got no lock before the outage")


# Apart, because the many optional calls would compete for the GIL with all the waiting threads.
@pytest.mark.parametrize("is_optional", [False, True], ids=["required", "optional"])
@pytest.mark.parametrize("outage", ["SIGKILL", "SIGSTOP"])
@pytest.mark.parametrize("name", slow_except(SETUPS, "one server"))
def test_outcome_of_an_outage_is_that_of_the_interface(name, outage, is_optional, own_server, own_servers, request):
    setup = SETUPS[name](own_server, request, SOCKET_TIMEOUT)
    exceptions = BEHIND_A_PROXY if name == "twemproxy" else {}

    def begin_outage():
        for server in own_servers.values():
            server.signal(outage)
        if setup.encrypted:
            setup.encrypted.signal(getattr(signal, outage))

    async def check(row, interface, way, api, call):
        async with contextlib.AsyncExitStack() as stack:
            try:
                with few_at_a_time:
                    caller = await stack.enter_async_context(reach(setup, way, api))
                    caller = caller._replace(kept=[])
                    if call == "later":
                        if way in ("url", "client"):
                            # Equal settings would share a connection with the first calls.
                            caller = caller.with_settings(reply_timeout=SOCKET_TIMEOUT + 0.1)
                        await lock_once(interface, caller)
            finally:
                ready.wait()
            expected = {WAITS: waits, FAILS: fails, RUNS: runs}[exceptions.get(row, interface.in_outage)]
            await expected(partial(interface.hold, caller, f"app:{uuid.uuid4()}"))

    cells = [
        (f"{row}, {call} call", api, check(row, interface, way, api, call))
        for row, interface, way, api in interfaces(setup.ways)
        if not refusal(name, interface) and (interface.in_outage == RUNS) == is_optional
        # Each command is a new client.
        for call in (["first", "later"] if api else ["first"])
    ]
    few_at_a_time = threading.Semaphore(4)
    ready = threading.Barrier(len(cells), begin_outage)
    check_all(cells, threads=len(cells))
