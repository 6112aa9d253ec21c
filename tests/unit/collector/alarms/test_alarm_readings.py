"""Every metric, from reports through the real stores and queries to the state of an alarm."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from support.telemetry import NOW_MS, Stores, calls, report
from support.web import Site

from ssgovern import limits
from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.capabilities.telemetry.alarms.ledger import AlarmLedger
from ssgovern.capabilities.telemetry.alarms.native import documents_page
from ssgovern.collector.alarms import alarm_states
from ssgovern.collector.alarms.rule_queries import measure
from ssgovern.errors import InvalidArgumentError, UnavailableError
from ssgovern.model import ServiceKey
from ssgovern.sdk.rules.language import alarm_conditions
from ssgovern.sdk.rules.language.model import AlarmRule, SwitchRule
from ssgovern.wire.pb import telemetry_pb2 as pb

AT_MS = NOW_MS - 30_000


def sample(name: str, value: float, **labels: str) -> pb.ReportedSample:
    return pb.ReportedSample(time_ms=AT_MS, name=name, value=value, labels=labels)


@pytest.fixture(scope="module")
def stores(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Stores]:
    found = Stores(tmp_path_factory.mktemp("readings"))
    blocked = pb.ReportedRule(time_ms=AT_MS, source="sentinel", resource="/a", passed=1, refused=3)
    found.send("report", report("java", rules=[blocked]))
    served = calls("web", [0.01] * 50 + [0.1] * 8 + [2.0] * 2, AT_MS, is_incoming=True)
    sent = [
        calls("orders", [0.01] * 60, AT_MS),
        calls("orders", [0.01] * 20, AT_MS, status_class=0),
    ]
    of_web = [
        sample("process.calls.refused", 2, service="orders", at="caller"),
        sample("process.breakers.open", 1, service="orders"),
        sample("process.instances.ejected", 2, service="orders"),
    ]
    first = [
        *(sample("process.cpu.utilization", 1.0), sample("process.load", 0.5)),
        *(sample("cpython.eventloop.lag", 0.3), sample("cpython.gc.pause.max", 0.2)),
        *(sample("system.cpu.utilization", 0.1), sample("container.cpu.utilization", 0.95)),
        sample("system.memory.utilization", 0.4),
        sample("system.filesystem.utilization", 0.2, mountpoint="/"),
        sample("system.filesystem.utilization", 0.9, mountpoint="/data"),
    ]
    of_opentelemetry = [
        *(sample("process.cpu.time", 0.4, state=state) for state in ("user", "system", "wait")),
        sample("process.cpu.utilization", 0.1),
        *(sample("jvm.gc.duration.sum", 0.05), sample("jvm.gc.duration.count", 0.5)),
        sample("jvm.memory.used", 3 << 30, type="heap"),
        sample("jvm.memory.used", 1 << 30, type="non_heap"),
        *(
            sample("system.network.io", 3e6, device="eth0", direction=direction)
            for direction in "rt"
        ),
        sample("system.disk.io", 2e6, device="sda", direction="read"),
        sample("system.cpu.utilization", 0.7, state="idle", cpu="0"),
        sample("system.cpu.utilization", 0.3, state="user", cpu="0"),
        sample("system.memory.utilization", 0.9, state="free"),
        sample("system.memory.utilization", 0.1, state="used"),
    ]
    earlier = pb.ReportedSample(time_ms=AT_MS - 30_000, name="cpython.eventloop.lag", value=0.7)

    lines = [
        pb.ReportedLog(time_us=1000 * (AT_MS - before_ms), severity=severity, body="no")
        for before_ms, severity in ((0, 13), (0, 17), (0, 21), (40_000, 17))
    ]

    def shop(route: str, status_class: int, after_ms: int = 0) -> Any:
        fields: Any = {
            "is_incoming": True,
            "method": "GET",
            "route": route,
            "status_class": status_class,
        }
        fields["version"] = "v2" if status_class == 5 else "v1"
        return calls("", [0.0001] * 2, AT_MS + after_ms, **fields)

    for body in (
        report("web", instance="w#1", machine="m3", calls=sent, samples=of_web),
        report("orders", instance="a#1", machine="m1", calls=[served], samples=first),
        report(
            "shop", instance="s1#1", version="v1", calls=[shop("/a", 2), shop("/b", 2, -40_000)]
        ),
        report("shop", instance="s2#1", version="v2", calls=[shop("/b", 5)], logs=lines),
        report("orders", instance="c", machine="m4", samples=[earlier]),
        report("orders", instance="b", machine="m2", samples=of_opentelemetry),
    ):
        found.send("report", body)
    yield found
    found.close()


def fired(stores: Stores | None, service: str, when: str) -> dict[str, Any]:
    """Return the value and `scale_out` of each alarm that fires, by service and subject."""
    text = f"kind: alarm\nservice: '{service}'\nrules: [{{name: a, for: 0s, when: {{{when}}}}}]"
    rule: Any = check_text(text).document.rules[0]
    rules = alarm_states.AlarmRules({("default", service, "a"): rule})

    async def ask(query: Any) -> Any:
        if stores is None:
            raise UnavailableError("down")
        return stores.ask(query)

    async def instances(namespace: str, wanted: object) -> Counter[str]:
        return Counter(orders=2)

    async def stuck(namespace: str) -> dict[str, int]:
        return {"orders": 2, "my script": 1}

    async def link_ages(namespace: str) -> dict[str, float]:
        return {"site-east": 75.0, "site-north": 4.0}

    found = asyncio.run(measure(ask, instances, stuck, link_ages, rules, [AT_MS]))
    assert bool(found.problems) == (stores is None)
    ledger = AlarmLedger()
    alarm_states.evaluate(ledger, rules, found.intervals[AT_MS], AT_MS + 10_000)
    return {
        f"{event.service} {event.subject}".strip(): (
            pytest.approx(event.value, rel=0.025),
            event.scale_out,
        )
        for event in ledger.events
    }


CASES = [
    ("*", "rate, above: 1", {"orders": (8, 0)}),
    ("gone", "rate, below: 1", {"gone": (0, 0)}),
    ("*", "error-ratio, above: 5%", {"orders": (0.25, 0), "shop": (1 / 3, 0)}),
    ("shop", "error-ratio, above: 5%, over: 10s", {"shop": (0.5, 0)}),
    ("shop", "rate, below: 1, over: 1m", {"shop": (0.1, 0)}),
    ("shop", "error-ratio, above: 5%, on: route", {"shop GET /b": (0.5, 0)}),
    ("shop", "error-ratio, above: 5%, on: route, only: /a", {}),
    ("shop", "rate, above: 0, on: route, only: '!/a'", {"shop GET /b": (0.2, 0)}),
    ("shop", "rate, above: 0, on: route, only: GET /a", {"shop GET /a": (0.2, 0)}),
    ("*", "error-ratio, above: 50%, on: version", {"shop v2": (1, 0)}),
    ("*", "error-ratio, above: 50%, on: instance", {"shop s2": (1, 0)}),
    ("*", "error-ratio, above: 5%, of-at-least: 81", {}),
    ("*", "error-logs, above: 2", {"shop": (3, 0)}),
    ("*", "error-logs, above: 2, over: 10s, on: version", {"shop v2": (12, 0)}),
    ("*", "error-logs, above: 0, on: instance", {"shop s2": (3, 0)}),
    ("web", "error-logs, below: 1", {"web": (0, 0)}),
    ("*", "refused-ratio, above: 5%", {"orders": (0.25, 0), "java": (0.75, 0)}),
    ("*", "stuck-transactions, above: 0", {"orders": (2, 0), "my-script": (1, 0)}),
    ("web", "stuck-transactions, below: 1", {"web": (0, 0)}),
    ("*", "link-age, above: 1m", {"site-east": (75, 0)}),
    ("*", "open-breakers, above: 0", {"orders": (3, 0)}),
    ("*", "p50, above: 1ms", {"orders": (0.01, 0)}),
    ("*", "p95, above: 1ms", {"orders": (0.1, 0)}),
    ("*", "p99, above: 1s", {"orders": (2, 0)}),
    ("*", "instances, below: 3", {"orders": (2, 0)}),
    ("gone", "instances, below: 1", {"gone": (0, 0)}),
    ("*", "cpu, above: 75%", {"orders": (0.9, 1)}),
    ("*", "cpu, above: 90%, on: instance", {"orders a": (1, 0)}),
    ("*", "cpu, above: 20%, on: machine", {"* m1": (0.95, 0), "* m2": (0.3, 0)}),
    ("orders", "load, above: 25%", {"orders": (0.5, 2)}),
    ("*", "loop-lag, above: 100ms", {"orders": (0.7, 0)}),
    ("*", "loop-lag, above: 500ms", {}),
    ("*", "gc-pause, above: 100ms, on: instance", {"orders a": (0.2, 0)}),
    ("*", "gc-pause, below: 150ms, on: instance", {"orders b": (0.1, 0)}),
    ("*", "gc-time, above: 1%", {"orders": (0.05, 0)}),
    ("*", "cpu, above: 150%", {}),
    ("*", "heap, above: 2GiB", {"orders": (3 << 30, 0)}),
    ("*", "process-memory, above: 4GB, on: instance", {"orders b": (4 << 30, 0)}),
    ("*", "network, above: 5MB/s, on: machine", {"* m2": (6e6, 0)}),
    ("*", "disk-io, above: 1 MiB/s", {"orders": (2e6, 0)}),
    ("*", "memory, above: 5%", {"orders": (0.4, 0)}),
    ("orders", "disk, above: 85%, on: machine", {"orders m1": (0.9, 0)}),
    ("web", "disk, above: 85%, on: machine", {}),
]


@pytest.mark.parametrize(("service", "when", "wanted"), CASES)
def test_a_metric_has_its_value(stores: Stores, service: str, when: str, wanted: Any) -> None:
    """Each metric is computed as documented, from the SDK's samples and from OpenTelemetry's."""
    assert fired(stores, service, f"metric: {when}") == wanted


def test_every_metric_of_the_language_is_covered() -> None:
    """A new metric needs a reading, and a condition that could never be read is rejected."""
    covered = {when.partition(",")[0] for _, when, _ in CASES} | alarm_conditions.STATS.keys()
    assert covered == set(alarm_conditions.METRICS)
    for when, fault in {
        "p99, above: 1s, on: machine": "has only the metrics",
        "p99, above: 1s, only: /a": "needs 'on'",
        "p99, above: 1s, over: 1h": "from 10s to 30m",
        "cpu, above: 1%, over: 1m": "applies only to",
        "cpu, above: 150%, on: machine": "0% to 100%",
        "heap, above: 5": "bytes with a unit",
    }.items():
        with pytest.raises(InvalidArgumentError, match=fault):
            fired(None, "*", f"metric: {when}")


def test_a_failed_query_is_not_a_rate_of_zero() -> None:
    """An outage of telemetry does not look like an outage of the service."""
    assert fired(None, "orders", "metric: rate, below: 1") == {}


def test_documents_are_found_among_other_items(monkeypatch: pytest.MonkeyPatch) -> None:
    """Pages of any size list the alarms and switches of all namespaces and groups, each once."""
    site = Site()
    wanted = []
    for namespace, group in (("a", "default"), ("a", "g"), ("b", "default")):
        for name in ("1", "2", "@s/plain", "y", "z", "\U0001f600"):
            site.publish("x", ServiceKey(namespace, group, name))
        for kind in ("alarm", "switch"):
            wanted.append(ServiceKey(namespace, group, f"@s/ssg-rules.{kind}.yaml"))
            site.publish(f"kind: {kind}\nservice: s\nrules: []", wanted[-1], "yaml")
    for most in (1, 2, 1_000):
        monkeypatch.setattr(limits, "LIST_SCAN_MAX", most)
        pages = [documents_page(site.registry, pb.AlarmDocumentsRequest())]
        while token := pages[-1].next_page_token:
            pages.append(documents_page(site.registry, pb.AlarmDocumentsRequest(page_token=token)))
        items = [document.item for page in pages for document in page.documents]
        assert [(key.namespace, key.group, key.service) for key in items] == wanted


def test_switches_trust_only_the_marks_that_a_current_service_reports(tmp_path: Path) -> None:
    """One instance of the last release suffices to keep a service's marks from its switches."""
    stores = Stores(tmp_path)
    served = calls("web", [0.01], AT_MS, is_incoming=True, is_marked=True)
    for service, marking in (("new", "2:a"), ("old", "a"), ("mixed", "2:a"), ("mixed", "a")):
        stores.send("report", report(service, marking=marking, calls=[served]))
    sent = calls("silent", [0.01], AT_MS, is_marked=True)
    stores.send("report", report("web", marking="2:a", calls=[sent]))
    alarm, switch = (
        check_text(
            f"{{kind: {kind}, service: new, rules: [{{name: a, {fields}}}]}}"
        ).document.rules[0]
        for kind, fields in (
            ("alarm", "when: {metric: error-ratio, above: 5%}"),
            ("switch", "auto: {alarm: a}"),
        )
    )
    assert isinstance(alarm, AlarmRule)
    assert isinstance(switch, SwitchRule)
    placed = alarm_states.PlacedSwitch("default", "default", "new", switch)
    rules = alarm_states.AlarmRules({("default", "new", "a"): alarm}, [placed])

    async def ask(query: Any) -> Any:
        return stores.ask(query)

    async def nothing(*_: object) -> Any:
        return {}

    found = asyncio.run(measure(ask, nothing, nothing, nothing, rules, [NOW_MS]))
    stores.close()
    assert found.intervals[NOW_MS]["default"].marking == {"new"}
