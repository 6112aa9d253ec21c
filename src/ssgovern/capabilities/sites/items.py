"""Reads the configuration items whose home is another site, and merges Dubbo's mappings.

Invariant: a copied item has the label `HOME`, which later versions inherit, and an item with that
label is never exported. So neither a copy nor a local edit of it travels on, or back to its home.
"""

from __future__ import annotations

from contextlib import suppress

from ssgovern.capabilities.configuration.sdk.configuration import Configuration
from ssgovern.capabilities.configuration.sdk.values import ConfigItem
from ssgovern.capabilities.migrate.bridge import is_outage
from ssgovern.capabilities.migrate.configuration import ItemCopier
from ssgovern.capabilities.migrate.items import OldItem
from ssgovern.capabilities.migrate.progress import BridgeProgress
from ssgovern.capabilities.migrate.sides.side import NameFilter, for_each
from ssgovern.capabilities.sites.copies import origin_of
from ssgovern.capabilities.sites.sides import THIS_SITE, selects
from ssgovern.errors import NotFoundError, PermissionDeniedError, SsGovernError

HOME = "ssg-home"
_MAPPINGS = "mapping"
"""The group in which Dubbo lists the applications of each interface. Every site writes there."""


def merged_mapping(ours: bytes, theirs: bytes) -> bytes:
    """Return our comma-separated names, followed by those that only the other list has."""
    names = dict.fromkeys(filter(None, (each.strip() for each in ours.split(b","))))
    missing = dict.fromkeys(filter(None, (each.strip() for each in theirs.split(b","))))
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
        self.step = ItemCopier(self, ours, origin_of(site), wanted, progress, title=THIS_SITE).step

    async def read_items(self, wanted: NameFilter) -> list[OldItem]:
        """Return the items to copy. Mappings are merged here instead of being returned."""
        listed: dict[tuple[str, str], ConfigItem] = {}
        for group in [self._group] if self._group else await self._theirs.groups():
            for each in await self._theirs.items(group=group):
                is_at_home = HOME not in each.version.labels and not each.version.audience
                if is_at_home and selects(wanted, group, each.name):
                    listed[group, each.name] = each

        async def read_one(key: tuple[str, str]) -> None:
            stamp = listed[key].version.version, listed[key].version.published_at_ms
            if key not in self._read or self._read[key][0] != stamp:
                await self._fetch(*key, stamp)

        self._read = {key: each for key, each in self._read.items() if key in listed}
        await for_each(listed, read_one)
        found = [item for _, item in self._read.values()]
        await for_each([each for each in found if each.group == _MAPPINGS], self._merge)
        return [each for each in found if each.group != _MAPPINGS]

    async def _fetch(self, group: str, name: str, stamp: tuple[int, int]) -> None:
        try:
            found = await self._theirs.get(name, stamp[0], group=group)
        except NotFoundError:
            # The item was deleted or purged after the listing, and the next listing shows that.
            return
        except PermissionDeniedError as error:
            text = f"cannot read config {group}/{name} in {self._site}: {error}"
            self._progress.problem(("read", group, name), text)
            return
        self._progress.solved(("read", group, name))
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
                found = await self._ours.get(item.name, group=_MAPPINGS)
                content, version = found.content or b"", found.version
            if (merged := merged_mapping(content, item.content)) != content:
                await self._ours.publish(
                    item.name, merged, group=_MAPPINGS, type=item.type, if_version=version
                )
                self._progress.item("change", _MAPPINGS, item.name, "merged", THIS_SITE)
        except SsGovernError as error:
            if is_outage(error):
                raise
            text = f"cannot merge config {_MAPPINGS}/{item.name}: {error}"
            self._progress.problem(("merge", item.name), text)
        else:
            self._progress.solved(("merge", item.name))
            self._merged[item.name] = item
