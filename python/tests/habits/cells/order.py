"""Our decorator above and below that of a framework."""

from __future__ import annotations

from habits.cell import Cell
from habits.preludes import CELERY, CLICK, DJANGO, FASTAPI, FLASK

REGISTERED = "the framework keeps the bare function"
UNGROUPED = "looks like the command without a group, which works"


def _both_orders(
    name: str, theirs: str, start: str, setup: str, limit_above: str | None = None, parameters: str = ""
) -> list[Cell]:
    job = f"def job({parameters}): return work()\n{start}"
    return [
        Cell(f"order: above {name}", f"@locked\n@{theirs}\n{job}", "below", limit=limit_above, setup=setup),
        Cell(f"order: below {name}", f"@{theirs}\n@locked\n{job}", "above", setup=setup),
    ]


CELLS = [
    *_both_orders("Celery's task", "app.task(name='job')", "in_worker()", CELERY),
    *_both_orders("Celery's shared_task", "celery.shared_task(name='job')", "in_worker()", CELERY),
    *_both_orders("Flask's route", "app.route('/')", "get()", FLASK, REGISTERED),
    *_both_orders("FastAPI's route", "app.get('/')", "get()", FASTAPI, REGISTERED),
    *_both_orders("Django's receiver", "dispatch.receiver(saved)", "saved.send(None)", DJANGO, REGISTERED, "**_"),
    *_both_orders("Django's atomic", "db.transaction.atomic", "job()", DJANGO),
    *_both_orders("click's command", "click.command()", "job([])", CLICK),
    *_both_orders("click's subcommand", "group.command()", "group(['job'])", CLICK, UNGROUPED),
]
