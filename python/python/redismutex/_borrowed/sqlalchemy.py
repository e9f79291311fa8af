"""What the package borrows from SQLAlchemy, which has no event directly before a COMMIT."""

from __future__ import annotations

import inspect
import sys
from functools import cache, wraps
from types import CodeType
from typing import Any, Callable, Optional

from sqlalchemy import util
from sqlalchemy.engine import Connection
from sqlalchemy.orm import Load, Session, SessionTransaction

from .base import Borrowed
from .sqlalchemy_core import SQLALCHEMY

_CANNOT = "check the locks before a commit"
_REMEDY = "put mutex.acquire around the transaction"

SESSION = Borrowed(SQLALCHEMY, ["_flushing", "_is_clean"], cannot=_CANNOT, remedy=_REMEDY)
TRANSACTION = Borrowed(SQLALCHEMY, ["_prepare_impl"], cannot=_CANNOT, remedy=_REMEDY)
UTIL = Borrowed(SQLALCHEMY, ["await_only"], cannot="lock in an AsyncSession", remedy=_REMEDY)
LISTENERS = Borrowed(
    SQLALCHEMY, ["for_modify", "parent_listeners"], cannot="keep a lock until the commit", remedy=_REMEDY
)
WATCHED_TRANSACTION = Borrowed(
    SQLALCHEMY, ["_connection_for_bind"], cannot="keep a lock until the commit", remedy=_REMEDY
)
LOADERS = Borrowed(
    SQLALCHEMY, ["_extra_criteria"], cannot="put off reading a relationship again until a Session uses it"
)


def has_filter(option: Load) -> bool:
    """Whether `option` may load only some members of a relationship, as with `and_`."""
    return any(not LOADERS.is_usable(step) or step._extra_criteria for step in option.context)


def can_watch() -> bool:
    # A test may have replaced SQLAlchemy by a stub.
    if not SQLALCHEMY.defines(Session):
        return False
    return LISTENERS.is_usable(Session().dispatch.after_commit) and WATCHED_TRANSACTION.is_usable(
        SessionTransaction
    )


def call_with_connections(callback: Callable[[Session, Connection], None]) -> None:
    """Calls `callback` whenever a session picks the connection for a query or a flush. The event
    `after_begin` comes only at the first of them, which may precede the first lock."""
    pick = SessionTransaction._connection_for_bind

    @wraps(pick)
    def picking(transaction: SessionTransaction, *args: Any, **options: Any) -> Connection:
        connection = pick(transaction, *args, **options)
        callback(transaction.session, connection)
        return connection

    SessionTransaction._connection_for_bind = picking  # type: ignore[method-assign, assignment]


def listen_first(session: Session, **listeners: Callable[..., None]) -> Callable[[], None]:
    """Adds a listener for each named event of `session`, until the result is called. They run
    before all others.

    With `event.listen`, those of the class would come first. Nor can it add one to the class while
    the program runs: a thread that is inside another listener of that event would fail."""
    inherited = []
    for name, listener in listeners.items():
        own = getattr(session.dispatch, name).for_modify(session.dispatch)
        inherited.append((own, own.parent_listeners))
        own.parent_listeners = (listener, *own.parent_listeners)

    def stop() -> None:
        while inherited:
            own, parent_listeners = inherited.pop()
            own.parent_listeners = parent_listeners

    return stop


def call_before_commits(session: Session, callback: Callable[[Session], None]) -> None:
    """Calls `callback` when a commit finds the session clean, which is after all listeners and
    flushes. It does so for savepoints too, until `stop_calling`.

    No event comes at that point. `before_commit` precedes the flushes, which can wait long for a
    row or take locks, and its listeners cannot change while they run. An exception in the
    connection's `commit` event leaves the transaction open, and the pool's next user commits it."""
    SESSION.require(session if SQLALCHEMY.defines(type(session)) else Session())
    commit_code = _commit_code()

    def is_clean() -> bool:
        result = type(session)._is_clean(session)
        # `flush` and `rollback` ask too.
        if result and sys._getframe(1).f_code is commit_code:
            callback(session)
        return result

    vars(session)["_is_clean"] = is_clean


def stop_calling(session: Session) -> None:
    vars(session).pop("_is_clean", None)


def is_flushing(session: Session) -> bool:
    """Only for a session that `call_before_commits` has accepted."""
    return session._flushing


def _commit_code() -> CodeType:
    """The code of the method that runs a commit's listeners and flushes."""
    prepare = getattr(SessionTransaction, "_prepare_impl", None)
    if prepare is None:
        raise TRANSACTION.refusal("_prepare_impl")
    code: CodeType = inspect.unwrap(prepare).__code__
    if not _asks_if_clean(code):
        raise SESSION.refusal("_is_clean")
    return code


class _NoListeners:
    """The `dispatch` of a session whose events the program must not see."""

    def __getattr__(self, event: str) -> Callable[..., None]:
        return lambda *_: None


@cache
def _asks_if_clean(commit_code: CodeType) -> bool:
    """Whether `commit_code` calls `_is_clean`, as tried on an empty session without a database."""
    callers = []

    def is_clean() -> bool:
        callers.append(sys._getframe(1).f_code)
        return True

    session = Session()
    vars(session).update(dispatch=_NoListeners(), _is_clean=is_clean)
    transaction = session.begin()
    if not SQLALCHEMY.defines(type(transaction)):
        # A test has replaced `begin`, which says nothing about the library.
        return True
    transaction._prepare_impl()
    return commit_code in callers


def await_function() -> Callable[[Any], Any]:
    """The function that awaits inside `AsyncSession.run_sync`, and in its listeners."""
    # SQLAlchemy 2.1 has renamed it, and announces that the old name will be deprecated.
    function: Optional[Callable[[Any], Any]] = getattr(util, "await_", None)
    if function is not None:
        return function
    UTIL.require(util)
    return util.await_only
