"""The mutex of a `Lock`, copied from one that is prepared once for each connection pool.

Programs make a `Lock` for each acquisition, and inspecting a client takes longer than a request.
"""

from __future__ import annotations

import weakref
from collections.abc import Mapping
from functools import lru_cache
from typing import Any, Optional

from .._redis_py import detection, patches, tls_fallback

# The limit for one pool, since a program may pass another `label` each time.
_MAX_TEMPLATES = 64


class Template:
    """The state of a new mutex on the native transport. It refers to neither client nor pool, so
    that both can be collected."""

    def __init__(self, mutex: Any, snapshot: detection.ClientSnapshot) -> None:
        self.snapshot = snapshot
        self.state = {**vars(mutex), "_redis": None, "_server": {**mutex._server, "fallback": None}}
        #: For asyncio, the result of `NativeTransport.weakly`. A blocking copy sets `_ready` in
        #: `state` instead.
        self.transport: Any = None
        # Not one of the copies, whose settings another thread may change.
        unchanged = object.__new__(type(mutex))
        vars(unchanged).update(self.state)
        #: The result of `_native_settings`, which the copies share and must not change. `process`
        #: is part of the key, because the default label names it.
        self.native_settings = lru_cache(maxsize=16, typed=True)(
            lambda process, block_time, expiry, share: unchanged._native_settings(block_time, expiry, share)
        )


# By pool, and then by the class and the arguments of the mutex.
_templates: weakref.WeakKeyDictionary[Any, dict[object, Template]] = weakref.WeakKeyDictionary()


def mutex_for(kind: Any, client: Any, delay: float, renew: bool, settings: Mapping[str, Any]) -> Any:
    """A new mutex of the class `kind` for a `Lock`."""
    # The types count too, because `limit=True` is an error although it equals `limit=1`.
    arguments = (kind, type(client), delay, renew, *settings.items(), *map(type, settings.values()))
    try:
        template: Optional[Template] = _templates[client.connection_pool][arguments]
    except (AttributeError, KeyError, TypeError):
        template = None
    if (
        template is None
        or template.state["_patch_state"] is not patches.state()
        or not template.snapshot.fits(client)
    ):
        if not kind._is_async and detection.is_async_client(client):
            raise TypeError("an asyncio client needs redismutex.aio.Lock, not redismutex.Lock")
        # Taken first, so that it does not hide a change that another thread makes meanwhile.
        snapshot = detection.ClientSnapshot.of(client)
        mutex = kind(client, block_time=None, delay=delay, renew=renew, **settings)
        mutex._is_lock = True
        # Text for `shared` gives a warning, which a copy would not repeat.
        if snapshot is None or not _is_settled(mutex) or not isinstance(settings.get("shared", False), bool):
            return mutex
        template = Template(mutex, snapshot)
        try:
            known = _templates.setdefault(client.connection_pool, {})
            if len(known) >= _MAX_TEMPLATES:
                known.clear()
            known[arguments] = template
        except TypeError:
            # A setting cannot be hashed.
            return mutex
    mutex = object.__new__(kind)
    mutex.__dict__.update(template.state, _redis=client, _template=template)
    return mutex


def _is_settled(mutex: Any) -> bool:
    """Whether `mutex` is native and no longer needs its client, for keys or for a TLS fallback."""
    server = mutex._server
    if server is None or server["names"] is not None or server["proxy"] is not None:
        return False
    client = server["fallback"]
    return client is None or (tls_fallback.is_decided(client) and not tls_fallback.refusal(client))
