"""How commands read and change thousands of things: concurrently, and with their progress.

Invariant: results are reported in the order of the input, as if the requests had been sent in turn.
"""

from __future__ import annotations

import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Hashable, Iterator, Sequence, Sized
from contextlib import contextmanager
from itertools import batched, groupby
from typing import NamedTuple

import click

from ssgovern.cli.output import counted
from ssgovern.cli.progress import ProgressLine
from ssgovern.runtime.concurrency import BULK_REQUESTS, for_each
from ssgovern.sdk.configuration.hazards import in_safe_order, refusal_of

_BATCH = 4 * BULK_REQUESTS


class Ordering(NamedTuple):
    """What a change must wait for."""

    stage: Hashable
    """A change waits for all earlier ones, if its stage differs from that of the one before."""
    subject: Hashable
    """The changes of one subject take turns, so that the node judges their combined effect."""


async def in_batches[T, R](
    items: Sequence[T], call: Callable[[T], Awaitable[R]], doing: str
) -> AsyncIterator[tuple[T, R]]:
    """Yield each item with the result of a call. Only one batch of results is in memory."""
    progress, done = ProgressLine(sys.stderr), 0
    for batch in batched(items, _BATCH, strict=False):
        with progress.showing(f"{doing}: {done:,} of {len(items):,}"):
            results = await for_each(batch, call)
        done += len(batch)
        for pair in zip(batch, results, strict=True):
            yield pair


async def results_of[T, R](
    items: Sequence[T], call: Callable[[T], Awaitable[R]], doing: str
) -> list[R]:
    """Return the result of a call for each item."""
    return [result async for _, result in in_batches(items, call, doing)]


async def make_changes[T](
    changes: Sequence[T],
    ordering_of: Callable[[T], Ordering],
    make: Callable[[T], Awaitable[object]],
    on_made: Callable[[T], object],
    before: Callable[[Sequence[T]], Awaitable[object]] | None = None,
) -> None:
    """Make changes, and call `on_made` for each confirmed one, also after a failure.

    `before` is called for each batch of changes, before any of them is made. A change that is
    refused as harmful is tried again after all others.
    """
    progress, made = ProgressLine(sys.stderr), set[int]()

    async def make_one(index: int) -> None:
        await make(changes[index])
        made.add(index)

    async def make_in_turn(subject: Sequence[int]) -> None:
        for index in subject:
            await refusal_of(make_one(index))

    async def make_postponed(index: int) -> None:
        await make(changes[index])
        on_made(changes[index])

    for subjects in _batches([*map(ordering_of, changes)]):
        batch = sorted(index for subject in subjects for index in subject)
        if before is not None:
            await before([changes[index] for index in batch])
        try:
            with progress.showing(f"changing: {len(made):,} of {len(changes):,}"):
                await for_each(subjects, make_in_turn)
        finally:
            for index in filter(made.__contains__, batch):
                on_made(changes[index])
    await in_safe_order(
        (number for number in range(len(changes)) if number not in made), make_postponed
    )


@contextmanager
def reporting_stop(made: Sized) -> Iterator[None]:
    """Say how many changes were made, if the block fails or is interrupted."""
    try:
        yield
    except BaseException:
        if made:
            count = counted(len(made), "change")
            click.echo(f"stopped after {count}: run the command again for the rest", err=True)
        raise


def _batches(orderings: Sequence[Ordering]) -> Iterator[Sequence[list[int]]]:
    """Yield the indexes of the changes that may be made together, by subject."""
    for _, stage in groupby(range(len(orderings)), key=lambda index: orderings[index].stage):
        subjects: dict[Hashable, list[int]] = {}
        for index in stage:
            subjects.setdefault(orderings[index].subject, []).append(index)
        yield from batched(subjects.values(), _BATCH, strict=False)
