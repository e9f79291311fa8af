"""The rows of the table of Django's tenants, and a site that plays them. Importing this module
configures Django, so only `django_tenant_judge.py` does, in a process of its own.

A row says how async code is run, where the tenant is stored, who sets it, and what an earlier job
has left behind.
"""

from __future__ import annotations

import asyncio
import contextvars
import itertools
import json
import os
import signal
import threading
from collections.abc import Awaitable, Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from enum import Enum
from functools import partial
from typing import Any

import asgiref
import django
from asgiref.local import Local
from asgiref.sync import SyncToAsync, async_to_sync, markcoroutinefunction, sync_to_async
from django.conf import settings
from django.core.cache import caches
from django.core.handlers.asgi import ASGIHandler
from django.core.handlers.wsgi import WSGIHandler
from django.db import connection
from django.http import HttpResponse
from django.test import RequestFactory
from django.urls import path
from django.utils.deprecation import MiddlewareMixin

from support.waiting import PATIENCE


class Store(Enum):
    """Where the `KEY_FUNCTION` reads the tenant. django-tenants keeps it on the connection."""

    CONNECTION = "connection"
    THREAD_LOCAL = "threading.local"
    CONTEXT_VARIABLE = "context variable"
    ASGIREF_LOCAL = "asgiref's Local"
    REQUIRED = "connection, and the key function raises without a tenant"
    BESIDE_LANGUAGE = "connection, and the key also has a context variable's language"
    NOT_IN_KEY = "connection, but the key function ignores it"


class Setter(Enum):
    """Who sets the tenant."""

    SYNC_MIDDLEWARE = "sync middleware"
    MIXIN = "MiddlewareMixin"
    ASYNC_MIDDLEWARE = "async middleware"
    TASK = "the task"
    SYNC_TO_ASYNC = "sync_to_async"
    SUBTASK = "sync_to_async in a subtask"
    CALLING_THREAD = "the calling thread"
    NOBODY = "nobody"


class Leftover(Enum):
    """What earlier jobs have left. Their tenant is "old"."""

    NOTHING = "no leftover"
    FIRST_THREAD = "a leftover in the first thread"
    SHARED_THREAD = "a leftover in the shared thread"
    IDLE_SHARED_THREAD = "a shared thread without a tenant"


@dataclass(frozen=True)
class Runner:
    """A way to run async code."""

    name: str
    #: Runs the jobs in turn.
    serve: Callable[[list[Job]], None]
    setters: Sequence[Setter]
    #: Whether `sync_to_async` uses the thread that asgiref shares among all jobs.
    uses_shared_thread: bool = False
    outlives_view: bool = False
    #: Whether `cache.aget` works. In some places it hangs.
    has_aget: bool = True
    #: Whether the job runs in a forked child, whose parent has used the shared thread.
    forks: bool = False
    #: Whether an `async_to_sync` runs inside a `sync_to_async`.
    is_nested: bool = False
    #: Whether another task runs on the job's event loop, outside a request.
    has_other_task: bool = False


@dataclass(frozen=True)
class Row:
    runner: Runner
    store: Store
    setter: Setter
    leftover: Leftover

    def __str__(self) -> str:
        return " | ".join([self.runner.name, self.store.value, self.setter.value, self.leftover.value])


# The row that is being played, and the job of the request that is being served.
row: Row = None
requested: Job = None

# Where the tenant is stored.

VARIABLE: contextvars.ContextVar[str | None] = contextvars.ContextVar("tenant", default=None)
LANGUAGE = contextvars.ContextVar("language", default="en")
HOLDERS = {Store.THREAD_LOCAL: threading.local(), Store.ASGIREF_LOCAL: Local()}
# The tenants for which the cache "witness" has made a key.
witnessed: list[str | None] = []


class NoTenant(Exception):
    pass


def enter(tenant: str | None) -> None:
    if row.store is Store.CONTEXT_VARIABLE:
        VARIABLE.set(tenant)
    else:
        HOLDERS.get(row.store, connection).tenant = tenant


def choose_language() -> None:
    if row.store is Store.BESIDE_LANGUAGE:
        LANGUAGE.set("de")


def tenant_here() -> str | None:
    if row.store is Store.CONTEXT_VARIABLE:
        return VARIABLE.get()
    return getattr(HOLDERS.get(row.store, connection), "tenant", None)


