"""The manual's advice beside django-tenants, a second database, django-cachalot and django-cacheops,
under gunicorn and uvicorn. `pytest -s` prints the updates that each form loses.

Four clients make the updates, with 20 ms of added latency.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import pytest

from support.host import ROOT
from support.postgres import Database, Postgres
from support.processes import end
from support.servers import Server, free_port, listens
from support.waiting import PATIENCE, eventually

MODULE = "support.django_neighbours_site"
SERVERS = {
    "wsgi": f"gunicorn {MODULE}:wsgi --preload --workers 2 --threads 2 --timeout 0 -b 127.0.0.1:{{port}}",
    "asgi": f"uvicorn {MODULE}:asgi --lifespan off --no-access-log --host 127.0.0.1 --port {{port}}",
}
UPDATES = 40
TABLE = "CREATE TABLE {0}.orders (id int PRIMARY KEY, paid int); INSERT INTO {0}.orders VALUES (1, 0)"


@dataclass
class Site:
    port: int
    #: The database that has the orders.
    database: Database
    log: Path

    def get(self, path: str, tenant: str = "public") -> str:
        request = urllib.request.Request(f"http://127.0.0.1:{self.port}/{path}", headers={"Host": tenant})
        with urllib.request.urlopen(request, timeout=PATIENCE) as response:
            return str(response.read().decode())

    def lost(self, *paths: str, tenants: tuple[str, ...] = ("public",), reads: bool = False) -> int:
        """Sends UPDATES requests for each tenant, to `paths` in turn, and counts the lost updates."""

        def totals() -> list[int]:
            return [self.database.execute(f"SELECT paid FROM {tenant}.orders")[0][0] for tenant in tenants]

        def update(path: str, tenant: str) -> None:
            if reads:
                self.get("read", tenant)
            self.get(path, tenant)

        before = totals()
        requests = [(paths[number % len(paths)], tenant) for number in range(UPDATES) for tenant in tenants]
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(update, *zip(*requests)))
        lost = sum(abs(old + UPDATES - new) for old, new in zip(before, totals()))
        print(f"{' and '.join(paths)}: lost {lost} of {len(requests)}")
        return lost


@pytest.fixture(params=SERVERS)
def protocol(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture
def start(protocol: str, postgres: Postgres, quiet_server: Server, tmp_path: Path) -> Iterator[Callable[..., Site]]:
    def start(neighbour: str, middleware: str = "") -> Site:
        default, shop = postgres.create_database(), postgres.create_database()
        site = Site(free_port(), shop if neighbour == "databases" else default, tmp_path / "log")
        site.database.execute("CREATE SCHEMA a; CREATE SCHEMA b")
        for schema in ("public", "a", "b"):
            site.database.execute(TABLE.format(schema))
        variables = {
            "TEST_URL": quiet_server.url,
            "TEST_NEIGHBOUR": neighbour,
            "TEST_MIDDLEWARE": middleware,
            "TEST_DATABASES": json.dumps([default.django, shop.django]),
            # gunicorn puts its control socket in one of these.
            "HOME": str(tmp_path),
            "XDG_RUNTIME_DIR": str(tmp_path),
        }
        command = [sys.executable, "-m", *SERVERS[protocol].format(port=site.port).split()]
        log = stack.enter_context(site.log.open("w"))
        process = subprocess.Popen(command, cwd=ROOT / "python/tests", env=os.environ | variables, stderr=log)
        stack.callback(end, process)
        eventually(lambda: listens(site.port) or process.poll() is not None)
        assert process.poll() is None, site.log.read_text()
        return site

    with ExitStack() as stack:
        yield start


def test_no_result_crosses_tenants(start: Callable[..., Site]) -> None:
    site = start("tenants")
    for view in ("flight", "flight_in_own_loop", "flight_in_job", "flight_in_async_job"):
        assert [site.get(f"{view}?invalidate&value={tenant}", tenant) for tenant in "ab"] == ["a", "b"]
        assert site.get(f"{view}?invalidate&value=new", "b") == "new"
        assert [site.get(f"{view}?value=unused", tenant) for tenant in "ab"] == ["a", "new"]


@pytest.mark.parametrize("protocol", ["asgi"])
def test_task_that_outlives_its_view_locks_but_shares_no_result(start: Callable[..., Site]) -> None:
    site = start("tenants", f"{MODULE}.sync_middleware")
    for tenant in "ab":
        site.get("leave_task", tenant)
        answer = site.get("finish_task", tenant)
        assert answer.startswith("public:") and answer.endswith(f" {tenant}")
    assert site.log.read_text().count("has outlived its request") == 1


def test_async_and_sync_views_of_a_tenant_exclude_each_other(start: Callable[..., Site]) -> None:
    site = start("tenants")
    assert site.lost("locked", "awaited", tenants=("a", "b")) == 0
    assert site.lost("unlocked", tenants=("a", "b")) > 0


def test_second_database_loses_nothing_whether_or_not_the_lock_names_it(start: Callable[..., Site]) -> None:
    site = start("databases")
    assert site.lost("locked?database=shop") == 0
    assert site.lost("locked") == 0
    assert "was released" not in site.log.read_text()


@pytest.mark.parametrize("package", ["cachalot", "cacheops"])
def test_block_that_owns_its_transaction_outlasts_an_invalidation(start: Callable[..., Site], package: str) -> None:
    site = start(package)
    assert (site.lost("owning", reads=True), site.lost("owning?outer", reads=True)) == (0, 0)
    assert "has joined" not in site.log.read_text()
    # Only an update that directly follows a read finds an old row in the cache.
    eventually(lambda: site.lost("locked", reads=True))
    assert f"django-{package}" in site.log.read_text()
