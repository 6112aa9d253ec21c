"""Reads the configuration items whose home is another site, and merges Dubbo's mappings.

A mapping lists the applications of an interface, and every site writes to it.

Invariant: a copied item has the label `HOME`, which later versions inherit, and an item with that
label is never exported. So neither a copy nor a local edit of it travels on, or back to its home.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from contextlib import suppress

from ssgovern.bridges.migrate.bridge import is_outage
from ssgovern.bridges.migrate.configuration import ItemCopier
from ssgovern.bridges.migrate.item_steps import OldItem
from ssgovern.bridges.migrate.progress import BridgeProgress
from ssgovern.bridges.migrate.sides.side import NameFilter, for_each
from ssgovern.bridges.sites.copies import origin_of
from ssgovern.bridges.sites.sides import THIS_SITE, selects
from ssgovern.bridges.sites.status import first_names
from ssgovern.capabilities.election.labels import LOCK_INDEX
from ssgovern.capabilities.rules.java.dubbo import MAPPING_GROUP
from ssgovern.errors import NotFoundError, PermissionDeniedError, SsGovernError
from ssgovern.model.namespaces import NAMESPACES_GROUP
from ssgovern.sdk.configuration.configuration import Configuration
from ssgovern.sdk.configuration.hazards import SEVERITIES
from ssgovern.sdk.configuration.values import ConfigItem
from ssgovern.sdk.rules.language.items import DocumentName

HOME = "ssg-home"
_REVIEW_STEPS = 10
"""Every so many steps, denied items are requested again and the selection is reviewed."""


def _is_exported(item: ConfigItem) -> bool:
    """Whether an item is a site's own configuration: no copy, trial, lock or rule of a rollout."""
    document = DocumentName.from_item(item.name)
    if document and document == DocumentName.of_rollout(document.service):
        # A copy would outlive the rollout, and keep this site's calls on one version.
        return False
    labels = item.version.labels
    return HOME not in labels and LOCK_INDEX not in labels and not item.version.audience


def _stamp_of(item: ConfigItem) -> tuple[int, int]:
    return item.version.version, item.version.published_at_ms


def merged_mapping(ours: bytes, theirs: bytes) -> bytes:
    """Return our comma-separated names, followed by those that only the other list has."""
    names = dict.fromkeys(filter(None, (part.strip() for part in ours.split(b","))))
    missing = dict.fromkeys(filter(None, (part.strip() for part in theirs.split(b","))))
    return ours if missing.keys() <= names.keys() else b",".join(names | missing)


