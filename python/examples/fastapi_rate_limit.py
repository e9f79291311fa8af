"""A FastAPI service that allows five requests a second across all its processes, and serves every
request while Redis is unavailable.

    REDIS_URL=redis://localhost:6379/1 uvicorn fastapi_rate_limit:app
"""

import math
import os

from fastapi import FastAPI, Request, Response

from redismutex import MutexLockError, with_redismutex

RATE_KEY = "rate:search"
app = FastAPI()


@app.exception_handler(MutexLockError)
async def too_many_requests(request: Request, error: MutexLockError) -> Response:
    if error.key != RATE_KEY:
        raise error  # the endpoint met another busy lock, so its work may have begun
    # `free_in` is the time until a permit is free, and the header takes whole seconds.
    return Response(status_code=429, headers={"Retry-After": str(math.ceil(error.free_in or 1))})


@app.get("/search")
@with_redismutex(os.environ["REDIS_URL"], RATE_KEY, blocking=False, limit=5, min_hold=1, on_unavailable="run")
async def search() -> str:
    return "found"
