"""The FastAPI recipe of the SQLAlchemy page, in uvicorn and on PostgreSQL.

With `REDISMUTEX_TEST_INCREMENTS=320` and `-s`, `test_increments` also measures the other forms."""

import os
import signal
import time

import pytest

from redismutex import RedisMutex
from support.accounts import balance, create_account, engine_url
from support.documents import example
from support.locks import queued
from support.recipe_site import ASYNC_CHECKPOINT, UVICORN, outcome, replaced, serve
from support.waiting import LONG_LEASE, PATIENT, eventually

pytestmark = pytest.mark.usefixtures("no_dropped_guard")

INCREMENTS = int(os.environ.get("REDISMUTEX_TEST_INCREMENTS", "0"))
PATH, KEY = "/accounts/1/deposit", "account:1"
PLAIN_LOCKS = {"redis-py": "client.lock", "async with": "mutex.acquire"}
# The test holds a commit back for longer than half a second.
PATIENT_COMMITS = f"from redismutex._holding.commits import watch\nwatch._LONGEST_SECONDS = {LONG_LEASE}\n"


def recipe(database, form="transaction_lock"):
    create_account(database)
    text = example("integrations/sqlalchemy.md", "FastAPI")
    text = replaced(text, "postgresql+asyncpg://localhost/shop", engine_url(database, "asyncpg"))
    if form in PLAIN_LOCKS:
        head, body = text.split("await transaction_lock(session, mutex, ")
        body = body.replace("\n", ":\n", 1).replace("\n    ", "\n        ")
        text = f"{head}async with {PLAIN_LOCKS[form]}({body}"
        text += 'import redis.asyncio\nclient = redis.asyncio.from_url("redis://localhost:6379/1")\n'
    return f"from support.accounts import Account\n{text}"


def stopping_after(statement, text):
    return replaced(text, statement, f"{statement}; {ASYNC_CHECKPOINT}")


@pytest.mark.parametrize("form", ["async with", "transaction_lock"])
def test_request_between_the_endpoint_and_its_commit(form, database, quiet_server, tmp_path):
    text = PATIENT_COMMITS + stopping_after("yield session", recipe(database, form))
    with serve(text, quiet_server, tmp_path) as site:
        clients = [site.begin(PATH), site.send(PATH)]
        # The first has not committed, and the second has either read the row or waits for the lock.
        eventually(lambda: site.conn.exists("arrived") or queued(site.conn, KEY))
        site.resume()
        site.resume()
        assert [outcome(client) for client in clients] == [200, 200]
    assert balance(database) == 2


def test_loss_exception_and_disconnect(database, quiet_server, tmp_path):
    with serve(stopping_after("+= 1", recipe(database)), quiet_server, tmp_path) as site:
        client = site.begin(PATH)
        assert site.conn.delete(KEY)
        site.resume()
        assert (outcome(client), balance(database)) == (500, 0)
        client = site.begin(PATH)
        site.resume("fail")
        assert (outcome(client), balance(database), site.conn.exists(KEY)) == (500, 0, 0)
        site.begin(PATH).close()
        site.resume()
        eventually(lambda: not site.conn.exists(KEY))
        assert balance(database) == 1


@pytest.mark.timed
def test_frozen_holder_commits_nothing(database, quiet_server, tmp_path):
    text = replaced(stopping_after("+= 1", recipe(database)), '{pk}")', '{pk}", expiry=1)')
    with serve(text, quiet_server, tmp_path) as site:
        client = site.begin(PATH)
        site.process.send_signal(signal.SIGSTOP)
        with RedisMutex(quiet_server.url, **PATIENT).acquire(KEY):
            database.execute("UPDATE account SET balance = 100")
        site.resume()
        site.process.send_signal(signal.SIGCONT)
        assert (outcome(client), balance(database)) == (500, 100)


@pytest.mark.parametrize("form", [*(PLAIN_LOCKS if INCREMENTS else ()), "transaction_lock"])
def test_increments(form, database, quiet_server, tmp_path):
    pairs, workers = (INCREMENTS // 2, 2) if INCREMENTS else (10, 1)
    with serve(recipe(database, form), quiet_server, tmp_path, f"{UVICORN} --workers {workers}") as site:
        assert outcome(site.send("/")) == 404
        begin = time.monotonic()
        for _ in range(pairs):
            assert [outcome(client) for client in (site.send(PATH), site.send(PATH))] == [200, 200]
        lost = 2 * pairs - balance(database)
        print(f"\n{form}: lost {lost} of {2 * pairs} in {time.monotonic() - begin:.1f} s")
    assert lost == 0 or form in PLAIN_LOCKS
