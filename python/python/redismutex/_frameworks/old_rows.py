"""Makes a SQLAlchemy session read again the rows that it has loaded before a lock."""

from __future__ import annotations

from collections import defaultdict
from typing import Any

from sqlalchemy import inspect, select, tuple_
from sqlalchemy.orm import InstanceState, Mapper, Session, undefer

# The drivers allow 32 767 parameters in a query, or more.
_MOST_PARAMETERS = 30_000

#: The names of the columns that were expired, for each object of each class.
Expired = dict[Mapper[Any], dict[InstanceState[Any], list[str]]]


def expire_old_columns(session: Session) -> Expired:
    """Expires the loaded columns that the program has not changed. It names them, because to expire
    a whole object would cascade to its children, and discard their changes."""
    expired: Expired = defaultdict(dict)
    columns: dict[Mapper[Any], list[str]] = {}
    for instance in session:
        state = inspect(instance)
        if not state.persistent:
            continue
        mapper = state.mapper
        if mapper not in columns:
            columns[mapper] = _reloadable_columns(mapper)
        names = [name for name in columns[mapper] if name in state.dict]
        if names and state.modified:
            unchanged = state.unmodified
            names = [name for name in names if name in unchanged]
        if names:
            session.expire(instance, names)
            expired[mapper][state] = names
    return expired


def reload_columns(session: Session, expired: Expired) -> None:
    """Only for an `AsyncSession`, in which reading an expired attribute fails. Any other reads its
    rows when they are used, because the program may yet choose a schema or take another lock."""
    for mapper, states in expired.items():
        names = {name for names in states.values() for name in names}
        query = select(mapper).options(*(undefer(mapper.attrs[name].class_attribute) for name in sorted(names)))
        key = mapper.primary_key
        identities = [state.identity or () for state in states]
        most = _MOST_PARAMETERS // len(key)
        for first in range(0, len(identities), most):
            some = identities[first : first + most]
            is_among = key[0].in_([one[0] for one in some]) if len(key) == 1 else tuple_(*key).in_(some)
            with session.no_autoflush:
                session.execute(query.where(is_among)).unique().all()


def _reloadable_columns(mapper: Mapper[Any]) -> list[str]:
    """Leaves out the primary key, and a `query_expression`, whose value only its own query has."""
    if mapper.version_id_col is not None:
        # The program may have computed a value from the old row. With the new version, the flush
        # would no longer notice that.
        return []
    key = {mapper.get_property_by_column(column) for column in mapper.primary_key}
    return [
        column.key
        for column in mapper.column_attrs
        if column not in key and "query_expression" not in dict(column.strategy_key)
    ]