def make_key(key: str, *_: object) -> str:
    tenant = None if row.store is Store.NOT_IN_KEY else tenant_here()
    if tenant is None and row.store is Store.REQUIRED:
        raise NoTenant
    return f"<{tenant}>{LANGUAGE.get()}:{key}"


def tenant_in(key: str) -> str:
    return key.partition("<")[2].partition(">")[0]


def make_witness_key(key: str, *_: object) -> str:
    witnessed.append(tenant_here())
    return key


async def tenant_of_aget() -> str | None:
    """The tenant that Django's own async cache calls use here."""
    witnessed.clear()
    try:
        await caches["witness"].aget("key")
    except RuntimeError:
        # The request's thread has quit.
        return None
    return witnessed[0]


# Who sets the tenant.


@dataclass
class Job:
    """The async code of one tenant."""

    tenant: str
    number: int
    call: Callable[[Job], Awaitable[Any]]
    value: Any = None
    #: The name of the exception that `call` has raised.
    error: str | None = "the job did not run"
    #: What `cache.aget` saw in the view that this job has outlived.
    tenant_in_view: str | None = None

    async def run(self) -> None:
        choose_language()
        if row.setter is Setter.TASK:
            enter(self.tenant)
        elif row.setter is Setter.SYNC_TO_ASYNC:
            await sync_to_async(enter)(self.tenant)
        elif row.setter is Setter.SUBTASK:
            await asyncio.gather(sync_to_async(enter)(self.tenant))
        try:
            self.value = await self.call(self)
            self.error = None
        except Exception as error:
            self.error = type(error).__name__

    def start(self, starter: Callable[[Job], object]) -> None:
        """Runs the job from sync code."""
        if row.setter is Setter.CALLING_THREAD:
            enter(self.tenant)
        starter(self)


def idle_middleware(get_response):
    return lambda request: get_response(request)


def sync_middleware(get_response):
    def middleware(request):
        enter(requested.tenant)
        return get_response(request)

    return middleware


class Mixin(MiddlewareMixin):
    def process_request(self, request):
        enter(requested.tenant)


class AsyncMiddleware:
    async_capable = True
    sync_capable = False

    def __init__(self, get_response):
        self.get_response = get_response
        markcoroutinefunction(self)

    async def __call__(self, request):
        enter(requested.tenant)
        return await self.get_response(request)


MIDDLEWARE = {
    Setter.SYNC_MIDDLEWARE: sync_middleware,
    Setter.MIXIN: Mixin,
    Setter.ASYNC_MIDDLEWARE: AsyncMiddleware,
}

# How sync code starts a job.


def by_run(job: Job) -> None:
    asyncio.run(job.run())


def by_async_to_sync(job: Job) -> None:
    async_to_sync(job.run)()


def by_run_in_fork(job: Job) -> None:
    reader, writer = os.pipe()
    if not (child := os.fork()):
        try:
            signal.alarm(PATIENCE)
            by_run(job)
            os.write(writer, json.dumps([job.value, job.error]).encode())
        finally:
            os._exit(0)
    os.close(writer)
    with open(reader) as report:
        job.value, job.error = json.load(report)
    os.waitpid(child, 0)


# The views.


async def async_view(request):
    await requested.run()
    return HttpResponse()


def view_with_run(request):
    requested.start(by_run)
    return HttpResponse()


def view_with_async_to_sync(request):
    requested.start(by_async_to_sync)
    return HttpResponse()


async def view_with_pool(request):
    return await sync_to_async(view_with_run, thread_sensitive=False)(request)


async def leaving_view(request, queries=False):
    """Leaves a task, which goes on after the response."""

    async def later():
        await request.scope["has_ended"].wait()
        if queries:
            await sync_to_async(lambda: None)()
        await requested.run()

    requested.tenant_in_view = await tenant_of_aget()
    request.scope["tasks"].append(asyncio.create_task(later()))
    return HttpResponse()


async def leaving_view_with_query(request):
    return await leaving_view(request, queries=True)


VIEWS = [async_view, view_with_run, view_with_async_to_sync, view_with_pool, leaving_view, leaving_view_with_query]
urlpatterns = [path(view.__name__, view) for view in VIEWS]

# The servers and workers.


