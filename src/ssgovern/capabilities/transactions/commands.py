"""`transactions`: list transactions and row locks, and resolve those that are stuck."""

from __future__ import annotations

import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import datetime
from typing import TYPE_CHECKING

import click

from ssgovern.cli.connection import connected
from ssgovern.cli.exits import EXIT_FAILED, EXIT_OK
from ssgovern.cli.options import Target, client_command, print_done
from ssgovern.cli.output import Cell, counted, print_facts, print_json, print_table, visible
from ssgovern.errors import NotFoundError, PermissionDeniedError, RevisionConflictError
from ssgovern.sdk.transactions.limits import LISTED_MAX

if TYPE_CHECKING:
    from ssgovern.capabilities.transactions.admin_client import TransactionOperator
    from ssgovern.capabilities.transactions.bodies import TransactionStatus

_HELP = """\b
Examples:
  ss-govern transactions list --stuck
  ss-govern transactions show order-1042
  ss-govern transactions locks accounts:7
  ss-govern transactions retry order-1042
  ss-govern transactions settle order-1042 --branch 2
  ss-govern transactions unknown postgresql://shop@db/stock --since 2026-12-21T02:00:00Z
\b
The nodes send instructions (do, confirm, undo, check) to workers. A transaction is stuck if a
worker reports that an instruction can never succeed, after five minutes without progress, or
after a restore. Fix the cause and retry it, or do the branch's work by hand and settle it.
"""
_PAYLOAD_CHARS_MAX = 200
_DROPPED = (
    "its sender may have committed. After an abort, its steps never run. Look into the sender's"
    " database; --drop-message states that you have."
)

_limit = click.option(
    "--limit",
    type=click.IntRange(1, LISTED_MAX),
    default=100,
    show_default=True,
    help="The most to list.",
)
_id = click.argument("id_", metavar="ID")


@click.group(epilog=_HELP)
def transactions() -> None:
    """List distributed transactions, and resolve stuck ones."""


@asynccontextmanager
async def _operating(target: Target) -> AsyncIterator[TransactionOperator]:
    # Import here, so that `--help` does not load pydantic.
    from ssgovern.capabilities.transactions.admin_client import TransactionOperator

    async with connected(target) as registry:
        try:
            yield TransactionOperator(registry)
        except (NotFoundError, RevisionConflictError) as error:
            command = "ss-govern transactions " + ("list" if "id" in error.fields else "show ID")
            fields = {**error.fields, "command": command}
            raise type(error)(f"{error.message}; see `{command}`", **fields) from None


def _time(time_ms: int) -> str:
    return f"{datetime.fromtimestamp(time_ms / 1000).astimezone():%Y-%m-%d %H:%M:%S}"


def _state(status: TransactionStatus) -> Cell:
    return Cell(f"{status.state}, stuck", "bad") if status.stuck else Cell(status.state)


def _note_count(listed: int, total: int, noun: str) -> None:
    more = f"; {listed} are listed: raise --limit, or give a TEXT" * (listed < total)
    click.echo(f"{counted(total, noun)}{more}", err=True)


@transactions.command("list")
@click.argument("text", default="")
@click.option("--stuck", is_flag=True, help="Only those that are stuck.")
@_limit
@client_command
async def list_(target: Target, /, text: str, stuck: bool, limit: int) -> None:
    """List unfinished transactions: the stuck ones first, then the oldest.

    TEXT selects those that contain it, in an id, name, resource, row, payload or trace id.
    """
    async with _operating(target) as operator:
        found = await operator.unfinished(text, limit, only_stuck=stuck)
    if target.json:
        print_json(found.model_dump())
        return
    rows = [
        (
            transaction.id,
            _state(transaction),
            transaction.pattern,
            transaction.name,
            transaction.initiator,
            _time(transaction.began_ms),
            transaction.problem,
        )
        for transaction in found.transactions
    ]
    if rows:
        print_table(("ID", "STATE", "PATTERN", "NAME", "INITIATOR", "BEGAN", "PROBLEM"), rows)
    _note_count(len(rows), found.total, f"{'stuck' if stuck else 'unfinished'} transaction")


