"""Bulk commands work concurrently, but keep their order and say how far they got."""

import asyncio

import pytest

from ssgovern.cli.bulk import Ordering, in_batches, make_changes, reporting_stop
from ssgovern.errors import InvalidArgumentError, UnavailableError
from ssgovern.runtime.concurrency import BULK_REQUESTS, for_each


async def pause(iterations):
    for _ in range(iterations):
        await asyncio.sleep(0)


def test_results_keep_their_order_and_requests_are_bounded():
    running, peaks = set(), []

    async def double(number):
        running.add(number)
        peaks.append(len(running))
        await pause(1 + number % 7)
        running.remove(number)
        return 2 * number

    async def main():
        return [pair async for pair in in_batches(range(1_000), double, "reading")]

    assert asyncio.run(main()) == [(number, 2 * number) for number in range(1_000)]
    assert max(peaks) == BULK_REQUESTS


def test_a_failure_lets_running_calls_end_and_starts_no_more():
    ended = []

    async def call(number):
        await pause(1 if number == 2 else 5)
        if number == 2:
            raise UnavailableError("gone")
        ended.append(number)

    with pytest.raises(UnavailableError):
        asyncio.run(for_each(range(100), call, 4))
    assert ended == [0, 1, 3]


def test_stages_and_the_changes_of_one_subject_take_turns():
    changes = [("schema", "a"), ("schema", "b"), ("item", "a"), ("item", "b"), ("item", "a")]
    events, reported = [], []

    async def make(index):
        events.append(f"+{index}")
        await pause(10 - 2 * index)
        events.append(f"-{index}")

    asyncio.run(
        make_changes(range(5), lambda index: Ordering(*changes[index]), make, reported.append)
    )
    assert " ".join(events) == "+0 +1 -1 -0 +2 +3 -3 -2 +4 -4"
    assert reported == [0, 1, 2, 3, 4]


def test_a_harmful_change_is_tried_again_after_later_stages():
    made = []

    async def make(name):
        if name == "never" or (name == "guard" and "deletion" not in made):
            raise InvalidArgumentError(name, hazards="open-entry")

    changes = ["never", "guard", "deletion"]
    with pytest.raises(InvalidArgumentError, match="never"):
        asyncio.run(make_changes(changes, lambda name: Ordering(name, name), make, made.append))
    assert made == ["deletion", "guard"]


@pytest.mark.parametrize("error", [UnavailableError("gone"), asyncio.CancelledError()])
def test_a_stopped_run_reports_exactly_the_confirmed_changes(error, capsys):
    confirmed, reported = [], []

    async def main():
        task = asyncio.current_task()

        async def make(number):
            await pause(1 + number % 3)
            if number == 300 and isinstance(error, asyncio.CancelledError):
                task.cancel()
            elif number == 300:
                raise error
            confirmed.append(number)

        with reporting_stop(reported):
            await make_changes(
                range(1_000), lambda number: Ordering("", number), make, reported.append
            )

    with pytest.raises(type(error)):
        asyncio.run(main())
    assert 256 < len(confirmed) < 400
    assert reported == sorted(confirmed)
    assert f"stopped after {len(confirmed)} changes: run" in capsys.readouterr().err
