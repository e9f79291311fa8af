"""Leaves a subclass of `Lock` every name that is free in redis-py's class.

`patch_redis_py` puts our class under subclasses that were written without it in mind. So a `Lock`
has only three kinds of names:

- The names of redis-py's class.
- Names of the form `_redismutex_…`, for all that this package reads. Python's mangling would not
  do, because a program's class may be called `Lock` or `BaseLock` too. Nor would dunder names,
  which a subclass may filter in `__getstate__`, `__setattr__` or `__getattribute__`.
- A `FreeName`, such as `fence`. Programs read it, but this package never does.
"""

from __future__ import annotations

from operator import attrgetter
from typing import Any, Callable, Optional, TypeVar

C = TypeVar("C", bound=type)

_ABSENT: Any = object()


class FreeName(property):
    """An attribute that has our value only until a program gives it another, on the object or in
    any of its classes. Python sees to that for a class before ours in the method resolution order.
    But redis-py's class comes after ours, and so may a mixin."""

    def __set_name__(self, owner: type, name: str) -> None:
        self._name = name

    def __get__(self, lock: Any, owner: Optional[type] = None) -> Any:
        hidden = self._hidden_in(owner or type(lock))
        if lock is not None and self._name in vars(lock) and not _is_data_descriptor(hidden):
            return vars(lock)[self._name]
        if hidden is _ABSENT:
            return super().__get__(lock, owner)
        bind = getattr(type(hidden), "__get__", None)
        return hidden if bind is None else bind(hidden, lock, owner)

    def __set__(self, lock: Any, value: object) -> None:
        hidden = self._hidden_in(type(lock))
        if _is_data_descriptor(hidden):
            hidden.__set__(lock, value)
        else:
            vars(lock)[self._name] = value

    def __delete__(self, lock: Any) -> None:
        hidden = self._hidden_in(type(lock))
        if _is_data_descriptor(hidden):
            hidden.__delete__(lock)
        elif vars(lock).pop(self._name, _ABSENT) is _ABSENT:
            raise AttributeError(self._name)

    def setter(self, fset: Callable[[Any, Any], None]) -> property:
        """For a subclass's `@Lock.fence.setter`. A copy of this class would never call `fset`."""
        return property(self.fget, fset)

    def deleter(self, fdel: Callable[[Any], None]) -> property:
        return property(self.fget, None, fdel)

    def _hidden_in(self, kind: type) -> Any:
        """The member of a program's class that comes after ours in the order of `kind`."""
        is_after_ours = False
        for owner in kind.__mro__:
            member = vars(owner).get(self._name, _ABSENT)
            if member is self:
                is_after_ours = True
            elif is_after_ours and member is not _ABSENT and not owner.__module__.startswith("redismutex."):
                return member
        return _ABSENT


def _is_data_descriptor(member: object) -> bool:
    return hasattr(type(member), "__set__") or hasattr(type(member), "__delete__")


def free(*names: str) -> Callable[[C], C]:
    """Makes a `FreeName` of each of these properties, which type checkers still see as they are."""

    def decorate(cls: C) -> C:
        for name in names:
            member = FreeName(vars(cls)[name].fget)
            member.__set_name__(cls, name)
            setattr(cls, name, member)
        return cls

    return decorate


def alias(name: str) -> FreeName:
    """A free name whose default is the attribute `name`."""
    return FreeName(attrgetter(name))
