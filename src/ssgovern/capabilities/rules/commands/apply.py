"""`rules apply` and `rules diff`: compare files with the stored rules, and publish them."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence

import click

from ssgovern.capabilities.configuration.commands.config import audience_of, audience_options
from ssgovern.capabilities.configuration.commands.text import show_difference
from ssgovern.capabilities.configuration.commands.warnings import (
    check_review,
    print_review,
    strict_options,
)
from ssgovern.capabilities.rules.checking.documents import CheckedDocument
from ssgovern.capabilities.rules.checking.harm import finder_for
from ssgovern.capabilities.rules.commands.files import LocalDocument, check_together, read_documents
from ssgovern.capabilities.rules.commands.results import (
    LISTED_MAX,
    RuleChange,
    change_options,
    check_one_document,
    finish,
    if_version_option,
    print_change,
    warnings_json,
)
from ssgovern.capabilities.rules.commands.statuses import NOT_ENFORCED
from ssgovern.capabilities.rules.enforcement.followers import (
    unable_clients,
)
from ssgovern.capabilities.rules.java.dormancy import is_dormant
from ssgovern.capabilities.rules.store import (
    ReleasedDocument,
    RuleStore,
    StoredDocument,
)
from ssgovern.cli.bulk import Ordering, make_changes, reporting_stop, results_of
from ssgovern.cli.connection import connected
from ssgovern.cli.exits import EXIT_FAILED, EXIT_OK
from ssgovern.cli.options import Target, client_command
from ssgovern.cli.output import counted, print_json
from ssgovern.cli.services.groups import print_group_advice
from ssgovern.errors import PermissionDeniedError, RevisionConflictError, SsGovernError
from ssgovern.sdk.configuration.values import ChangeWarning
from ssgovern.sdk.rules.language.items import DocumentName
from ssgovern.sdk.rules.language.model import EVERY_SERVICE, GATEWAY_KINDS, Rule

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


async def _plan(
    store: RuleStore, local: Mapping[DocumentName, LocalDocument], *, prune: bool
) -> tuple[list[RuleChange], dict[DocumentName, StoredDocument]]:
    """Compare files with the stored documents, and check the state that would result."""
    stored = {
        document.name: document
        for document in await (store.stored() if prune else store.beside(local))
    }
    changes = [
        RuleChange(name, "change" if name in stored else "add")
        for name, (_, checked) in local.items()
        if name not in stored or _differs(stored[name], checked)
    ]
    # Prune only this group's own documents. Lanes and the rules for `*` are shared by all groups
    # and stored in the default group, so only applying to that group prunes them.
    gone = [
        name
        for name, document in stored.items()
        if prune and name not in local and store.is_own(name) and not document.is_of_rollout
    ]
    # `ss-govern consumers` writes documents that are in nobody's files.
    gone = [name for name in gone if name.kind != "consumer"]
    replaced = {*local, *gone}
    kept = [document.document for name, document in stored.items() if name not in replaced]
    check_together(local.values(), list(filter(None, kept)))
    changes += (RuleChange(name, "delete") for name in gone)
    for change in changes:
        if before := change.name in stored and stored[change.name].document:
            after = local[change.name].checked.document.rules if change.name in local else ()
            change.removed = _removed(before.rules, after)
    return changes, stored


def _removed(before: Sequence[Rule], after: Sequence[Rule]) -> list[str]:
    """Return the ids of the rules that are gone. A rule without a name is known by its match."""
    kept = Counter(rule.name or rule.match for rule in after)
    gone = []
    for rule in before:
        kept[rule.name or rule.match] -= 1
        if kept[rule.name or rule.match] < 0:
            gone.append(rule.id)
    return gone


def _differs(stored: StoredDocument, checked: CheckedDocument) -> bool:
    # A stored document may have compiled `{name:path}` as plain text, unlike the same text today.
    return stored.text.strip() != checked.text.strip() or stored.document != checked.document


def _check_version(
    name: DocumentName, stored: Mapping[DocumentName, StoredDocument], if_version: int
) -> None:
    """Compare with the version that was read. The nodes refuse a write after a later one."""
    newest = stored[name].newest if name in stored else 0
    if newest != if_version:
        found = f"is at version {newest}" if newest else "does not exist"
        raise RevisionConflictError(
            f"{name.title} {found}, and --if-version is {if_version}: compare with"
            " `ss-govern rules diff`, and apply again",
            version=newest,
        )


async def _denials(store: RuleStore, changed: Sequence[LocalDocument]) -> list[SsGovernError]:
    """Ask the nodes about rights first, so that a denial does not leave half of the changes."""

    async def denial_of(document: LocalDocument) -> SsGovernError | None:
        try:
            await store.try_publish(document.checked, force=True)
        except PermissionDeniedError as error:
            return error
        return None

    return [*filter(None, await results_of(changed, denial_of, "checking"))]


def _ordering_of(change: RuleChange) -> Ordering:
    """Documents that concern several services keep their place among the others."""
    name = change.name
    is_shared = name.service == EVERY_SERVICE or name.kind in GATEWAY_KINDS
    return Ordering((change.action == "delete", is_shared and name.service), name.service)


async def _wakings(
    store: RuleStore,
    unchanged: Mapping[DocumentName, LocalDocument],
    stored: Mapping[DocumentName, StoredDocument],
) -> list[RuleChange]:
    """Return a change for each dormant document that the user may publish again."""
    changes = []
    for name, local in unchanged.items():
        # Publishing would end a trial.
        if is_dormant(store.group_of(name), name, stored[name].version.labels) and not (
            stored[name].trial or await _denials(store, [local])
        ):
            click.echo(
                f"{name.title} is dormant: publishing it again applies it to Sentinel and Dubbo",
                err=True,
            )
            changes.append(RuleChange(name, "change"))
    return changes


async def _review(
    store: RuleStore, local: Mapping[DocumentName, LocalDocument], changes: Sequence[RuleChange]
) -> tuple[ChangeWarning, ...]:
    """Review all files and deletions. Those that are published already go by their numbers."""
    texts = {name: document.checked for name, document in local.items()}
    made = {
        change.name: (change.version and change.version.version) or texts.get(change.name)
        for change in changes
    }
    return await store.review(texts | made)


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
        store = RuleStore(registry, target.group_name)
        changes, stored = await _plan(store, local, prune=prune)
        print_review(warnings := await _review(store, local, changes))
    rows = []
    for change in changes:
        before, after = _texts(change.name, local, stored)
        title = change.name.title
        rows.append({"document": title, "action": change.action, "before": before, "after": after})
        if not target.json:
            show_difference(before, after, title, "stored", "local")
    if target.json:
        print_json({"changes": rows, **warnings_json(warnings)})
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
@if_version_option
@audience_options
@strict_options
@change_options
@client_command
async def apply(
    target: Target,
    paths: tuple[str, ...],
    dry_run: bool,
    prune: bool,
    release: str | None,
    if_version: int | None,
    names: tuple[str, ...],
    zones: tuple[str, ...],
    audience_labels: dict[str, str],
    percent: int | None,
    strict: bool,
    accept: tuple[str, ...],
    comment: str,
    wait_s: float | None,
) -> int:
    """Publish the documents in files and folders that differ from the stored ones.

    All are checked before the first is published. A harmful change, such as one that revives a
    revoked API key, is refused unless you pass its code to `--accept`.

    A route, mirror or lane that selects no running instance is published with a warning;
    `--dry-run` shows the warnings beforehand. So is a rule that some process does not enforce: the
    warning names the process and the remedy. With `--wait`, the exit code is 1 if programs run that
    should enforce a rule, and none does. `--accept not-enforced` allows that.
    """
    local = read_documents(paths)
    check_one_document(if_version, local)
    audience = audience_of(names, zones, audience_labels, percent)
    if audience is not None and release is not None:
        raise click.UsageError("a release goes to all clients: leave out --as-release for a trial")
    async with connected(target) as registry:
        store = RuleStore(registry, target.group_name, accept=accept)
        changes, stored = await _plan(store, local, prune=prune)
        if if_version is not None:
            _check_version(next(iter(local)), stored, if_version)
        if audience is not None and (new := [c for c in changes if c.action != "change"]):
            raise click.UsageError(
                "a trial can only change a document that exists, so it cannot"
                f" {new[0].action} {new[0].name.title}. To try new rules, first apply the"
                " document with `rules: []`"
            )
        denials = await _denials(store, [local[c.name] for c in changes if c.name in local])
        if denials and not dry_run:
            for service in sorted({rule_change.name.service for rule_change in changes}):
                await print_group_advice(target, registry, service)
            raise denials[0]
        if audience is None:
            changed = {rule_change.name for rule_change in changes}
            changes += await _wakings(
                store, {k: v for k, v in local.items() if k not in changed}, stored
            )
        refusal = "this token is not allowed to make the change"
        warnings = [
            ChangeWarning("not-allowed", f"{refusal}: {denial.message}") for denial in denials
        ]
        if strict or dry_run:
            warnings += await _review(store, local, changes)
            check_review(warnings, accept, strict=strict)
        elif len(changes) > 1:
            # Otherwise a node's refusal would leave half of the changes.
            risky = [change for change in changes if finder_for(change.name.item)]
            texts = {
                rule_change.name: local[rule_change.name]
                for rule_change in risky
                if rule_change.name in local
            }
            check_review(await _review(store, texts, risky), accept, strict=False)
        is_release = release is not None and not dry_run
        parts = Counter(change.name[:2] for change in changes)
        listed = {change.name for change in changes[:LISTED_MAX]}
        made: list[RuleChange] = []

        async def make(change: RuleChange) -> None:
            name, before = change.name, stored.get(change.name)
            newest = 0 if before is None else before.newest
            if name in local and target.json:
                change.unable = await unable_clients(store, local[name].checked.document)
            if is_release or dry_run:
                return
            if name in local:
                change.version = await store.publish(
                    local[name].checked,
                    comment=comment,
                    if_version=newest,
                    audience=audience,
                    # If several documents of one service and kind change, do not check them against
                    # each other. They are published one by one, and a state in between might fail
                    # the check. `_plan` has already checked the final state.
                    force=parts[name[:2]] > 1,
                )
            else:
                change.version = await store.delete(name, comment=comment, if_version=newest)

        def on_made(change: RuleChange) -> None:
            made.append(change)
            if dry_run and not target.json:
                texts = _texts(change.name, local, stored)
                show_difference(*texts, change.name.title, "stored", "local")
            if change.name in listed or not change.is_routine:
                print_change(target, store, change)

        if is_release or dry_run:
            await results_of(changes, make, "checking")
            if is_release and changes:
                await _release(store, release or "", changes, local, stored, comment)
            for change in changes:
                on_made(change)
        else:
            with reporting_stop(made):
                await make_changes(changes, _ordering_of, make, on_made)
        if (
            more := sum(rule_change.is_routine for rule_change in changes[LISTED_MAX:])
        ) and not target.json:
            click.echo(f"published {counted(more, 'more document')}")
        if not (changes or target.json):
            click.echo(f"nothing to change in {counted(len(local), 'document')}")
        # Wait for unchanged documents too, so that a pipeline that is run again after a time-out
        # still waits for the clients.
        changed = {change.name for change in changes}
        same = [name for name in local if name not in changed]
        # Look the instances up last, so that this cannot delay a change in an emergency.
        if not (strict or dry_run):
            warnings += await _review(store, local, changes)
        wait_s = None if dry_run else wait_s
        documents = [document.checked.document for document in local.values()]
        must_enforce = wait_s is not None and NOT_ENFORCED not in accept
        return await finish(
            target,
            store,
            changes,
            wait_s,
            documents,
            also=same,
            warnings=warnings,
            must_enforce=must_enforce,
        )


async def _release(
    store: RuleStore,
    release: str,
    changes: Sequence[RuleChange],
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
        for name in (change.name for change in changes)
    ]
    numbers = await store.release(release, wanted, comment=comment)

    async def read(change: RuleChange) -> None:
        change.version = await store.get(change.name, numbers[change.name])

    await results_of(changes, read, "reading")