def install_middleware(*outer: Callable[..., Any]) -> None:
    inner = [MIDDLEWARE[row.setter]] if row.setter in MIDDLEWARE else []
    settings.MIDDLEWARE = [f"{__name__}.{middleware.__name__}" for middleware in [*outer, *inner]]


def asgi(view: Callable[..., Any], *middleware: Callable[..., Any]) -> Callable[[list[Job]], None]:
    async def serve(jobs: list[Job]) -> None:
        global requested
        install_middleware(*middleware)
        handler = ASGIHandler()
        for job in jobs:
            requested = job
            received, sent = asyncio.Queue(), asyncio.Queue()
            received.put_nowait({"type": "http.request"})
            scope = {
                "type": "http",
                "method": "GET",
                "path": f"/{view.__name__}",
                "query_string": b"",
                "headers": [],
            }
            scope.update(has_ended=asyncio.Event(), tasks=[])
            await asyncio.create_task(handler(scope, received.get, sent.put))
            assert sent.get_nowait()["status"] == 200
            scope["has_ended"].set()
            await asyncio.gather(*scope["tasks"])

    return lambda jobs: asyncio.run(serve(jobs))


def wsgi(view: Callable[..., Any]) -> Callable[[list[Job]], None]:
    def serve(jobs: list[Job]) -> None:
        global requested
        install_middleware()
        handler = WSGIHandler()
        for job in jobs:
            requested = job
            response = handler(RequestFactory().get(f"/{view.__name__}").environ, lambda *_: None)
            response.close()
            assert response.status_code == 200

    return serve


def script(starter: Callable[[Job], object], jobs: list[Job]) -> None:
    for job in jobs:
        job.start(starter)


def script_after_async_to_sync(jobs: list[Job]) -> None:
    async_to_sync(asyncio.sleep)(0)
    script(by_run, jobs)


def reused_loop(jobs: list[Job]) -> None:
    loop = asyncio.new_event_loop()
    script(lambda job: loop.run_until_complete(job.run()), jobs)
    loop.close()


def background_loop(jobs: list[Job]) -> None:
    loop = asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever, daemon=True)
    thread.start()
    script(lambda job: asyncio.run_coroutine_threadsafe(job.run(), loop).result(), jobs)
    loop.call_soon_threadsafe(loop.stop)
    thread.join()
    loop.close()


def worker(start: Callable[[Any], Awaitable[None]], jobs: list[Job]) -> None:
    async def serve() -> None:
        for job in jobs:
            await start(job.run())

    asyncio.run(serve())


IN_JOB = [Setter.TASK, Setter.SYNC_TO_ASYNC, Setter.SUBTASK]
IN_REQUEST = [*MIDDLEWARE, *IN_JOB]
CALLER = [Setter.CALLING_THREAD]
outliving = partial(Runner, outlives_view=True)
sharing = partial(Runner, uses_shared_thread=True)
ASYNC_VIEWS = [
    Runner("ASGI async view", asgi(async_view), IN_REQUEST),
    Runner("ASGI async view behind sync middleware", asgi(async_view, idle_middleware), IN_REQUEST, is_nested=True),
]
RUNNERS = [
    *ASYNC_VIEWS,
    Runner("ASGI sync view, async_to_sync", asgi(view_with_async_to_sync), IN_REQUEST + CALLER, is_nested=True),
    Runner("ASGI sync view, asyncio.run", asgi(view_with_run), [*MIDDLEWARE, Setter.TASK, *CALLER], has_aget=False),
    Runner("ASGI pool thread, asyncio.run", asgi(view_with_pool), [Setter.MIXIN, *CALLER]),
    Runner("WSGI async view", wsgi(async_view), IN_REQUEST),
    Runner("WSGI sync view, async_to_sync", wsgi(view_with_async_to_sync), IN_REQUEST + CALLER),
    sharing("WSGI sync view, asyncio.run", wsgi(view_with_run), [Setter.SYNC_MIDDLEWARE, *IN_JOB, *CALLER]),
    outliving("outliving task", asgi(leaving_view), IN_REQUEST),
    outliving(
        "outliving task, after a query", asgi(leaving_view_with_query), [Setter.MIXIN, Setter.ASYNC_MIDDLEWARE]
    ),
    outliving(
        "outliving task behind sync middleware", asgi(leaving_view, idle_middleware), [*MIDDLEWARE, Setter.TASK]
    ),
    sharing("asyncio.run", partial(script, by_run), IN_JOB + CALLER),
    sharing("asyncio.run after async_to_sync", script_after_async_to_sync, [Setter.TASK, *CALLER]),
    Runner("asyncio.run after a fork", partial(script, by_run_in_fork), CALLER, has_aget=False, forks=True),
    Runner("async_to_sync", partial(script, by_async_to_sync), IN_JOB + CALLER),
    sharing("run_until_complete", reused_loop, IN_JOB + CALLER),
    sharing("worker with a task for each job", partial(worker, asyncio.create_task), IN_JOB, has_other_task=True),
    sharing("worker with one task", partial(worker, lambda job: job), IN_JOB),
    sharing("run_coroutine_threadsafe", background_loop, IN_JOB + CALLER),
]
ASGIREF_VERSION = tuple(map(int, asgiref.__version__.split(".")[:2]))
STORES_ON_A_THREAD = [Store.CONNECTION, Store.THREAD_LOCAL, Store.REQUIRED, Store.BESIDE_LANGUAGE]
if ASGIREF_VERSION < (3, 7):
    # Such a `Local` uses no context variable, so it cannot be told from a thread's.
    STORES_ON_A_THREAD.append(Store.ASGIREF_LOCAL)
