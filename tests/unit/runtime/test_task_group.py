"""A failed child does not leave its parent cancelled, but outside cancellation is kept."""

from __future__ import annotations

import asyncio

import pytest


async def _fail() -> None:
    await asyncio.sleep(0)
    raise ValueError


async def _fail_when_cancelled() -> None:
    try:
        await asyncio.Event().wait()
    finally:
        raise ValueError


async def _group_that_fails(*, in_body: bool) -> None:
    async with asyncio.TaskGroup() as group:
        group.create_task(_fail())
        if in_body:
            await asyncio.Event().wait()


async def _cancelling_after_a_failure(*, in_body: bool) -> int:
    with pytest.raises(ExceptionGroup):
        await _group_that_fails(in_body=in_body)
    task = asyncio.current_task()
    assert task is not None
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0.001):
            await asyncio.Event().wait()
    return task.cancelling()


@pytest.mark.parametrize("in_body", [True, False])
def test_a_failed_task_leaves_its_parent_as_it_was(in_body: bool) -> None:
    assert asyncio.run(_cancelling_after_a_failure(in_body=in_body)) == 0


def test_a_cancellation_from_outside_is_not_forgotten_when_a_task_fails_meanwhile() -> None:
    went_on = False

    async def parent() -> None:
        nonlocal went_on
        with pytest.raises(ExceptionGroup):
            async with asyncio.TaskGroup() as group:
                group.create_task(_fail_when_cancelled())
        await asyncio.sleep(0)
        went_on = True

    async def body() -> None:
        task = asyncio.create_task(parent())
        await asyncio.sleep(0.001)
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task

    asyncio.run(body())
    assert not went_on
