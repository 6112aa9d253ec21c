"""Copies the old registry's configuration into ours. It never deletes, and never writes back."""

from __future__ import annotations

import math
from collections.abc import Collection

from ssgovern.bridges.migrate.bridge import is_outage
from ssgovern.bridges.migrate.item_steps import ItemStep, OldItem, comment_for, step_for
from ssgovern.bridges.migrate.progress import BridgeProgress
from ssgovern.bridges.migrate.sides.side import FAILURES, NameFilter, OldItemSource, for_each
from ssgovern.errors import (
    InvalidArgumentError,
    NotFoundError,
    RevisionConflictError,
    SsGovernError,
)
from ssgovern.sdk.configuration.configuration import Configuration
from ssgovern.sdk.configuration.syntax import is_syntax_error
from ssgovern.sdk.configuration.values import ConfigItem, ConfigVersion

_TEXT = "text"
_RETRY_STEPS = 10
"""A rejected item is tried again after this many steps, because a right or key may have come."""
_ADOPTED = "ssg-adopted"
"""The label that is added when an existing item is marked as a copy (`ItemStep.ADOPT`).

Marking an item takes a new version with the same content. Publishing the same content creates a
version only if something else differs, so this label provides the difference.
"""


class ItemCopier:
    """Keeps copying the selected configuration items from one old registry."""

    def __init__(
        self,
        source: OldItemSource,
        ours: Configuration,
        origin: str,
        wanted: NameFilter,
        progress: BridgeProgress,
        *,
        is_dry: bool = False,
        title: str = "ss-govern",
        accept: Collection[str] = (),
    ) -> None:
        self._accept = accept
        self._title = title
        self._source = source
        self._ours = ours
        self._origin = origin
        self._wanted = wanted
        self._progress = progress
        self._is_dry = is_dry
        self._settled: dict[tuple[str, str], tuple[str, int]] = {}
        """The items that have already been handled. Each maps to its checksum in the old registry
        and its version in ss-govern, as they were when it was handled.
        """
        self._steps = 0
        self._retry_at: dict[tuple[str, str], int] = {}
        """The items that were rejected, each with the step in which to try it again."""

    async def step(self) -> bool:
        """Publish the items that may be copied; return whether that succeeded for all of them."""
        self._steps += 1
        try:
            await self._compare()
        except FAILURES as error:
            self._progress.problem("items", f"cannot copy configuration: {error}")
            return False
        self._progress.solved("items", "configuration is copied again")
        return not self._retry_at

    async def _compare(self) -> None:
        old = {
            (item.group, item.name): item for item in await self._source.read_items(self._wanted)
        }
        ours: dict[tuple[str, str], ConfigItem] = {}
        for group in dict.fromkeys(group for group, _ in old):
            ours |= {(group, item.name): item for item in await self._ours.items(group=group)}
        for group, name in [key for key in self._settled if key not in old]:
            del self._settled[group, name]
            self._progress.solved((group, name))
            self._forget_rejection((group, name))
            self._progress.note(
                f"config {group}/{name} is gone from {self._origin} and stays in {self._title};"
                " `ss-govern config delete` deletes it"
            )

        async def handle(key: tuple[str, str]) -> None:
            listed = ours.get(key)
            state = old[key].checksum, max(listed.version.version, listed.trial) if listed else 0
            if self._settled.get(key) != state:
                self._forget_rejection(key)
            elif self._steps < self._retry_at.get(key, math.inf):
                return
            self._progress.solved(key)
            try:
                await self._copy(old[key], listed)
            except RevisionConflictError:
                # An operator or another migration process has changed the item first. The next step
                # compares it again.
                return
            except SsGovernError as error:
                if is_outage(error):
                    raise
                text = f"cannot copy config {'/'.join(key)}: {error}"
                self._progress.problem(("rejected", *key), text)
                self._retry_at[key] = self._steps + _RETRY_STEPS
            else:
                self._forget_rejection(key)
            self._settled[key] = state

        await for_each(old, handle)

    def _forget_rejection(self, key: tuple[str, str]) -> None:
        self._retry_at.pop(key, None)
        self._progress.solved(("rejected", *key))

    async def _copy(self, old: OldItem, listed: ConfigItem | None) -> None:
        ours = await self._newest(old) if listed is None else listed.version
        if ours is not None and ours.secret and not ours.deleted:
            # Listings omit a secret's checksum, so read the item itself.
            ours = await self._ours.get(old.name, group=old.group)
        on_trial = bool(listed and listed.trial) or bool(ours and ours.audience)
        step = step_for(old, ours, self._origin, on_trial=on_trial)
        if step is ItemStep.CONFLICT:
            assert ours is not None, "a missing item is created"
            self._progress.problem(
                (old.group, old.name),
                f"config {old.group}/{old.name} differs from {self._origin} and is not"
                f" overwritten, because it was {'deleted' if ours.deleted else 'changed'} in"
                f" {self._title}; make both sides equal, and later changes are copied again",
            )
        elif step is not ItemStep.NONE:
            detail = (
                "equal on both sides" if step is ItemStep.ADOPT else f"{len(old.content)} bytes"
            )
            if old.is_secret:
                detail += ", secret"
            if not self._is_dry:
                published = await self._publish(old, ours, step)
                waits = published.proposal and not published.version
                detail += ", awaits approval" if waits else f", version {published.version}"
            action = "add" if ours is None else "change"
            self._progress.item(action, old.group, old.name, detail, self._title)

    async def _newest(self, old: OldItem) -> ConfigVersion | None:
        """Look up an item that is missing from ss-govern's listing in its version history.

        Return the newest version, or None if there is no history. If the item was deleted, the
        newest version is the one that records the deletion.
        """
        try:
            return next(iter(await self._ours.history(old.name, group=old.group)), None)
        except NotFoundError:
            return None

    async def _publish(
        self, old: OldItem, ours: ConfigVersion | None, step: ItemStep
    ) -> ConfigVersion:
        labels = {**(ours.labels if ours else {}), **old.labels}
        labels = {name: text for name, text in labels.items() if name not in old.dropped_labels}
        kind = old.type
        if ours is not None and step is ItemStep.ADOPT:
            labels[_ADOPTED], kind = str(ours.version), ours.type

        async def publish_as(kind: str | None) -> ConfigVersion:
            return await self._ours.publish(
                old.name,
                old.content,
                group=old.group,
                type=kind,
                comment=comment_for(self._origin),
                description="" if ours is None else ours.description,
                labels=labels,
                if_version=0 if ours is None else ours.version,
                secret=old.is_secret or None,
                accept=self._accept,
            )

        try:
            return await publish_as(kind)
        except InvalidArgumentError as error:
            is_parsed_here = ours is not None and ours.type != _TEXT
            # The error for a secret does not name its cause. A schema also rejects the second try.
            may_be_malformed = is_syntax_error(error) or (old.is_secret and "line" in error.fields)
            if is_parsed_here or not may_be_malformed:
                raise
            # Publish the item as plain text instead. The old registry does not check syntax, and
            # clients need the item even if it is malformed.
            return await publish_as(_TEXT)