@transactions.command()
@_id
@client_command
async def show(target: Target, /, id_: str) -> None:
    """Show a transaction with its branches, or the outcome of one that has ended."""
    async with _operating(target) as operator:
        found = await operator.show(id_)
    if target.json:
        print_json(found.model_dump())
        return
    status = found.status
    facts: dict[str, str | Cell] = {"id": status.id, "state": _state(status)}
    facts |= {"decided by": status.cause, "reason": status.reason}
    if unfinished := found.unfinished:
        facts |= {
            "problem": unfinished.problem,
            "pattern": unfinished.pattern,
            "name": unfinished.name,
        }
        facts |= {"initiator": unfinished.initiator, "began": _time(unfinished.began_ms)}
        facts |= {"deadline": _time(unfinished.deadline_ms), "trace": unfinished.trace_id}
        if unfinished.may_have_committed:
            facts["caution"] = Cell("it may have committed before: an abort takes that back", "bad")
    print_facts({name: value for name, value in facts.items() if value})
    for branch in found.branches:
        click.echo()
        is_cut = len(branch.payload) > _PAYLOAD_CHARS_MAX
        failures = f", failed {counted(branch.failures, 'time')}" * (branch.failures > 0)
        facts = {
            "branch": Cell(branch.number, "strong"),
            "resource": f"{branch.resource} ({branch.mode})",
            "state": branch.state + f"; {branch.order} is due{failures}" * bool(branch.order),
            "problem": branch.problem and Cell(branch.problem, "bad"),
            "joined by": f"{branch.application} {branch.process}".strip(),
            "locks": ", ".join(branch.rows[:10])
            + f", … ({len(branch.rows)})" * (len(branch.rows) > 10),
            "payload": branch.payload[:_PAYLOAD_CHARS_MAX] + "… (--json shows all)" * is_cut,
            "result": branch.result,
        }
        print_facts({name: value for name, value in facts.items() if value})


@transactions.command()
@click.argument("text", default="")
@_limit
@client_command
async def locks(target: Target, /, text: str, limit: int) -> None:
    """List locked rows with their holders. TEXT selects by resource, row or holder."""
    async with _operating(target) as operator:
        found = await operator.locks(text, limit)
    if target.json:
        print_json(found.model_dump())
        return
    rows = [(lock.resource, lock.row, lock.holder, lock.holder_state) for lock in found.locks]
    if rows:
        print_table(("RESOURCE", "ROW", "HOLDER", "STATE"), rows)
    _note_count(len(rows), found.total, "locked row")


def _moment(_context: click.Context, _option: click.Parameter, text: str | None) -> float | None:
    try:
        return None if text is None else datetime.fromisoformat(text).timestamp()
    except ValueError:
        raise click.BadParameter("write a time such as 2026-12-21T02:00:00Z") from None


@transactions.command()
@click.argument("database", envvar="SS_GOVERN_DATABASE_URL")
@click.option(
    "--since", required=True, metavar="TIME", callback=_moment, help="The time of the backup."
)
@click.option(
    "--until", metavar="TIME", callback=_moment, help="The time of the restore.  [default: now]"
)
@client_command
async def unknown(target: Target, /, database: str, since: float, until: float | None) -> int:
    """List the transactions that a database knows and the cluster does not, after a restore.

    DATABASE is a participant's database, as postgresql://USER@HOST/NAME, mysql://USER@HOST/NAME or
    sqlite:PATH. Only its table ssg_barrier is read. If the URL has a password, put the URL into
    SS_GOVERN_DATABASE_URL instead. The exit code is 1 if any transaction is unknown.
    """
    from ssgovern.capabilities.transactions.barrier_rows import read_steps, unknown_to

    steps = read_steps(database, target.namespace, since, until)
    async with _operating(target) as operator:
        lost = await unknown_to(operator, steps)
    if target.json:
        print_json({"checked": len(steps), "unknown": [step._asdict() for step in lost]})
    else:
        if lost:
            rows = [
                (
                    step.id,
                    str(step.branch),
                    step.state,
                    _time(step.at_ms) if step.at_ms else "in doubt",
                )
                for step in lost
            ]
            print_table(("ID", "BRANCH", "STATE", "AT"), rows)
        checked, count = counted(len(steps), "transaction"), len({step.id for step in lost})
        click.echo(f"unknown to the cluster: {count} of {checked} in {target.namespace}", err=True)
    return EXIT_FAILED if lost else EXIT_OK


