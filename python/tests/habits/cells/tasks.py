"""The habits of Celery's `MutexTask`."""

from __future__ import annotations

from habits.cell import (
    KEEP_THE_GUARD,
    LOCK_INSIDE,
    NOT_ASKED,
    OTHER_KEY,
    Cell,
)
from habits.preludes import CELERY, PLAIN_CELERY

FIX_THE_BASE = r"super\(\)|base=MutexTask"

CELLS = [
    Cell(
        "MutexTask: plain",
        """
        Base = MutexTask
        @app.task(name="job", base=Base, mutex_key=KEY)
        def job():
            work()
        in_worker()
        """,
        setup=CELERY,
    ),
    Cell(
        "MutexTask: __call__ calls super",
        """
        class Base(MutexTask):
            def __call__(self, *args):
                with site.app_context():
                    return super().__call__(*args)
        @app.task(name="job", base=Base, mutex_key=KEY)
        def job():
            work()
        in_worker()
        """,
        setup=CELERY,
    ),
    Cell(
        "MutexTask: __call__ calls run",
        """
        class Base(MutexTask):
            __call__ = in_context
        @app.task(name="job", base=Base, mutex_key=KEY)
        def job():
            work()
        in_worker()
        """,
        FIX_THE_BASE,
        setup=CELERY,
    ),
    Cell(
        "MutexTask: Flask's class first",
        """
        class Base(FlaskTask, MutexTask):
            pass
        @app.task(name="job", base=Base, mutex_key=KEY)
        def job():
            work()
        in_worker()
        """,
        FIX_THE_BASE,
        setup=CELERY,
    ),
    Cell(
        "MutexTask: Flask's class second",
        """
        class Base(MutexTask, FlaskTask):
            pass
        @app.task(name="job", base=Base, mutex_key=KEY)
        def job():
            work()
        in_worker()
        """,
        setup=CELERY,
    ),
    Cell(
        "MutexTask: DjangoTask first",
        """
        from celery.contrib.django.task import DjangoTask
        class Base(DjangoTask, MutexTask):
            pass
        @app.task(name="job", base=Base, mutex_key=KEY)
        def job():
            work()
        in_worker()
        """,
        FIX_THE_BASE,
        setup=CELERY,
    ),
    Cell(
        "MutexTask: options without the base",
        """
        Base = None
        @app.task(name="job", base=Base, mutex_key=KEY)
        def job():
            work()
        in_worker()
        """,
        FIX_THE_BASE,
        setup=CELERY,
    ),
    Cell(
        "MutexTask: options with another base",
        """
        Base = FlaskTask
        @app.task(name="job", base=Base, mutex_key=KEY)
        def job():
            work()
        in_worker()
        """,
        FIX_THE_BASE,
        setup=CELERY,
    ),
    Cell(
        "MutexTask: options, never imported",
        """
        Base = None
        @app.task(name="job", base=Base, mutex_key=KEY)
        def job():
            work()
        in_worker()
        """,
        KEEP_THE_GUARD,
        limit=NOT_ASKED,
        setup=PLAIN_CELERY,
    ),
    Cell(
        "MutexTask: direct call",
        """
        Base = MutexTask
        @app.task(name="job", base=Base, mutex_key=KEY)
        def job():
            work()
        job()
        """,
        setup=CELERY,
    ),
    Cell(
        "MutexTask: run() in production",
        """
        Base = MutexTask
        @app.task(name="job", base=Base, mutex_key=KEY)
        def job():
            work()
        job.run()
        """,
        KEEP_THE_GUARD,
        limit=NOT_ASKED,
        setup=CELERY,
    ),
    Cell(
        "MutexTask: misspelt option",
        """
        @app.task(name="job", base=MutexTask, mutex_keys=KEY)
        def job():
            work()
        job()
        """,
        "did you mean",
        setup=CELERY,
    ),
    Cell(
        "MutexTask: async body",
        """
        class Base(MutexTask):
            def __call__(self):
                return asyncio.run(super().__call__())
        @app.task(name="job", base=Base, mutex_key=KEY)
        async def job():
            work()
        in_worker()
        """,
        LOCK_INSIDE,
        setup=CELERY,
    ),
    Cell(
        "MutexTask: 7 and '7'",
        """
        @app.task(name="job", base=MutexTask)
        def job(order):
            work('job:{"order": 7}')
        in_worker("7")
        """,
        KEEP_THE_GUARD,
        limit=OTHER_KEY,
        setup=CELERY,
    ),
]
