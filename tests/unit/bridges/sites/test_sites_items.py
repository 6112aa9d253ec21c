"""Which items a link copies, and what it reports about the rest."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any, cast

from ssgovern.bridges.migrate.progress import BridgeProgress
from ssgovern.bridges.migrate.sides.side import NameFilter
from ssgovern.bridges.sites.items import HOME, SiteItems
from ssgovern.capabilities.election.labels import FLAGS, LOCK_INDEX
from ssgovern.errors import PermissionDeniedError


class LabelledItems:
    """One site's items, with their labels. The item `secret` may not be read."""

    def __init__(self) -> None:
        self.labels: dict[str, dict[str, str]] = {}
        self.denials = 0

    async def groups(self) -> list[str]:
        return ["default"]

    async def items(self, group: str) -> list[object]:
        fields = {"version": 1, "published_at_ms": 1, "audience": None}
        return [
            SimpleNamespace(name=name, version=SimpleNamespace(labels=labels, **fields))
            for name, labels in self.labels.items()
        ]

    async def get(self, name: str, version: int, group: str) -> object:
        if name == "secret":
            self.denials += 1
            raise PermissionDeniedError("no right")
        return SimpleNamespace(content=b"", type="text", labels=self.labels[name], secret=False)


class ItemLink:
    """Reads the east's items for the west."""

    def __init__(self, *patterns: str) -> None:
        self.east, self.west = LabelledItems(), LabelledItems()
        self.progress = BridgeProgress(as_json=False, with_time=False)
        self._wanted = NameFilter(patterns)
        east, west = cast("Any", self.east), cast("Any", self.west)
        self._items = SiteItems("east", east, west, self._wanted, None, self.progress)

    def read(self) -> list[str]:
        """Run enough steps for one review; return the names of the items to copy."""
        steps = [asyncio.run(self._items.read_items(self._wanted)) for _ in range(10)]
        return sorted(item.name for item in steps[-1])


def test_rollouts_and_locks_stay_in_their_site() -> None:
    """A rollout's rule and a Consul lock are not copied, unlike other rules and keys."""
    link = ItemLink("*")
    link.east.labels = {
        "@pay/ssg-rules.route.rollout.yaml": {},
        "@pay/ssg-rules.route.yaml": {},
        "leader": {LOCK_INDEX: "1"},
        "pool": {FLAGS: "1"},
    }
    assert link.read() == ["@pay/ssg-rules.route.yaml", "pool"]


def test_a_pattern_is_a_problem_while_it_matches_nothing() -> None:
    """A token that may not list a service's rules does not go unnoticed."""
    link = ItemLink("pay*", "@pay/*")
    link.east.labels["pay.yaml"] = {}
    link.read()
    [problem] = link.progress.unresolved()
    assert "'@pay/*' matches no item" in problem
    link.east.labels["@pay/ssg-rules.route.yaml"] = {}
    link.read()
    assert link.progress.unresolved() == []


def test_a_copy_without_an_original_is_a_problem_until_it_is_deleted() -> None:
    """A link also reports an item that its home deleted before the link started."""
    link = ItemLink("*")
    link.east.labels = {"kept": {}}
    link.west.labels = {"kept": {HOME: "east"}, "gone": {HOME: "east"}, "n": {HOME: "north"}}
    link.read()
    [problem] = link.progress.unresolved()
    assert problem.endswith(": default/gone")
    del link.west.labels["gone"]
    link.read()
    assert link.progress.unresolved() == []


def test_a_denied_item_is_requested_rarely_and_forgotten_once_deleted() -> None:
    """A secret that is withheld on purpose does not cause a denial in every step."""
    link = ItemLink("*")
    link.east.labels = {"secret": {}, "pool": {}}
    assert (link.read(), link.east.denials, link.progress.problems) == (["pool"], 1, 1)
    link.read()
    assert link.east.denials == 2
    del link.east.labels["secret"]
    link.read()
    assert link.progress.unresolved() == []