async def _intervene(
    target: Target, id_: str, action: str, branch: str = "", if_state: str | None = None
) -> None:
    async with _operating(target) as operator:
        status = await operator.intervene(id_, action, branch, if_state)
    if target.json:
        print_json(status.model_dump())
    else:
        advice = ", and still stuck: retry it, or settle its branches" * status.stuck
        click.echo(visible(f"{status.id} is {status.state}{advice}"))


@transactions.command()
@click.argument("id_", metavar="[ID]", required=False)
@click.option("--all", "every", is_flag=True, help="Every stuck transaction of the namespace.")
@client_command
async def retry(target: Target, /, id_: str | None, every: bool) -> None:
    """Send a transaction's instructions again now. This also resumes it after a restore."""
    if every == (id_ is not None):
        raise click.UsageError("give either an ID or --all")
    if id_ is not None:
        await _intervene(target, id_, "retry")
        return
    async with _operating(target) as operator:
        count, undecided, is_complete = await _retry_all(operator)
    print_done(target, f"retried {counted(count, 'transaction')}")
    if undecided:
        raise click.ClickException(
            f"left out {counted(undecided, 'TCC, XA or AT transaction')} that a backup holds as"
            " open, because a retry would undo what may have committed since: look into the"
            " databases, then retry each by its id, or abort and settle it"
        )
    if not is_complete:
        raise click.ClickException(
            "they got stuck again so fast that others were not reached: mend their cause first"
        )


async def _retry_all(operator: TransactionOperator) -> tuple[int, int, bool]:
    """Retry each stuck transaction once.

    Return their number, the number left to the operator, and whether all were reached.
    """
    seen: set[str] = set()
    count = undecided = 0
    while True:
        found = await operator.unfinished("", LISTED_MAX, only_stuck=True)
        fresh = [transaction for transaction in found.transactions if transaction.id not in seen]
        if not fresh:
            return count, undecided, found.total <= LISTED_MAX
        for transaction in fresh:
            seen.add(transaction.id)
            if transaction.held and (transaction.pattern, transaction.state) == ("joined", "open"):
                undecided += 1
                continue
            try:
                await operator.intervene(transaction.id, "retry")
            except NotFoundError, RevisionConflictError:
                # It has ended since it was listed.
                continue
            count += 1


@transactions.command()
@_id
@click.option("--drop-message", is_flag=True, help="Drop a message without a warning or question.")
@client_command
async def abort(target: Target, /, id_: str, drop_message: bool) -> None:
    """Undo an open transaction. A commit is never reversed.

    On a terminal, it asks before it drops a message. A saga that was restored, or that repeats a
    forgotten id, is undone in all its steps, even if it had committed.
    """
    if not drop_message:
        await _warn_of_message(target, id_)
    await _intervene(target, id_, "abort")


async def _warn_of_message(target: Target, id_: str) -> None:
    async with _operating(target) as operator:
        try:
            shown = (await operator.show(id_)).unfinished
        except PermissionDeniedError:
            # The right to abort does not include the right to read.
            click.echo(visible(f"Warning: if {id_} is a message, {_DROPPED}"), err=True)
            return
    if shown is not None and (shown.pattern, shown.state) == ("message", "open"):
        click.echo(visible(f"Warning: {id_} is a message, and {_DROPPED}"), err=True)
        if sys.stdin.isatty() and not click.confirm("Drop it?", err=True):
            raise click.ClickException("the message was not dropped")


@transactions.command()
@_id
@click.option(
    "--branch", required=True, metavar="NUMBER|all", help="As `transactions show` lists it."
)
@click.option(
    "--if-state",
    type=click.Choice(["open", "committing", "undoing"], case_sensitive=False),
    help="Only if the transaction is in this state.",
)
@client_command
async def settle(target: Target, /, id_: str, branch: str, if_state: str | None) -> None:
    """Mark a branch as handled by hand, so that it gets no more instructions.

    First do what its instruction would have done. Once no branch remains, the transaction ends as
    it was decided, and its locks are freed.
    """
    await _intervene(target, id_, "settle", branch, if_state)
