"""Wrappers of a scheduler, and jobs that a request adds."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import flask
import pytest
from apscheduler.jobstores.sqlalchemy import SQLAlchemyJobStore
from apscheduler.schedulers.background import BackgroundScheduler
from flask_apscheduler import APScheduler

from redismutex import MutexConfigError, RedisMutex
from redismutex.apscheduler import start_in_one_process
from support.waiting import LONG_LEASE, PATIENCE, eventually


@pytest.fixture
def scheduler():
    scheduler = BackgroundScheduler(timezone="UTC", job_defaults={"misfire_grace_time": None})
    yield scheduler
    if scheduler.running:
        scheduler.shutdown()


def test_flask_apscheduler_runs_its_jobs(scheduler, server, conn, key, caplog):
    wrapper = APScheduler(scheduler, flask.Flask("site"))
    start_in_one_process(wrapper, server.url, key, expiry=LONG_LEASE)
    for name in ("at startup", "as the leader"):
        ran = threading.Event()
        wrapper.add_job(name, ran.set)
        assert ran.wait(PATIENCE) and conn.exists(key)
    wrapper.shutdown()
    eventually(lambda: not conn.exists(key))
    assert "one-off" not in caplog.text


def test_flask_apscheduler_keeps_its_allowed_hosts(scheduler, server, key):
    wrapper = APScheduler(scheduler)
    wrapper.allowed_hosts = []
    start_in_one_process(wrapper, server.url, key)
    assert not scheduler.running


def test_object_that_cannot_run_jobs_is_refused(server, key):
    for given in None, BackgroundScheduler:
        with pytest.raises(MutexConfigError, match="pass the scheduler"):
            start_in_one_process(given, server.url, key)


def test_wrapper_that_hides_its_scheduler_is_logged(scheduler, server, key, caplog):
    wrapper = SimpleNamespace(running=False, start=scheduler.start, add_listener=scheduler.add_listener)
    start_in_one_process(wrapper, server.url, key)
    assert "pass the scheduler" in caplog.text


def test_key_is_required(scheduler, server):
    with pytest.raises(MutexConfigError, match='pass key="apscheduler"'):
        start_in_one_process(scheduler, server.url)
    assert not scheduler.running


@pytest.mark.timed
def test_one_off_job_in_memory_is_refused_after_a_lease_as_a_standby(scheduler, server, key, tmp_path):
    def is_refused():
        try:
            scheduler.add_job(int).remove()
        except MutexConfigError as error:
            return "job store" in str(error)

    scheduler.add_jobstore(SQLAlchemyJobStore(f"sqlite:///{tmp_path}/jobs"), "shared")
    with RedisMutex(server.url, expiry=LONG_LEASE).acquire(key):
        started = time.monotonic()
        start_in_one_process(scheduler, server.url, key, expiry=1)
        eventually(is_refused)
        assert time.monotonic() - started > 1 and not scheduler.get_jobs()
        scheduler.add_job(int, "interval", hours=1)
        scheduler.add_job(dict, jobstore="shared")
    eventually(lambda: not scheduler.get_jobs("shared"))
    ran = threading.Event()
    scheduler.add_job(ran.set)
    assert ran.wait(PATIENCE)


def test_first_one_off_job_in_a_standby_is_logged(scheduler, server, key, caplog, tmp_path):
    def request():
        scheduler.add_job(print, "interval", hours=1, name="periodic")
        scheduler.add_job(print, jobstore="shared", name="shared")
        scheduler.add_job(print, name="first")
        scheduler.add_job(print, name="second")

    scheduler.add_jobstore(SQLAlchemyJobStore(f"sqlite:///{tmp_path}/jobs"), "shared")
    scheduler.add_job(print, name="in every process")
    with RedisMutex(server.url, expiry=LONG_LEASE).acquire(key), ThreadPoolExecutor(1) as pool:
        start_in_one_process(scheduler, server.url, key)
        pool.submit(request).result(PATIENCE)
        (line,) = eventually(lambda: [line for line in caplog.messages if "one-off" in line])
    assert "'first'" in line and "job store" in line
