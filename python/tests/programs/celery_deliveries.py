"""Tasks for a `Worker` that are retried, duplicated or redelivered."""

from tasks import LONG_LEASE, PATIENCE, MutexTask, app, conn, os, signal, time

SKIP = {"bind": True, "base": MutexTask, "mutex_on_busy": "skip", "mutex_key": lambda name, *_: name}


@app.task(**SKIP)
def retries(self, name):
    conn.rpush(f"{name}:runs", 1)
    if self.request.retries < 8:
        try:
            raise self.retry(countdown=0, max_retries=8)
        finally:
            # Some of the attempts release the lock between two requests of the next one.
            time.sleep(0.01 * self.request.retries)
    return "done"


@app.task(**SKIP)
def sends_itself(self, name, left):
    conn.rpush(f"{name}:runs", left)
    if left:
        self.delay(name, left - 1)
        time.sleep(0.2)


@app.task(**SKIP)
def replaces_itself(self, name, left):
    if left:
        return self.replace(self.s(name, left - 1))
    return "done"


@app.task(**SKIP)
def calls_itself(self, name, left):
    return self(name, left - 1) if left else "inner"


@app.task(**SKIP, mutex_settings={"label": "x"}, acks_late=True, reject_on_worker_lost=True)
def dies_once(self, name):
    if conn.rpush(f"{name}:runs", 1) == 1:
        # Only the lease of the dead worker is short.
        conn.pexpire(name, 3000)
        os.kill(os.getpid(), signal.SIGKILL)
    return "done"


@app.task(**SKIP, acks_late=True, reject_on_worker_lost=True, soft_time_limit=5)
def limited_dies_once(self, name):
    if conn.rpush(f"{name}:runs", 1) == 1:
        os.kill(os.getpid(), signal.SIGKILL)
    return "done"


from redismutex import with_redismutex


@app.task(bind=True)
@with_redismutex(conn, lambda _, name: name, blocking=False, on_busy="skip", expiry=LONG_LEASE)
def decorated_retries(self, name):
    if not self.request.retries:
        try:
            raise self.retry(countdown=0)
        finally:
            time.sleep(1)
    return "done"


@app.task(acks_late=True, reject_on_worker_lost=True)
@with_redismutex(conn, lambda name: name, blocking=False, on_busy="skip", expiry=4)
def decorated_dies_once(name):
    if conn.rpush(f"{name}:runs", 1) == 1:
        os.kill(os.getpid(), signal.SIGKILL)
    return "done"


@app.task(acks_late=True, reject_on_worker_lost=True, soft_time_limit=5)
@with_redismutex(conn, lambda name: name, blocking=False, on_busy="skip", expiry=LONG_LEASE)
def decorated_limited_dies_once(name):
    if conn.rpush(f"{name}:runs", 1) == 1:
        os.kill(os.getpid(), signal.SIGKILL)
    return "done"


@app.task(soft_time_limit=4)
@with_redismutex(conn, lambda name: name, blocking=False, on_busy="skip", expiry=2)
def decorated_short_lease(name):
    return "done"


@app.task(**SKIP)
def waits(self, name):
    conn.rpush(f"{name}:runs", 1)
    any(conn.blpop(f"{name}:go", 1) for _ in range(PATIENCE))
    return "done"


@app.task(**SKIP, mutex_settings={"limit": 2})
def waits_with_a_permit(self, name):
    return waits.run(name)
