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
    ("body", "warnings"),
    [
        (stream, 1),
        (lambda: flask.Response(stream()), 1),
        (lambda: flask.Response(flask.stream_with_context(stream())), 1),
        (lambda: flask.Response(io.BytesIO(b"body")), 0),
        (lambda: flask.send_file(io.BytesIO(b"body"), "text/plain"), 0),
        (lambda: "body", 0),
    ],
)
def test_only_a_generated_body_is_logged(server, key, caplog, body, warnings, rest):
    app = flask.Flask("site")

    @app.get("/")
    @with_redismutex(server.url, key, **PATIENT)
    def view():
        return body(), *rest

    for _ in range(2):
        assert app.test_client().get("/").data == b"body"
    assert caplog.text.count("take the lock inside the stream") == warnings
