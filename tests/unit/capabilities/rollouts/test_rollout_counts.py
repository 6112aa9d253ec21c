"""From reports and spans, through the real stores and queries, to the intervals of the judge."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from telemetry import CLIENT, NOW_MS, Stores, calls, report, span, spans_of

from ssgovern import Instance
from ssgovern.capabilities.rollouts.judge import Interval
from ssgovern.capabilities.rollouts.model import Rollout, RolloutPlan
from ssgovern.capabilities.rollouts.observing import Roster, TelemetryObserver
from ssgovern.capabilities.telemetry.collector.federation import parse_question
from ssgovern.capabilities.telemetry.queries import QUERIES, SignsQuery
from ssgovern.wire.pb import telemetry_pb2 as pb

AT_MS = NOW_MS - 20_000
_FAILED = {"code": 2}


@pytest.fixture
def stores(tmp_path: Path) -> Iterator[Stores]:
    with closing(Stores(tmp_path)) as opened:
        yield opened


def judged(stores: Stores, *instances: Instance, **fields: Any) -> Interval:
    async def ask(_cluster: object, query: Any, _reach: object) -> Any:
        parse_question(query.question(NOW_MS, None).model_dump_json().encode())
        return stores.ask(query)

    names = {"namespace": "default", "group": "default", "service": "orders", "state": "judging"}
    given = {"plan": RolloutPlan(to="v2"), "old_versions": ["v1"], **names, **fields}
    rollout = Rollout(number=1, started_ms=0, since_ms=0, **given)
    roster, telemetry = Roster(), SimpleNamespace(ask=ask)
    roster.update(instances)
    observer = TelemetryObserver(telemetry, None)  # type: ignore[arg-type]
    [interval] = asyncio.run(observer.counts(rollout, roster, AT_MS, AT_MS + 10_000))
    return interval


def made(count: int, instance: str, version: str, status_class: int = 2) -> Any:
    fields = {"instance": instance, "version": version, "status_class": status_class}
    return calls("orders", [0.04] * count, AT_MS, **fields)


def test_every_sign_reaches_its_version_once(stores: Stores) -> None:
    """Both ends report the 4xx, and neither a warning nor a callee's 4xx is a sign."""
    standing = {"ejected": [made(1, "b", "v2")], "waiting": [made(4, "b", "v2")]}
    attempts = [made(50, "a", "v1"), made(7, "b", "v2", 4)]
    stores.send("report", report("web", attempts=attempts, **standing))
    own = [
        calls("web", [0.01] * 7, AT_MS, is_incoming=True, status_class=4, version="v2"),
        *(calls("mysql", [0.01] * 3, AT_MS, status_class=each) for each in (0, 2, 4, 5)),
    ]
    logs = [pb.ReportedLog(time_us=1000 * AT_MS, severity=each) for each in (13, 17, 21)]
    stores.send("report", report("orders", instance="b#7", version="v2", calls=own, logs=logs))
    _, new, old = judged(stores)
    assert (new.total, old.total, old.signs) == (7, 50, {})
    assert new.signs == {"4xx": 7, "dependencies": 6, "error-logs": 2, "ejected": 1, "waiting": 4}


def test_lanes_and_copies_take_no_part(stores: Stores) -> None:
    """They are known by their id, by their address, or by the lane in their resource."""
    listed = [
        Instance("b", "10.0.0.2", 80, version="v2"),
        Instance("tester", "10.0.0.3", 80, version="v2", metadata={"lane": "test"}),
        Instance("copy", "10.0.0.2", 80, version="v2", metadata={"ssg-origin": "site/east"}),
    ]
    attempts = [made(5, "b", "v2"), made(9, "tester", "v2", 5), made(9, "copy", "v2", 5)]
    stores.send("report", report("web", attempts=attempts))
    for address in ("10.0.0.2:80#1", "10.0.0.3:80#1"):
        logs = [pb.ReportedLog(time_us=1000 * AT_MS, severity=17)]
        stores.send("report", report("orders", instance=address, version="v2", logs=logs))
    sql = span(CLIENT, {"db.system": "mysql"}, at_ms=AT_MS, status=_FAILED)
    resource = {"service.version": "v2", "service.instance.id": "x", "ssg.lane": "test"}
    stores.send("traces", spans_of("orders", sql, resource=resource))
    new = judged(stores, *listed).new
    assert (new.total, new.failed, new.signs) == (5, 0, {"error-logs": 1})


def test_a_cohort_has_the_signs_of_its_instances(stores: Stores) -> None:
    listed = [Instance(name, name, 80) for name in "ab"]
    stores.send("report", report("web", attempts=[made(5, "a", "", 4), made(6, "b", "")]))
    _, new, old = judged(stores, *listed, plan=RolloutPlan(config="x"), cohort=["a"], percent=50)
    assert (new.total, new.signs, old.total, old.signs) == (5, {"4xx": 5}, 6, {})


def test_an_older_collector_still_gives_the_calls(
    stores: Stores, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delitem(QUERIES, SignsQuery.kind)
    stores.send("report", report("web", attempts=[made(5, "b", "v2", 5)]))
    new = judged(stores).new
    assert (new.total, new.failed, new.signs) == (5, 5, None)
