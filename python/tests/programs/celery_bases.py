"""Tasks for a `Worker` that combine a lock with another base class or decorator."""

import asyncio
import flask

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
    def __call__(self, *args):
        return asyncio.run(super().__call__(*args))


class AsyncTask(celery.Task):
    def __call__(self, *args):
        return asyncio.run(self.run(*args))


class AsyncSecond(MutexTask, AsyncTask):
    pass


@app.task(base=FlaskSecond, bind=True, mutex_key=lambda key: key)
def flask_second(self, key):
    return flask.has_app_context(), conn.exists(key), self.request.id


@app.task(base=FlaskFirst)
def flask_first(key):
    conn.set(key, "ran")


@app.task(base=FlaskFirst, bind=True, autoretry_for=(OSError,))
def flask_first_with_retries(self, key):
    conn.set(key, "ran")


@app.task(mutex_key="no base")
def no_base(key):
    conn.set(key, "ran")


@app.task(mutex_key="no base", bind=True, autoretry_for=(OSError,))
def no_base_with_retries(self, key):
    conn.set(key, "ran")


@app.task(mutex_on_busy="skip")
def other_option():
    pass


@app.task(base=Async)
async def async_body(key):
    conn.set(key, "ran")


@app.task(base=MutexTask)
def generator_body(key):
    yield conn.set(key, "ran")


@app.task(base=AsyncSecond, mutex_key=lambda key: key)
async def async_second(key):
    return conn.exists(key)


@app.task(base=FlaskFirst)
def helper():
    return "ran"


@app.task
def calls_run():
    return helper.run()


@app.task(mutex_key="read by the body")
def reads_its_key():
    return reads_its_key.mutex_key


@app.task(base=Cached)
def cached():
    pass


@app.task(base=OwnLock, mutex_key="own lock")
def own_lock():
    pass


@app.task
def plain():
    pass
