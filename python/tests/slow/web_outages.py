"""Each web recipe goes through three outages: before its work, at its release, and for longer than
its lease. Only a request whose work has not run may be told to retry."""

import contextlib
import http.client
import time

import pytest

from support.host import ROOT
from support.recipe_site import ASYNC_CHECKPOINT, replaced, serve
from support.waiting import LONG_LEASE, SHORT_LEASE, eventually
from support.web_recipes import PATH, STREAMS, VIEWS, command_for, stream_site, view_site

pytestmark = [pytest.mark.timed, pytest.mark.usefixtures("no_dropped_guard")]

URL = "redis://localhost:6379/1"


def rate_limit_site(work=ASYNC_CHECKPOINT):
    text = (ROOT / "python/examples/fastapi_rate_limit.py").read_text()
    text = replaced(text, 'os.environ["REDIS_URL"]', repr(URL))
    text = replaced(text, 'get("/search")', f"post({PATH!r})")
    text = replaced(text, "blocking=False", "blocking=False, **PATIENT")
    return replaced(text, 'return "found"', f'return {work} and "found"')


SITES = {
    **{f"view, {heading}": view_site(heading) for heading in VIEWS},
    **{f"stream, {heading}": stream_site(heading) for heading in STREAMS},
    "rate limit": rate_limit_site(),
}


@pytest.fixture
def lock_server(own_server):
    return own_server("--appendonly", "yes", "--appendfsync", "always", patient=False)


@pytest.fixture
def start(lock_server, quiet_server, tmp_path):
    """Starts a site whose checkpoints use a second server, which stays up."""
    with contextlib.ExitStack() as stack:

        def start(text, lease=LONG_LEASE):
            text = f"PATIENT = dict(expiry={lease})\n" + replaced(text, URL, lock_server.url)
            return stack.enter_context(serve(text, quiet_server, tmp_path, command_for(text)))

        yield start


def check_response(site, client, status, runs, is_whole=True):
    with client.getresponse() as response:
        assert response.status == status
        assert ("Retry-After" in response.headers) == (status in (429, 503))
        with contextlib.nullcontext() if is_whole else pytest.raises(http.client.IncompleteRead):
            response.read()
    assert int(site.conn.get("runs") or 0) == runs


@pytest.mark.parametrize("name", SITES)
def test_outage_before_the_work(name, start, lock_server):
    site = start(SITES[name])
    lock_server.kill()
    site.resume()
    if name == "rate limit":
        check_response(site, site.send(PATH), 200, runs=1)
    else:
        check_response(site, site.send(PATH), 503, runs=0)


@pytest.mark.parametrize("name", SITES)
def test_outage_at_the_release(name, start, lock_server):
    site = start(SITES[name])
    client = site.begin(PATH)
    lock_server.kill()
    site.resume()
    check_response(site, client, 200, runs=1)


@pytest.mark.parametrize("name", SITES)
def test_outage_longer_than_the_lease(name, start, lock_server):
    site = start(SITES[name], SHORT_LEASE)
    client = site.begin(PATH)
    lock_server.kill()
    time.sleep(SHORT_LEASE)
    site.resume()
    # A stream has sent its status, and the rate limit ignores a loss.
    status = 500 if name.startswith("view") else 200
    check_response(site, client, status, runs=1, is_whole=name != "stream, Django under WSGI")


def test_rate_limit_answers_429_when_it_refuses_the_work(start):
    site = start(replaced(rate_limit_site(), "limit=5", "limit=2"))
    site.begin(PATH)
    site.begin(PATH)
    check_response(site, site.send(PATH), 429, runs=2)


def test_rate_limit_answers_500_when_the_work_meets_a_busy_lock(start, lock_server):
    lock_server.client().set("inner", "holder")
    work = f'{ASYNC_CHECKPOINT} and await aio.RedisMutex({URL!r}, blocking=False).acquire("inner")'
    site = start("from redismutex import aio\n" + rate_limit_site(work))
    site.resume()
    check_response(site, site.send(PATH), 500, runs=1)


def leader_site():
    """Its period outlasts the test, so any second run repeats the first."""
    text = (ROOT / "python/examples/fastapi_leader.py").read_text()
    text = replaced(text, 'os.environ["REDISMUTEX_URL"]', repr(URL))
    text = replaced(text, '"cleanup", 60', '"cleanup", 365 * 86400')
    text = replaced(text, "app.get(", "app.post(")
    text = replaced(text, 'log.exception("the cleanup has failed")', 'control.incr("failures")')
    return replaced(text, 'log.info("cleaning up for %s", due)', ASYNC_CHECKPOINT)


def test_repeating_job_waits_out_an_outage_before_its_work(start, lock_server):
    lock_server.kill()
    site = start(leader_site())
    check_response(site, site.send("/health"), 200, runs=0)
    lock_server.start()
    eventually(lambda: site.conn.lpop("arrived"))
    check_response(site, site.send("/health"), 200, runs=1)


@pytest.mark.parametrize("finishes", [True, False], ids=["at the release", "longer than the lease"])
def test_repeating_job_runs_again_when_its_end_is_not_recorded(finishes, start, lock_server):
    """The example says so."""
    site = start(leader_site())
    eventually(lambda: site.conn.lpop("arrived"))
    lock_server.kill()
    if finishes:
        site.resume()
    eventually(lambda: site.conn.exists("failures"))
    check_response(site, site.send("/health"), 200, runs=1)
    lock_server.start()
    eventually(lambda: site.conn.lpop("arrived"))
    check_response(site, site.send("/health"), 200, runs=2)
