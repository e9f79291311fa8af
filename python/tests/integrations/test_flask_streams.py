"""A decorated view that returns a stream in one of Flask's tuples."""

import io

import flask
import pytest

from redismutex import with_redismutex
from support.waiting import PATIENT


def stream():
    yield b"body"


@pytest.mark.parametrize("rest", [(200,), ({"A": "b"},), ("200 OK", {"A": "b"})])
@pytest.mark.parametrize(
    ("body", "is_generated"),
    [
        (stream, True),
        (lambda: flask.Response(stream()), True),
        (lambda: flask.Response(flask.stream_with_context(stream())), True),
        (lambda: flask.Response(io.BytesIO(b"body")), False),
        (lambda: flask.send_file(io.BytesIO(b"body"), "text/plain"), False),
        (lambda: "body", False),
    ],
)
def test_only_a_generated_body_is_refused(server, key, body, is_generated, rest):
    app = flask.Flask("site")
    app.testing = True

    @app.get("/")
    @with_redismutex(server.url, key, **PATIENT)
    def view():
        return body(), *rest

    if is_generated:
        with pytest.raises(TypeError, match=r"returned a stream.*take the lock where the work is done"):
            app.test_client().get("/")
    else:
        assert app.test_client().get("/").data == b"body"
