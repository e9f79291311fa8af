"""The service of `test_flight_in_web_servers.py`, for uvicorn and for gunicorn. A request names a
key, its deadline by `time.time`, and options of `get_or_compute`. The computation of a request
without a deadline goes on until the file `KEY.fail` appears in the working directory.

Each worker adds a line to `workers` there, each request to `KEY.arrived`, and each computation to
`KEY.began`."""

from __future__ import annotations

import asyncio
import json
import os
import time

from redismutex import RedisMutex, aio

COMPUTATION_SECONDS = 1.3
# So short that the value is computed again and again after a fault.
TTL_SECONDS = 3


def record(name, seconds_left=0.0):
    with open(name, "a") as file:
        file.write(f"{os.getpid()} {seconds_left}\n")


def arrive(key, query):
    record(f"{key}.arrived")
    options = {name: json.loads(value) for name, value in query.items()}
    return options.pop("deadline", 0), options


def is_told_to_fail(key):
    return os.path.exists(f"{key}.fail")


def asynchronous():
    """A deadline cancels the request's task."""
    from starlette.applications import Starlette
    from starlette.responses import Response
    from starlette.routing import Route

    mutex = aio.RedisMutex(os.environ["REDIS_URL"])

    async def page(request):
        key = request.path_params["key"]
        deadline, options = arrive(key, request.query_params)

        async def compute():
            record(f"{key}.began", deadline - time.time())
            while not deadline and not is_told_to_fail(key):
                await asyncio.sleep(0.05)
            if not deadline:
                call.cancel()
            await asyncio.sleep(COMPUTATION_SECONDS)
            return key.encode()

        try:
            call = asyncio.ensure_future(mutex.get_or_compute(key, compute, ttl=TTL_SECONDS, **options))
            return Response(await asyncio.wait_for(call, deadline - time.time() if deadline else None))
        except (Exception, asyncio.CancelledError) as error:
            return Response(type(error).__name__, 503)

    record("workers")
    return Starlette(routes=[Route("/{key}", page)])


def threaded():
    """A deadline fails the computation, as a database's statement timeout does."""
    from flask import Flask, request

    app, mutex = Flask(__name__), RedisMutex(os.environ["REDIS_URL"])

    @app.get("/<key>")
    def page(key):
        deadline, options = arrive(key, request.args)

        def compute():
            record(f"{key}.began", deadline - time.time())
            while not deadline and not is_told_to_fail(key):
                time.sleep(0.05)
            left = deadline - time.time()
            time.sleep(max(min(left, COMPUTATION_SECONDS), 0))
            if left < COMPUTATION_SECONDS:
                raise TimeoutError
            return key.encode()

        try:
            return mutex.get_or_compute(key, compute, ttl=TTL_SECONDS, **options)
        except Exception as error:
            return type(error).__name__, 503

    record("workers")
    return app
