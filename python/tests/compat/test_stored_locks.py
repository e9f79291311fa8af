"""Locks that a release has pickled load with their settings. The data is stored, so never write it anew."""

import base64
import pickle

import pytest

from redismutex import Lock, MutexPausedError, RedisMutex, aio

# Pickled by 2.11.0:
# Lock("redis://stored.invalid", "report", 3600, blocking=False, renew=True, prefix="app:",
#      label="stored")
RENEWED = """
gASVywMAAAAAAACMD3JlZGlzbXV0ZXgubG9ja5SMBExvY2uUk5QpgZSMCGJ1aWx0aW5zlIwEZGljdJSTlH2UKIwEbmFtZZSMBnJlcG9ydJSMB3Rp
bWVvdXSUTRAOjAVzbGVlcJRHP7mZmZmZmZqMCGJsb2NraW5nlImMEGJsb2NraW5nX3RpbWVvdXSUTowMdGhyZWFkX2xvY2FslIiMFnJhaXNlX29u
X3JlbGVhc2VfZXJyb3KUiIwUX3JlZGlzbXV0ZXhfb25fcGF1c2WUjAxyZXR1cm5fZmFsc2WUjBJfcmVkaXNtdXRleF9yZW5ld3OUiIwFbG9jYWyU
jAhvcGVyYXRvcpSMDG1ldGhvZGNhbGxlcpSTlGgThZRSlIwJaW1wb3J0bGlilIwNaW1wb3J0X21vZHVsZZSTlIwJdGhyZWFkaW5nlIWUUpSFlFKU
Tn2UjAV0b2tlbpROc4aUYowRX3JlZGlzbXV0ZXhfbXV0ZXiUjBByZWRpc211dGV4Lm11dGV4lIwKUmVkaXNNdXRleJSTlCmBlH2UKIwIX2xhc3Rf
aWSUTowGX3JlZGlzlIwWcmVkaXM6Ly9zdG9yZWQuaW52YWxpZJSMCV9ibG9ja2luZ5SIjAtfYmxvY2tfdGltZZROjAZfZGVsYXmURz+5mZmZmZma
jAdfZXhwaXJ5lIwUcmVkaXNtdXRleC5fc2V0dGluZ3OUjAhVbnNldEludJSTlEsHhZSBlIwGX3JlbmV3lImMCV9tYXhfaG9sZJROjAdfcHJlZml4
lIwEYXBwOpSMBl9sYWJlbJSMBnN0b3JlZJSMCF9vbl9sb3N0lIwFcmFpc2WUjAdfd2FudGVklIwEYXV0b5SMCV9mYWlsb3ZlcpR9lCiMDWxvbmdl
c3RfbGVhc2WUTowOZ3JhbnRzX2F0X29uY2WUTowPYWNrbm93bGVkZ2VkX2J5lE6MC3NraXBzX3BhdXNllE6MD2ZlbmNlX3JldGVudGlvbpROjA1y
ZXBseV90aW1lb3V0lE51jAZfc2hhcmWUjBFyZWRpc211dGV4Ll90eXBlc5SMDFNoYXJlT3B0aW9uc5STlE5LAYmHlIGUjApfcmVlbnRyYW50lImM
EV93YWl0X2Zvcl9yZWxlYXNllIiMCV9taW5faG9sZJRHAAAAAAAAAACMD19vbl91bmF2YWlsYWJsZZRoPYwIX2lzX2xvY2uUiIwLX2ZhbGxzX2Jh
Y2uUiXVijAZfbXV0ZXiUaCiMCV9vbl9wYXVzZZRoEYwQX3JlbmV3c19pbl9ibG9ja5SIdYWUUpRiLg==
"""
# Pickled by 2.11.0:
# aio.Lock("redis://stored.invalid", "report", 60, blocking=False, on_pause="raise",
#          after_restart="always_pause", longest_lease=600)
ALWAYS_PAUSING = """
gASV+gMAAAAAAACMDnJlZGlzbXV0ZXguYWlvlIwETG9ja5STlCmBlIwIYnVpbHRpbnOUjARkaWN0lJOUfZQojARuYW1llIwGcmVwb3J0lIwHdGlt
ZW91dJRLPIwFc2xlZXCURz+5mZmZmZmajAhibG9ja2luZ5SJjBBibG9ja2luZ190aW1lb3V0lE6MDHRocmVhZF9sb2NhbJSIjBZyYWlzZV9vbl9y
ZWxlYXNlX2Vycm9ylIiMFF9yZWRpc211dGV4X29uX3BhdXNllIwFcmFpc2WUjBJfcmVkaXNtdXRleF9yZW5ld3OUiYwFbG9jYWyUjAhvcGVyYXRv
cpSMDG1ldGhvZGNhbGxlcpSTlGgThZRSlIwJaW1wb3J0bGlilIwNaW1wb3J0X21vZHVsZZSTlIwJdGhyZWFkaW5nlIWUUpSFlFKUTn2UjAV0b2tl
bpROc4aUYowRX3JlZGlzbXV0ZXhfbXV0ZXiUaACMClJlZGlzTXV0ZXiUk5QpgZR9lCiMCF9sYXN0X2lklE6MBl9yZWRpc5SMFnJlZGlzOi8vc3Rv
cmVkLmludmFsaWSUjAlfYmxvY2tpbmeUiIwLX2Jsb2NrX3RpbWWUTowGX2RlbGF5lEc/uZmZmZmZmowHX2V4cGlyeZSMFHJlZGlzbXV0ZXguX3Nl
dHRpbmdzlIwIVW5zZXRJbnSUk5RLB4WUgZSMBl9yZW5ld5SJjAlfbWF4X2hvbGSUTowHX3ByZWZpeJSMAJSMBl9sYWJlbJRoOIwIX29uX2xvc3SU
aBGMB193YW50ZWSUjARhdXRvlIwJX2ZhaWxvdmVylIwfcmVkaXNtdXRleC5fc2V0dGluZ3MuY29ubmVjdGlvbpSMCGZhaWxvdmVylJOUTowMYWx3
YXlzX3BhdXNllIaUUpQojA1sb25nZXN0X2xlYXNllEdAgsAAAAAAAIwOZ3JhbnRzX2F0X29uY2WUiYwNYWx3YXlzX3BhdXNlc5SIjA9hY2tub3ds
ZWRnZWRfYnmUTowLc2tpcHNfcGF1c2WUTowPZmVuY2VfcmV0ZW50aW9ulE6MDXJlcGx5X3RpbWVvdXSUTnWMBl9zaGFyZZSMEXJlZGlzbXV0ZXgu
X3R5cGVzlIwMU2hhcmVPcHRpb25zlJOUTksBiYeUgZSMCl9yZWVudHJhbnSUiYwRX3dhaXRfZm9yX3JlbGVhc2WUiIwJX21pbl9ob2xklEcAAAAA
AAAAAIwPX29uX3VuYXZhaWxhYmxllGgRjAhfaXNfbG9ja5SIjAtfZmFsbHNfYmFja5SJdWKMBl9tdXRleJRoJ4wJX29uX3BhdXNllGgRjBBfcmVu
ZXdzX2luX2Jsb2NrlIl1hZRSlGIu
"""
# Pickled by 3.0.0:
# aio.Lock("redis://stored.invalid", "report", 60, blocking=False, after_restart="always_pause",
#          longest_lease=600)
ALWAYS_PAUSING_BY_NAME = """
gASVqwMAAAAAAACMDnJlZGlzbXV0ZXguYWlvlIwETG9ja5STlCmBlIwIYnVpbHRpbnOUjARkaWN0lJOUfZQojARuYW1llIwGcmVwb3J0lIwHdGlt
ZW91dJRLPIwFc2xlZXCURz+5mZmZmZmajAhibG9ja2luZ5SJjBBibG9ja2luZ190aW1lb3V0lE6MDHRocmVhZF9sb2NhbJSIjBZyYWlzZV9vbl9y
ZWxlYXNlX2Vycm9ylIiMFF9yZWRpc211dGV4X29uX3BhdXNllIwFcmFpc2WUjBJfcmVkaXNtdXRleF9yZW5ld3OUiYwFbG9jYWyUjAhvcGVyYXRv
cpSMDG1ldGhvZGNhbGxlcpSTlGgThZRSlIwJaW1wb3J0bGlilIwNaW1wb3J0X21vZHVsZZSTlIwJdGhyZWFkaW5nlIWUUpSFlFKUTn2UjAV0b2tl
bpROc4aUYowRX3JlZGlzbXV0ZXhfbXV0ZXiUaACMClJlZGlzTXV0ZXiUk5QpgZR9lCiMCF9sYXN0X2lklE6MBl9yZWRpc5SMFnJlZGlzOi8vc3Rv
cmVkLmludmFsaWSUjAlfYmxvY2tpbmeUiIwLX2Jsb2NrX3RpbWWUTowGX2RlbGF5lEc/uZmZmZmZmowHX2V4cGlyeZSMFHJlZGlzbXV0ZXguX3Nl
dHRpbmdzlIwIVW5zZXRJbnSUk5RLB4WUgZSMBl9yZW5ld5SJjAlfbWF4X2hvbGSUTowHX3ByZWZpeJSMAJSMBl9sYWJlbJRoOIwIX29uX2xvc3SU
aBGMB193YW50ZWSUjARhdXRvlIwJX2ZhaWxvdmVylH2UKIwNbG9uZ2VzdF9sZWFzZZRHQILAAAAAAACMDWFmdGVyX3Jlc3RhcnSUjAxhbHdheXNf
cGF1c2WUjA9hY2tub3dsZWRnZWRfYnmUTowLc2tpcHNfcGF1c2WUTowPZmVuY2VfcmV0ZW50aW9ulE6MDXJlcGx5X3RpbWVvdXSUTowOZ3JhbnRz
X2F0X29uY2WUiYwNYWx3YXlzX3BhdXNlc5SIdYwGX3NoYXJllIwRcmVkaXNtdXRleC5fdHlwZXOUjAxTaGFyZU9wdGlvbnOUk5ROSwGJh5SBlIwK
X3JlZW50cmFudJSJjBFfd2FpdF9mb3JfcmVsZWFzZZSIjAlfbWluX2hvbGSURwAAAAAAAAAAjA9fb25fdW5hdmFpbGFibGWUaBGMCF9pc19sb2Nr
lIiMC19mYWxsc19iYWNrlIl1YnWFlFKUYi4=
"""


