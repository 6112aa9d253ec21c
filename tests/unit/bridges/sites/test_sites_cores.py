"""The decisions of a link: what is copied, which copies take calls, and how old they are."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from ssgovern.bridges.migrate.copies import SideInstance, copy_of
from ssgovern.bridges.migrate.mirror import CopyChange, Mirror, PutCopy, TargetTraits
from ssgovern.bridges.migrate.sides.side import NameFilter
from ssgovern.bridges.sites import copies
from ssgovern.bridges.sites.failover import Failover
from ssgovern.bridges.sites.items import merged_mapping
from ssgovern.bridges.sites.sides import ThisSite, selects
from ssgovern.bridges.sites.status import LinkedSite, LinkReport
from ssgovern.model import Instance, Status
from ssgovern.model.health import HealthCheck


def own(host: str, **fields: Any) -> SideInstance:
    return SideInstance("pay", Instance(f"{host}:80", host, 80, **fields))


def copy(site: str, host: str = "", **fields: Any) -> SideInstance:
    [original] = copies.exported([own(host or site)], site)
    made = copy_of(original, copies.origin_of(site))
    return replace(made, instance=replace(made.instance, **{"enabled": False, **fields}))


def failover(min_local: int = 1, always: str = "") -> Failover:
    return Failover(["east", "north"], min_local=min_local, failback_s=30, is_always=always.__eq__)


def switches(core: Failover, listed: list[SideInstance], now_s: float = 0) -> list[str]:
    return [f"{'+' if switch.enabled else '-'}{switch.site}" for switch in core.plan(listed, now_s)]


def planned(there: list[SideInstance], here: list[SideInstance]) -> list[CopyChange]:
    mirror = Mirror(copies.origin_of("east"), TargetTraits(), 0)
    return mirror.plan(copies.exported(there, "east"), copies.for_mirror(here, "east", 0), 0)


@pytest.mark.parametrize(
    ("local", "expected"),
    [
        ([own("west")], []),
        ([], ["+east"]),
        ([own("west", healthy=False)], ["+east"]),
        ([own("west", enabled=False)], ["+east"]),
        ([own("west", status=Status.STOPPING)], ["+east"]),
        ([own("west", weight=0.0)], ["+east"]),
        ([own("west", metadata={"lane": "feature-x"})], ["+east"]),
        ([copy("south", enabled=True)], ["+east"]),
        ([copy_of(own("pod"), "eureka/old")], []),
    ],
)
def test_copies_are_enabled_only_without_a_local_instance(
    local: list[SideInstance], expected: list[str]
) -> None:
    """Only available instances of this site count, including those that a bridge imported."""
    assert switches(failover(), [*local, copy("north"), copy("east")]) == expected


def test_the_next_site_is_used_while_there_are_too_few() -> None:
    """Unreachable copies do not count, and `min_local` counts instances of all used sites."""
    both = ["+east", "+north"]
    assert switches(failover(), [copy("east", healthy=False), copy("north")]) == both
    listed = [own("west"), copy("east"), copy("north")]
    assert switches(failover(min_local=2), listed) == ["+east"]
    assert switches(failover(min_local=3), listed) == both
    assert switches(failover(always="pay"), listed) == both


def test_failback_needs_enough_instances_without_a_break() -> None:
    """A flapping local instance, or an unreadable site, restarts the wait."""
    core, serving = failover(), copy("east", enabled=True)
    back = [own("west"), serving]
    assert switches(core, back, 0) == switches(core, [serving], 20) == []
    assert switches(core, back, 21) == switches(core, back, 50) == []
    core.on_unreadable()
    assert switches(core, back, 52) == []
    assert switches(core, back, 82) == ["-east"]


def test_a_restarted_link_does_not_undo_the_failback_of_another() -> None:
    """While its own timer runs, a link leaves half-disabled copies as they are."""
    listed = [own("west"), copy("east", "a"), copy("east", "b", enabled=True)]
    assert switches(failover(), listed) == []


def test_copies_of_other_sites_are_never_exported() -> None:
    """Nothing loops, even if an operator has removed a copy's marks."""
    assert planned([copy("west"), copy("north", metadata={})], []) == []
    [imported] = planned([copy_of(own("pod"), "eureka/old")], [])
    assert imported.copy.instance.metadata["site"] == "east"


