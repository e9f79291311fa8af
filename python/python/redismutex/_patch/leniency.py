"""Drops those settings of `patch_redis_py` that the client of a lock cannot honour."""

from __future__ import annotations

from dataclasses import replace
from functools import lru_cache
from typing import Any, Optional

from .. import _core, _log
from .._mutex.aio_inner import AsyncInner
from .._mutex.binding import Binding
from .._mutex.blocking_inner import BlockingInner
from .._mutex.inner import MutexInner
from .._settings import NO_FAILOVER, Options, UnsetInt, obeyed_through_client, seconds
from .._settings.server import server_at
from ..errors import MutexConfigError

_FAILS_OVER = ("+sentinel", "+cluster")


class _LenientInner(MutexInner):
    """Drops the settings that its client cannot honour. This is no task of the lock's constructor,
    because a mutex binds again if eventlet patches the sockets later."""

    def bind(self, given_client: object, options: Options, known: Optional[Binding] = None) -> None:
        options = _falling_back(options)
        refusals: list[str] = []
        try:
            super().bind(given_client, options, known)
        except MutexConfigError as error:
            super().bind(given_client, _for_client_transport(options))
            # The client transport obeys these two, apart from the default's failover pause.
            failover = {**options.failover, "skips_failover_pause": None}
            if failover["after_restart"] != "always_pause":
                failover["after_restart"] = None
            if failover != NO_FAILOVER or options.wanted == "native":
                refusals = [str(error)]
        else:
            if options.failover != NO_FAILOVER and (server := self.binding.server) is not None:
                accepted, refusals = _for_topology(options, server["url"].partition(":")[0].endswith(_FAILS_OVER))
                if accepted is not options:
                    super().bind(given_client, accepted)
        for refusal in refusals:
            _log.once(_log.logger, f"patch_redis_py ignores a setting for one of the clients: {refusal}")


class LenientBlockingInner(_LenientInner, BlockingInner):
    pass


class LenientAsyncInner(_LenientInner, AsyncInner):
    pass


# These functions are cached, because the caches of a lock compare `Options` by identity.
@lru_cache(maxsize=256)
def _falling_back(options: Options) -> Options:
    return options if options.falls_back else replace(options, falls_back=True)


@lru_cache(maxsize=256)
def _for_client_transport(options: Options) -> Options:
    return replace(options, failover=obeyed_through_client(options.failover), wanted="client")


@lru_cache(maxsize=256)
def _for_topology(options: Options, fails_over: bool) -> tuple[Options, list[str]]:
    """`options` without the settings that such servers refuse, and the reasons."""
    if refusal_of(options, fails_over) is None:
        return options, []
    accepted = replace(options, failover=NO_FAILOVER)
    refusals = []
    for name, value in options.failover.items():
        failover: Any = {**accepted.failover, name: value}
        if refusal := refusal_of(candidate := replace(accepted, failover=failover), fails_over):
            # `after_failover` skips the pause after a restart too, so the lock misses nothing.
            if name != "after_restart" or not options.failover["skips_failover_pause"]:
                refusals.append(refusal)
        else:
            accepted = candidate
    return accepted, refusals


def refusal_of(options: Options, fails_over: bool) -> Optional[str]:
    """Why the core refuses these settings. Its mutex checks them at once, and never connects."""
    if options.failover != NO_FAILOVER:
        server = server_at(f"redis{'+cluster' if fails_over else ''}://unused.invalid")
        expiry = None if isinstance(options.expiry, UnsetInt) else seconds("expiry", options.expiry)
        try:
            _core.Mutex({**server, "failover": options.failover}, expiry)
        except MutexConfigError as error:
            return str(error)
    return None
