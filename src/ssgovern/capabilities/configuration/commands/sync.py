"""Brings items to a desired state, for `config apply`, `import` and `copy`.

The caller supplies the desired items, whose contents are read in batches. Invariants: each diff
is shown before it is applied; an item that was changed concurrently is not overwritten.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from fnmatch import fnmatchcase
from functools import partial
from typing import NamedTuple

import click

from ssgovern.capabilities.configuration.commands.output import print_published
from ssgovern.capabilities.configuration.commands.text import note_if_binary, show_difference
from ssgovern.capabilities.configuration.commands.warnings import (
    check_review,
    print_review,
)
from ssgovern.capabilities.configuration.validating.formats import claim_on
from ssgovern.cli.bulk import Ordering, in_batches, make_changes, results_of
from ssgovern.cli.exits import EXIT_FAILED, EXIT_OK
from ssgovern.cli.options import Target
from ssgovern.cli.output import counted, print_json, visible
from ssgovern.errors import InvalidArgumentError, PermissionDeniedError
from ssgovern.model.topics import SCHEMA
from ssgovern.runtime.concurrency import for_each
from ssgovern.sdk.configuration.configuration import Configuration
from ssgovern.sdk.configuration.drafts import new_version
from ssgovern.sdk.configuration.release_publisher import ToRelease
from ssgovern.sdk.configuration.review import reviewed
from ssgovern.sdk.configuration.values import ChangeWarning, ConfigVersion
from ssgovern.wire.pb import configuration_pb2 as pb

secret_option = click.option(
    "--secret",
    "secrets",
    multiple=True,
    metavar="PATTERN",
    help="Store the items with such names encrypted, as in 'db-*.yaml' or '*'. Repeatable.",
)


def is_named(name: str, secrets: Sequence[str]) -> bool | None:
    """Return True if `--secret` selects an item, else None, which keeps the item's setting.

    Schemas and traffic rules cannot be secret, so no pattern selects them.
    """
    if name.endswith(SCHEMA) or claim_on(name) is not None:
        return None
    return any(secret == name or fnmatchcase(name, secret) for secret in secrets) or None


def check_patterns(names: Collection[str], secrets: Sequence[str]) -> None:
    """Raise if a pattern of `--secret` selects no item: a typo must not publish a secret."""
    for pattern in secrets:
        if not any(is_named(name, [pattern]) for name in names):
            raise InvalidArgumentError(
                f"--secret {pattern!r} matches no item that can be secret: nothing was published",
                field="secret",
            )


class DesiredItem(NamedTuple):
    """The desired state of an item. Fields that are None are left unchanged."""

    checksum: str
    """SHA-256 of the desired content, in hexadecimal."""
    read: Callable[[], Awaitable[bytes]]
    type: str | None = None
    description: str | None = None
    labels: Mapping[str, str] | None = None
    secret: bool | None = None

    def equals(self, present: ConfigVersion) -> bool:
        """Whether a version is known to have this state. A secret's checksum is hidden."""
        return (
            self.checksum == present.checksum
            and not (self.secret or present.secret)
            and self.type in (None, present.type)
            and self.description in (None, present.description)
            and (self.labels is None or dict(self.labels) == dict(present.labels))
        )


class PlannedChange(NamedTuple):
    """A planned change to one item; a deletion if `wanted` is None."""

    name: str
    wanted: DesiredItem | None
    present: ConfigVersion | None
    force: bool = False
    """For a schema: whether to publish it even if the item that it describes violates it.

    This is set when that item is about to be replaced too.
    """

    @property
    def verb(self) -> str:
        """The label to print for this change.

        The label of a secret item is "compare secret". Nodes hide the checksum of a secret, so the
        only way to find out whether the content differs is to publish it.
        """
        if self.wanted is None:
            return "delete"
        if self.present is None:
            return "add"
        return "compare secret" if self.is_secret else "change"

    @property
    def is_secret(self) -> bool:
        """Whether the content must not be shown."""
        is_secret = self.wanted is not None and self.wanted.secret is True
        return is_secret or (self.present is not None and self.present.secret)


def changes(
    wanted: Mapping[str, DesiredItem], present: Mapping[str, ConfigVersion], *, prune: bool = False
) -> Iterator[PlannedChange]:
    """Yield the changes that lead to the desired state, schemas first."""
    changed = [
        name
        for name, item in wanted.items()
        if name not in present or not item.equals(present[name])
    ]
    gone = sorted(present.keys() - wanted.keys()) if prune else []
    if not any(map(claim_on, wanted)):
        # None of the desired items is a traffic rule, so do not delete the existing rules. Rules
        # are usually kept in a separate folder and applied with a separate command.
        gone = [name for name in gone if claim_on(name) is None]
    replaced = set(changed)
    for name in sorted((*changed, *gone), key=lambda item_name: not item_name.endswith(SCHEMA)):
        force = name.removesuffix(SCHEMA) in replaced and name.endswith(SCHEMA)
        yield PlannedChange(name, wanted.get(name), present.get(name), force)


