"""The direction in which an item flows, and the names that cannot be carried."""

from __future__ import annotations

from dataclasses import replace

import pytest

from ssgovern.bridges.migrate.nacos.agreement import ItemFlow, flow_of, is_mass_deletion
from ssgovern.bridges.migrate.nacos.left_behind import left_of_items, left_of_services, our_keys
from ssgovern.bridges.migrate.nacos.values import (
    GreyRelease,
    ItemState,
    NacosHost,
    NacosKey,
    NacosService,
    ServiceDetail,
)
from ssgovern.cli.doctor.bridges import BridgeReport
from ssgovern.model import Instance
from ssgovern.protocols.nacos.names import NacosNames

A, B, C = (ItemState(content) for content in (b"a", b"b", b"c"))
GREY, OTHER_GREY = (GreyRelease(content, ("127.0.0.2",)) for content in (b"x", b"y"))


@pytest.mark.parametrize(
    ("agreed", "theirs", "ours", "flow"),
    [
        (A, B, B, "none"),
        (A, A, replace(A, type="yaml"), "none"),
        (A, B, A, "in"),
        (A, None, A, "in"),
        (None, A, None, "in"),
        (A, A, B, "out"),
        (A, A, None, "out"),
        (None, None, A, "out"),
        (A, B, C, "conflict"),
        (A, None, B, "conflict"),
        (A, B, None, "conflict"),
        (None, A, B, "conflict"),
        (A, replace(A, tags="t"), B, "conflict"),
        (A, replace(A, grey=GREY), B, "conflict"),
        (A, replace(B, grey=OTHER_GREY), replace(B, grey=GREY), "conflict"),
        (A, B, replace(B, grey=GREY), "out"),
        (None, replace(A, description="d"), A, "in"),
        (None, replace(A, description="d"), replace(A, description="e"), "conflict"),
        (None, replace(A, is_secret=True), A, "in"),
    ],
)
def test_only_an_unchanged_side_is_overwritten(
    agreed: ItemState | None, theirs: ItemState | None, ours: ItemState | None, flow: str
) -> None:
    """An unfinished write is completed, and an earlier import gets its attributes."""
    assert flow_of(agreed, theirs, ours) is ItemFlow(flow)


def test_many_deletions_at_once_are_suspect() -> None:
    """One is always copied."""
    cases = [(1, 1), (2, 4), (9, 1000), (2, 3), (10, 1000)]
    assert [is_mass_deletion(*case) for case in cases] == [False] * 3 + [True] * 2


def test_names_that_clash_or_are_reserved_are_named() -> None:
    """The usual spelling is carried, so that nothing from Nacos can replace a rule."""
    usual = NacosKey("public", "DEFAULT_GROUP", "a")
    others = [
        NacosKey("default", "DEFAULT_GROUP", "a"),
        NacosKey("public", "default", "a"),
        NacosKey("public", "G", "@orders/route"),
        NacosKey("public", "G", "a b"),
        NacosKey("ssg-system", "G", "a"),
    ]
    found, left = our_keys([*others, usual], NacosNames("default"), are_items=True)
    assert list(found.values()) == [usual]
    assert sorted(leftover.subject for leftover in left) == sorted(map(str, others))


def test_properties_without_a_counterpart_are_named() -> None:
    """Each has a code of its own."""
    key, host = NacosKey("public", "G", "a"), NacosHost(Instance("h:1", "h", 1, 10_000.0), "h")
    service = NacosService(key, (host, host), ServiceDetail(selector="label", probes=("z",)))
    item = ItemState(b"a" * (1 << 20), extras={"use": "x"})
    codes = [
        leftover.code for leftover in (*left_of_services([service]), *left_of_items({key: item}))
    ]
    assert codes == ["selector", "probe", "weight", "same-address", "size", "attribute"]


@pytest.mark.parametrize(
    ("fields", "words"),
    [
        ({}, []),
        ({"reported_ms": 0, "in_step_ms": 1}, ["warning: the bridge to Nacos has stopped"]),
        ({"in_step_ms": 0, "problem_count": 1}, ["warning: the bridge to Nacos runs, but"]),
        ({"conflict_count": 2, "left_count": 1}, ["warning: items that differ", "advice: things"]),
    ],
)
def test_a_report_gives_findings(fields: dict[str, int], words: list[str]) -> None:
    """A bridge that has died leaves a report that shows it."""
    report = replace(BridgeReport("nacos/n", 1, 99_000, 99_000), **fields)  # type: ignore[arg-type]
    findings = BridgeReport.from_instance(report.to_instance()).findings(100_000)
    said = [f"{finding.level}: {finding.problem}" for finding in findings]
    assert [line[: len(start)] for line, start in zip(said, words, strict=True)] == words


def test_a_long_first_copy_is_not_stale() -> None:
    """Regression: `doctor` failed while a new bridge copied 500 items."""
    states = [BridgeReport("nacos/n", 1, now_ms).state(now_ms) for now_ms in (100_000, 1_000_000)]
    assert states == ["starting", "stale"]
