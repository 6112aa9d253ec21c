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
from ssgovern.sdk.configuration.hazards import in_safe_order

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

    `before` is called for each batch of changes, before any of them is made.
    """
    progress, made = ProgressLine(sys.stderr), set[int]()

    async def make_one(index: int) -> None:
        await make(changes[index])
        made.add(index)

    for subjects in _batches([*map(ordering_of, changes)]):
        batch = sorted(index for subject in subjects for index in subject)
        if before is not None:
            await before([changes[index] for index in batch])
        try:
            with progress.showing(f"changing: {len(made):,} of {len(changes):,}"):
                await for_each(subjects, lambda subject: in_safe_order(subject, make_one))
        finally:
            for index in filter(made.__contains__, batch):
                on_made(changes[index])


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
