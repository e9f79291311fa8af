"""Tasks for a `Worker` on quorum queues, which record each delivery."""

from kombu import Exchange, Queue

from tasks import BROKER, MutexTask, app, celery, conn


topic, quorum = Exchange("tasks", "topic"), {"x-queue-type": "quorum"}
app.conf.update(
    broker_url=BROKER,
    broker_transport_options={"confirm_publish": True},
    task_default_queue="default",
    task_queues=[Queue(name, topic, name, queue_arguments=quorum) for name in ("default", "gpu")],
    worker_enable_remote_control=False,
)


@celery.signals.task_prerun.connect
def record(task, args, **_):
    route = task.request.delivery_info["routing_key"].rpartition(".")[2]
    conn.rpush(f"{args[0]}:deliveries", f"{route} {task.request.argsrepr}")


def job(key):
    conn.rpush(f"{key}:ended", 1)


OPTIONS = {"base": MutexTask, "mutex_key": lambda key: key, "acks_late": True, "max_retries": None}
JOBS = {
    f"{on_busy}:{delay}": app.task(
        job, name=f"{on_busy}:{delay}", mutex_on_busy=on_busy, default_retry_delay=delay, **OPTIONS
    )
    for on_busy in ("requeue", "retry")
    for delay in (0.2, 1)
}


@celery.signals.worker_ready.connect
def send(**_):
    for name, task in JOBS.items():
        task.apply_async([name], queue="gpu", argsrepr="hidden", ignore_result=True)
    conn.set("sent", 1)
