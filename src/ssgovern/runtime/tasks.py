"""Ends a task from another task."""

from __future__ import annotations

import asyncio


async def cancelled(task: asyncio.Task[None]) -> None:
    """Cancel a task and wait for it to end. Re-raise its error, if any.

    A caller that is already cancelled can use this to clean up. CancelledError is raised only if
    the caller receives a new cancellation while it waits.
    """
    caller = asyncio.current_task()
    assert caller is not None, "a coroutine runs in a task"
    earlier_cancels = caller.cancelling()
    task.cancel()
    try:
        await task
    except asyncio.CancelledError:
        if caller.cancelling() > earlier_cancels:
            raise
