"""The part of the table of tenants that varies the cache: harmless keys, and keys that only
look so. `django_key_cases.py` plays them. This module does not need Django."""

import hashlib
import re
import sys
import threading
import urllib.parse
from enum import Enum
from functools import partial
from types import SimpleNamespace
from typing import NamedTuple
from unittest import mock
from uuid import UUID

store = threading.local()
MD5 = hashlib.md5


def with_tenant(text="", *_):
    return f"{getattr(store, 'tenant', 'public')}:{text}"


def md5_with_tenant(data):
    return MD5(with_tenant(data).encode())


def returning(expression, first="pass", more="", **names):
    """A key function in a module of its own, whose globals are `names`."""
    exec(f"def make_key(key, prefix, version, {more}):\n {first}\n return {expression}", names)
    return names["make_key"]


def enclosing(encode):
    return lambda key, *_: encode(key)


class Case(NamedTuple):
    function: object = None
    prefix: object = "app"
    key: object = "key"
    version: object = None
    #: A patch that begins after the cache's first lock.
    later: object = None


class Plain(str, Enum):
    APP = "app"


class ShowsValue(str, Enum):
    APP = "app"

    def __str__(self):
        return self.value


class Text(str):
    def __str__(self):
        return with_tenant()

    def lower(self):
        return with_tenant()


def enum_with(**methods):
    class Prefix(str, Enum):
        APP = "app"

    for name, method in methods.items():
        setattr(Prefix, name, method)
    return Prefix.APP


def tenant_method(*_):
    return with_tenant()


class WithMixin(Text, Enum):
    APP = "app"


class WithLazyValue(Enum):
    APP = Text()


JOIN = returning("':'.join([str(prefix), str(version), str(key)])")
HASH = "hashlib.md5(key.encode()).hexdigest()"

HARMLESS = {
    "the key itself": Case(lambda key, *_: key),
    "join": Case(JOIN),
    "f-string": Case(returning("f'{prefix}:{version}:{key}'.replace(' ', '_')")),
    "format": Case(returning("'{}:{}'.format(prefix, key)")),
    "generator": Case(returning("':'.join(str(part) for part in (prefix, version, key))")),
    "hashlib": Case(returning(f"key if len(key) < 2 else {HASH}", hashlib=hashlib)),
    "from hashlib": Case(returning("sha256(key.encode()).hexdigest()", sha256=hashlib.sha256)),
    "constant": Case(returning("f'{SITE}:{key}'[:MOST]", SITE="shop", MOST=200)),
    "helper": Case(returning("join(key, prefix, version).lower()", join=JOIN)),
    "pattern": Case(returning("re.sub(' ', '_', SPACE.sub('_', key))", re=re, SPACE=re.compile(r"\s"))),
    "quote": Case(returning("urllib.parse.quote(key)", urllib=urllib)),
    "plain default": Case(returning("key + end", more="end=':'")),
    "hashlib imported inside": Case(returning(HASH, first="import hashlib")),
    "tuple as key": Case(JOIN, key=("user", UUID(int=7)), version=2),
    "enum": Case(prefix=Plain.APP),
    "enum and join": Case(JOIN, Plain.APP),
    "enum that shows its value": Case(prefix=ShowsValue.APP),
}

DECEPTIVE = {
    "own encode": Case(returning("encode(key)", encode=with_tenant)),
    "shadowed built-in": Case(returning("str(key)", str=with_tenant)),
    "replaced built-in": Case(returning("str(key)", __builtins__={"str": with_tenant})),
    "built-in that reads globals": Case(returning("str()['read'](key)", str=globals, read=with_tenant)),
    "bound method of C": Case(returning("format(key)", format=partial(with_tenant).__call__)),
    "shadowed hashlib": Case(returning(HASH, hashlib=SimpleNamespace(md5=md5_with_tenant))),
    "patched hashlib": Case(returning(HASH, hashlib=hashlib), later=mock.patch("hashlib.md5", md5_with_tenant)),
    "import inside": Case(returning("str(key)", first=f"from {__name__} import with_tenant as str")),
    "global rebound later": Case(JOIN, later=mock.patch.dict(JOIN.__globals__, str=with_tenant)),
    "global in a generator": Case(returning("''.join(str(part) for part in [key])", str=with_tenant)),
    "global in a format": Case(returning("'{0!s}'.format(len)", len=Text())),
    "attribute of a lambda": Case(returning("(lambda: 0).__globals__['read'](key)", read=with_tenant)),
    "error that is swallowed": Case(returning("key", first="try: key += store.tenant\n except: pass", store=store)),
    "import that is swallowed": Case(
        returning("key", first=f"try: from {__name__} import store; key += store.tenant\n except: pass")
    ),
    "store in capitals": Case(returning("STORE(key)", STORE=partial(with_tenant))),
    "function of a module": Case(returning("tenants.with_tenant(key)", tenants=sys.modules[__name__])),
    "closure": Case(enclosing(with_tenant)),
    "default": Case(returning("str(key)", more="str=read", read=with_tenant)),
    "keyword default": Case(returning("str(key)", more="*, str=read", read=with_tenant)),
    "partial": Case(partial(with_tenant)),
    "attribute of the key": Case(returning("key.lower()"), key=Text("key")),
    "item of the key": Case(returning("str(key[0])"), key=(Text(), 7)),
    "attribute of the prefix": Case(returning("prefix.lower()"), Text("app")),
    "version of the call": Case(JOIN, version=Text("2")),
    "enum's __str__": Case(prefix=enum_with(__str__=tenant_method)),
    "enum's __format__": Case(returning("f'{prefix}'"), enum_with(__format__=tenant_method)),
    "enum's __add__": Case(returning("prefix + key"), enum_with(__add__=tenant_method)),
    "enum's property": Case(returning("'{0.site}'.format(prefix)"), enum_with(site=property(tenant_method))),
    "enum's mixin": Case(returning("prefix.lower()"), WithMixin.APP),
    "enum's value": Case(returning("str(prefix.value)"), WithLazyValue.APP),
    "enum patched later": Case(prefix=Plain.APP, later=mock.patch.object(Plain, "__str__", tenant_method)),
}
