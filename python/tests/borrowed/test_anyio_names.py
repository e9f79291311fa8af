"""The names that are borrowed from anyio do what the package takes them to do."""

import asyncio

from anyio import create_task_group, to_thread

from redismutex._borrowed import anyio


async def test_worker_knows_the_task_that_waits_for_it():
    async def check():
        assert asyncio.current_task() in await to_thread.run_sync(anyio.served_tasks)

    await check()
    async with create_task_group() as group:
        group.start_soon(check)
    assert await asyncio.to_thread(anyio.served_tasks) == anyio.served_tasks() == []
