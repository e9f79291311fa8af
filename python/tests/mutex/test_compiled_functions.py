"""Cython has its own types of generators and coroutines, which only `collections.abc` recognizes.
The stand-ins have the methods of those types."""

import flask
import pytest

from redismutex import RedisMutex, aio, single_flight, with_redismutex
from support.waiting import PATIENT


def compiled(name, *methods):
    def close(self):
        self.is_closed = True

    return type(name, (), {"is_closed": False, **dict.fromkeys(methods, lambda self: self), "close": close})


Generator = compiled("generator", "__iter__", "__next__", "send", "throw", "gi_running")
AsyncGenerator = compiled("async_generator", "__aiter__", "__anext__", "asend", "athrow", "aclose", "ag_running")
Coroutine = compiled("coroutine", "__await__", "send", "throw", "cr_running")
Rows = compiled("Rows", "__iter__", "__next__", "send", "throw")


@pytest.mark.parametrize("decorator", [with_redismutex, single_flight])
@pytest.mark.parametrize("kind", [Generator, AsyncGenerator, Coroutine])
def test_decorator_refuses_compiled_work_for_later(server, key, decorator, kind):
    result = kind()
    with pytest.raises(TypeError, match=f"returned a {kind.__name__}: its body would run after"):
        decorator(server.url, key, **PATIENT)(lambda: result)()
    assert result.is_closed == (kind is Coroutine)


@pytest.mark.parametrize("kind", [Generator, AsyncGenerator, Coroutine])
def test_leader_refuses_compiled_work_for_later(server, key, kind):
    with pytest.raises(TypeError, match=r"work (gives a generator|returns a coroutine)"):
        RedisMutex(server.url, **PATIENT).lead(key, lambda _: kind())


async def test_async_leader_names_a_compiled_generator(server, key):
    with pytest.raises(TypeError, match="work gives a generator"):
        await aio.RedisMutex(server.url, **PATIENT).lead(key, lambda _: AsyncGenerator())


def test_computation_that_returns_a_compiled_coroutine_is_sent_to_asyncio(server, key):
    with pytest.raises(TypeError, match="returned a coroutine"):
        RedisMutex(server.url, **PATIENT).get_or_compute(key, Coroutine, 5)


@pytest.mark.parametrize("body", [Generator, lambda: flask.Response(Generator())])
def test_compiled_stream_in_a_tuple_of_flask_is_refused(server, key, body):
    with flask.Flask(__name__).test_request_context(), pytest.raises(TypeError, match="returned a stream"):
        with_redismutex(server.url, key, **PATIENT)(lambda: (body(), 200))()


def test_class_with_the_methods_of_a_generator_is_a_result(server, key):
    rows = Rows()
    assert with_redismutex(server.url, key, **PATIENT)(lambda: rows)() is rows
    assert RedisMutex(server.url, **PATIENT).lead(key, lambda _: rows) is rows


def test_open_file_is_no_generator(server, key):
    with open(__file__) as file:
        assert with_redismutex(server.url, key, **PATIENT)(lambda: file)() is file
