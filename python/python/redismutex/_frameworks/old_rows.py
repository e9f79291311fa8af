"""Makes a SQLAlchemy session read again the rows that it has loaded before a lock."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from functools import cache
from itertools import chain, compress
from operator import not_
from typing import Any

from sqlalchemy import ColumnElement, inspect, orm, select, tuple_
from sqlalchemy.orm import InstanceState, Load, LoaderCriteriaOption, Mapper, Session, selectinload, undefer

from .._borrowed import sqlalchemy as sqlalchemy_internals

# The drivers allow 32 767 parameters in a query, or more.
_MOST_PARAMETERS = 30_000
# The values of `lazy=` with which a relationship is a query, and holds no rows.
_LAZY_QUERY = ("dynamic", "write_only")
# Those with which it looks empty unless a query loads it, and those with which it raises then.
_LAZY_EMPTY = ("noload", None)
_LAZY_RAISE = ("raise", "raise_on_sql")

#: The former values of the attributes that were expired, for each object. They keep the members of
#: its collections in the session.
Expired = dict[InstanceState[Any], dict[str, Any]]


def expire(session: Session, instances: Collection[Any]) -> Expired:
    """Expires the loaded columns and relationships that the program has not changed. It names them,
    because to expire a whole object would cascade to its children, and discard their changes."""
    expired: Expired = {}
    reloadable = cache(_reloadable)
    mappers: Iterator[Mapper[Any]] = map(inspect, set(map(type, instances)))
    for instance in _with_any_loaded(instances, set(chain.from_iterable(map(reloadable, mappers)))):
        state = inspect(instance)
        if not state.persistent:
            continue
        names = [name for name in reloadable(state.mapper) if name in state.dict]
        if names and state.modified:
            unchanged = state.unmodified
            names = [name for name in names if name in unchanged]
        if names:
            expired[state] = {name: state.dict[name] for name in names if not _is_placeholder(state, name)}
            session.expire(instance, names)
    return expired


def _with_any_loaded(instances: Collection[Any], names: set[str]) -> Iterator[Any]:
    """No event covers every way in which an attribute is loaded, so each lock has to look at all
    objects. The last lock has expired most of them, and those cost no step in Python."""
    has_none = map(names.isdisjoint, map(orm.attributes.instance_dict, instances))
    return compress(instances, map(not_, has_none))


def can_load_lazily(expired: Expired) -> bool:
    """Whether a `Session` reads all of `expired` as it was loaded, when the program uses it."""
    for state, names in expired.items():
        relationships = state.mapper.relationships
        for name in filter(relationships.__contains__, names):
            if relationships[name].lazy in _LAZY_EMPTY + _LAZY_RAISE:
                return False
            if any(map(sqlalchemy_internals.has_filter, _relationship_options(state))):
                return False
    return True


def reload(session: Session, expired: Expired) -> None:
    """Reads the attributes in `expired` now."""
    # The options of an object's own query come first. They have the filters of its collections, and
    # the relationships that a new member of a collection needs.
    by_options = defaultdict(list)
    for state, names in expired.items():
        if any(name in state.mapper.relationships for name in names) and (options := _own_options(state)):
            by_options[state.mapper, options].append(state)
    for (mapper, options), states in by_options.items():
        _load(session, mapper, states, expired, options)

    by_relationships = defaultdict(list)
    for state, names in expired.items():
        if state.persistent and (missing := [name for name in names if name not in state.dict]):
            related = tuple(name for name in missing if name in state.mapper.relationships)
            by_relationships[state.mapper, related].append(state)
    for (mapper, related), states in by_relationships.items():
        loaders = [selectinload(mapper.attrs[name].class_attribute) for name in related]
        _load(session, mapper, states, expired, loaders)


def row_filters(mapper: Mapper[Any], states: Sequence[InstanceState[Any]]) -> Iterator[ColumnElement[bool]]:
    """The conditions of as few queries as can select the rows of `states`."""
    key = mapper.primary_key
    most = _MOST_PARAMETERS // len(key)
    for first in range(0, len(states), most):
        some = [state.identity or () for state in states[first : first + most]]
        yield key[0].in_([one[0] for one in some]) if len(key) == 1 else tuple_(*key).in_(some)


def _load(
    session: Session,
    mapper: Mapper[Any],
    states: Sequence[InstanceState[Any]],
    expired: Expired,
    options: Iterable[Any],
) -> None:
    columns = sorted({name for state in states for name in expired[state] if name not in mapper.relationships})
    query = select(mapper).options(*options, *(undefer(mapper.attrs[name].class_attribute) for name in columns))
    with session.no_autoflush:
        for is_among in row_filters(mapper, states):
            session.execute(query.where(is_among)).unique().all()


def _own_options(state: InstanceState[Any]) -> tuple[Any, ...]:
    """The options for relationships with which a query has selected this object. There are none if
    it came as the member of a relationship, whose owner has them."""
    if len(state.load_path) != 1:
        return ()
    # The query may have selected an alias or other classes too, whose options would be refused.
    classes = set(state.mapper.iterate_to_root())
    criteria = (option for option in state.load_options if isinstance(option, LoaderCriteriaOption))
    loaders = [option for option in _relationship_options(state) if option.path[0] in classes]
    return (*loaders, *criteria) if loaders else ()


def _relationship_options(state: InstanceState[Any]) -> Iterator[Load]:
    # The path of an option for columns ends at its class.
    return (option for option in state.load_options if isinstance(option, Load) and len(option.path) > 1)


def _is_placeholder(state: InstanceState[Any], name: str) -> bool:
    """Whether the attribute may be empty only because it was never loaded."""
    relationships = state.mapper.relationships
    return name in relationships and relationships[name].lazy in _LAZY_EMPTY and not state.dict[name]


def _reloadable(mapper: Mapper[Any]) -> list[str]:
    return _reloadable_columns(mapper) + _reloadable_relationships(mapper)


def _reloadable_relationships(mapper: Mapper[Any]) -> list[str]:
    return [one.key for one in mapper.relationships if one.lazy not in _LAZY_QUERY]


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