class SiteItems:
    """Copies the selected items of one other site."""

    def __init__(
        self,
        site: str,
        theirs: Configuration,
        ours: Configuration,
        wanted: NameFilter,
        group: str | None,
        progress: BridgeProgress,
    ) -> None:
        self._site = site
        self._theirs = theirs
        self._ours = ours
        self._group = group
        self._progress = progress
        self._read: dict[tuple[str, str], tuple[tuple[int, int], OldItem]] = {}
        """Each item as it was last read, with the number and time of that version."""
        self._merged: dict[str, OldItem] = {}
        self._our_mappings: dict[str, tuple[int, int]] = {}
        self._denied: set[tuple[str, str]] = set()
        self._steps = 0
        # The home site has judged each change, and a copy must follow it.
        copier = ItemCopier(
            self, ours, origin_of(site), wanted, progress, title=THIS_SITE, accept=SEVERITIES
        )
        self.step = copier.step

    async def read_items(self, wanted: NameFilter) -> list[OldItem]:
        """Return the items to copy. Mappings are merged here instead of being returned."""
        selected = await self._select(self._theirs, wanted)
        listed = {key: item for key, item in selected.items() if _is_exported(item)}
        is_review = self._steps % _REVIEW_STEPS == 0
        self._steps += 1
        if is_review:
            self._report_unmatched(wanted, selected)
            ours = await self._select(self._ours, wanted)
            self._report_orphans(ours, selected)
            self._review_mappings(ours)
        for key in self._denied - listed.keys():
            self._forget_denial(key)

        async def read_one(key: tuple[str, str]) -> None:
            if key in self._denied and not is_review:
                return
            stamp = _stamp_of(listed[key])
            if key not in self._read or self._read[key][0] != stamp:
                await self._fetch(*key, stamp)

        self._read = {key: cached for key, cached in self._read.items() if key in listed}
        await for_each(listed, read_one)
        found = [item for _, item in self._read.values()]
        await for_each([item for item in found if item.group == MAPPING_GROUP], self._merge)
        return [item for item in found if item.group != MAPPING_GROUP]

    async def _select(
        self, site: Configuration, wanted: NameFilter
    ) -> dict[tuple[str, str], ConfigItem]:
        return {
            (group, item.name): item
            for group in ([self._group] if self._group else await site.groups())
            for item in await site.items(group=group)
            # Each site's admins name its namespaces, and a link is no admin.
            if group != NAMESPACES_GROUP and selects(wanted, group, item.name)
        }

    def _report_unmatched(self, wanted: NameFilter, theirs: Collection[tuple[str, str]]) -> None:
        # A listing omits the items that the token may not read, so a missing right is no error.
        for pattern in wanted.patterns:
            if any(selects(NameFilter((pattern,)), *key) for key in theirs):
                self._progress.solved(("unmatched", "pattern", pattern))
            else:
                self._progress.problem(
                    ("unmatched", "pattern", pattern),
                    f"--config {pattern!r} matches no item in {self._site}; if there is one,"
                    f" the token for {self._site} needs config-read on it",
                )

    def _report_orphans(
        self, ours: Mapping[tuple[str, str], ConfigItem], theirs: Collection[tuple[str, str]]
    ) -> None:
        names = first_names(
            "/".join(key)
            for key, item in ours.items()
            if item.version.labels.get(HOME) == self._site and key not in theirs
        )
        if names:
            self._progress.problem(
                "orphans",
                f"{self._site} no longer lists items whose copies still apply here; delete them,"
                f" or remove their label {HOME}: {names}",
            )
        else:
            self._progress.solved("orphans")

    def _review_mappings(self, ours: Mapping[tuple[str, str], ConfigItem]) -> None:
        """Merge again what has changed here: a restore can lose the other site's names."""
        stamps = {
            name: _stamp_of(item) for (group, name), item in ours.items() if group == MAPPING_GROUP
        }
        same = {name for name, _ in stamps.items() & self._our_mappings.items()}
        self._merged = {name: item for name, item in self._merged.items() if name in same}
        self._our_mappings = stamps

    def _forget_denial(self, key: tuple[str, str]) -> None:
        self._denied.discard(key)
        self._progress.solved(("read", *key))

    async def _fetch(self, group: str, name: str, stamp: tuple[int, int]) -> None:
        try:
            found = await self._theirs.get(name, stamp[0], group=group)
        except NotFoundError:
            # The item was deleted or purged after the listing, and the next listing shows that.
            return
        except PermissionDeniedError as error:
            text = f"cannot read config {group}/{name} in {self._site}: {error}"
            self._progress.problem(("read", group, name), text)
            self._denied.add((group, name))
            return
        self._forget_denial((group, name))
        assert found.content is not None, "an unmasked read has the content"
        labels = {**found.labels, HOME: self._site}
        item = OldItem(group, name, found.content, found.type, labels, found.secret)
        self._read[group, name] = stamp, item

    async def _merge(self, item: OldItem) -> None:
        if self._merged.get(item.name) == item:
            return
        content, version = b"", 0
        try:
            with suppress(NotFoundError):
                found = await self._ours.get(item.name, group=MAPPING_GROUP)
                content, version = found.content or b"", found.version
            if (merged := merged_mapping(content, item.content)) != content:
                await self._ours.publish(
                    item.name, merged, group=MAPPING_GROUP, type=item.type, if_version=version
                )
                self._progress.item("change", MAPPING_GROUP, item.name, "merged", THIS_SITE)
        except SsGovernError as error:
            if is_outage(error):
                raise
            text = f"cannot merge config {MAPPING_GROUP}/{item.name}: {error}"
            self._progress.problem(("merge", item.name), text)
        else:
            self._progress.solved(("merge", item.name))
            self._merged[item.name] = item
