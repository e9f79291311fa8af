"""The private names of Werkzeug, Celery's proxy, flask-redis, wrapt and mock."""

from __future__ import annotations

import sys
from types import FunctionType, SimpleNamespace

import pytest

from redismutex import MutexConfigError, RedisMutex
from redismutex._borrowed import flask_redis, mock, wrapt
from redismutex._redis_py import proxies, wrappers
from support.changed_library import message_of, renamed, warns_once

PROXIES = [("Werkzeug", "werkzeug.local", "LocalProxy"), ("celery", "celery.local", "Proxy")]
MOCKS = [("Python", "unittest.mock"), ("mock", "mock.mock")]


@pytest.mark.parametrize(("library", "module", "kind"), PROXIES)
def test_proxy_gives_the_client_of_the_moment(library, module, kind):
    clients = [object()]
    proxy = getattr(pytest.importorskip(module), kind)(lambda: clients[-1])
    assert proxies.depends_on_context(proxy)
    assert proxies.unwrap(proxy) is clients[0]
    clients.append(object())
    assert proxies.unwrap(proxy) is clients[1]


@pytest.mark.parametrize(("library", "module", "kind"), PROXIES)
def test_proxy_without_its_method_is_refused(conn, key, library, module, kind):
    pytest.importorskip(module)
    proxy = getattr(renamed(module, "_get_current_object"), kind)(lambda: conn)
    for _ in range(2):
        with pytest.raises(MutexConfigError, match=message_of(library, "_get_current_object")):
            RedisMutex(proxy).acquire(key)


def test_flask_redis_gives_its_client_or_is_used_as_a_wrapper(server, conn, key):
    app = SimpleNamespace(config={"REDIS_URL": server.url})
    extension = pytest.importorskip("flask_redis").FlaskRedis(app)
    assert proxies.unwrap(extension) is extension.ping.__self__
    changed = renamed("flask_redis.client", "_redis_client").FlaskRedis(app)
    with warns_once(flask_redis.EXTENSION, "flask-redis", "_redis_client"), RedisMutex(changed).acquire(key):
        assert RedisMutex(conn).try_acquire(key) is None
    changed.connection_pool.disconnect()


def traced(library):
    def wrapper(wrapped, instance, args, kwargs):
        return wrapped(*args, **kwargs)

    tracer = FunctionType(wrapper.__code__, {"__name__": "opentelemetry"})
    return tracer, library.FunctionWrapper(traced, tracer)


def test_proxy_of_wrapt_shows_its_wrapper():
    tracer, proxy = traced(pytest.importorskip("wrapt"))
    assert wrapt.wrapper_of(proxy) is tracer
    assert wrapt.wrapper_of(proxy.__get__(object(), object)) is tracer
    assert wrappers.is_defined_in(proxy, __name__.partition(".")[0])


def test_tracer_counts_as_a_patch_without_the_name_of_wrapt(monkeypatch):
    pytest.importorskip("wrapt")
    changed = renamed("wrapt.wrappers", "_self_wrapper")
    monkeypatch.setitem(sys.modules, "wrapt", changed)
    with warns_once(wrapt.FUNCTION_WRAPPER, "wrapt", "_self_wrapper"):
        assert not wrappers.is_defined_in(traced(changed)[1], __name__.partition(".")[0])


@pytest.mark.parametrize(("library", "module"), MOCKS)
def test_spy_is_told_from_a_mock(library, module):
    mocks = pytest.importorskip(module)
    assert mock.is_spy(mocks.MagicMock(wraps=len))
    assert not mock.is_spy(mocks.MagicMock())
    assert not mock.is_spy(mocks.create_autospec(traced))
    with warns_once(mock.MOCKS[module], library, "_mock_wraps"):
        assert not mock.is_spy(renamed(module, "_mock_wraps").Mock())
