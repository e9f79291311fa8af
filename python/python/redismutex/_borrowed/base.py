"""Declares the names that a feature borrows from a library, and checks them before their use."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from types import ModuleType
from typing import Callable, NamedTuple, Optional
from weakref import WeakSet

from .._origins import base_from
from .._warn import warn_caller
from ..errors import MutexConfigError


class Library(NamedTuple):
    # The name of the distribution, as users know it.
    name: str
    # The module that is imported. `PYTHON` has none.
    module: Optional[str]

    def defines(self, kind: object) -> bool:
        """Whether `kind` is a class of this library or derives from one. A mock, a stub or a proxy
        may lack a name that the library has, and may count its calls, so no check looks at one."""
        if self.module is None or not isinstance(kind, type):
            return False
        return base_from(kind, [self.module]) is not None

    def version(self) -> str:
        if self.module is None:
            return sys.version.split()[0]
        # Only a message needs this module, which is slow to import.
        from importlib import metadata

        try:
            return metadata.version(self.name)
        except metadata.PackageNotFoundError:
            # A frozen program, or a copy of the library's source.
            return str(getattr(sys.modules.get(self.module), "__version__", "(unknown version)"))


PYTHON = Library("Python", None)


def has_attribute(owner: object, name: str) -> bool:
    """Like `hasattr`, but `name` may have dots."""
    try:
        for part in name.split("."):
            owner = getattr(owner, part)
    except AttributeError:
        return False
    return True


class Borrowed:
    """The names that one feature needs of one kind of owner: a module, a class, or its instances.

    A feature on which exclusion or a tenant depends calls `require`. Any other calls `is_usable`.
    Both look only once at each module or class that has all the names.

    Args:
        library: The library that defines the names.
        names: The names. One that a supported version lacks is not declared for that version.
        cannot: What is lost without them. It completes "redismutex cannot".
        remedy: What the user can do, besides changing a version. It completes "or".
        has: Tells whether an owner has a name, where that is no attribute, such as a local variable.
    """

    def __init__(
        self,
        library: Library,
        names: Sequence[str],
        *,
        cannot: str,
        remedy: Optional[str] = None,
        has: Callable[[object, str], bool] = has_attribute,
    ) -> None:
        assert not isinstance(names, str), "`names` is a list of names"
        self.library = library
        self.names = tuple(names)
        self._cannot = cannot
        self._remedy = remedy
        self._has = has
        self._complete: WeakSet[object] = WeakSet()
        self._has_warned = False

    def require(self, owner: object) -> None:
        """Raises `MutexConfigError`, at every call, if `owner` lacks one of the names."""
        missing = self._missing(owner)
        if missing is not None:
            raise self.refusal(missing)

    def is_usable(self, owner: object) -> bool:
        """Whether `owner` has all the names. The first time that one is missing, it warns."""
        missing = self._missing(owner)
        if missing is not None:
            self.warn_once(missing)
        return missing is None

    def refusal(self, missing: str) -> MutexConfigError:
        return MutexConfigError(self._message(missing))

    def warn_once(self, missing: str) -> None:
        if not self._has_warned:
            self._has_warned = True
            warn_caller(self._message(missing))

    def _missing(self, owner: object) -> Optional[str]:
        kind = owner if isinstance(owner, (type, ModuleType)) else type(owner)
        if kind in self._complete:
            return None
        for name in self.names:
            if not self._has(owner, name):
                return name
        self._complete.add(kind)
        return None

    def _message(self, missing: str) -> str:
        assert missing in self.names, f"{missing} is not declared"
        library = self.library.name
        remedy = "" if self._remedy is None else f", or {self._remedy}"
        return (
            f"redismutex cannot {self._cannot}, because {library} {self.library.version()} has no {missing!r}: "
            f"upgrade redismutex, or go back to an earlier {library}{remedy}"
        )
