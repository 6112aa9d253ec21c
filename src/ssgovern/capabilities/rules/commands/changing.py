"""The commands that compare or change stored rules: apply, diff, delete, restore and switch."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import ParamSpec, TypeVar

import click

from ssgovern.capabilities.configuration.commands.config import audience_of, audience_options
from ssgovern.capabilities.configuration.commands.output import audience_text
from ssgovern.capabilities.configuration.commands.text import show_difference
from ssgovern.capabilities.configuration.sdk.values import ConfigVersion
from ssgovern.capabilities.rules.checking.documents import CheckedDocument, gained_keys
from ssgovern.capabilities.rules.commands.advice import warnings_for
from ssgovern.capabilities.rules.commands.files import LocalDocument, check_together, read_documents
from ssgovern.capabilities.rules.commands.statuses import (
    print_after_change,
    statuses_after_change,
    unread_by_sentinel,
)
from ssgovern.capabilities.rules.language.items import DocumentName
from ssgovern.capabilities.rules.language.model import RuleDocument
from ssgovern.capabilities.rules.language.parsing import read_canonical
from ssgovern.capabilities.rules.store import (
    OutdatedClient,
    ReleasedDocument,
    RuleStore,
    StoredDocument,
)
from ssgovern.cli.connection import connected
from ssgovern.cli.exits import EXIT_FAILED, EXIT_OK
from ssgovern.cli.options import Target, client_command
from ssgovern.cli.output import counted, print_json, visible
from ssgovern.cli.services.drain import missing, print_warnings
from ssgovern.client.operating.subscribers import NODE_CLIENT_NAME
from ssgovern.client.registry import Registry
from ssgovern.errors import NotFoundError, PermissionDeniedError, SsGovernError

P = ParamSpec("P")
T = TypeVar("T")

_LISTED_MAX = 20
"""Of more routine lines than this, the rest are only counted."""

paths_argument = click.argument(
    "paths",
    metavar="PATH...",
    nargs=-1,
    required=True,
    type=click.Path(exists=True, allow_dash=True),
)
_prune_option = click.option(
    "--prune", is_flag=True, help="Also delete the group's documents that are in no file."
)


def change_options(function: Callable[P, T]) -> Callable[P, T]:
    """Add --wait and --comment to a command."""
    function = click.option(
        "--wait",
        "wait_s",
        type=click.FloatRange(min=0.0, min_open=True),
        is_flag=False,
        flag_value=30.0,
        metavar="[SECONDS]",
        help=(
            "Wait until every client has received the change, and exit with 1 if that takes"
            " longer than SECONDS (30 by default)."
        ),
    )(function)
    return click.option("-c", "--comment", default="", help="Comment for the history.")(function)


@dataclass(slots=True)
class _RuleChange:
    """A planned change of one document, and its result."""

    name: DocumentName
    action: str
    version: ConfigVersion | None = None
    unable: Sequence[OutdatedClient] = field(default_factory=list)
    """Only for the JSON."""

    @property
    def is_routine(self) -> bool:
        """Whether it was published, rather than deleted, proposed or only planned."""
        return bool(self.version and self.version.version and not self.version.deleted)


async def _plan(
    store: RuleStore, local: Mapping[DocumentName, LocalDocument], *, prune: bool
) -> tuple[list[_RuleChange], dict[DocumentName, StoredDocument]]:
    """Compare files with the stored documents, and check the state that would result."""
    stored = {each.name: each for each in await (store.stored() if prune else store.beside(local))}
    changes = [
        _RuleChange(name, "change" if name in stored else "add")
        for name, (_, checked) in local.items()
        if name not in stored or _differs(stored[name], checked)
    ]
    # Prune only this group's own documents. Lanes and the rules for `*` are shared by all groups
    # and stored in the default group, so only applying to that group prunes them.
    gone = [
        name
        for name, each in stored.items()
        if prune and name not in local and store.is_own(name) and not each.is_of_rollout
    ]
    # `ss-govern consumers` writes documents that are in nobody's files.
    gone = [name for name in gone if name.kind != "consumer"]
    kept = [each.document for name, each in stored.items() if name not in (*local, *gone)]
    check_together(local.values(), list(filter(None, kept)))
    return [*changes, *(_RuleChange(name, "delete") for name in gone)], stored


def _differs(stored: StoredDocument, checked: CheckedDocument) -> bool:
    # An older node compiled `{name:path}` as plain text, so the same text can have a new meaning.
    return stored.text.strip() != checked.text.strip() or stored.document != checked.document


async def _denials(store: RuleStore, changed: Sequence[LocalDocument]) -> list[SsGovernError]:
    """Ask the nodes about rights first, so that a denial does not leave half of the changes."""
    found: list[SsGovernError] = []
    for each in changed:
        try:
            await store.try_publish(each.checked, force=True)
        except PermissionDeniedError as error:
            found.append(error)
    return found


async def _warn(
    target: Target,
    registry: Registry,
    local: Mapping[DocumentName, LocalDocument],
    denials: Sequence[SsGovernError] = (),
) -> list[str]:
    documents = (each.checked.document for each in local.values())
    found = [f"this token is not allowed to make the change: {each.message}" for each in denials]
    found += await warnings_for(registry, target.group_name, documents)
    for warning in found[:_LISTED_MAX]:
        click.echo(f"warning: {visible(warning)}", err=True)
    if more := len(found[_LISTED_MAX:]):
        click.echo(f"and {counted(more, 'more warning')}: --json lists them all", err=True)
    return found


def _texts(
    name: DocumentName,
    local: Mapping[DocumentName, LocalDocument],
    stored: Mapping[DocumentName, StoredDocument],
) -> tuple[str, str]:
    return (
        stored[name].text if name in stored else "",
        local[name].checked.text if name in local else "",
    )


@click.command()
@paths_argument
@_prune_option
@client_command
async def diff(target: Target, paths: tuple[str, ...], prune: bool) -> int:
    """Show the changes that `apply` would make. The exit code is 1 if there are any."""
    local = read_documents(paths)
    async with connected(target) as registry:
        changes, stored = await _plan(RuleStore(registry, target.group_name), local, prune=prune)
        warnings = await _warn(target, registry, local)
    rows = []
    for change in changes:
        before, after = _texts(change.name, local, stored)
        title = change.name.title
        rows.append({"document": title, "action": change.action, "before": before, "after": after})
        if not target.json:
            show_difference(before, after, title, "stored", "local")
    if target.json:
        print_json({"changes": rows, "warnings": warnings})
    return EXIT_FAILED if changes else EXIT_OK


@click.command(
    epilog="""\b
