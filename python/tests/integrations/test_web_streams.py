"""The manual's recipes for streamed responses, in uvicorn and gunicorn."""

import pytest

from support.host import unix_only
from support.recipe_site import outcome, replaced, serve
from support.waiting import eventually
from support.web_recipes import KEY, PATH, STREAMS, command_for, stream_site

pytestmark = [unix_only, pytest.mark.usefixtures("no_dropped_guard")]

FASTAPI = "A stream in FastAPI"


def wait_for_release(site):
    eventually(lambda: not site.conn.exists(KEY))


def is_stalled(site):
    """Whether the stream stands still while the site serves other requests."""
    chunks = site.conn.get("chunks")
    assert [outcome(site.send("/")) for _ in range(5)] == [404] * 5
    return chunks and site.conn.get("chunks") == chunks


def read_to_the_end(site):
    client = site.begin(PATH)
    assert site.conn.exists(KEY)
    assert outcome(site.send(PATH)) == 409
    site.resume()
    assert outcome(client) == 200
    wait_for_release(site)


def fail_midway(site):
    site.begin(PATH)
    site.resume("fail")
    wait_for_release(site)


def lose_the_lock(site):
    # Another user's lock, because the release may come after the response.
    client = site.begin("/users/8/export")
    site.conn.set("export:8", "successor")
    site.resume()
    assert outcome(client) in (200, "broken")


def leave_at_a_yield(site):
    site.conn.delete("chunks")
    client = site.begin(PATH)
    site.resume("flood")
    eventually(lambda: is_stalled(site))
    assert site.conn.exists(KEY)
    client.close()
    wait_for_release(site)


def leave_during_a_step(site):
    site.begin(PATH).close()
    site.resume("flood")
    eventually(lambda: not site.conn.exists("orders"))
    wait_for_release(site)


def check_endings(site):
    lose_the_lock(site)
    read_to_the_end(site)
    fail_midway(site)
    leave_at_a_yield(site)
    leave_during_a_step(site)
    assert site.conn.get("export:8") == b"successor"


def check_discarded_responses(site):
    # FastAPI may begin each of the three streams before its response is discarded.
    for _ in range(3):
        site.resume("flood")
    for query, status in (("crash", 500), ("replace", 200)):
        assert outcome(site.send(f"{PATH}?{query}")) == status
        wait_for_release(site)
    client = site.send(f"{PATH}?delay")
    eventually(lambda: site.conn.exists("delayed"))
    assert site.conn.exists(KEY)
    client.close()
    site.conn.rpush("end the delay", 1)
    wait_for_release(site)


@pytest.mark.parametrize("heading", STREAMS)
def test_lock_ends_with_its_stream_behind_a_middleware(heading, quiet_server, tmp_path):
    text = stream_site(heading)
    with serve(text, quiet_server, tmp_path, command_for(text)) as site:
        check_endings(site)
        site.conn.set("fail the cleanup", 1)
        leave_at_a_yield(site)
        check_discarded_responses(site)
        # Only FastAPI could close the generator of an endpoint.
        if heading != "An endpoint that yields":
            assert site.conn.get("open") == b"0"


def test_fastapi_stream_is_released_without_a_middleware(quiet_server, tmp_path):
    with serve(stream_site(FASTAPI, has_middleware=False), quiet_server, tmp_path) as site:
        check_endings(site)
        # An async generator is cancelled, and need not reach its next `yield`.
        site.begin(PATH).close()
        wait_for_release(site)
        assert site.conn.get("open") == b"0"


def test_fastapi_stream_is_released_with_a_plain_generator(quiet_server, tmp_path):
    with serve(stream_site(FASTAPI, has_plain_generator=True), quiet_server, tmp_path) as site:
        check_endings(site)
        check_discarded_responses(site)


@pytest.mark.timed
def test_fastapi_stream_is_freed_by_max_hold_when_a_client_stops_reading(quiet_server, tmp_path):
    text = replaced(stream_site(FASTAPI), "max_hold=600", "max_hold=2")
    with serve("PATIENT = dict(expiry=2, block_time=1)\n" + text, quiet_server, tmp_path) as site:
        site.begin(PATH)
        site.resume("flood")
        wait_for_release(site)
        assert site.conn.get("open") == b"1"
