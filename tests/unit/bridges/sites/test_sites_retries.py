"""What a link does after a rejected write, and beside a second link."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from types import SimpleNamespace
from typing import Any, cast

import pytest

from ssgovern.bridges.migrate.bridge import Bridge, BridgeDirection
from ssgovern.bridges.migrate.configuration import ItemCopier
from ssgovern.bridges.migrate.copies import SideInstance, copy_of
from ssgovern.bridges.migrate.item_steps import OldItem
from ssgovern.bridges.migrate.mirror import Mirror, TargetTraits
from ssgovern.bridges.migrate.progress import BridgeProgress
from ssgovern.bridges.migrate.sides.side import NameFilter
from ssgovern.bridges.sites.sides import OtherSite
from ssgovern.errors import PermissionDeniedError, UnauthenticatedError
from ssgovern.model import Instance


class OneItem:
    """Both ends of a copier: the source has one item, and the target rejects it twice."""

    attempts = 0

    async def read_items(self, wanted: NameFilter) -> list[OldItem]:
        return [OldItem("default", "pay.yaml", b"pool: 1")]

    async def items(self, **options: object) -> list[object]:
        return []

    async def history(self, name: str, **options: object) -> list[object]:
        return []

    async def publish(self, *arguments: object, **options: object) -> object:
        self.attempts += 1
        if self.attempts <= 2:
            raise PermissionDeniedError("no right")
        return SimpleNamespace(proposal=0, version=1)


def test_a_rejected_item_arrives_once_the_right_is_granted() -> None:
    """It needs no restart or new version, and the link is not current before (nacos-sync 254)."""
    ends, progress = OneItem(), BridgeProgress(as_json=False, with_time=False)
    copier = ItemCopier(ends, cast("Any", ends), "site/east", NameFilter(), progress)
    assert [asyncio.run(copier.step()) for _ in range(22)] == [False] * 20 + [True] * 2
    assert (ends.attempts, progress.unresolved()) == (3, [])


class SlowRegistry:
    """A registry that lists its instances only after other tasks have run."""

    traits = TargetTraits()

    def __init__(self, title: str, listed: list[SideInstance]) -> None:
        self.title, self.listed = title, listed
        self.meanwhile: Sequence[SlowRegistry] = ()
        """The registries that lose their instances while this one is read."""

    async def read(self, wanted: NameFilter) -> list[SideInstance]:
        if self.meanwhile:
            await asyncio.sleep(0)
        for registry in self.meanwhile:
            registry.listed = []
        return self.listed

    async def put(self, copy: SideInstance, previous: SideInstance | None) -> bool:
        self.listed = [copy]
        return True


def test_a_link_does_not_restore_a_copy_that_a_second_link_has_removed() -> None:
    """The original dies, and the other link removes its copy, while this link reads."""
    original = SideInstance("pay", Instance("a", "east", 80))
    east = SlowRegistry("east", [original])
    west = SlowRegistry("west", [copy_of(original, "site/east")])
    west.meanwhile = (east, west)
    direction = BridgeDirection(east, cast("Any", west), Mirror("site/east", west.traits, 0))
    bridge = Bridge([direction], NameFilter(), BridgeProgress(as_json=False, with_time=False))
    asyncio.run(bridge.step())
    assert (west.listed, bridge.is_in_step) == ([], True)


def test_a_rejected_token_names_the_option_for_that_site() -> None:
    """The node's own advice, --token, would replace the token of the wrong site."""

    async def reject(wanted: NameFilter) -> None:
        raise UnauthenticatedError("pass --token")

    east = OtherSite("east", cast("Any", SimpleNamespace(read=reject)))
    with pytest.raises(UnauthenticatedError, match="--site-token-file east=PATH"):
        asyncio.run(east.read(NameFilter()))
