"""The requests of the asyncio mutex."""

from __future__ import annotations

import asyncio
import contextlib
from typing import Optional, TypeVar

from .. import _calls
from .._calls import AsyncTransport, Returning
from .._holding.blocks import enclosing_tokens, is_held_by_generator, is_held_under
from .._keys import Name, mark_key
from .._redis_py import patch_state
from .._settings import Options
from .._settings.server import user_callback
from .._transport import aio_native, event_loop
from .._types import AsyncGrant, NativeSettings
from ..errors import MutexError, _ForkError
from .binding import Binding
from .inner import MutexInner

T = TypeVar("T")

# How long a task waits for the event loop to close an async generator that holds its lock. This
# counts the sleeps and reads no clock, because a blocked loop cannot close the generator.
_GENERATOR_CLOSE_SECONDS = 1.0


class AsyncInner(MutexInner):
    is_async = True
    # Not in the binding, which must not keep a loop alive.
    _in_loop: Optional[tuple[event_loop.LoopConnections, AsyncTransport]] = None

    def _forget_transport(self) -> None:
        self._in_loop = None

    def _check_client(self, client: object, binding: Binding, options: Options) -> None:
        if binding.server is None:
            aio_native.require_async_client(client)

    async def call(self, call: Returning[AsyncGrant, T], settings: Optional[NativeSettings] = None) -> T:
        try:
            try:
                return await self.transport().call(call, settings or self.native_settings())
            except _ForkError:
                self._in_loop = None
                return await self.transport().call(call, settings or self.native_settings())
        except MutexError as error:
            mark_key(error, bool(self.options.prefix))
            raise

    def transport(self) -> AsyncTransport:
        loop = event_loop.current()
        if self.binding.patch_state is not patch_state():
            self.rebind()
        # Read `_in_loop` only once, because an event loop in another thread may replace it.
        binding = self.binding
        last = self._in_loop
        if last is not None and last[0] is loop:
            return last[1]
        transport = None if binding.in_loop is None else binding.in_loop(loop)
        if transport is None:
            transport = made = aio_native.transport_for(
                loop, binding.server, self.client, self.native_settings(), binding.traits
            )
            # The loop has to see each use of a user's callback, to end idle connections.
            if binding.server is not None and binding.snapshot and user_callback(binding.server) is None:
                assert isinstance(made, aio_native.NativeTransport), "a shared binding needs no adapter"
                binding.in_loop = made.weakly()
        self._in_loop = (loop, transport)
        return transport

    async def is_inside_block_of(self, name: Name, awaits_generator: bool = True) -> bool:
        """Whether this task is inside an `async with` block of this lock, from any mutex object.
        With `awaits_generator`, an abandoned async generator first gets time to leave its block."""
        tokens = enclosing_tokens(name)
        if tokens:
            left = _GENERATOR_CLOSE_SECONDS if awaits_generator and is_held_by_generator(name) else 0.0
            backoff = 0.001
            # The acquisition that follows reports any error. A mocked client causes `TypeError`.
            with contextlib.suppress(MutexError, TypeError):
                while is_held_under(await self.call(_calls.Inspect(name)), tokens):
                    if left <= 0:
                        return True
                    await asyncio.sleep(backoff)
                    left -= backoff
                    backoff *= 2
        return False
