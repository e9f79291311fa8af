"""Meets every decorator with the syntax of Python 3.15. The arguments are a URL and a function's name."""

import asyncio
import functools
import importlib
import inspect
import logging
import os
import sys
import threading
import uuid
import warnings
from contextlib import AsyncExitStack, ExitStack
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

lazy import celery
lazy import django.conf
lazy import redis
lazy import redismutex
lazy from billing import Invoice
lazy from not_installed import Ledger
lazy from redismutex.celery import MutexTask
lazy from redismutex.django import cache_single_flight, with_cache_lock

if TYPE_CHECKING:
    from decimal import Decimal

URL = sys.argv[1]
PATIENT = {"block_time": 45, "expiry": 60}
type Amounts[T] = list[T | Decimal]


def new_key():
    return f"modern:{uuid.uuid4()}"


def is_locked(key):
    return bool(redis.from_url(URL).exists(key, f":1:{key}", f":1:{key}:single-flight"))


def check_decorator(decorator):
    keys = [new_key() for _ in range(3)]

    class Account[T]:
        @decorator(lambda self, other: keys[0])
        def merge(self, other: Account[T], ledger: Ledger = None) -> Decimal:
            return is_locked(keys[0])

        @decorator(lambda self, amounts: keys[1])
        async def pay[U: Decimal](self, amounts: Amounts[U]) -> Account[U]:
            return is_locked(keys[1])

    @decorator(lambda: keys[2])
    def total[**P](*args: P.args, start: Decimal = 0) -> Ledger:
        return is_locked(keys[2])

    assert Account().merge(Account())
    assert asyncio.run(Account().pay([]))
    assert total()
    assert total.__type_params__[0].__name__ == "P"
    assert not any(map(is_locked, keys))


def decorators():
    check_decorator(lambda key: redismutex.with_redismutex(URL, key, **PATIENT))
    check_decorator(lambda key: redismutex.once(URL, key, every=86400, **PATIENT))
    check_decorator(lambda key: redismutex.single_flight(URL, key, **PATIENT))


def computed_annotations():
    def pay(amount: Annotated[Decimal, f"at {URL}", ", ".join(PATIENT), dict(**PATIENT)]):
        pass

    with warnings.catch_warnings(record=True) as caught:
        redismutex.with_redismutex(URL, "pay:{amount}")(pay)
    assert "is not a template" in str(caught[0].message)


def lazy_annotations():
    Path("billing.py").write_text("class Invoice: pass")
    importlib.invalidate_caches()
    configure_django()

    def pay(amount: Invoice, note: Annotated[Invoice, f"at {URL}"] = None, *, day=1) -> Invoice:
        pass

    class Payer:
        def __init__(self, amount: Invoice = None):
            pass

        def __call__(self, amount: Invoice):
            pass

    wrapper = functools.wraps(pay)(lambda *args: None)
    callables = [pay, wrapper, functools.partial(wrapper, day=2), Payer, Payer(), Payer().__call__]
    once = functools.partial(redismutex.once, every=86400)
    decorators = [
        *(kind(URL, "pay:{amount}") for kind in (redismutex.with_redismutex, once, redismutex.single_flight)),
        *(kind("pay:{amount}") for kind in (with_cache_lock, cache_single_flight)),
    ]
    for decorator in decorators:
        for function in callables:
            with warnings.catch_warnings(action="error"):
                assert "lambda amount" in str(error_of(functools.partial(decorator, function)))
            assert "billing" not in sys.modules, (decorator, function)
    locked = redismutex.with_redismutex(URL, "pay")(pay)
    assert inspect.signature(locked).return_annotation is Invoice
    assert inspect.signature(redismutex.with_redismutex).parameters["blocking"].annotation == "bool"


