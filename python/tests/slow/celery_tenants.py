"""`MutexTask` with the real django-tenants and tenant-schemas-celery, on PostgreSQL."""

from __future__ import annotations

import sys

import pytest

from support.celery_worker import Worker
from support.documents import example
from support.processes import run_program
from support.waiting import LIMITS, eventually

SCHEMAS = ["public", "a", "b"]

MODELS = """
from django_tenants.models import DomainMixin, TenantMixin

class Tenant(TenantMixin): ...

class Domain(DomainMixin): ...
"""
PROJECT = """
import django
from django.conf import settings

settings.configure(
    DATABASES={"default": {**DATABASE, "ENGINE": "django_tenants.postgresql_backend"}},
    DATABASE_ROUTERS=["django_tenants.routers.TenantSyncRouter"],
    INSTALLED_APPS=["django_tenants", "django.contrib.contenttypes", "customers"],
    SHARED_APPS=["django_tenants", "customers"],
    TENANT_APPS=["django.contrib.contenttypes"],
    TENANT_MODEL="customers.Tenant",
    TENANT_DOMAIN_MODEL="customers.Domain",
)
django.setup()
from tenant_schemas_celery.app import CeleryApp

usual = app.conf
app = CeleryApp("tasks", broker=usual.broker_url, backend=usual.result_backend)
app.conf.update(mutex_conn=usual.mutex_conn, task_default_queue=usual.task_default_queue)
"""
TASKS = """
app = app._get_current_object()

@app.task(base=LockedTask, mutex_unique_for=600, mutex_on_busy="requeue", default_retry_delay=0.1)
def index(pk):
    with connection.cursor() as cursor:
        cursor.execute("UPDATE runs SET count = count + 1 RETURNING current_schema()")
        return cursor.fetchone()[0]

def print(_, schema):
    conn.sadd("reporting", schema)
    time.sleep(3600)

@celery.signals.task_postrun.connect
def note_requeue(task_id, state, **_):
    if state == "IGNORED":
        conn.sadd("requeued", task_id)
"""
SENDER = f"""
{LIMITS}
import time
from tasks import conn, index, report
from django_tenants.utils import schema_context
from redismutex._frameworks import celery_unique

# A sender that is slow sends another copy, which is not the subject here.
celery_unique._REPLY_TIMEOUT_SECONDS = celery_unique._UNCONFIRMED_SECONDS = PATIENCE

def in_each_schema(task, *args):
    return [schema_context(schema)(task.delay)(*args) for schema in {SCHEMAS}]
"""
THIRTY_CALLS = """
keys = [f'tasks.index:{tenant}{{"pk": 7}}' for tenant in ("", "a:", "b:")]
conn.mset(dict.fromkeys(keys, "another worker"))
results = [result for _ in range(10) for result in in_each_schema(index, 7)]
while conn.scard("requeued") < len(set(results)):
    time.sleep(0.01)
conn.delete(*keys)
print(*(result.get(PATIENCE) for result in results))
"""


@pytest.fixture
def send(database, quiet_server, tmp_path):
    """Starts a worker, and returns a function that runs a sender in the same project."""
    database.execute("CREATE TABLE customers_tenant (id serial, schema_name text)")
    for schema in SCHEMAS:
        database.execute("INSERT INTO customers_tenant (schema_name) VALUES (%s)", [schema])
        database.execute(f"CREATE SCHEMA IF NOT EXISTS {schema}; CREATE TABLE {schema}.runs AS SELECT 0 AS count")
    (tmp_path / "customers").mkdir()
    (tmp_path / "customers/__init__.py").touch()
    (tmp_path / "customers/models.py").write_text(MODELS)
    tasks = f"DATABASE = {database.django}" + PROJECT + example("integrations/celery.md", "With tenants") + TASKS

    def send(program):
        ended = run_program([sys.executable, "-c", SENDER + program], cwd=tmp_path)
        assert ended.returncode == 0, ended.stderr
        return ended.stdout.split()

    with Worker(tmp_path, tasks, quiet_server.port, quiet_server.url, len(SCHEMAS)):
        yield send


def test_calls_are_merged_only_within_a_tenant(send, database):
    assert send(THIRTY_CALLS) == SCHEMAS * 10
    for schema in SCHEMAS:
        assert database.execute(f"SELECT count FROM {schema}.runs") == [(1,)]


def test_key_that_names_the_tenant_lets_all_tenants_run_at_once(send, quiet_conn):
    send("in_each_schema(report)")
    eventually(lambda: quiet_conn.smembers("reporting") == {schema.encode() for schema in SCHEMAS})
