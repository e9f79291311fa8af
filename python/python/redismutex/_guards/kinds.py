"""For code that takes a guard of any kind: the types, and the way to each guard's inner object.

Nothing here asks for the class, because a program may have a proxy or a `Mock` for the guard.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Union, cast

if TYPE_CHECKING:
    from typing_extensions import TypeAlias

    from .._holding.guard_inner import GuardInner
    from .._holding.multi_guard_inner import MultiGuardInner
    from .._types import AnyGrant, BaseGrant
    from . import aio_guard, aio_several_keys
    from .guard import Guard
    from .several_keys import MultiGuard, MultiHolding

    #: The guard of one key, blocking or asyncio. Code that sends no request needs only `Holding`.
    SingleGuard: TypeAlias = Union[Guard, aio_guard.Guard]
    #: The blocking guard of one key or of several.
    BlockingGuard: TypeAlias = Union[Guard, MultiGuard]
    #: The asyncio guard of one key or of several.
    AsyncioGuard: TypeAlias = Union[aio_guard.Guard, aio_several_keys.MultiGuard]
    #: A guard of one key or of several, blocking or asyncio.
    AnyGuard: TypeAlias = Union[BlockingGuard, AsyncioGuard]


def single_guards(guard: AnyGuard) -> list[SingleGuard]:
    """The guard of each key of `guard`."""
    # A transaction asks many times, and `hasattr` costs less than a caught exception.
    if hasattr(guard, "_guards"):
        return cast("MultiHolding[SingleGuard]", guard)._guards
    return [cast("SingleGuard", guard)]


def inner_of(guard: AnyGuard) -> Union[GuardInner[AnyGrant], MultiGuardInner[BaseGrant]]:
    return guard._guard_inner


def inner_of_each(guard: AnyGuard) -> list[GuardInner[AnyGrant]]:
    """The inner object of each key of `guard`."""
    return [each._guard_inner for each in single_guards(guard)]
