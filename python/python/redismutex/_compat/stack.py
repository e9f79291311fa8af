"""What one thread or task holds through one mutex object, innermost last.

Knows what `mutex.key`, `mutex.release_lock()` and `with mutex:` are about. A forked child holds
nothing."""

from __future__ import annotations

import math
import os
import threading
import weakref
from typing import Callable, Generic, Optional, TypeVar

from .. import _core
from .._blocks import enter_block, self_wait_error
from .._keys import Key, as_bytes
from .._runtime.flow import is_inherited, known_flow, this_flow
from ..errors import MutexLockError, MutexUnlockError
from ..guard import Holding

G = TypeVar("G", bound=Holding)


class Hold(Generic[G]):
    """One lock that `acquire_lock` has acquired."""

    __slots__ = (
        "__weakref__",
        "_stack",
        "asked_at",
        "call_has_ended",
        "entered",
        "flow",
        "followed",
        "guard",
        "is_contested",
        "is_kept",
    )

    def __init__(self, guard: G, stack: Stack[G], flow: object) -> None:
        self.guard: G = guard
        self.flow: object = flow
        #: Whether a `with` block protects itself by it.
        self.entered: bool = False
        #: Whether its thread keeps it where nobody else does: there is neither a block for it, nor
        #: was it released.
        self.is_kept: bool = True
        #: Whether another acquisition began after it, successful or not.
        self.followed: bool = False
        #: When the acquisition began, by `_core.now`.
        self.asked_at: int = 0
        #: Whether the thread pool's call that acquired it has ended.
        self.call_has_ended: Callable[[], bool] = lambda: False
        #: Whether an `acquire_lock` of the same mutex has failed since it was granted.
        self.is_contested: bool = False
        # Weakly: a lock that is acquired and forgotten is given back when its thread has ended.
        self._stack: weakref.ref[Stack[G]] = stack.reference

    def enter(self) -> None:
        if self.entered or self.guard._done:
            raise MutexLockError("nothing is locked for this block: write `with mutex.acquire_lock(key):`")
        self.entered = True
        self.is_kept = False
        enter_block(self.guard)
        stack = self._stack()
        if stack is not None:
            stack.leave_to_block(self)

    def forget(self) -> None:
        """It is released, or about to be; by whatever thread."""
        self.is_kept = False
        stack = self._stack()
        if stack is not None:
            stack.remove(self)
            stack.last_release = (self.flow, _core.now()) if self.flow is known_flow() else (None, 0)


