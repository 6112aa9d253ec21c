"""The barrier: one row for each branch, written in the transaction of the business change.

Every order first inserts the row, ignoring a conflict. That waits for any other order of the branch
that is in progress, and needs no lock on a missing row. A row names the *run* that wrote it: an id
runs again once the nodes have forgotten it, and when a dropped message is sent again.

A row's time is 0 while its block runs. If such a row is visible, its block has ended the database
transaction by itself, and nobody knows how much of its work has committed.

Invariants: a row goes from `done` to `undone` or `confirmed`, and only a message's own row goes
back, for a later run; a block with work to do that ends without an error has committed; any other
block has been rolled back; only an operator has a run undo another run's step.
"""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, nullcontext
from dataclasses import dataclass
from typing import Any, NamedTuple

from ssgovern.sdk.transactions.barrier_table import BarrierTables, begin_with, ending
from ssgovern.sdk.transactions.databases import SQLITE, LocalDatabase, columns_of
from ssgovern.sdk.transactions.discarded_writes import discarded, ways_to_end
from ssgovern.sdk.transactions.values import Refused
from ssgovern.wire.pb import transactions_pb2 as pb

_logger = logging.getLogger("ssgovern.transactions")

_ROWS = {
    False: "select branch, state, at from ssg_barrier where tx = ?",
    True: "select branch, state, at, began, steps, result from ssg_barrier where tx = ?",
}
"""By whether the table is wide."""
_OWN = " where tx = ? and branch = ?"
_MOVE = f"update ssg_barrier set state = ?, at = 0{_OWN}"
_COMPLETE = f"update ssg_barrier set at = ?{_OWN} and at = 0"
_COMPLETE_WITH_RESULT = f"update ssg_barrier set result = ?, at = ?{_OWN} and at = 0"
_RENEW = (
    f"update ssg_barrier set state = ?, at = ?, began = ?, steps = ?{_OWN}"
    " and state = 'undone' and coalesce(began, ?) < ?"
)
_OLD = (
    "select distinct tx from ssg_barrier where tx > ? and tx < ? and at < ? order by tx limit 200"
)
_AFTER = {"do": "done", "undo": "undone", "confirm": "confirmed"}
_CLOCKS_DIFFER_S = 1_800
"""A row that names no run is of an earlier one if it is this much older than the present run."""


@dataclass(slots=True)
class BarrierAttempt:
    """One order's way through the barrier. The barrier sets `finding`, and may set `result`."""

    order: str
    resource: str
    key: str
    branch: int
    began_ms: int = 0
    """The run; 0 if the id cannot run again, or the node does not tell."""
    checksum: int = 0
    """Of the transaction's steps; 0 if it is not known."""
    may_undo_any_run: bool = False
    is_resent: bool = False
    is_done: bool = False
    """Whether the nodes know that the branch's `do` has returned."""
    skips_block: bool = False
    """Whether the caller runs no statement if the order has no work to do."""
    result: bytes = b""
    finding: pb.Finding = pb.NO_FINDING
    is_due: bool = False


class _Row(NamedTuple):
    branch: int
    state: str
    at_s: int
    began_ms: int | None = None
    checksum: int | None = None
    result: str | None = None


@asynccontextmanager
async def guarded(
    database: LocalDatabase, tables: BarrierTables, passage: BarrierAttempt, now_s: int
) -> AsyncIterator[bool]:
    """Run a block in a transaction with the branch's row; yield whether the order has work to do.

    For `check`, yield whether the branch has committed. Raises Refused for a `do` that is late or
    whose id had other steps, and for an `undo` of an earlier run's step.
    """
    await database.check_idle()
    order, own = passage.order, (passage.key, passage.branch)
    state, at_s = ("done", 0) if order == "do" else ("undone", now_s)
    values = state, at_s, passage.began_ms or None, passage.checksum or None
    is_new, is_wide = await tables.begin_with_row(database, passage.resource, now_s, *own, *values)
    async with ending(database, commit=False):
        if not is_new and is_wide and not passage.branch and passage.began_ms:
            # The nodes ignore an older release's check only for a message that is sent again.
            unnamed = 0 if passage.is_resent else passage.began_ms
            renewed = await database.run(_RENEW, *values, *own, unnamed, passage.began_ms)
            is_new = renewed.changed > 0
        if is_new:
            is_due = order == "do"
        else:
            is_due = await _meet_row(database, passage, now_s, is_wide=is_wide)
    passage.is_due = is_due
    if is_new and passage.is_done:
        _logger.warning(
            "`%s` of %r does nothing in %s, because its `do` has not passed the barrier",
            *(order, passage.resource, passage.key),
        )
    if order == "check":
        async with ending(database):
            yield is_due
    elif is_due:
        async with ending(database):
            if order == "do":
                passage.finding = pb.NOT_DONE
            yield True
            is_intact = await _complete(database, passage, now_s, is_wide=is_wide)
            if not is_intact:
                # What the block did after a rollback may have committed, so it must not run again.
                await database.end(commit=False)
                await tables.begin_with_row(database, passage.resource, now_s, *own, *values)
                await database.run(_MOVE, _AFTER[order], *own)
        if not is_intact:
            raise _left_in_doubt(database, passage, _AFTER[order], now_s)
    else:
        # The new row must stay, to reject a `do` that is still on its way.
        async with ending(database):
            pass
        async with nullcontext() if passage.skips_block else discarded(database):
            yield False


