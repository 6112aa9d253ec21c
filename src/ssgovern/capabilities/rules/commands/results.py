"""What the commands that change rules share: their options, the wait, and the report."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Sequence, Sized
from dataclasses import dataclass, field

import click

from ssgovern.capabilities.configuration.commands.output import audience_text
from ssgovern.capabilities.configuration.commands.waiting import (
    NotApprovedError,
    unreached,
    users_of,
    wait_for_approval,
)
from ssgovern.capabilities.configuration.commands.warnings import (
    print_review,
)
from ssgovern.capabilities.rules.commands.statuses import (
    print_after_change,
    statuses_after_change,
    unenforced,
    unread_by_sentinel,
)
from ssgovern.capabilities.rules.enforcement.followers import (
    OutdatedClient,
)
from ssgovern.capabilities.rules.gateways import unconfirmed_gateways
from ssgovern.capabilities.rules.store import (
    RuleStore,
)
from ssgovern.cli.bulk import in_batches
from ssgovern.cli.exits import EXIT_FAILED, EXIT_OK
from ssgovern.cli.options import Target
from ssgovern.cli.output import counted, print_json, visible
from ssgovern.cli.services.drain import missing, print_warnings, warn_of_dead_nodes
from ssgovern.sdk.client.admin.subscribers import Delivery, Subscriber
from ssgovern.sdk.configuration.values import ChangeWarning, ConfigVersion
from ssgovern.sdk.rules.language.items import DocumentName
from ssgovern.sdk.rules.language.model import RuleDocument

LISTED_MAX = 20
"""Of more routine lines than this, the rest are only counted."""


if_version_option = click.option(
    "--if-version",
    type=click.IntRange(min=0),
    help="Only if this is the document's newest version; 0: only if it does not exist.",
)


def check_one_document(if_version: int | None, documents: Sized) -> None:
    """Raise UsageError if one version number is meant for several documents."""
    if if_version is not None and len(documents) != 1:
        raise click.UsageError(f"--if-version needs exactly one document, not {len(documents)}")


def change_options[**P, T](function: Callable[P, T]) -> Callable[P, T]:
    """Add --wait and --comment to a command."""
    function = click.option(
        "--wait",
        "wait_s",
        type=click.FloatRange(min=0.0, min_open=True),
        is_flag=False,
        flag_value=30.0,
        metavar="[SECONDS]",
        help=(
            "Wait until the change is approved, if it must be, and every client has received it."
            " Exit with 1 if that takes longer than SECONDS (30 by default)."
        ),
    )(function)
    return click.option("-c", "--comment", default="", help="Comment for the history.")(function)


@dataclass(slots=True)
class RuleChange:
    """A planned change of one document, and its result."""

    name: DocumentName
    action: str
    version: ConfigVersion | None = None
    unable: Sequence[OutdatedClient] = field(default_factory=list)
    """Only for the JSON."""
    removed: Sequence[str] = ()
    """The ids of the stored rules that the change removes."""

    @property
    def is_routine(self) -> bool:
        """Whether it was published, rather than deleted, proposed or planned, and lost no rule."""
        is_published = self.version and self.version.version and not self.version.deleted
        return bool(is_published and not self.removed)


def print_change(target: Target, store: RuleStore, change: RuleChange) -> None:
    """Print what has become of one document."""
    if target.json:
        return
    title, version = visible(change.name.title), change.version
    if version is None:
        click.echo(f"would {change.action} {title}")
    elif not version.version:
        place = f"-n {target.namespace} -g {store.group_of(change.name)}"
        command = f"ss-govern config approve {change.name.item} {version.proposal} {place}"
        click.echo(f"proposed {title}: somebody else has to approve it, with `{visible(command)}`")
    elif version.deleted:
        click.echo(f"deleted {title}")
    else:
        to = "" if version.audience is None else f" to {audience_text(version.audience)}"
        click.echo(f"published {title} version {version.version}{to}")
    verb = "removed" if version and version.version else "would remove"
    for rule in change.removed:
        click.echo(f"  {verb} {visible(rule)}")


async def unapproved(
    store: RuleStore, changes: Sequence[RuleChange], wait_s: float
) -> dict[DocumentName, str]:
    """Wait until the proposed changes are published. Return why some are not."""
    items, failures = store.registry.configuration, {}
    deadline_s = asyncio.get_running_loop().time() + wait_s
    for change in changes:
        if change.version is not None and not change.version.version:
            item, group = change.name.item, store.group_of(change.name)
            try:
                change.version = await wait_for_approval(
                    items, item, group, change.version.proposal, deadline_s
                )
            except NotApprovedError as error:
                failures[change.name] = error.message
    return failures


async def finish(
    target: Target,
    store: RuleStore,
    changes: Sequence[RuleChange],
    wait_s: float | None,
    documents: Sequence[RuleDocument],
    *,
    also: Sequence[DocumentName] = (),
    warnings: Sequence[ChangeWarning] = (),
    must_enforce: bool = False,
) -> int:
    """Wait for the clients if asked to, report who enforces `documents`, and return the exit code.

    A rule that has arrived, but is not enforced, fails the command only with `must_enforce`.
    """
    print_review(warnings)
    failures: dict[DocumentName, str] = {}
    deadline_s = time.monotonic() + (wait_s or 0.0)
    if wait_s is not None:
        failures = await unapproved(store, changes, wait_s)
        received, versions = 0, {change.name: change.version for change in changes}

        async def wait(name: DocumentName) -> tuple[Delivery, Sequence[Subscriber]]:
            delivery = await store.wait_applied(name, max(1.0, deadline_s - time.monotonic()))
            is_listed = delivery.complete and name in versions
            return delivery, await store.following(name) if is_listed else ()

        awaited = [*(name for name in versions if name not in failures), *also]
        async for name, (delivery, following) in in_batches(awaited, wait, "waiting"):
            if not delivery.complete:
                failures[name] = missing(delivery)
            elif name.kind == "consumer" and (
                gateways := await unconfirmed_gateways(store, name, deadline_s - time.monotonic())
            ):
                failures[name] = visible(
                    f"these gateways have not confirmed it: {', '.join(gateways)}"
                )
            elif name in versions:
                version = versions[name]
                programs = users_of(version, following)
                if version and version.audience is not None and not programs:
                    failures[name] = unreached(version)
                    continue
                received += 1
                if not target.json and received <= LISTED_MAX:
                    clients = counted(len(programs), "client")
                    click.echo(f"{visible(name.title)}: received by {clients}")
                print_warnings(name.title, following)
        warn_of_dead_nodes(store.registry)
        if received > LISTED_MAX and not target.json:
            click.echo(f"{counted(received - LISTED_MAX, 'more document')}: received")
    # A trial reaches only some processes, so its wait confirms nothing about the others.
    has_trial = any(change.version and change.version.audience for change in changes)
    is_waited_for = wait_s is not None and not (failures or has_trial)
    statuses = await statuses_after_change(
        store, documents, is_waited_for=is_waited_for, until_s=deadline_s
    )
    for title, reason in unenforced(statuses if must_enforce else ()).items():
        failures.setdefault(DocumentName.from_title(title), reason)
    for title, reason in unread_by_sentinel(statuses).items():
        failures[DocumentName.from_title(title)] = reason
    if target.json:
        not_applied = {name.title: reason for name, reason in failures.items()}
        rows = list(map(_change_json, changes))
        print_json(
            {
                "changes": rows,
                "not_applied": not_applied,
                **warnings_json(warnings),
                "statuses": [status.document() for status in statuses],
            }
        )
    else:
        print_after_change(statuses, is_waited_for=is_waited_for)
        for name, reason in failures.items():
            click.echo(f"{visible(name.title)} is not applied everywhere: {reason}", err=True)
    return EXIT_FAILED if failures else EXIT_OK


def _change_json(change: RuleChange) -> dict[str, object]:
    version = change.version
    return {
        "document": change.name.title,
        "action": change.action,
        "version": (version and version.version) or None,
        "proposal": (version and version.proposal) or None,
        "removed": [*change.removed],
        "unable": [
            {"client_name": client.client_name, "address": client.address, "reason": reason}
            for client, reason in change.unable
        ],
    }


def warnings_json(warnings: Sequence[ChangeWarning]) -> dict[str, object]:
    """Return the JSON fields with the warnings: as sentences, and with their codes."""
    messages = [*dict.fromkeys(warning.message for warning in warnings)]
    return {"warnings": messages, "review": [warning._asdict() for warning in warnings]}
