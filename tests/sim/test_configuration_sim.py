"""Planted bugs in configuration that the judges must find; test_cluster_smoke runs without them."""

from __future__ import annotations

import pytest
from seed_search import SeedSearch

from ssgovern.capabilities.configuration.log import FrozenItems, Items
from ssgovern.capabilities.configuration.releasing import recovery
from ssgovern.capabilities.configuration.releasing.participant import PreparedItems
from ssgovern.model import LogPosition, Outcome
from ssgovern.sdk.configuration import item_follower
from ssgovern.sdk.configuration.config import Config
from ssgovern.wire.pb import configuration_pb2 as pb
from ssgovern_sim.cluster.harness import simulate_cluster

_TWO_PUBLISHERS = (8, 9, 10, 18, 17, 2, 20, 22)
"""Seeds whose publishers can collide, the cheapest first."""


def _violation_of(seed: int) -> str:
    return "\n".join(simulate_cluster(seed, ends_early=True).violations)


def _publishes_anyway(
    self: Items, revision: int, time_ms: int, wanted: pb.ConfigPublished
) -> object:
    wanted.ClearField("if_version")
    return _PUBLISHED(self, revision, time_ms, wanted)


_PUBLISHED = Items._published


def _uses_at_once(self: PreparedItems, at: LogPosition, entry: pb.ConfigPrepared) -> Outcome:
    """Planted bug: use a version that is only prepared."""
    outcome = _PREPARED(self, at, entry)
    if outcome.error is None:
        member = pb.ConfigMember.FromString(outcome.encoded)
        release = pb.ConfigRelease(name=entry.attempt.release, members=[member])
        item = entry.published.item
        settled = pb.ConfigSettled(item=item, attempt=entry.attempt, release=release)
        self._settle(at.revision, 0, settled)
    return outcome


_PREPARED = PreparedItems._prepare


async def _never_settles(*_: object) -> None:
    """Planted bug: never resolve the releases of dead publishers."""


@pytest.mark.slow
@pytest.mark.parametrize(
    "bug",
    ["parts are used", "prepared is published", "not locked", "nodes settle nothing"],
)
def test_a_bug_in_releases_is_found(
    bug: str, monkeypatch: pytest.MonkeyPatch, search: SeedSearch
) -> None:
    """The judges detect partial releases, undecided versions and permanently blocked items."""
    match bug:
        case "parts are used":
            monkeypatch.setattr(item_follower, "usable", lambda _used, pending, _: dict(pending))
        case "prepared is published":
            monkeypatch.setattr(PreparedItems, "_prepare", _uses_at_once)
        case "not locked":
            monkeypatch.setattr(PreparedItems, "find_prepared", lambda *_: None)
        case _:
            monkeypatch.setattr(recovery, "settle_releases", _never_settles)
    search.find(_TWO_PUBLISHERS, _violation_of)


@pytest.mark.slow
@pytest.mark.parametrize("bug", ["ignores conditions", "snapshots lack items", "program is deaf"])
def test_a_planted_bug_is_found(
    bug: str, monkeypatch: pytest.MonkeyPatch, search: SeedSearch
) -> None:
    """The judges detect a planted configuration bug."""
    match bug:
        case "ignores conditions":
            monkeypatch.setattr(Items, "_published", _publishes_anyway)
        case "snapshots lack items":
            monkeypatch.setattr(FrozenItems, "pieces", lambda _self: iter(()))
        case _:
            monkeypatch.setattr(Config, "_apply", lambda _self, _version: None)
    search.find(_TWO_PUBLISHERS, _violation_of)
