"""Each name that is borrowed from APScheduler, Celery, SQLAlchemy, Django or asgiref does what the
package takes it to do. A failure names what a new release of that library has changed."""

from __future__ import annotations

import asyncio
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from apscheduler.executors.debug import DebugExecutor
from apscheduler.jobstores.memory import MemoryJobStore
from apscheduler.schedulers.asyncio import AsyncIOScheduler
from apscheduler.schedulers.background import BackgroundScheduler
from asgiref.local import Local
from asgiref.sync import AsyncToSync, SyncToAsync, ThreadSensitiveContext, async_to_sync, sync_to_async
from celery import Celery
from sqlalchemy import create_engine, event
from sqlalchemy.ext.asyncio import AsyncSession
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

from redismutex._borrowed import apscheduler, asgiref, celery, sqlalchemy
from support.waiting import PATIENCE, eventually, eventually_async


def in_new_thread(function):
    """Also without the context variables and thread-local state that other tests have left."""
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(function).result(PATIENCE)


def test_apscheduler_lists_its_stores_and_executors():
    store, executor = MemoryJobStore(), DebugExecutor()
    scheduler = BackgroundScheduler(timezone="UTC", jobstores={"one": store}, executors={"one": executor})
    apscheduler.check(scheduler)
    assert apscheduler.job_stores(scheduler) == [store]
    assert apscheduler.executors(scheduler) == [executor]


def test_apscheduler_submits_jobs_under_the_lock_of_its_stores():
    scheduler = BackgroundScheduler(timezone="UTC", executors={"default": DebugExecutor()})
    lock = apscheduler.job_stores_lock(scheduler)
    was_free = []
    # This executor runs a job while it is submitted.
    scheduler.add_job(lambda: was_free.append(in_new_thread(lambda: lock.acquire(False))), misfire_grace_time=None)
    scheduler.start()
    # A shutdown before the scheduler has removed the job raises `JobLookupError` in its thread.
    eventually(lambda: was_free and not scheduler.get_jobs())
    assert was_free == [False]
    scheduler.shutdown()


def test_apscheduler_counts_a_job_until_it_ends():
    may_end = threading.Event()
    scheduler = BackgroundScheduler(timezone="UTC")
    scheduler.start()
    (executor,) = apscheduler.executors(scheduler)
    assert not apscheduler.has_running_jobs(executor)
    scheduler.add_job(may_end.wait, args=[PATIENCE], misfire_grace_time=None)
    eventually(lambda: not scheduler.get_jobs() and apscheduler.has_running_jobs(executor))
    scheduler.shutdown(wait=False)
    assert apscheduler.has_running_jobs(executor)
    may_end.set()
    eventually(lambda: not apscheduler.has_running_jobs(executor))


async def test_apscheduler_cancels_coroutines_but_still_counts_a_spared_thread():
    began, may_end = threading.Event(), threading.Event()
    steps = []

    async def coroutine():
        try:
            steps.append("began")
            await asyncio.Event().wait()
        finally:
            steps.append("cancelled")

    scheduler = AsyncIOScheduler(timezone="UTC")
    apscheduler.check(scheduler)
    scheduler.add_job(lambda: began.set() or may_end.wait(PATIENCE), misfire_grace_time=None)
    scheduler.add_job(coroutine, misfire_grace_time=None)
    scheduler.start()
    (executor,) = apscheduler.executors(scheduler)
    apscheduler.spare_thread_jobs(executor)
    await eventually_async(lambda: began.is_set() and steps)
    scheduler.shutdown()
    await eventually_async(lambda: "cancelled" in steps)
    # The callbacks of cancelled jobs run in the next turn of the loop.
    await asyncio.sleep(0)
    assert apscheduler.has_running_jobs(executor)
    may_end.set()
    await eventually_async(lambda: not apscheduler.has_running_jobs(executor))


def test_apscheduler_shows_that_its_loop_has_closed():
    def closed(scheduler):
        return [apscheduler.has_closed_loop(one) for one in (scheduler, *apscheduler.executors(scheduler))]

    async def start():
        scheduler = AsyncIOScheduler(timezone="UTC")
        scheduler.start(paused=True)
        assert closed(scheduler) == [False, False]
        return scheduler

    assert closed(in_new_thread(lambda: asyncio.run(start()))) == [True, True]


def test_celery_hides_a_setting():
    app = Celery(set_as_current=False)
    app.conf.update(borrowed_one="hunter2", borrowed_two="visible")
    celery.warn_unless_hidden()
    celery.hide_setting("BORROWED_ONE")
    report = app.conf.humanize()
    assert "visible" in report
    assert "hunter2" not in report


def test_celery_shows_the_task_itself_while_it_runs():
    app = Celery(set_as_current=False)

    @app.task(shared=False)
    def look():
        return celery.running_task(), in_new_thread(celery.running_task)

    here, in_other_thread = look.apply().get()
    assert here is app.tasks[look.name]
    assert in_other_thread is None
    assert celery.running_task() is None


class Base(DeclarativeBase):
    pass


class Row(Base):
    __tablename__ = "rows"
    id: Mapped[int] = mapped_column(primary_key=True)


@pytest.fixture
def session():
    engine = create_engine("sqlite://")
    Base.metadata.create_all(engine)
    with Session(engine) as session:
        yield session
    engine.dispose()


