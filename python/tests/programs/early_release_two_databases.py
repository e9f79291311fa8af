"""Writes to a second database under a lock with `atomic=`."""

from contextlib import nullcontext
from redismutex.django import with_cache_lock

from __main__ import KEY, PATIENT, atomic, cache_lock, client, warns, write


def write_both():
    write(), write("other")


def locked(work, alias):
    return with_cache_lock(keys=[KEY, KEY + "b"], atomic=alias, **PATIENT)(work)


for outer in nullcontext, atomic:
    with warns(0), atomic("other"):
        with outer(), cache_lock(KEY, atomic=True, **PATIENT):
            write_both()
        assert client.exists(":1:" + KEY)
    assert not client.exists(":1:" + KEY)
    with warns(0), atomic("other"), outer():
        locked(locked(write_both, "other"), True)()
    with warns(0), outer():
        locked(write_both, True)()
with warns(0), atomic():
    locked(write_both, "other")()
    assert client.exists(":1:" + KEY)
with warns(0), atomic(), atomic("other"):
    locked(write_both, True)()

from django.test import TestCase

TestCase.setUpClass()
with warns(0), atomic():
    locked(write, True)()
