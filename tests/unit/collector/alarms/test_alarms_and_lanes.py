"""An instance in a lane fires only the alarms that ask for it, and a message names its origin."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import closing
from types import SimpleNamespace
from typing import Any

import pytest
from support.foreign import Served, with_protocols
from support.telemetry import NOW_MS, Stores, calls, report

from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.capabilities.telemetry.alarms.causes import origin_of_errors
from ssgovern.capabilities.telemetry.alarms.ledger import AlarmFacts, AlarmLedger
from ssgovern.collector.alarms import alarm_states
from ssgovern.collector.alarms.lane_members import LaneMembers
from ssgovern.collector.alarms.rule_queries import measure
from ssgovern.sdk.rules.language.items import DocumentName
from ssgovern.wire.pb import telemetry_pb2 as pb

AT_MS = NOW_MS - 30_000


@pytest.fixture(scope="module")
def stores(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Stores]:
    """The laptop is at 90% of everything, and the two shared instances at 10%."""
    found = Stores(tmp_path_factory.mktemp("lanes"))
    for name, lane, version in (("a", "", "v1"), ("b", "", "v1"), ("laptop", "ann", "v2")):
        level, status = (0.9, 5) if lane else (0.1, 2)
        kind = {"is_incoming": True, "lane": lane, "version": version, "status_class": status}
        names = "process.cpu.utilization", "system.memory.utilization"
        found.send(
            "report",
            report(
                "books",
                instance=f"{name}#7",
                machine=name,
                version=version,
                calls=[calls("", [level] * 30, AT_MS, **kind)],
                samples=[
                    pb.ReportedSample(time_ms=AT_MS, name=name, value=level) for name in names
                ],
                logs=[pb.ReportedLog(time_us=1000 * AT_MS, severity=17, body="no")] * bool(lane),
            ),
        )
    yield found
    found.close()


def fires(stores: Stores, when: str) -> bool:
    text = f"{{kind: alarm, service: '*', rules: [{{name: a, for: 0s, when: {{{when}}}}}]}}"
    rules = alarm_states.AlarmRules({("default", "*", "a"): check_text(text).document.rules[0]})

    async def ask(query: Any) -> Any:
        return stores.ask(query)

    async def lanes(namespace: str) -> Any:
        return {("books", "laptop"): "ann"}

    found = asyncio.run(measure(ask, None, None, None, rules, [AT_MS], None, lanes))
    assert not found.problems
    ledger = AlarmLedger()
    alarm_states.evaluate(ledger, rules, found.intervals[AT_MS], AT_MS + 10_000)
    return bool(ledger.events)


@pytest.mark.parametrize(
    "condition",
    [
        "error-ratio, above: 5%",
        "error-ratio, above: 5%, on: version",
        "error-ratio, above: 5%, on: instance",
        "p99, above: 500ms",
        "error-logs, above: 0",
        "cpu, above: 20%",
        "memory, above: 50%",
        "memory, above: 50%, on: machine",
    ],
)
def test_a_lane_counts_only_if_the_alarm_asks_for_it(stores: Stores, condition: str) -> None:
    """Regression: a developer's laptop fired the shared service's critical alarm."""
    lanes = "", ", lane: bob", ", lane: ann", ", lane: '*'"
    fired = [fires(stores, f"metric: {condition}{lane}") for lane in lanes]
    assert fired == [False, False, True, True]


@pytest.mark.parametrize(
    ("on", "expected"),
    [
        ("service", {"instance": "laptop", "version": "v2"}),
        ("version", {"instance": "laptop"}),
        ("instance", {}),
    ],
)
def test_the_origin_of_the_errors_is_named(stores: Stores, on: str, expected: Any) -> None:
    async def ask(query: Any) -> Any:
        return stores.ask(query)

    alarm = AlarmFacts(namespace="default", service="books", name="errors", on=on)
    asker = SimpleNamespace(ask=ask, now_ms=NOW_MS)
    assert asyncio.run(origin_of_errors(asker, alarm, NOW_MS)) == expected


def test_a_failing_callee_is_named_even_if_it_logs_no_exception(tmp_path: Any) -> None:
    with closing(Stores(tmp_path)) as stores:
        incoming = calls("", [0.1] * 30, AT_MS, is_incoming=True, status_class=5)
        failing = calls("products", [0.1] * 30, AT_MS, status_class=5)
        healthy = calls("users", [0.1] * 30, AT_MS, status_class=2)
        stores.send("report", report("cart", calls=[incoming, failing, healthy]))

        async def ask(query: Any) -> Any:
            return stores.ask(query)

        alarm = AlarmFacts(namespace="default", service="cart", name="errors")
        asker = SimpleNamespace(ask=ask, now_ms=NOW_MS)
        assert asyncio.run(origin_of_errors(asker, alarm, NOW_MS)) == {"callee": "products"}


def test_a_member_is_remembered_after_it_has_left(tmp_path: Any) -> None:
    """Its figures stay in the alarms' windows. A label without a lane makes no member."""

    async def body(served: Served) -> None:
        registry, members = served.registry, LaneMembers()
        place = {"host": "10.0.0.1", "port": 80, "instance_id": "laptop"}
        laptop = await registry.register("books", **place, metadata={"lane": "ann"})
        assert await members.read(registry, 0) == {}
        name = DocumentName("*", "lane", "ann").item
        await registry.configuration.publish(name, "{kind: lane, name: ann}")
        both = {("books", "laptop"): "ann", ("books", "10.0.0.1:80"): "ann"}
        assert await members.read(registry, 10_000) == both
        await laptop.deregister()
        assert await members.read(registry, 20_000) == both
        assert await members.read(registry, 3_600_000) == {}

    with_protocols(tmp_path, "eureka", body)
