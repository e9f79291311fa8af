"""The log, `repr` and errors show only the beginning of a long key."""

from __future__ import annotations

import logging

import pytest

from redismutex import Lock, MutexError


@pytest.mark.parametrize("tail", ["x" * 400_000, "é" * 200_000, b"\xff" * 400_000], ids=["ascii", "utf-8", "bytes"])
def test_long_key_is_cut(mutex, conn, key, tail, caplog):
    caplog.set_level(logging.DEBUG, "redismutex")
    name = (key if isinstance(tail, str) else key.encode()) + tail
    texts = []

    def fails(call, *args, **options):
        with pytest.raises(MutexError) as caught:
            call(*args, **options)
        texts.extend([str(caught.value), repr(caught.value)])

    with mutex.acquire(name) as guard:
        texts += [repr(guard), repr(mutex.holder(name))]
        fails(mutex.acquire, name, block_time=0.01)
        fails(guard.__enter__)
    fails(guard.release)
    with mutex.acquire_lock(name) as held:
        texts.append(repr(held))
    with mutex.acquire_all([name]) as several:
        texts.append(repr(several))
    conn.set(name, "another client")
    fails(mutex.acquire, name, blocking=False)
    fails(mutex.acquire, name, block_time=0.01)
    fails(mutex.adopt, name, guard.value)
    conn.delete(name)
    with Lock(conn, name, 60, raise_on_release_error=False):
        conn.delete(name)
    assert guard.key == name
    assert key in texts[0] and f"… ({len(key) + 400_000} bytes)" in texts[0]
    assert [text[:50] + text[-50:] for text in texts + caplog.messages if len(text) > 4000] == []
