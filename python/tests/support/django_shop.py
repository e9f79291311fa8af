"""A Django site with one table on PostgreSQL. Importing it configures Django, so only child
processes do."""

import json
import os
import signal
import time
from contextlib import ExitStack
from contextvars import ContextVar

import django
import redis
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.db import Error, connection, models, transaction
from django.http import HttpResponse
from django.urls import path

from redismutex import Lock, LockLost
from redismutex.django import cache_lock
from support.documents import example
from support.waiting import PATIENCE, PATIENT, eventually

URL, DATABASE = os.environ["TEST_URL"], json.loads(os.environ["TEST_DATABASE"])
CACHE = {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": URL}
REPEATABLE_READ = 3
tenant = ContextVar("tenant", default="")
client = redis.Redis.from_url(URL)

settings.configure(
    ALLOWED_HOSTS=["*"],
    ROOT_URLCONF=__name__,
    SECRET_KEY="test",
    USE_TZ=True,
    CACHES={"default": {**CACHE, "KEY_FUNCTION": lambda key, *_: f"{tenant.get()}{key}"}},
    DATABASES={
        "default": {**DATABASE, "ATOMIC_REQUESTS": True, "CONN_MAX_AGE": None},
        "other": {**DATABASE},
        "snapshot": {**DATABASE, "OPTIONS": {"isolation_level": REPEATABLE_READ}},
    },
)
django.setup()


class Order(models.Model):
    id = models.IntegerField(primary_key=True)
    paid = models.IntegerField()

    class Meta:
        app_label = "shop"
        db_table = "orders"


LOCKS = {
    "redis-py": lambda: client.lock("order:1", timeout=PATIENCE),
    "Lock": lambda: Lock(client, "order:1", timeout=PATIENCE),
    "plain": lambda: cache_lock("order:1", **PATIENT),
    "atomic": lambda: cache_lock("order:1", atomic=True, **PATIENT),
}


def recipe(heading, page="integrations/django.md"):
    """The names of an example, in which this shop's orders replace the accounts."""
    names = {}
    exec(example(page, heading).replace("account.balance", "order.paid").replace("account", "order"), names)
    return names


def wait_at_gate():
    client.set("at-gate", 1)
    eventually(lambda: client.exists("gate-open"))


def increment(request, form):
    with LOCKS[form]():
        order = Order.objects.get()
        if "announce" in request.GET:
            client.set("has-read", 1)
        time.sleep(float(request.GET.get("work", 0)))
        order.paid += 1
        order.save()
    if "gate" in request.GET:
        wait_at_gate()
    return HttpResponse()


def pay(request):
    recipe("Updating a balance")["deposit"](Order(pk=1), 1)
    wait_at_gate()
    return HttpResponse()


def freeze(form, moment):
    """Stops this process under a short lease, and prints how its block ended."""
    connection.ensure_connection()
    try:
        with ExitStack() as blocks:
            if form.startswith("joins"):
                blocks.enter_context(transaction.atomic())
            with (
                cache_lock("order:1", atomic=form != "plain", renew=True, expiry=3, block_time=1),
                transaction.atomic(),
            ):
                Order.objects.update(paid=1)
                if moment == "in the block":
                    os.kill(os.getpid(), signal.SIGSTOP)
            if "timeout" in form:
                connection.cursor().execute("SET LOCAL idle_in_transaction_session_timeout = '1500ms'")
            if moment == "before COMMIT":
                os.kill(os.getpid(), signal.SIGSTOP)
    except LockLost:
        print("lost")
    except Error:
        print("ended")


urlpatterns = [path("pay", pay), path("increment/<form>", increment)]
application = get_wsgi_application()
