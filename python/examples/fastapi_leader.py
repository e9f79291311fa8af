"""A FastAPI service in which one worker leads, and one runs a job each minute.

pip install fastapi uvicorn
REDISMUTEX_URL=redis://localhost:6379/1 uvicorn fastapi_leader:app --workers 3
curl localhost:8000/health
"""

import asyncio
import logging
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import datetime
from typing import Optional

from fastapi import FastAPI, Response

from redismutex import aio

logging.basicConfig(level=logging.INFO, format="%(process)d %(levelname)s %(message)s")
log = logging.getLogger(__name__)

LEADER, JOB, PERIOD_SECONDS = "leader-outbox", "cleanup", 60
mutex = aio.RedisMutex(os.environ["REDISMUTEX_URL"])
tasks: dict[str, asyncio.Task[None]] = {}


async def publish_batch(fence: Optional[int]) -> None:
    log.info("publishing with fence %s", fence)


async def clean_up(due: datetime) -> None:
    log.info("cleaning up for %s", due)


async def publish(guard: aio.Guard) -> None:
    while True:  # a loss or a shutdown cancels this task
        await publish_batch(guard.fence)
        await asyncio.sleep(0.5)


async def clean_up_until_lost(turn: aio.Turn) -> None:
    """Unlike `lead`, `repeat` does not cancel the work when another worker may take over."""
    job, loss = asyncio.create_task(clean_up(turn.due)), asyncio.create_task(turn.lost.wait())
    try:
        await asyncio.wait([job, loss], return_when=asyncio.FIRST_COMPLETED)
    finally:
        job.cancel()
        loss.cancel()
        await asyncio.wait([job, loss])
    if job.cancelled():
        raise RuntimeError("the cleanup stopped, because its lock was lost")
    job.result()


async def repeat_clean_up() -> None:
    """The cleanup must be safe to repeat: even a finished run is retried if an outage hides its end."""
    async for turn in mutex.repeat(JOB, PERIOD_SECONDS, retries=2):
        try:
            async with turn:
                await clean_up_until_lost(turn)
        except Exception:
            log.exception("the cleanup has failed")


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    tasks[LEADER] = asyncio.create_task(mutex.lead(LEADER, publish, retry_delay=2))
    tasks[JOB] = asyncio.create_task(repeat_clean_up())
    yield
    for task in tasks.values():
        task.cancel()
    # This waits for the release, so that another worker takes over at once.
    await asyncio.gather(*tasks.values(), return_exceptions=True)


app = FastAPI(lifespan=lifespan)


@app.get("/health")
async def health(response: Response) -> dict[str, str]:
    """Fails if a task has ended. Trouble with the server is only named, because all workers have it."""
    states = {key: str(mutex.wait_trouble(key) or "ok") for key in tasks}
    for key, task in tasks.items():
        if task.done():
            states[key], response.status_code = f"ended: {task.exception()}", 503
    return states
