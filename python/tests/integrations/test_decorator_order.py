"""A lock above the decorator of a task is refused. The tasks are stand-ins, which have the modules,
class names and attributes of the real ones."""

import functools
from types import SimpleNamespace

import pytest

from redismutex import once, single_flight, with_redismutex

URL = "redis://localhost:6379/1"


def report():
    pass


def stand_in(path, **attributes):
    module, _, name = path.rpartition(".")
    task = type(name, (), {"__module__": module, "__call__": lambda self: None})()
    vars(task).update(attributes)
    return task if attributes else functools.update_wrapper(task, report)


TASKS = [
    ("Airflow", stand_in("airflow.decorators.base._TaskDecorator")),
    ("Airflow", stand_in("airflow.sdk.bases.decorator._TaskDecorator")),
    ("Dagster", stand_in("dagster._core.definitions.op_definition.OpDefinition")),
    (
        "Dagster",
        stand_in(
            "dagster._core.definitions.assets.definition.assets_definition.AssetsDefinition",
            node_def=SimpleNamespace(name="report"),
        ),
    ),
    ("Ray", stand_in("ray.remote_function.RemoteFunction", remote=report)),
    ("Huey", stand_in("huey.api.TaskWrapper", func=report)),
    ("Procrastinate", stand_in("procrastinate.tasks.Task", name="report")),
    ("Dramatiq", stand_in("dramatiq.actor.Actor", actor_name="report")),
    ("Taskiq", stand_in("taskiq.decor.AsyncTaskiqDecoratedTask", task_name="report")),
]


@pytest.mark.parametrize("kind", [with_redismutex, functools.partial(once, every=60), single_flight])
@pytest.mark.parametrize(("queue", "task"), TASKS)
def test_lock_above_a_task_is_refused(kind, queue, task):
    decorator = kind(URL, "report")
    with pytest.raises(TypeError) as raised:
        decorator(task)
    assert str(raised.value) == (
        f"workers would run report without its lock: put @{type(decorator).__name__} below {queue}'s decorator, "
        "directly above def"
    )


@pytest.mark.parametrize("path", ["prefect.tasks.Task", "prefect.flows.Flow"])
def test_lock_above_prefect_is_logged_without_blaming_its_workers(path, caplog):
    with_redismutex(URL, "report")(stand_in(path))
    [record] = caplog.records
    assert record.getMessage().startswith("report.fn runs without its lock")
    assert "put @with_redismutex below Prefect's decorator" in record.getMessage()


def test_task_whose_name_cannot_be_read_is_named_by_its_class():
    task = stand_in("dagster.AssetsDefinition", keys=[])
    type(task).node_def = property(lambda _: 1 / 0)
    with pytest.raises(TypeError, match="workers would run AssetsDefinition without its lock"):
        with_redismutex(URL, "report")(task)


def test_own_class_with_the_name_of_a_task_is_not_logged(caplog):
    with_redismutex(URL, "report")(stand_in("shop.tasks.Task"))
    assert not caplog.records
