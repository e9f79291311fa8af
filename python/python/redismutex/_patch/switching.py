"""Makes the class of a switched lock, which derives from both ours and the program's."""

from __future__ import annotations

from functools import lru_cache

from .._lock import assigned, names
from .._lock.base import BaseLock
from .._origins import package_of

#: The module that `repr` and pickles show for the classes of this folder.
PUBLISHED_MODULE = "redismutex._patch"


@lru_cache(maxsize=256)
def switched_class(kind: type, original: type, ours: type) -> type:
    """A subclass of `kind` with `ours` just before `original` in its method resolution order, so
    that the overrides in `kind` run, and reach our methods through `super()`."""
    members = {
        "__module__": PUBLISHED_MODULE,
        "_redismutex_unswitched": kind,
        "_redismutex_origin": (original, ours),
    }
    if kind is not original:
        switched = type(kind.__name__, (kind, switched_class(original, original, ours)), members)
        for name in ("lua_release", "lua_extend", "lua_reacquire"):
            # redis-py caches its own scripts in `kind`, where they would pass for replaced ones.
            script = getattr(kind, name)
            if script is None or getattr(script, "script", None) == getattr(kind, f"{name.upper()}_SCRIPT"):
                setattr(switched, name, vars(BaseLock)[name])
        return switched
    own = {"__init__": vars(original)["__init__"]}
    if package_of(original) == "valkey":
        # valkey-py calls the client `lock.valkey`, and leaves the name `redis` free.
        own.update(valkey=BaseLock.redis, redis=names.alias("valkey"), _redismutex_client_name="valkey")
    return type(kind.__name__, (ours, original), {**members, **own, **assigned.forwarders(original, ours)})
