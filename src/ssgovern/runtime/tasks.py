"""Task groups that behave alike in every supported version of Python."""

from __future__ import annotations

import asyncio
import sys
from types import TracebackType

if sys.version_info >= (3, 13):
    TaskGroup = asyncio.TaskGroup
else:

    class TaskGroup(asyncio.TaskGroup):
        """`asyncio.TaskGroup` with Python 3.13's fixes backported (python/cpython#116720).

        In older versions, a task that failed after the body ended left the parent's
        `Task.cancelling` count too high. Before 3.11.3, that made the parent's next timeout surface
        as a cancellation. An external cancellation was also lost if a task failed at the same time.
        """

        async def __aexit__(
            self,
            kind: type[BaseException] | None,
            error: BaseException | None,
            traceback: TracebackType | None,
        ) -> None:
            parent = asyncio.current_task()
            assert parent is not None, "a group is left by the task that entered it"
            is_uncancelled = self._has_cancelled_parent()
            try:
                await super().__aexit__(kind, error, traceback)
            except BaseExceptionGroup:
                if self._has_cancelled_parent() and not is_uncancelled:
                    parent.uncancel()
                if parent.cancelling():
                    parent.uncancel()
                    parent.cancel()
                raise

        def _has_cancelled_parent(self) -> bool:
            return bool(self._parent_cancel_requested)  # type: ignore[attr-defined]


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