async def _meet_row(
    database: LocalDatabase, passage: BarrierAttempt, now_s: int, *, is_wide: bool
) -> bool:
    """Return what `guarded` yields for a branch whose row exists."""
    order, own = passage.order, (passage.key, passage.branch)
    # In MySQL, a plain select would also fix the snapshot that the block reads.
    locks = order in ("undo", "confirm") and database.dialect != SQLITE
    statement = f"{_ROWS[is_wide]} and branch = ?{' for update' * locks}"
    rows = (await database.run(statement, *own)).rows
    if not rows:
        raise RuntimeError("the barrier's row was cleaned while its handler ran")
    row = _row_of(rows[0])
    if not row.at_s:
        raise _left_in_doubt(database, passage, row.state, now_s)
    if row.state == "undone":
        if order == "do":
            passage.finding = pb.NOT_DONE
            raise Refused("this step has already been undone")
        return False
    if _has_other_steps(row, passage):
        if order == "do":
            raise _reused(passage)
        passage.finding = pb.OTHER_STEPS
        return False
    if row.result:
        passage.result = row.result.encode()
    if _is_of_earlier_run(row, passage):
        passage.finding = pb.EARLIER_RUN
        if order == "undo" and not passage.may_undo_any_run:
            raise Refused(
                "an earlier saga with this id has done this step, and may have committed: to keep"
                " its effects, settle all branches; to take them back, abort"
            )
    if order in ("do", "check"):
        return order == "check"
    if row.state == "done":
        await database.run(_MOVE, _AFTER[order], *own)
    return row.state == "done"


async def _complete(
    database: LocalDatabase, passage: BarrierAttempt, now_s: int, *, is_wide: bool
) -> bool:
    """Complete the row of a block that has done its work; return whether it was still there."""
    values = now_s, passage.key, passage.branch
    is_wide_do = is_wide and passage.order == "do"
    if is_wide_do and passage.checksum:
        rows = map(_row_of, (await database.run(_ROWS[True], passage.key)).rows)
        if any(row.state != "undone" and _has_other_steps(row, passage) for row in rows):
            raise _reused(passage)
    if is_wide_do and passage.result:
        done = await database.run(_COMPLETE_WITH_RESULT, passage.result.decode(), *values)
    else:
        done = await database.run(_COMPLETE, *values)
    return done.changed > 0


def _has_other_steps(row: _Row, passage: BarrierAttempt) -> bool:
    return bool(row.checksum and passage.checksum and row.checksum != passage.checksum)


def _is_of_earlier_run(row: _Row, passage: BarrierAttempt) -> bool:
    if row.began_ms and passage.began_ms:
        return row.began_ms != passage.began_ms
    return row.at_s + _CLOCKS_DIFFER_S < passage.began_ms // 1000


def _left_in_doubt(
    database: LocalDatabase, passage: BarrierAttempt, state: str, now_s: int
) -> RuntimeError:
    passage.finding = pb.NO_FINDING
    reset = "delete that row" if state == "done" else f"set state = 'done', at = {now_s} there"
    return RuntimeError(
        f"a handler of {passage.resource!r} has ended the transaction inside the barrier"
        f" ({ways_to_end(database)}), so its work may be half done: complete that work by hand,"
        f" then set at = {now_s} in its row of ssg_barrier (tx {passage.key!r}, branch"
        f" {passage.branch}); if none of it has committed, {reset} instead"
    )


def _reused(passage: BarrierAttempt) -> Refused:
    passage.finding = pb.OTHER_STEPS
    return Refused(f"the barrier of {passage.resource} knows this id with other steps")


async def clean(
    database: LocalDatabase,
    namespace: str,
    before_s: int,
    ended: Callable[[list[str]], Awaitable[list[str]]],
) -> int:
    """Delete a namespace's old rows, of those ids that `ended` returns; return their number."""
    await database.check_idle()
    await begin_with(database, _ROWS[False], "")
    await database.end(commit=True)
    prefix = after = f"{namespace} "
    deleted = 0
    while True:
        await database.begin()
        async with ending(database):
            rows = (await database.run(_OLD, after, f"{namespace}!", before_s)).rows
        if not rows:
            return deleted
        keys = [columns_of(row)[0] for row in rows]
        after = keys[-1]
        if ids := await ended([key.removeprefix(prefix) for key in keys]):
            delete = f"delete from ssg_barrier where at < ? and tx in ({', '.join('?' * len(ids))})"
            await database.begin()
            async with ending(database):
                result = await database.run(delete, before_s, *(prefix + suffix for suffix in ids))
            deleted += result.changed


def _row_of(row: Any) -> _Row:
    return _Row(*columns_of(row))