Examples:
  ss-govern rules apply rules/ --dry-run
  ss-govern rules apply rules/ -n prod --prune --wait
  ss-govern rules apply rules/ --as-release 2026-12-21    all changes or none
  ss-govern rules apply orders.yaml --percent 10    a trial; apply it again to give it to all
"""
)
@paths_argument
@click.option("--dry-run", is_flag=True, help="Show what would change, and change nothing.")
@_prune_option
@click.option(
    "--as-release", "release", metavar="NAME", help="Publish all changes as one atomic release."
)
@audience_options
@change_options
@client_command
async def apply(
    target: Target,
    paths: tuple[str, ...],
    dry_run: bool,
    prune: bool,
    release: str | None,
    names: tuple[str, ...],
    zones: tuple[str, ...],
    audience_labels: dict[str, str],
    percent: int | None,
    comment: str,
    wait_s: float | None,
) -> int:
    """Publish the documents in files and folders that differ from the stored ones.

    All are checked before the first is published. A route, mirror or lane that selects no running
    instance is published with a warning; `--dry-run` shows the warnings beforehand. So is a rule
    that some process does not enforce: the warning names the process and the remedy.
    """
    local = read_documents(paths)
    audience = audience_of(names, zones, audience_labels, percent)
    if audience is not None and release is not None:
        raise click.UsageError("a release goes to all clients: leave out --as-release for a trial")
    async with connected(target) as registry:
        store = RuleStore(registry, target.group_name)
        changes, stored = await _plan(store, local, prune=prune)
        if audience is not None and (new := [c for c in changes if c.action != "change"]):
            raise click.UsageError(
                "a trial can only change a document that exists, so it cannot"
                f" {new[0].action} {new[0].name.title}. To try new rules, first apply the"
                " document with `rules: []`"
            )
        denials = await _denials(store, [local[c.name] for c in changes if c.name in local])
        if denials and not dry_run:
            raise denials[0]
        is_release = release is not None and not dry_run
        for number, change in enumerate(changes):
            name, before = change.name, stored.get(change.name)
            newest = 0 if before is None else before.newest
            if name in local and target.json:
                change.unable = await store.unable(local[name].checked.document)
            _warn_of_switches(before, local.get(name))
            if name.kind == "consumer" and name in local:
                await _warn_of_revived_keys(store, before, local[name].checked)
            if is_release:
                continue
            if dry_run and not target.json:
                show_difference(*_texts(name, local, stored), name.title, "stored", "local")
            elif not dry_run and name in local:
                change.version = await store.publish(
                    local[name].checked,
                    comment=comment,
                    if_version=newest,
                    audience=audience,
                    # If several documents of one service and kind change, do not check them against
                    # each other. They are published one by one, and a state in between might fail
                    # the check. `_plan` has already checked the final state.
                    force=sum(each.name[:2] == name[:2] for each in changes) > 1,
                )
            elif not dry_run:
                change.version = await store.delete(name, comment=comment, if_version=newest)
            if number < _LISTED_MAX or not change.is_routine:
                _print_change(target, store, change)
        if is_release and changes:
            await _release(store, release or "", changes, local, stored, comment)
            for number, change in enumerate(changes):
                if number < _LISTED_MAX or not change.is_routine:
                    _print_change(target, store, change)
        if (more := sum(each.is_routine for each in changes[_LISTED_MAX:])) and not target.json:
            click.echo(f"published {counted(more, 'more document')}")
        if not (changes or target.json):
            click.echo(f"nothing to change in {counted(len(local), 'document')}")
        # Wait for unchanged documents too, so that a pipeline that is run again after a time-out
        # still waits for the clients.
        same = [name for name in local if all(name != each.name for each in changes)]
        # Look the instances up last, so that this cannot delay a change in an emergency.
        warnings = await _warn(target, registry, local, denials)
        wait_s = None if dry_run else wait_s
        documents = [each.checked.document for each in local.values()]
        return await _finish(
            target, store, changes, wait_s, documents, also=same, warnings=warnings
        )


async def _release(
    store: RuleStore,
    release: str,
    changes: Sequence[_RuleChange],
    local: Mapping[DocumentName, LocalDocument],
    stored: Mapping[DocumentName, StoredDocument],
    comment: str,
) -> None:
    wanted = [
        ReleasedDocument(
            name,
            local[name].checked if name in local else None,
            stored[name].newest if name in stored else 0,
        )
        for name in (each.name for each in changes)
    ]
    numbers = await store.release(release, wanted, comment=comment)
    for change in changes:
        change.version = await store.get(change.name, numbers[change.name])


def _warn_of_switches(before: StoredDocument | None, after: LocalDocument | None) -> None:
    """Warn of switches that a change turns off: they may have been turned on in an emergency."""
    if before is None or before.document is None or before.name.kind != "switch":
        return
    kept = [rule.name for rule in after.checked.document.rules if rule.on] if after else []
    for rule in before.document.rules:
        if rule.in_force(time.time()) and rule.name not in kept:
            click.echo(f"warning: this turns off the switch {visible(rule.id)}", err=True)


async def _warn_of_revived_keys(
    store: RuleStore, before: StoredDocument | None, after: CheckedDocument
) -> None:
    """Warn if a file brings back API keys that were revoked after the file was written."""
    present = [before.document] if before and before.document else []
    gained, revived = gained_keys([after.document], present), set[str]()
    try:
        group = store.group_of(after.name)
        history = await store.items.history(after.name.item, group=group) if gained else []
    except NotFoundError:
        return  # The document is new.
    for version in (each.version for each in history if not (each.deleted or each.audience)):
        if earlier := read_canonical((await store.get(after.name, version)).compiled).document:
            revived |= {
                gained[key].name for key in gained_keys([earlier], present) if key in gained
            }
    if revived:
        click.echo(
            f"warning: this makes revoked API keys of {visible(', '.join(sorted(revived)))} valid"
            f" again. If that is a mistake, remove them from {visible(after.name.title)} in your"
            " file, and apply it again",
            err=True,
        )


@click.command()
@click.argument("documents", metavar="DOCUMENT...", nargs=-1, required=True)
@change_options
@client_command
async def delete(
    target: Target, documents: tuple[str, ...], comment: str, wait_s: float | None
) -> int:
    """Delete documents, such as orders.route or lane.gray. `restore` brings one back."""
    changes = [_RuleChange(DocumentName.from_title(each), "delete") for each in documents]
    async with connected(target) as registry:
        store = RuleStore(registry, target.group_name)
        for change in changes:
            await store.get(change.name)
        for change in changes:
            change.version = await store.delete(change.name, comment=comment)
            _print_change(target, store, change)
        return await _finish(target, store, changes, wait_s, [])


@click.command()
@click.argument("document")
@click.argument("version", type=click.IntRange(min=1))
@click.option(
    "--revive-keys", is_flag=True, help="Allow API keys that were revoked to become valid again."
)
@change_options
@client_command
async def restore(
    target: Target,
    document: str,
    version: int,
    revive_keys: bool,
    comment: str,
    wait_s: float | None,
) -> int:
    """Roll back: publish an earlier VERSION of a document again. This also ends a trial."""
    change = _RuleChange(DocumentName.from_title(document), "restore")
    async with connected(target) as registry:
        store = RuleStore(registry, target.group_name)
        change.version = await store.restore(
            change.name, version, comment=comment, revives_keys=revive_keys
        )
        _print_change(target, store, change)
        restored = read_canonical((await store.get(change.name, version)).compiled).document
        return await _finish(target, store, [change], wait_s, [restored] if restored else [])


@click.command(
    epilog="""\b
