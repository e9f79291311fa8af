"""The manual's recipe with `select_for_update`, on PostgreSQL, beside a Redis that comes and goes."""

import contextlib
import subprocess
import sys

import pytest

from support.documents import example
from support.host import unix_only
from support.waiting import PATIENCE, eventually

pytestmark = unix_only

SHOP = """
import sys, django
from django.conf import settings
from django.db import models
cache = {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": REDIS}
settings.configure(DATABASES={"default": DATABASE}, CACHES={"default": cache}, USE_TZ=True)
django.setup()
class Product(models.Model):
    stock = models.IntegerField()
    class Meta:
        app_label, db_table = "shop", "product"
class Order(models.Model):
    product = models.ForeignKey(Product, models.PROTECT)
    class Meta:
        app_label, db_table = "shop", "orders"
def wait_for_test(sender, **_):
    print(sender.__name__, flush=True)
    sys.stdin.readline()
if "slow" in sys.argv:
    models.signals.pre_save.connect(wait_for_test, Product)
    models.signals.post_save.connect(wait_for_test, Order)
print("sold" if sell(7) else "sold out")
"""
WAITERS = "SELECT 1 FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'"


@pytest.fixture
def shop(database):
    database.execute("CREATE TABLE product AS SELECT 7 AS id, 1 AS stock")
    database.execute("CREATE TABLE orders (id serial, product_id integer)")
    return database


@pytest.fixture
def start_buyer(shop, quiet_server):
    recipe = example("integrations/django.md", "When `select_for_update` is the better tool")
    script = f"REDIS, DATABASE = {(quiet_server.url, shop.django)!r}\n{recipe}{SHOP}"
    with contextlib.ExitStack() as stack:

        def start(*arguments):
            command = [sys.executable, "-c", script, *arguments]
            buyer = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
            stack.enter_context(buyer)
            stack.callback(buyer.kill)
            return buyer

        yield start


def test_last_item_is_sold_once_when_worker_and_redis_are_killed(shop, quiet_server, start_buyer):
    holder = start_buyer("slow")
    assert holder.stdout.readline() == "Product\n"
    # The holder has only read, so nothing but `select_for_update` can make these wait.
    rivals = [start_buyer(), start_buyer()]
    eventually(lambda: len(shop.execute(WAITERS)) == 2)

    quiet_server.kill()
    quiet_server.start()
    print(file=holder.stdin, flush=True)
    assert holder.stdout.readline() == "Order\n"
    assert len(shop.execute(WAITERS)) == 2

    quiet_server.kill()
    holder.kill()
    assert sorted(rival.communicate(timeout=PATIENCE)[0] for rival in rivals) == ["sold\n", "sold out\n"]
    assert shop.execute("SELECT stock, (SELECT count(*) FROM orders) FROM product") == [(0, 1)]
