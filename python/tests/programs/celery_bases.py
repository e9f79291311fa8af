"""Tasks for a `Worker` that combine a lock with another base class or decorator."""

import asyncio
import flask
import redismutex

from tasks import MutexTask, app, celery, conn


site = flask.Flask("site")


class FlaskTask(celery.Task):
    def __call__(self, *args):
        with site.app_context():
            return self.run(*args)


class FlaskFirst(FlaskTask, MutexTask):
    pass


class FlaskSecond(MutexTask, FlaskTask):
    pass


class Cached(MutexTask):
    def __call__(self, is_cached=True):
        return "cached" if is_cached else super().__call__()


class OwnLock(celery.Task):
    def __call__(self):
        with conn.lock(self.mutex_key):
            return self.run()


class Async(MutexTask):
    def __call__(self):
        return asyncio.run(super().__call__())


@app.task(base=FlaskSecond, bind=True, mutex_key=lambda key: key)
def flask_second(self, key):
    return flask.has_app_context(), conn.exists(key), self.request.id


@app.task(base=FlaskFirst)
def flask_first():
    pass


@app.task(base=FlaskFirst)
def failing():
    return 1 / 0


@app.task(mutex_key="no base")
def no_base():
    pass


@app.task(base=Async)
async def async_body():
    pass


@redismutex.with_redismutex(conn, "above")
@app.task
def lock_above():
    pass


@redismutex.once(conn, "above", every=60)
@celery.shared_task
def once_above():
    pass


@app.task(base=Cached)
def cached():
    pass


@app.task(base=OwnLock, mutex_key="own lock")
def own_lock():
    pass


@app.task(base=MutexTask, mutex_key=lambda: 1 / 0)
def bad_key():
    pass


@app.task
def plain():
    pass