def test_failover_and_probes_do_not_make_a_copy_outdated() -> None:
    """A copy is written again only if its original or the probe's interval has changed."""
    assert planned([own("east")], [copy("east", healthy=False)]) == []
    assert planned([own("east")], [copy("east", enabled=True)]) == []
    assert planned([own("east")], [copy("east", checks=(HealthCheck.tcp(),))])
    assert planned([replace(own("east"), foreign=("eureka", b"{}"))], [copy("east")])


def test_a_disabled_original_takes_no_calls_after_a_failover() -> None:
    """Enabling the copy must not undo an operator's decision in the other site."""
    [change] = planned([own("east", enabled=False)], [copy("east", enabled=True)])
    assert isinstance(change, PutCopy)
    assert not replace(change.copy.instance, enabled=True).available


def test_a_service_that_has_only_copies_left_is_copied_when_it_returns() -> None:
    """Its dead instance goes although the source still lists copies (nacos-sync 203 and 295)."""
    [removal] = planned([copy("west")], [own("west"), copy("east")])
    assert not isinstance(removal, PutCopy)
    assert planned([copy("west"), own("east")], [own("west")])[0].copy.key == copy("east").key


def test_one_working_link_keeps_a_site_current() -> None:
    """A link that reports without copying, or that has died, is not current (Consul 22868)."""
    now_ms = 1_000_000
    working = LinkReport("a", started_ms=1, reported_ms=now_ms, in_step_ms=now_ms - 2_000)
    hanging = replace(working, in_step_ms=now_ms - 70_000)
    dead = replace(hanging, reported_ms=now_ms - 70_000)
    new = LinkReport("b", started_ms=now_ms, reported_ms=now_ms)
    states = [report.state(now_ms) for report in (working, hanging, dead, new)]
    assert states == ["current", "stale", "silent", "starting"]
    assert LinkedSite("east", [dead, working]).age_ms(now_ms) == 2_000
    assert LinkedSite("east", [dead, new]).age_ms(now_ms) == 70_000
    assert LinkedSite("east", [replace(dead, in_step_ms=0), new]).age_ms(now_ms) == now_ms - 1


def test_a_report_survives_storing_and_editing() -> None:
    """An edited number makes the link look old, and raises nothing."""
    report = LinkReport("a", "east:7420", 1, 2, 3, 4, 5, "pay", "one\ntwo")
    stored = report.to_instance()
    assert LinkReport.from_instance(stored) == report
    edited = replace(stored, metadata={"reported_ms": "soon", "in_step_ms": "9" * 5000})
    assert LinkReport.from_instance(edited) == LinkReport("a")


def test_names_and_patterns_cover_groups() -> None:
    """A pattern matches with or without the group, and skipping wins in either form."""
    for key in (("default", "pay"), ("shop", "providers:a.B::")):
        assert copies.unqualified(copies.qualified(*key)) == key
    wanted = NameFilter(("pay", "shop/*"), ("secret", "test/*"))
    names = [("bank", "pay"), ("shop", "cart"), ("shop", "secret"), ("test", "pay")]
    assert [selects(wanted, *name) for name in names] == [True, True, False, False]


def test_mappings_merge_and_then_rest() -> None:
    """Two sites that merge each other's lists stop writing, although their orders differ."""
    assert merged_mapping(b"a", b"b, a") == b"a,b"
    assert merged_mapping(b"b, a", b"a,b") == b"b, a"
    assert merged_mapping(b"", b"a") == b"a"


def test_a_copy_without_its_marks_is_repaired_and_never_exported() -> None:
    """Replacing a copy's metadata does not make it an instance of this site (nacos-sync 249)."""
    bare = copy("east", metadata={})
    assert copies.exported([bare], "west") == []
    [change] = planned([own("east")], [bare])
    assert isinstance(change, PutCopy)
    assert change.copy.instance.id == bare.instance.id


def test_a_copy_is_held_although_a_local_instance_has_its_id() -> None:
    """Both sites call their instance `pay-0`, and the east comes back empty."""
    west, east = (SideInstance("pay", Instance("pay-0", host, 80)) for host in ("west", "east"))
    here = [west, copy_of(east, "site/east")]
    mirror = Mirror("site/east", ThisSite.traits, 90)
    mirror.plan(None, here, 0)
    assert mirror.plan([], here, 1) == []
    assert len(mirror.plan([], here, 91)) == 1