def test_sqlalchemy_calls_back_between_the_last_flush_and_the_commit(session):
    steps = []
    event.listen(session, "before_commit", lambda _: steps.append("listener"))
    event.listen(session, "after_flush", lambda *_: steps.append("flush"))
    event.listen(session.bind, "commit", lambda _: steps.append("COMMIT"))
    sqlalchemy.call_before_commits(session, lambda _: steps.append("callback"))
    session.flush()
    session.add(Row())
    session.commit()
    assert steps == ["listener", "flush", "callback", "COMMIT"]

    sqlalchemy.stop_calling(session)
    session.commit()
    assert steps.count("callback") == 1


def test_sqlalchemy_calls_a_first_listener_until_it_is_stopped(session):
    steps = []
    event.listen(session, "after_commit", lambda _: steps.append("listener"), insert=True)
    stop = sqlalchemy.listen_first(session, after_commit=lambda _: steps.append("first"))
    session.commit()
    stop()
    session.commit()
    assert steps == ["first", "listener", "listener"]


def test_sqlalchemy_shows_that_it_flushes(session):
    seen = []
    event.listen(session, "before_flush", lambda *_: seen.append(sqlalchemy.is_flushing(session)))
    session.add(Row())
    session.flush()
    assert [*seen, sqlalchemy.is_flushing(session)] == [True, False]


async def test_sqlalchemy_awaits_in_sync_code():
    wait = sqlalchemy.await_function()
    assert await AsyncSession().run_sync(lambda _: wait(asyncio.sleep(0, "result"))) == "result"


@pytest.fixture
def shared_executor(monkeypatch):
    asgiref.require()
    with ThreadPoolExecutor(1) as executor:
        monkeypatch.setattr(SyncToAsync, "single_thread_executor", executor)
        yield executor


@pytest.mark.usefixtures("shared_executor")
async def test_asgiref_refuses_only_its_shared_thread_and_shows_it():
    current_thread = sync_to_async(threading.current_thread)
    with asgiref.shared_thread_refused(), pytest.raises(RuntimeError) as refusal:
        await current_thread()
    assert asgiref.is_refusal_of_shared_thread(refusal.value)
    assert not asgiref.is_refusal_of_own_thread(refusal.value)
    async with ThreadSensitiveContext():
        with asgiref.shared_thread_refused():
            await current_thread()
    assert asgiref.shared_threads() == set()
    shared = await current_thread()
    assert asgiref.shared_threads() == {shared}


def test_asgiref_refuses_a_call_from_the_sync_thread_itself():
    async def submit_in_sync_thread():
        await sync_to_async(AsyncToSync.executors.current.submit)(lambda: None)

    with pytest.raises(RuntimeError) as refusal:
        in_new_thread(async_to_sync(submit_in_sync_thread))
    assert asgiref.is_refusal_of_own_thread(refusal.value)
    assert not asgiref.is_refusal_of_shared_thread(refusal.value)


async def test_asgiref_refuses_an_ended_context_in_known_words():
    with ThreadPoolExecutor(1) as executor:
        try:
            context = ThreadSensitiveContext(executor=executor)
        except TypeError:
            pytest.skip("this asgiref takes no executor")
        async with context:
            late = asyncio.create_task(sync_to_async(lambda: None)())
        with pytest.raises(RuntimeError) as refusal:
            await late
    asgiref.require_thread_is_gone(refusal.value)


async def test_asgiref_shows_a_task_that_its_request_has_ended():
    may_look = asyncio.Event()

    async def look():
        await may_look.wait()
        return asgiref.has_request_ended()

    assert not asgiref.has_request_ended()
    async with ThreadSensitiveContext():
        assert not asgiref.has_request_ended()
        late = asyncio.create_task(look())
    may_look.set()
    assert await late


async def test_asgiref_shows_its_sync_thread_only_during_a_sensitive_call(shared_executor):
    assert await sync_to_async(asgiref.is_sync_thread)()
    assert not await sync_to_async(asgiref.is_sync_thread, thread_sensitive=False)()
    assert not shared_executor.submit(asgiref.is_sync_thread).result(PATIENCE)
    assert not asgiref.is_sync_thread()


@pytest.mark.usefixtures("shared_executor")
async def test_asgiref_reveals_what_the_first_sync_to_async_would():
    local = Local()
    loop = asyncio.get_running_loop()

    async def look():
        asgiref.reveal_inherited_locals()
        revealed = getattr(local, "tenant", None)
        return revealed, await sync_to_async(lambda: getattr(local, "tenant", None))()

    def other_thread():
        local.tenant = "a"
        return asyncio.run_coroutine_threadsafe(look(), loop).result(PATIENCE)

    revealed, in_sync_thread = await asyncio.to_thread(other_thread)
    assert revealed == in_sync_thread


def test_asgiref_shows_the_state_of_a_thread_without_its_loop():
    # Django keeps its database connections in such a `Local`.
    local = Local(thread_critical=True)

    async def look():
        loop = asyncio.get_running_loop()
        tenant = asgiref.call_without_loop(lambda: local.tenant)
        assert asyncio.get_running_loop() is loop
        return tenant

    def thread():
        local.tenant = "a"
        return asyncio.run(look())

    assert in_new_thread(thread) == "a"


def test_django(server):
    """A process can configure Django only once."""
    cases = Path(__file__).parents[1] / "support/django_name_cases.py"
    command = [sys.executable, "-W", "error::UserWarning", "-c", cases.read_text(encoding="utf-8"), server.url]
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE, check=False)
    assert done.returncode == 0, done.stderr