PLAIN_STORES = [Store.CONNECTION, Store.THREAD_LOCAL, Store.CONTEXT_VARIABLE, Store.ASGIREF_LOCAL]


def is_in_table(candidate: Row) -> bool:
    runner = candidate.runner
    is_old_asgiref = ASGIREF_VERSION < (3, 8)
    if is_old_asgiref and runner.is_nested and candidate.setter is Setter.SUBTASK:
        # The program itself hangs.
        return False
    if candidate.store is Store.NOT_IN_KEY and candidate.setter is not runner.setters[0]:
        return False
    if candidate.leftover is Leftover.IDLE_SHARED_THREAD:
        return runner.uses_shared_thread or runner.forks
    if candidate.leftover is Leftover.SHARED_THREAD:
        return candidate.store in PLAIN_STORES and (runner.uses_shared_thread or runner.forks)
    return candidate.leftover is Leftover.NOTHING or candidate.store in PLAIN_STORES


def rows() -> Iterator[Row]:
    for runner in RUNNERS:
        combinations = itertools.product([runner], Store, runner.setters, Leftover)
        yield from filter(is_in_table, itertools.starmap(Row, combinations))
    # A request without a tenant, in a server whose own thread has one.
    for runner, store in itertools.product(ASYNC_VIEWS, [Store.CONNECTION, Store.THREAD_LOCAL]):
        yield Row(runner, store, Setter.NOBODY, Leftover.FIRST_THREAD)


def in_new_thread(function: Callable[[], Any]) -> Any:
    """Calls `function` where no tenant has been set."""
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(contextvars.Context().run, function).result()


def play(tenants: str, call: Callable[[Job], Awaitable[Any]]) -> list[Job]:
    """Runs `call` in a job of each tenant, as `row` says. A tenant's name is one letter."""

    def serve() -> None:
        if row.leftover is Leftover.FIRST_THREAD:
            enter("old")
        row.runner.serve(jobs)

    # Each play begins as a new process does, whose shared thread has not started.
    SyncToAsync.single_thread_executor.shutdown()
    SyncToAsync.single_thread_executor = ThreadPoolExecutor(max_workers=1)
    if row.leftover in (Leftover.SHARED_THREAD, Leftover.IDLE_SHARED_THREAD):
        left = "old" if row.leftover is Leftover.SHARED_THREAD else None
        in_new_thread(lambda: asyncio.run(sync_to_async(enter)(left)))
    jobs = [Job(tenant, number, call) for number, tenant in enumerate(tenants)]
    in_new_thread(serve)
    return jobs


settings.configure(
    SECRET_KEY="table",
    ALLOWED_HOSTS=["*"],
    ROOT_URLCONF=__name__,
    USE_I18N=False,
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
    CACHES={
        "default": {
            "BACKEND": "django.core.cache.backends.redis.RedisCache",
            "LOCATION": os.environ["TEST_URL"],
            "KEY_FUNCTION": make_key,
        },
        "witness": {"BACKEND": "django.core.cache.backends.locmem.LocMemCache", "KEY_FUNCTION": make_witness_key},
    },
)
django.setup()
