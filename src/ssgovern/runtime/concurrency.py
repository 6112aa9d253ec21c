"""Runs one request for each of many items, with a bound on the requests in flight."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable

BULK_REQUESTS = 64
"""Enough for our nodes to share a disk sync, and few enough to delay no other client."""


async def for_each[T, R](
    items: Iterable[T], call: Callable[[T], Awaitable[R]], at_once: int = BULK_REQUESTS
) -> list[R]:
    """Call a function for each item, some at a time; return the results in item order.

    The first failure is raised after the running calls have ended, and no further call starts.
    """
    listed = list(items)
    if len(listed) == 1:
        return [await call(listed[0])]
    pending = enumerate(listed)
    results: dict[int, R] = {}
    failures: dict[int, Exception] = {}

    async def work() -> None:
        for index, item in pending:
            if failures:
                return
            try:
                results[index] = await call(item)
            except Exception as error:  # noqa: BLE001 - raised below
                failures[index] = error

    async with asyncio.TaskGroup() as tasks:
        for _ in range(min(at_once, len(listed))):
            tasks.create_task(work())
    if failures:
        raise failures[min(failures)]
    return [results[index] for index in range(len(listed))]