def configure_django():
    cache = {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": URL}
    django.conf.settings.configure(CACHES={"default": cache})


def django_decorators():
    configure_django()
    check_decorator(lambda key: with_cache_lock(key, **PATIENT))
    check_decorator(lambda key: cache_single_flight(key, **PATIENT))


def celery_tasks():
    app = celery.Celery(broker="memory://")
    options = {"base": MutexTask, "mutex_conn": URL, "mutex_settings": PATIENT}
    key = new_key()

    @app.task(mutex_key=key, **options)
    def with_a_key[T](amount: Decimal | T) -> Decimal:
        return is_locked(key)

    @app.task(name=key, mutex_unique_for=60, mutex_on_busy="requeue", **options)
    def with_the_default_key(amount: Decimal) -> Decimal:
        return amount

    assert with_a_key.apply([7]).get()
    assert with_the_default_key.apply([7]).get() == 7
    # On a busy machine a sender may give up on the marker, so two calls need not merge.
    assert with_the_default_key.delay(7).id


def error_of(call):
    """Names no class before the call, because that would load its module."""
    try:
        call()
    except Exception as error:
        return error


def busy_lock():
    key = new_key()
    redis.from_url(URL).set(key, "another holder")
    error = error_of(lambda: redismutex.RedisMutex(URL, block_time=0.1, delay=0.1).acquire(key))
    assert isinstance(error, redismutex.BlockTimeExceedError), repr(error)


def unavailable_server():
    client = redis.Redis(unix_socket_path=os.path.abspath("no-server"))
    error = error_of(lambda: redismutex.RedisMutex(client).try_acquire("key"))
    assert isinstance(error, redismutex.MutexUnavailableError), repr(error)
    assert isinstance(error, redis.ConnectionError)


def dropped_guard():
    logged = threading.Event()
    logging.getLogger("redismutex.dropped").addFilter(lambda _: logged.set())
    redismutex.RedisMutex(URL, **PATIENT).acquire(new_key())
    assert logged.wait(45)


def tested_guard():
    """A function that C code has called drops its variables when no frame of its own is left."""
    mutex = redismutex.RedisMutex(URL, **PATIENT)
    aio_mutex = redismutex.aio.RedisMutex(URL, **PATIENT)

    def one_key(key):
        if guard := mutex.try_acquire(key):
            guard.release()

    def several_keys(key):
        if guard := mutex.acquire_all([key]):
            guard.release()

    def drops_its_lock(key):
        guard = mutex.acquire(key)
        assert guard.is_valid()

    async def task(key):
        if guard := await aio_mutex.try_acquire(key):
            await guard.release()

    logging.getLogger("redismutex.dropped").disabled = True
    for work in one_key, several_keys, drops_its_lock, lambda key: asyncio.run(task(key)):
        keys = [new_key() for _ in range(20)]
        list(map(work, keys))
        mutex.acquire_all(keys).release()

    # The test itself drops this guard, so its lock stays.
    assert mutex.try_acquire(key := new_key())
    assert mutex.try_acquire(key) is None


def credential_provider():
    provider = redis.UsernamePasswordCredentialProvider("default", "any")
    client = redis.from_url(URL, credential_provider=provider)
    with redismutex.RedisMutex(client, transport="native", **PATIENT).acquire(key := new_key()):
        assert is_locked(key)


def exit_stacks():
    """A worker closes the stack, so the next call does not wait for itself."""
    key = new_key()
    mutex = redismutex.RedisMutex(URL, **PATIENT)
    stack = ExitStack()
    stack.enter_context(mutex.acquire(key))
    threading.Timer(0.2, stack.close).start()
    mutex.acquire(key).release()

    async def in_tasks():
        mutex = redismutex.aio.RedisMutex(URL, **PATIENT)
        stack = AsyncExitStack()
        await stack.enter_async_context(mutex.acquire(key))
        closing = asyncio.create_task(stack.aclose())
        async with mutex.acquire(key):
            await closing

    asyncio.run(in_tasks())


globals()[sys.argv[2]]()
