"""Replaces the constructor of the `Lock` of redis-py or valkey-py, and not the class.

So the patch reaches the packages that have already imported or subclassed that class, and
`isinstance` stays true.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from functools import wraps
from importlib import import_module
from typing import Any

from .. import _log
from .._lock import assigned, hooks
from .._lock.base import ALREADY_SET, BaseLock
from .._origins import package_of
from .._signatures import signature_of
from ..errors import MutexConfigError
from .rules import settings_for
from .switching import switched_class

# The classes of redis-py and valkey-py whose constructor has been replaced.
_patched: set[type] = set()


def patch_package(package: str, ours: type) -> None:
    """Makes the `Lock` of `package`, such as `redis.asyncio`, create an instance of `ours`."""
    # A library may be missing, and old versions have no asyncio or no cluster.
    modules = []
    with suppress(ImportError):
        for name in ("lock", "client", "cluster"):
            modules.append(import_module(f"{package}.{name}"))
    if modules:
        _patch_modules(modules, ours)


def _patch_modules(modules: list[Any], ours: type) -> None:
    original = _original_lock(modules[0])
    if original not in _patched:
        assigned.redirect_methods(original)
        original.__init__ = _constructor(original, ours)
        _patched.add(original)
    for module in modules:
        found: Any = getattr(module, "Lock", None)
        if isinstance(found, type) and issubclass(found, BaseLock):
            module.Lock = original


def _original_lock(module: Any) -> Any:
    """The class that `module` defined, even if the program has put another in its place."""
    name = module.__name__
    # This is the `Lock` of a private copy of the module, which no other package has imported.
    private_copy = hooks.original_lock(name)
    for kind in (module.Lock, *object.__subclasses__()):
        is_lock = getattr(kind, "__name__", "") == "Lock" and kind.__module__ == name
        if is_lock and kind is not private_copy:
            return kind
    # The class has been collected. A new one bypasses the cache, so that the copy stays unpatched.
    return hooks.original_lock.__wrapped__(name)


def _constructor(original: Any, ours: Any) -> Any:
    """The new `__init__` of `original`. It gives each lock either a switched class or its plain one."""
    original_init = original.__init__
    library = package_of(original)
    # valkey-py and older versions of redis-py lack this argument, so its name is free.
    option = "raise_on_release_error"
    is_option_free = option not in signature_of(hooks.original_lock(original.__module__)).parameters

    def init_as_ours(
        self: Any, kind: type, settings: Mapping[str, Any], args: tuple[Any, ...], kwargs: dict[str, Any]
    ) -> None:
        if is_option_free and (option in vars(self) or hasattr(kind, option)):
            settings = {**settings, option: ALREADY_SET}
        named = {**settings, **kwargs}
        if library in named:
            named["redis"] = named.pop(library)
        self.__class__ = switched_class(kind, original, ours)
        ours.__init__(self, *args, **named)
        assigned.copy_scripts(original, self)
        assigned.warn_of_skipped_wrappers(original)

    def init_as_plain(self: Any, kind: type, args: tuple[Any, ...], kwargs: dict[str, Any]) -> None:
        self.__class__ = original if issubclass(kind, BaseLock) else kind
        with assigned.noting_cached_scripts(original):
            original_init(self, *args, **kwargs)

    @wraps(original_init)
    def init(self: Any, *args: Any, **kwargs: Any) -> None:
        client = args[0] if args else kwargs.get(library)
        name = args[1] if len(args) > 1 else kwargs.get("name")
        timeout = args[2] if len(args) > 2 else kwargs.get("timeout")
        # A program may call the class of a switched lock, as in `type(lock)(client, name)`.
        kind = vars(type(self)).get("_redismutex_unswitched", type(self))
        refusal = None
        try:
            settings = settings_for(client, name, timeout)
            if settings is not None:
                init_as_ours(self, kind, settings, args, kwargs)
                return
        except (TypeError, MutexConfigError) as error:
            # The library may accept what we refuse, and the program worked before the patch.
            refusal = str(error)
        init_as_plain(self, kind, args, kwargs)
        if refusal:
            _log.once(_log.logger, f"patch_redis_py leaves a lock to {library}-py, without protection: {refusal}")

    return init
