"""Notices that a SQLAlchemy transaction chooses its schema after a lock has read rows again.

An object from an earlier transaction was then read from the default schema, where another tenant
may have a row with the same primary key. The program may have used those values already, so a
difference is an error.
"""

from __future__ import annotations

import re
import weakref
from collections import defaultdict
from collections.abc import Mapping
from enum import Enum, auto
from typing import Any, Optional

from sqlalchemy import event, inspect, select
from sqlalchemy.engine import Connection
from sqlalchemy.orm import InstanceState, Session

from ..errors import MutexConfigError
from . import old_rows

# The start of a statement, after any comments.
_START = r"(?:^|;)(?:\s|/\*[^*]*\*/|--[^\n]*\n)*"
# A role counts, because PostgreSQL's default `search_path` begins with the schema of that name.
_SETTING = r'(?:LOCAL\s+|SESSION\s+)*"?(?:search_path|(?:CURRENT_)?SCHEMA|ROLE|AUTHORIZATION)\b'
_SETS_SCHEMA = re.compile(rf"{_START}(?:USE\s|(?:ALTER\s+SESSION\s+|RE)?SET\s+{_SETTING})", re.IGNORECASE)
_SETS_CONFIG = re.compile(r"\bset_config\s*\(", re.IGNORECASE)
_CONFIG_OF_SCHEMA = re.compile(r"'(?:search_path|role)'", re.IGNORECASE)


class _Phase(Enum):
    #: No statement has chosen a schema.
    OPEN = auto()
    #: The last statement has, and the next may complete that choice.
    CHOOSING = auto()
    #: The statements are the watch's own.
    CHECKING = auto()
    #: The schema is chosen. A later change of it does not concern the objects that were read.
    SETTLED = auto()


class SchemaWatch:
    """Watches one transaction. It refers to the session only weakly, so that the garbage collector
    can free the locks of an abandoned one."""

    def __init__(self, session: Session, takes_connection: bool) -> None:
        """`takes_connection`: the lock makes the transaction's first query, so that all objects are
        from earlier ones. Otherwise some may belong to the present schema."""
        self._session = weakref.ref(session)
        self._takes_connection = takes_connection
        self._phase = _Phase.OPEN
        self._connections: list[Connection] = []
        self._expired: old_rows.Expired = {}
        # The columns to which a reading has given another value, with that value.
        self._altered: dict[InstanceState[Any], dict[str, Any]] = defaultdict(dict)

    def listen(self, connection: Connection) -> None:
        self._connections.append(connection)
        event.listen(connection, "after_cursor_execute", self._after_statement)
        event.listen(connection, "set_connection_execution_options", self._before_options)

    def note_reading(self, session: Session, expired: old_rows.Expired) -> None:
        """Takes the attributes that were just read again."""
        if self._phase is not _Phase.OPEN:
            return
        for state, former in expired.items():
            self._expired.setdefault(state, {}).update(former)
            for name, value in former.items():
                is_read = name in state.dict and name not in state.mapper.relationships
                if is_read and not _is_equal(state.dict[name], value):
                    self._altered[state][name] = state.dict[name]
        if self._takes_connection:
            vars(session)["connection"] = self._connection
            # The reading may have brought new members of collections.
            for instance in session:
                self._expired.setdefault(inspect(instance), {})

    def end(self, session: Session) -> None:
        if vars(session).get("connection") == self._connection:
            del vars(session)["connection"]
        for connection in self._connections:
            event.remove(connection, "after_cursor_execute", self._after_statement)
            event.remove(connection, "set_connection_execution_options", self._before_options)

    def _connection(
        self, bind_arguments: Optional[dict[str, Any]] = None, execution_options: Optional[Mapping[str, Any]] = None
    ) -> Connection:
        """Replaces `Session.connection`, which ignores the options of a connection that it has."""
        session = self._session()
        assert session is not None, "it is the session's method"
        if execution_options:
            arguments = bind_arguments or {}
            bind = arguments.get("bind") or session.get_bind(**arguments)
            if any(one.engine is bind.engine for one in self._connections):
                raise MutexConfigError(
                    "could not set execution_options, because the lock has taken the session's connection to read "
                    "its objects again; hint: call session.connection before transaction_lock"
                )
        return type(session).connection(session, bind_arguments, execution_options)

    def _after_statement(
        self, connection: Connection, _: object, statement: str, parameters: object, *__: object
    ) -> None:
        if self._phase in (_Phase.CHECKING, _Phase.SETTLED):
            return
        if _chooses_schema(statement, parameters):
            self._check(connection)
        elif self._phase is _Phase.CHOOSING:
            self._phase = _Phase.SETTLED

    def _before_options(self, connection: Connection, options: Mapping[str, Any]) -> None:
        if self._phase not in (_Phase.CHECKING, _Phase.SETTLED) and "schema_translate_map" in options:
            # The option applies only after this event, and the check needs it now.
            self._phase = _Phase.CHECKING
            connection.execution_options(schema_translate_map=options["schema_translate_map"])
            self._check(connection)

    def _check(self, connection: Connection) -> None:
        session = self._session()
        self._phase = _Phase.CHECKING
        try:
            if session is not None and self._expired:
                self._refuse_other_rows(session, connection)
                if self._takes_connection:
                    self._read_again(session)
        finally:
            self._phase = _Phase.CHOOSING

    def _refuse_other_rows(self, session: Session, connection: Connection) -> None:
        groups = defaultdict(list)
        for state, columns in self._altered.items():
            if state.persistent and session.get_bind(state.mapper).engine is connection.engine:
                groups[state.mapper, tuple(columns)].append(state)
        for (mapper, names), states in groups.items():
            key = mapper.primary_key
            query = select(*key, *(mapper.attrs[name].class_attribute for name in names))
            rows = {
                row[: len(key)]: row[len(key) :]
                for is_among in old_rows.row_filters(mapper, states)
                for row in connection.execute(query.where(is_among))
            }
            for state in states:
                row = rows.get(state.identity or ())
                if row is None or not all(self._explains(state, *column) for column in zip(names, row)):
                    raise MutexConfigError(
                        f"the lock has read {mapper.class_.__name__} again before the schema was chosen, and got "
                        "another schema's row, so roll back; hint: choose the schema before transaction_lock"
                    )

    def _explains(self, state: InstanceState[Any], name: str, stored: object) -> bool:
        """Whether `stored` is what the lock has read, or what the program has flushed since."""
        if _is_equal(stored, self._altered[state][name]):
            return True
        return name in state.unmodified and (name not in state.dict or _is_equal(stored, state.dict[name]))

    def _read_again(self, session: Session) -> None:
        """Also reads the rows that the default schema lacks."""
        instances = [instance for instance in session if inspect(instance) in self._expired]
        for state, former in old_rows.expire(session, instances).items():
            self._expired[state].update(former)
        old_rows.reload(session, self._expired)


def _chooses_schema(statement: str, parameters: object) -> bool:
    if _SETS_CONFIG.search(statement) and _CONFIG_OF_SCHEMA.search(f"{statement} {parameters!r}"):
        return True
    return bool(_SETS_SCHEMA.search(statement))


def _is_equal(first: object, second: object) -> bool:
    # The comparison of arrays gives an array.
    return (first == second) is True