class Stack(Generic[G]):
    """What one thread or task holds."""

    __slots__ = ("__weakref__", "_holds", "last_release", "left", "reference")

    def __init__(self) -> None:
        # What was acquired, also what only others know. Kept is what was thrown away before a
        # block entered it: `release_lock()` may follow. A lock that a block has entered is that
        # block's: if an exception ends it before it can release, the lock is given back.
        self._holds: dict[weakref.ref[Hold[G]], Optional[Hold[G]]] = {}
        #: Of the blocks that were entered by `with mutex:`, innermost last.
        self.left: list[Hold[G]] = []
        #: The flow that last released a lock of its own, and when; infinity after a failure.
        self.last_release: tuple[object, float] = (None, 0)
        self.reference: weakref.ref[Stack[G]] = weakref.ref(self)

    def add(self, hold: Hold[G]) -> _core.Unentered:
        """Returns what is to live as long as the object by which the caller knows the lock."""
        reference = weakref.ref(hold)
        self._holds[reference] = None
        return _core.Unentered(hold, reference, self._holds)

    def leave_to_block(self, hold: Hold[G]) -> None:
        reference = weakref.ref(hold)
        if reference in self._holds:
            self._holds[reference] = None

    def remove(self, hold: Hold[G]) -> None:
        self._holds.pop(weakref.ref(hold), None)

    @property
    def holds(self) -> list[Hold[G]]:
        """Innermost last."""
        found = []
        for reference in list(self._holds):
            hold = reference()
            if hold is None:
                self._holds.pop(reference, None)
            else:
                found.append(hold)
        return found

    def innermost(self, flow: object) -> Optional[Hold[G]]:
        """What `flow` acquired last. One that has never acquired anything is taken for the
        continuation of the one that did, where there is no doubt which: each cell of a notebook has
        a context of its own."""
        holds = self.holds
        if flow is None:
            return holds[0] if len(holds) == 1 else None
        return next((hold for hold in reversed(holds) if hold.flow is flow), None)

    def to_release(self, flow: object) -> Hold[G]:
        hold = self.innermost(flow)
        # `try: mutex.acquire_lock(inner) ... finally: mutex.release_lock()` is about the inner
        # lock, also where that was not acquired: the outer one belongs to its block.
        if hold is None or (hold.entered and (flow is None or hold.followed)):
            raise MutexUnlockError(
                "nothing to release: this mutex holds no lock in this thread or task, or only that of an outer "
                "block; anything else is released by what its acquire_lock returned"
            )
        hold.forget()
        return hold

    def begin(self, key: Key, flow: object) -> None:
        """`flow` is about to acquire the lock of `key`."""
        for hold in self.holds:
            if hold.flow is flow:
                hold.followed = True
        self._refuse_second(key, flow)

    def _refuse_second(self, key: Key, flow: object) -> None:
        """A second lock of the same key would wait for the first, which cannot be released
        meanwhile."""
        name = as_bytes(key)
        for hold in self.holds:
            if hold.flow is not flow or as_bytes(hold.guard.key) != name:
                continue
            if hold.guard.is_valid():
                raise self_wait_error(key, waits=False)
            if not hold.entered:
                # It expired unreleased: nothing is left of it to lose, and there is no block to be
                # told so.
                hold.forget()

    def enter(self, flow: object) -> None:
        """For `with mutex:` after `mutex.acquire_lock(key)`, the innermost that has no block
        yet."""
        for hold in reversed(self.holds):
            if hold.flow is flow and not hold.entered:
                hold.enter()
                self.left.append(hold)
                return
        raise MutexLockError("nothing is locked for this block: write `with mutex.acquire_lock(key):`")

    def leave(self) -> Optional[G]:
        """What the innermost `with mutex:` has to release; `None` where that was released by
        hand."""
        if not self.left:
            raise MutexUnlockError(
                "nothing to release: this block was entered in another thread, task or process; "
                "write `with mutex.acquire_lock(key):`, which may be left anywhere"
            )
        hold = self.left.pop()
        if hold.guard._done:
            return None
        hold.forget()
        return hold.guard

    def clear(self) -> list[G]:
        """Forgets everything; returns what there was."""
        guards = [hold.guard for hold in self.holds]
        self._holds.clear()
        self.left.clear()
        return guards


class PerThread(Generic[G]):
    """The stack of each thread, or greenlet."""

    def __init__(self) -> None:
        self._local = threading.local()
        # The holds of all threads, each with the process that acquired it.
        self._holds: dict[weakref.ref[Hold[G]], int] = {}

    def add(self, hold: Hold[G], asked_at: int, call_has_ended: Callable[[], bool]) -> None:
        hold.asked_at, hold.call_has_ended = asked_at, call_has_ended
        # `dict.pop` as the callback: Python code there would swallow a signal handler's exception.
        self._holds[weakref.ref(hold, self._holds.pop)] = os.getpid()

    def note_failure(self) -> None:
        """An `acquire_lock` failed. The `release_lock()` in its `finally` must not release the
        lock of another thread."""
        self.mine().last_release = (this_flow(), math.inf)
        for hold in self._unreleased():
            hold.is_contested = True

    def to_release(self) -> Hold[G]:
        """The innermost lock of the calling flow. If that has none, the only lock of the mutex:
        1.0.0 let one thread acquire and another one release. Its acquirer must have handed it
        over, by ending its pooled call or by passing on its context."""
        stack, flow = self.mine(), known_flow()
        holds = self._unreleased() if stack.innermost(flow) is None else []
        if len(holds) == 1 and not (holds[0].entered or holds[0].is_contested):
            releaser, released_at = stack.last_release
            # A second release by the previous holder must not hit a thread that waited for it.
            is_spent = releaser is flow and released_at >= holds[0].asked_at
            if not is_spent and (holds[0].call_has_ended() or is_inherited(holds[0].flow)):
                holds[0].forget()
                return holds[0]
        return stack.to_release(flow)

    def _unreleased(self) -> list[Hold[G]]:
        holds = [reference() for reference, process in self._holds.copy().items() if process == os.getpid()]
        return [hold for hold in holds if hold is not None and not hold.guard._done]

    def mine(self) -> Stack[G]:
        local = self._local
        # gevent and eventlet may have put another class there since: with the old one all greenlets
        # are one thread.
        if type(local) is not threading.local:
            local = self._local = threading.local()
        try:
            process, stack = local.stack
        except AttributeError:
            process = None
        if process != os.getpid():
            stack = Stack()
            local.stack = (os.getpid(), stack)
        found: Stack[G] = stack
        return found
