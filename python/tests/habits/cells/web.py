"""Locks in the views and hooks of web frameworks."""

from __future__ import annotations

from habits.cell import (
    KEEP_THE_GUARD,
    LATER_WORK,
    LOCK_INSIDE,
    Cell,
)
from habits.preludes import DJANGO, FASTAPI, FLASK

CELLS = [
    Cell(
        "web: Flask stream",
        """
        @app.route("/")
        @locked
        def job():
            return flask.Response(work() for _ in [1])
        get()
        """,
        LOCK_INSIDE,
        setup=FLASK,
    ),
    Cell(
        "web: Flask stream with a status",
        """
        @app.route("/")
        @locked
        def job():
            return flask.Response(work() for _ in [1]), 200
        get()
        """,
        LOCK_INSIDE,
        setup=FLASK,
    ),
    Cell(
        "web: Flask before_request",
        """
        @app.before_request
        def take():
            mutex.acquire(KEY)
        app.route("/")(lambda: work())
        get()
        """,
        KEEP_THE_GUARD,
        setup=FLASK,
    ),
    Cell(
        "web: FastAPI dependency yields",
        """
        async def take():
            async with amutex.acquire(KEY):
                yield
        @app.get("/", dependencies=[fastapi.Depends(take)])
        def job():
            work()
        get()
        """,
        setup=FASTAPI,
    ),
    Cell(
        "web: FastAPI dependency tests",
        """
        async def take():
            if not await amutex.try_acquire(KEY):
                raise fastapi.HTTPException(409)
        @app.get("/", dependencies=[fastapi.Depends(take)])
        def job():
            work()
        get()
        """,
        KEEP_THE_GUARD,
        setup=FASTAPI,
    ),
    Cell(
        "web: FastAPI background task",
        """
        @app.get("/")
        @locked
        def job(tasks: fastapi.BackgroundTasks):
            tasks.add_task(work)
        get()
        """,
        LOCK_INSIDE,
        limit=LATER_WORK,
        setup=FASTAPI,
    ),
    Cell(
        "web: Django stream",
        """
        @with_cache_lock(KEY, **PATIENT)
        def job():
            return http.StreamingHttpResponse(work() for _ in [1])
        list(job())
        """,
        LOCK_INSIDE,
        setup=DJANGO,
    ),
    Cell(
        "web: Django lazy template",
        """
        from django.template.response import SimpleTemplateResponse as Page
        @with_cache_lock(KEY, **PATIENT)
        def job():
            return Page(template.engines["django"].from_string("{{ w }}"), {"w": work})
        job().render()
        """,
        LOCK_INSIDE,
        limit=LATER_WORK,
        setup=DJANGO,
    ),
]