def _ordering_of(change: PlannedChange) -> Ordering:
    """Schemas come first and deletions last. A service's rules take turns."""
    subject = claim.prefix if (claim := claim_on(change.name)) else change.name
    return Ordering((change.name.endswith(SCHEMA), change.wanted is None), subject)


class _Preview(NamedTuple):
    """What is read before a change is shown."""

    content: bytes | None
    before: ConfigVersion | None
    """The version to compare the content with."""
    refusal: str
    """In a dry run, why a node would reject the change."""


async def _to_review(group: str, change: PlannedChange) -> pb.ReviewedItem:
    return reviewed(group, change.name, await change.wanted.read() if change.wanted else None)


async def present_versions(configuration: Configuration, group: str) -> dict[str, ConfigVersion]:
    """Return the present version of each item of a group, by name."""
    return {item.name: item.version for item in await configuration.items(group=group)}


class ItemSync:
    """Shows and applies the changes to groups of one namespace."""

    def __init__(
        self,
        target: Target,
        configuration: Configuration,
        source: str,
        *,
        dry_run: bool,
        comment: str = "",
        accept: Sequence[str] = (),
    ) -> None:
        """`source` names where the desired items come from. Diffs show it as their new side."""
        self._target = target
        self._unreviewed: list[pb.ReviewedItem] = []
        self._configuration = configuration.deferring_reviews(self._unreviewed)
        self._source = source
        self._dry_run = dry_run
        self._comment = comment
        self._accept = accept
        self._looked_at = 0
        self._outcomes: Counter[str] = Counter()
        """The number of items that were added, changed, deleted or proposed."""
        self.done: list[tuple[str, PlannedChange]] = []
        """(group, change) pairs processed so far."""
        self.proposed: dict[tuple[str, str], int] = {}
        """Proposal numbers of the changes that need approval, by (group, item)."""
        self._refused = 0
        self._warnings: list[ChangeWarning] = []

    async def make(
        self,
        group: str,
        wanted: Mapping[str, DesiredItem],
        present: Mapping[str, ConfigVersion] | None = None,
        *,
        prune: bool = False,
        release: str | None = None,
        strict: bool = False,
    ) -> None:
        """Bring a group's items to the desired state, one by one or as one release.

        A hazard that is not accepted ends the command beforehand. With `strict`, any warning does.
        """
        if present is None:
            present = await present_versions(self._configuration, group)
        found = list(changes(wanted, present, prune=prune))
        self._looked_at += len(wanted) + sum(
            planned_change.wanted is None for planned_change in found
        )
        names = {planned_change.name for planned_change in found}
        risky = [
            planned_change
            for planned_change in found
            if self._dry_run or strict or claim_on(planned_change.name)
        ]
        risky = [change for change in risky if not change.is_secret]
        asked = await results_of(risky, partial(_to_review, group), "reading")
        warnings = await self._configuration.review_versions(asked)
        check_review(warnings, self._accept, strict=strict)
        self._warnings += warnings if self._dry_run else ()

        preview = partial(self._preview, group, names)
        if not (release or self._dry_run):
            await self._publish_all(group, found, preview)
            return
        released: dict[str, ToRelease] = {}
        async for change, previewed in in_batches(found, preview, "comparing"):
            self._show(group, change, previewed)
            if not self._dry_run:
                released[change.name] = self._to_release(change, previewed.content)
            self.done.append((group, change))
        if release and released:
            published = await self._configuration.release_versions(
                release, released, group=group, accept=self._accept
            )
            versions = {member.item: member.version for member in published.members}
            self._warnings += await self._configuration.review_release(published, group=group)
            for change in found:
                self._count(change, versions[change.name])

    async def _publish_all(
        self,
        group: str,
        found: Sequence[PlannedChange],
        preview: Callable[[PlannedChange], Awaitable[_Preview]],
    ) -> None:
        contents: dict[str, bytes | None] = {}
        versions: dict[str, ConfigVersion] = {}

        async def show(batch: Sequence[PlannedChange]) -> None:
            for change, previewed in zip(batch, await for_each(batch, preview), strict=True):
                self._show(group, change, previewed)
                contents[change.name] = previewed.content

        async def publish(change: PlannedChange) -> None:
            versions[change.name] = await self._publish(group, change, contents[change.name])
            del contents[change.name]

        def on_made(change: PlannedChange) -> None:
            made = versions.pop(change.name)
            self._count(change, made.version)
            if not made.version:
                self.proposed[group, change.name] = made.proposal
                if not self._target.json:
                    print_published(self._target, change.name, made, None)
            self.done.append((group, change))

        await make_changes(found, _ordering_of, publish, on_made, show)
        self._warnings += await self._configuration.review_versions(self._unreviewed)
        self._unreviewed.clear()

    def _count(self, change: PlannedChange, version: int) -> None:
        """Count a change by its outcome. A compared secret that was equal keeps its version."""
        if not version:
            self._outcomes["proposed"] += 1
        elif change.present is None:
            self._outcomes["added"] += 1
        elif version != change.present.version:
            self._outcomes["deleted" if change.wanted is None else "changed"] += 1

    def report(self, left_out: Sequence[tuple[str, str]] = ()) -> int:
        """Print a summary and return the exit code.

        `left_out` holds the (name, reason) of the inputs that the caller skipped, for the JSON.
        """
        unchanged = self._looked_at - (len(self.done) if self._dry_run else self._outcomes.total())
        print_review(self._warnings)
        if self._target.json:
            documents = [
                {
                    "group": group,
                    "name": change.name,
                    "action": change.verb,
                    "proposal": self.proposed.get((group, change.name)),
                }
                for group, change in self.done
            ]
            print_json(
                {
                    "changes": documents,
                    "applied": not self._dry_run,
                    "unchanged": unchanged,
                    "review": [warning._asdict() for warning in self._warnings],
                    "left_out": [{"name": name, "reason": reason} for name, reason in left_out],
                }
            )
        elif not self.done:
            click.echo(f"Nothing to change: {counted(self._looked_at, 'item')} already up to date.")
        elif self._dry_run:
            click.echo(f"{counted(len(self.done), 'change')} not made: --dry-run.", err=True)
        else:
            counts = [*sorted(self._outcomes.items()), ("unchanged", unchanged)]
            summary = ", ".join(f"{count} {what}" for what, count in counts if count)
            click.echo(f"{summary}.", err=True)
        return EXIT_FAILED if self._refused else EXIT_OK

    async def _preview(
        self, group: str, names: AbstractSet[str], change: PlannedChange
    ) -> _Preview:
        """`names` are those of all items that change."""
        if change.wanted is None:
            return _Preview(None, None, "")
        content, before, refusal = await change.wanted.read(), None, ""
        if change.present is not None and not (change.is_secret or self._target.json):
            before = await self._configuration.get(change.name, change.present.version, group=group)
        if self._dry_run and names.isdisjoint((change.name + SCHEMA, SCHEMA)):
            refusal = await self._refusal_of(group, change, content)
        return _Preview(content, before, refusal)

    def _show(self, group: str, change: PlannedChange, previewed: _Preview) -> None:
        content, before, refusal = previewed
        if not self._target.json:
            place = "" if group == self._target.group_name else f"{visible(group)}/"
            click.echo(f"{change.verb} {place}{visible(change.name)}")
        if not (before is None or content is None or note_if_binary(before.content, content)):
            old, new = (before.content or b"").decode(), content.decode()
            show_difference(old, new, change.name, str(before.version), self._source)
        if refusal:
            click.echo(f"Would be refused: {refusal}", err=True)
            self._refused += 1

    async def _refusal_of(self, group: str, change: PlannedChange, content: bytes) -> str:
        """Ask a node to validate a change, and return why it would reject it."""
        assert change.wanted is not None, "a change with content is not a deletion"
        try:
            await self._configuration.check(
                change.name,
                content,
                group=group,
                type=_completed(change.wanted, change.present).type,
                secret=change.is_secret or None,
                force=change.force,
            )
        except PermissionDeniedError:
            # A read-only user cannot run the check, but still gets the diff.
            return ""
        except InvalidArgumentError as error:
            return error.message
        return ""

    async def _publish(
        self, group: str, change: PlannedChange, content: bytes | None
    ) -> ConfigVersion:
        """Publish or delete an item, on condition that it has not changed since the diff."""
        name, wanted, present = change.name, change.wanted, change.present
        number = 0 if present is None else present.version
        if wanted is None or content is None:
            return await self._configuration.delete(
                name, group=group, comment=self._comment, if_version=number, accept=self._accept
            )
        wanted = _completed(wanted, present)
        return await self._configuration.publish(
            name,
            content,
            group=group,
            type=wanted.type,
            comment=self._comment,
            description=wanted.description,
            labels=wanted.labels,
            if_version=number,
            secret=wanted.secret,
            force=change.force,
            accept=self._accept,
        )

    def _to_release(self, change: PlannedChange, content: bytes | None) -> ToRelease:
        """Return a change in the form needed to publish it as part of a release.

        The release fails if the item has changed since the diff was made.
        """
        wanted, present = change.wanted, change.present
        number = 0 if present is None else present.version
        if wanted is None or content is None:
            return ToRelease(pb.ConfigVersion(deleted=True, comment=self._comment), number)
        wanted = _completed(wanted, present)
        version = new_version(
            change.name,
            content,
            type_=wanted.type,
            description=wanted.description,
            labels=wanted.labels,
            comment=self._comment,
        )
        return ToRelease(version, number, change.force, wanted.secret)


def _completed(wanted: DesiredItem, present: ConfigVersion | None) -> DesiredItem:
    """Fill in the unstated type, description and labels from the present version."""
    if present is None:
        return wanted
    return wanted._replace(
        type=wanted.type or present.type,
        description=present.description if wanted.description is None else wanted.description,
        labels=present.labels if wanted.labels is None else wanted.labels,
    )