def load(stored, server):
    lock = pickle.loads(base64.b64decode(stored))
    assert lock.redis == "redis://stored.invalid"
    lock.redis = server.url
    return lock


def test_stored_lock_excludes_with_its_settings(quiet_server, quiet_conn):
    lock = load(RENEWED, quiet_server)
    assert type(lock) is Lock and lock.timeout == 3600
    with lock:
        assert lock.owned() and lock.fence
        assert RedisMutex(quiet_server.url).holder("app:report").label == "stored"
        assert 0 < quiet_conn.ttl("app:report") <= 30, "the block has a short lease, which is renewed"
        assert not load(RENEWED, quiet_server).acquire()
    assert not quiet_conn.exists("app:report")


@pytest.mark.parametrize("stored", [ALWAYS_PAUSING, ALWAYS_PAUSING_BY_NAME], ids=["2.11.0", "3.0.0"])
async def test_stored_lock_still_pauses_at_a_young_server(own_server, stored):
    lock = load(stored, own_server(young=True))
    assert type(lock) is aio.Lock
    with pytest.raises(MutexPausedError) as paused:
        await lock.acquire()
    assert paused.value.retry_after > 300


@pytest.mark.parametrize(
    ("flags", "after_restart"),
    [
        ({"always_pauses": True, "grants_at_once": False}, "always_pause"),
        ({"grants_at_once": True}, "grant_at_once"),
        ({"grants_at_once": False}, "pause"),
        ({"grants_at_once": None}, None),
    ],
)
def test_stored_flags_are_read_as_after_restart(flags, after_restart):
    state = RedisMutex("redis://stored.invalid").__getstate__()
    loaded = RedisMutex.__new__(RedisMutex)
    loaded.__setstate__({**state, "_failover": flags})
    assert loaded._mutex_inner.options.failover["after_restart"] == after_restart


@pytest.mark.parametrize("after_restart", ["always_pause", "grant_at_once", "pause", "local", None])
def test_pickle_has_after_restart_as_the_last_release_reads_it(after_restart):
    mutex = RedisMutex("redis://stored.invalid", after_restart=after_restart)
    assert mutex.__getstate__()["_failover"]["after_restart"] == after_restart


@pytest.mark.parametrize("after_restart", ["always_pause", "grant_at_once", "pause", "local", None])
def test_pickle_keeps_after_restart(after_restart):
    copy = pickle.loads(pickle.dumps(RedisMutex("redis://stored.invalid", after_restart=after_restart)))
    assert copy._mutex_inner.options.failover["after_restart"] == after_restart


@pytest.mark.parametrize("name", ["_blank", "_Lock", "_AsyncLock", "_Mutex", "_AsyncMutex"])
def test_name_in_the_pickle_of_a_switched_lock_is_found(name):
    found = pickle.loads(f"credismutex._patch\n{name}\n.".encode())
    assert (found.__module__, found.__name__) == ("redismutex._patch", name)
