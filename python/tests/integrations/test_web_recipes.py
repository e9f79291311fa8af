"""The recipes of the page on web frameworks, in uvicorn and gunicorn."""

import pytest

from support.documents import example
from support.host import unix_only
from support.locks import queued
from support.recipe_site import ASYNC_CHECKPOINT, GUNICORN, UVICORN, outcome, replaced, serve
from support.waiting import eventually

pytestmark = [unix_only, pytest.mark.usefixtures("no_dropped_guard")]

PATH, KEY = "/users/7/export", "export:7"
RESULT, LINE = '{"exported": user}', 'yield f"exported {user}\\n"'
MIDDLEWARE = 'app.middleware("http")(lambda request, call_next: call_next(request))'
DJANGO_SITE = """
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.urls import path

cache = {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": "redis://localhost:6379/1"}
settings.configure(
    ROOT_URLCONF="recipe",
    ALLOWED_HOSTS=["*"],
    SECRET_KEY="test",
    MIDDLEWARE=["recipe.LockUnavailableMiddleware"],
    CACHES={"default": {**cache, "KEY_FUNCTION": lambda key, *_: key}},
)
urlpatterns = [path("users/<int:user>/export", export)]
app = get_wsgi_application()
"""


def recipe(heading, old, new):
    return replaced(example("integrations/web.md", heading), old, new)


def check_endings(site, failure):
    """A success, an exception and a loss."""
    for order, expected in (("go", 200), ("fail", failure)):
        client = site.begin(PATH)
        assert site.conn.exists(KEY)
        site.resume(order)
        assert outcome(client) == expected
        assert not site.conn.exists(KEY)
    client = site.begin(PATH)
    site.conn.set(KEY, "successor")
    site.resume()
    assert outcome(client) == failure
    assert site.conn.get(KEY) == b"successor"
    site.conn.delete(KEY)


@pytest.mark.parametrize("framework", ["FastAPI", "Flask", "Django"])
def test_view(framework, quiet_server, tmp_path):
    checkpoint, command = (ASYNC_CHECKPOINT, UVICORN) if framework == "FastAPI" else ("checkpoint()", GUNICORN)
    text = recipe(framework, RESULT, f"{checkpoint} and {RESULT}") + (DJANGO_SITE if framework == "Django" else "")
    with serve(text, quiet_server, tmp_path, command) as site:
        check_endings(site, 500)
        site.begin(PATH).close()
        assert outcome(site.send(PATH)) == 409
        site.resume()
        eventually(lambda: not site.conn.exists(KEY))


def test_dependency(quiet_server, tmp_path):
    text = recipe("A lock in a dependency", RESULT, f"checkpoint() and {RESULT}")
    with serve(text, quiet_server, tmp_path) as site:
        check_endings(site, 500)
        site.begin(PATH).close()
        # More requests wait than FastAPI has threads, and another user's still gets a thread.
        clients = [site.send(PATH) for _ in range(60)]
        eventually(lambda: queued(site.conn, KEY))
        clients.append(site.begin("/users/8/export"))
        assert not site.conn.exists("arrived")
        for _ in range(62):
            site.resume()
        assert [outcome(client) for client in clients] == [200] * 61
        assert not site.conn.exists(KEY)


def test_dependency_answers_409_when_its_wait_ends(quiet_server, tmp_path):
    text = recipe("A lock in a dependency", '{user}")', '{user}", block_time=0.5)')
    with serve(text, quiet_server, tmp_path) as site:
        site.conn.set(KEY, "holder")
        assert outcome(site.send(PATH)) == 409


def is_stalled(site):
    """Whether the stream stands still while the event loop serves other requests."""
    chunks = site.conn.get("chunks")
    assert [outcome(site.send("/")) for _ in range(5)] == [404] * 5
    return chunks and site.conn.get("chunks") == chunks


@pytest.mark.parametrize("middleware", ["", MIDDLEWARE], ids=["bare", "middleware"])
def test_stream(middleware, quiet_server, tmp_path):
    work = f"""{LINE}
        order = {ASYNC_CHECKPOINT}
        while order == b"flood":
            await asyncio.sleep(0)
            control.incr("chunks")
            yield bytes(1 << 20)"""
    with serve(recipe("A streamed body", LINE, work) + middleware, quiet_server, tmp_path) as site:
        if not middleware:
            check_endings(site, "broken")
        # The client disconnects while the generator stands at a `yield`, and then at an `await`.
        client = site.begin(PATH)
        site.resume("flood")
        eventually(lambda: is_stalled(site))
        client.close()
        eventually(lambda: not site.conn.exists(KEY))
        site.begin(PATH).close()
        eventually(lambda: not site.conn.exists(KEY))


def test_max_hold_frees_the_lock_of_a_plain_generator(quiet_server, tmp_path):
    text = """
from fastapi import FastAPI
from fastapi.responses import StreamingResponse
from redismutex import RedisMutex

app = FastAPI()
PATIENT = dict(expiry=2, block_time=1, max_hold=2)

def lines():
    with RedisMutex("redis://localhost:6379/1", renew=True).acquire("export:7", block_time=PATIENCE):
        control.rpush("arrived", 1)
        while True:
            yield bytes(1 << 20)

app.post("/")(lambda: StreamingResponse(lines()))
"""
    with serve(text, quiet_server, tmp_path) as site:
        site.begin("/").close()
        eventually(lambda: not site.conn.exists(KEY))
