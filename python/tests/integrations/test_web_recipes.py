"""The recipes of the page on web frameworks, in uvicorn and gunicorn."""

import pytest

from support.host import unix_only
from support.locks import queued
from support.recipe_site import outcome, replaced, serve
from support.waiting import eventually
from support.web_recipes import KEY, PATH, command_for, view_site

pytestmark = [unix_only, pytest.mark.usefixtures("no_dropped_guard")]


def check_endings(site):
    """A success, an exception and a loss."""
    for order, expected in (("go", 200), ("fail", 500)):
        client = site.begin(PATH)
        assert site.conn.exists(KEY)
        site.resume(order)
        assert outcome(client) == expected
        assert not site.conn.exists(KEY)
    client = site.begin(PATH)
    site.conn.set(KEY, "successor")
    site.resume()
    assert outcome(client) == 500
    assert site.conn.get(KEY) == b"successor"
    site.conn.delete(KEY)


@pytest.mark.parametrize("framework", ["FastAPI", "Flask", "Django"])
def test_view(framework, quiet_server, tmp_path):
    text = view_site(framework)
    with serve(text, quiet_server, tmp_path, command_for(text)) as site:
        check_endings(site)
        site.begin(PATH).close()
        assert outcome(site.send(PATH)) == 409
        site.resume()
        eventually(lambda: not site.conn.exists(KEY))


def test_dependency(quiet_server, tmp_path):
    text = view_site("A lock in a dependency")
    with serve(text, quiet_server, tmp_path) as site:
        check_endings(site)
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
    text = replaced(view_site("A lock in a dependency"), '{user}")', '{user}", block_time=0.5)')
    with serve(text, quiet_server, tmp_path) as site:
        site.conn.set(KEY, "holder")
        assert outcome(site.send(PATH)) == 409