Examples:
  ss-govern switch recommendations "rush hour" on --wait
`ss-govern rules show SERVICE` shows a service's switches.
"""
)
@click.argument("service")
@click.argument("name")
@click.argument("state", type=click.Choice(["on", "off"], case_sensitive=False))
@change_options
@client_command
async def switch(
    target: Target, service: str, name: str, state: str, comment: str, wait_s: float | None
) -> int:
    """Turn a service's switch on or off. While it is on, it answers in the service's place."""
    async with connected(target) as registry:
        store = RuleStore(registry, target.group_name)
        thrown = await store.set_switch(service, name, on=state == "on", comment=comment)
        change = _RuleChange(thrown.checked.name, "change" if thrown.is_changed else "none")
        change.version = thrown.version
        change.unable = await store.unable(thrown.checked.document) if target.json else []
        if thrown.is_changed:
            _print_change(target, store, change)
        if thrown.version.version and not target.json:
            click.echo(f"{visible(name)} is {state}{'' if thrown.is_changed else ' already'}")
        alone = replace(thrown.checked.document, rules=(thrown.rule,))
        code = await _finish(target, store, [change], wait_s, [alone])
    if thrown.rule.on and not thrown.rule.in_force(time.time()):
        raise NotFoundError(f"{thrown.rule.id} has no effect: its 'until' has passed", name=name)
    return code


def _print_change(target: Target, store: RuleStore, change: _RuleChange) -> None:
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


async def _finish(
    target: Target,
    store: RuleStore,
    changes: Sequence[_RuleChange],
    wait_s: float | None,
    documents: Sequence[RuleDocument],
    *,
    also: Sequence[DocumentName] = (),
    warnings: Sequence[str] = (),
) -> int:
    """Wait for the clients if asked to, report who enforces `documents`, and return the exit code.

    A rule that has arrived, but is not enforced, does not change the exit code.
    """
    failures: dict[DocumentName, str] = {}
    deadline_s = time.monotonic() + (wait_s or 0.0)
    if wait_s is not None:
        pending = [each.name for each in changes if each.version and not each.version.version]
        failures = dict.fromkeys(pending, "it is waiting for approval")
        received = 0
        for name in [*(each.name for each in changes if each.name not in pending), *also]:
            delivery = await store.wait_applied(name, max(1.0, deadline_s - time.monotonic()))
            if not delivery.complete:
                failures[name] = missing(delivery)
            elif name not in also:
                following = await store.following(name)
                received += 1
                if not target.json and received <= _LISTED_MAX:
                    programs = [e for e in following if e.client_name != NODE_CLIENT_NAME]
                    clients = counted(len(programs), "client")
                    click.echo(f"{visible(name.title)}: received by {clients}")
                print_warnings(name.title, following)
        if received > _LISTED_MAX and not target.json:
            click.echo(f"{counted(received - _LISTED_MAX, 'more document')}: received")
    # A trial reaches only some processes, so its wait confirms nothing about the others.
    has_trial = any(each.version and each.version.audience for each in changes)
    is_waited_for = wait_s is not None and not (failures or has_trial)
    statuses = await statuses_after_change(
        store, documents, is_waited_for=is_waited_for, until_s=deadline_s
    )
    for title, reason in unread_by_sentinel(statuses).items():
        failures[DocumentName.from_title(title)] = reason
    if target.json:
        not_applied = {name.title: reason for name, reason in failures.items()}
        rows = list(map(_change_json, changes))
        print_json(
            {
                "changes": rows,
                "not_applied": not_applied,
                "warnings": warnings,
                "statuses": [each.document() for each in statuses],
            }
        )
    else:
        print_after_change(statuses, is_waited_for=is_waited_for)
        for name, reason in failures.items():
            click.echo(f"{visible(name.title)} is not applied everywhere: {reason}", err=True)
    return EXIT_FAILED if failures else EXIT_OK


def _change_json(change: _RuleChange) -> dict[str, object]:
    version = change.version
    return {
        "document": change.name.title,
        "action": change.action,
        "version": (version and version.version) or None,
        "proposal": (version and version.proposal) or None,
        "unable": [
            {"client_name": client.client_name, "address": client.address, "reason": reason}
            for client, reason in change.unable
        ],
    }
