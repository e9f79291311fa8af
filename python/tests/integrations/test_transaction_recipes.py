"""The manual's Python recipes for a transaction, and its cure for a late commit, on PostgreSQL."""

import re

import psycopg
import pytest

from support.documents import example
from support.host import ROOT
from support.processes import run_script
from support.waiting import PATIENCE

pytestmark = pytest.mark.usefixtures("no_dropped_guard")

CONDITIONS = "concepts/transactions.md"
# The page and the heading of each recipe.
RECIPES = {
    "Django": ("integrations/django.md", "Updating a balance"),
    "SQLAlchemy": ("concepts/transactions.md", "SQLAlchemy"),
    "Plain Python": ("concepts/transactions.md", "Plain Python"),
}

# Each defines `run(amount)`, which calls the recipe's `deposit`.
CALLERS = {
    "Django": """
import django
from django.conf import settings
from django.db import models
cache = {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": REDIS}
settings.configure(DATABASES={"default": DJANGO}, CACHES={"default": cache}, USE_TZ=True)
django.setup()
class Account(models.Model):
    balance = models.IntegerField()
    class Meta:
        app_label, db_table = "bank", "account"
def run(amount):
    deposit(Account(pk=7), amount)
""",
    "SQLAlchemy": """
from sqlalchemy import NullPool, create_engine, orm
engine = create_engine(URL.replace(":", "+psycopg:", 1), poolclass=NullPool)
class Account(orm.declarative_base()):
    __tablename__ = "account"
    id: orm.Mapped[int] = orm.mapped_column(primary_key=True)
    balance: orm.Mapped[int]
def run(amount):
    with orm.Session(engine) as session:
        deposit(session, session.get(Account, 7), amount)
""",
    "Plain Python": "def run(amount): deposit(URL, 7, amount)",
}

ENDINGS = """
import pytest, redis, redismutex
conn = redis.from_url(REDIS)
class Losing:
    def __radd__(self, balance):
        assert conn.delete(*conn.keys("*account:7"))
        return balance + 100
class Interrupted:
    def __radd__(self, balance):
        raise KeyboardInterrupt
for amount, error in [(Losing(), redismutex.LockLost), (Interrupted(), KeyboardInterrupt), (None, TypeError)]:
    with pytest.raises(error):
        run(amount)
    run(1)
assert not conn.keys("*account:7")
"""


@pytest.fixture
def bank(database):
    database.execute("CREATE TABLE account AS SELECT 7 AS id, 10 AS balance")
    return database


@pytest.mark.parametrize("heading", CALLERS)
def test_recipe_commits_nothing_after_a_loss_or_an_exception(heading, bank, quiet_server):
    recipe = example(*RECIPES[heading]).replace("redis://localhost:6379/1", quiet_server.url)
    places = f"REDIS, URL, DJANGO = {(quiet_server.url, bank.url, bank.django)!r}"
    ended = run_script("\n".join([places, recipe, CALLERS[heading], ENDINGS]), timeout=4 * PATIENCE)
    assert ended.returncode == 0, ended.stderr
    assert bank.execute("SELECT balance FROM account") == [(13,)]


def test_idle_timeout_refuses_a_late_commit(bank):
    (cure,) = re.findall(r"`(SET LOCAL .*?)`", (ROOT / "docs" / CONDITIONS).read_text())
    with bank.connect(autocommit=False) as frozen:
        frozen.execute(f"{cure}; UPDATE account SET balance = 11")
        assert bank.execute("SELECT balance FROM account FOR UPDATE") == [(10,)]
        with pytest.raises(psycopg.Error):
            frozen.commit()
