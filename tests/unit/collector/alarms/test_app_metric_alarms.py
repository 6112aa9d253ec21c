"""Alarms on applications' own metrics, from OTLP through the real stores to their events."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from support.otlp_metrics import counter, export, gauge, histogram, point
from support.telemetry import NOW_MS, Stores, calls, report

from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.capabilities.telemetry.alarms.evidence import doubt_about
from ssgovern.capabilities.telemetry.alarms.ledger import AlarmLedger, decode, encode
from ssgovern.capabilities.telemetry.alarms.wording import reading_text
from ssgovern.capabilities.telemetry.answers import MissingCollector
from ssgovern.collector.alarms import alarm_states
from ssgovern.collector.alarms.rule_queries import measure
from ssgovern.errors import InvalidArgumentError

START_MS, END_MS = NOW_MS - 300_000, NOW_MS + 40_000
"""The last export is at `NOW_MS`, so most of the minute before `END_MS` has not been sent."""


@pytest.fixture(scope="module")
def stores(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Stores]:
    """v1 counts an order for every other call. v2 counts none, and only callers know of v3."""
    with closing(Stores(tmp_path_factory.mktemp("own"))) as found:
        for minute in range(1, 6):
            found.now_ms = at_ms = START_MS + 60_000 * minute
            orders = (
                point(START_MS, at_ms, {"pay": how}, as_int=n * minute)
                for how, n in (("card", 20), ("cash", 10))
            )
            buckets = {"explicit_bounds": [1, 2], "bucket_counts": [0, 10 * minute, 0]}
            took = point(START_MS, at_ms, count=10 * minute, sum=12 * minute, **buckets)
            depth = gauge("depth", point(0, at_ms, as_int=7))
            found.send(
                "metrics", export(counter("orders", *orders), histogram("took", took), depth)
            )
            found.send("metrics", export(depth, instance="b"))
            users = (point(START_MS, at_ms, {"id": str(n)}, as_int=1) for n in range(2_001))
            if minute == 4:
                found.send("metrics", export(counter("logins", *users), service="web"))
        times_ms = range(START_MS, END_MS, 10_000)
        for version, count in (("v1", 10), ("v2", 1)):
            served = [
                calls("", [0.1] * count, at, is_incoming=True, version=version) for at in times_ms
            ]
            found.send("report", report("shop", version=version, calls=served))
        sent = [calls("shop", [0.1], at, version="v3") for at in times_ms]
        found.send("report", report("web", calls=sent))
        found.now_ms = END_MS + 15_000
        yield found


def rules_of(service: str, when: str, wait: str = "0s") -> alarm_states.AlarmRules:
    """Return one rule, named `a`."""
    text = f"kind: alarm\nservice: '{service}'\nrules: [{{name: a, for: {wait}, when: {{{when}}}}}]"
    rule: Any = check_text(text).document.rules[0]
    return alarm_states.AlarmRules({("default", service, "a"): rule})


@pytest.mark.parametrize(("lane", "expected"), [("", 7), (", lane: ann", 7), (", lane: '*'", 14)])
def test_a_lane_selects_the_senders(stores: Stores, lane: str, expected: int) -> None:
    """Two instances report a depth of 7, and one of them is in the lane."""
    rules = rules_of("shop", f"metric: gauge, name: depth, stat: sum, below: 99{lane}")

    async def ask(query: Any) -> Any:
        return stores.ask(query)

    async def lanes(namespace: str) -> Any:
        return {("shop", "b"): "ann"}

    found = asyncio.run(measure(ask, None, None, None, rules, [NOW_MS], None, lanes))
    [readings] = found.intervals[NOW_MS]["default"].app_metrics.values()
    assert readings["shop", ""].value == expected


def measured(stores: Stores, rules: alarm_states.AlarmRules, starts_ms: Any, **changes: Any) -> Any:
    """Run the queries of some intervals."""

    async def ask(query: Any) -> Any:
        return stores.ask(query).model_copy(update=changes)

    unused: Any = None
    return asyncio.run(measure(ask, unused, unused, unused, rules, starts_ms))


def evaluated(stores: Stores, service: str, when: str, **changes: Any) -> tuple[Any, list[str]]:
    """Return the events of one interval, and its problems. `changes` alter the answers."""
    rules = rules_of(service, when)
    found = measured(stores, rules, [END_MS - 10_000], **changes)
    ledger = AlarmLedger()
    alarm_states.evaluate(ledger, rules, found.intervals[END_MS - 10_000], END_MS)
    return ledger.events, list(found.problems)


ORDERS = "metric: counter, name: orders"


@pytest.mark.parametrize(
    ("service", "when", "wanted"),
    [
        ("shop", f"{ORDERS}, above: 0", {"": 30}),
        ("*", f"{ORDERS}, stat: per-second, where: pay=cash, over: 2m, above: 0", {"": 1 / 6}),
        ("shop", f"{ORDERS}, stat: per-call, on: version, below: 100%", {"v1": 0.5, "v2": 0}),
        ("*", f"{ORDERS}, stat: per-call, on: version, below: 0.2", {"v2": 0}),
        ("shop", f"{ORDERS}, stat: per-call, on: version, below: 0.2, of-at-least: 99", {}),
        # v2 has 20 calls only in the window of five minutes.
        ("shop", f"{ORDERS}, stat: per-call, on: version, below: 0.2, of-at-least: 20", {"v2": 0}),
        ("shop", f"{ORDERS}, on: instance, below: 1", {"b": 0}),
        ("shop", "metric: counter, name: never, on: version, below: 1", {"v1": 0, "v2": 0}),
        ("silent", f"{ORDERS}, below: 1", {}),
        ("shop", "metric: counter, name: took, above: 0", {"": 10}),
        ("shop", "metric: gauge, name: depth, above: 10", {"": 14}),
        ("*", "metric: gauge, name: depth, stat: max, on: version, above: -1", {"v1": 7}),
        ("shop", "metric: gauge, name: never, below: 1", {}),
        ("shop", "metric: histogram, name: took, above: 1", {"": 1.2}),
        ("shop", "metric: histogram, name: took, stat: p95, above: 1", {"": 1.95}),
        ("shop", "metric: histogram, name: took, above: 1, of-at-least: 99", {}),
    ],
)
def test_a_condition_has_its_value(stores: Stores, service: str, when: str, wanted: Any) -> None:
    """Each figure is read as documented, and an export that is still to come is no fall."""
    events, problems = evaluated(stores, service, when)
    assert {event.subject: event.value for event in events} == pytest.approx(wanted)
    assert not problems


@pytest.mark.parametrize(
    ("service", "when", "version", "doubt"),
    [
        ("shop", "on: version, above: 0.2", "v2", "pending"),
        ("shop", "on: version, above: 9", "v2", None),
        ("*", "on: version, above: 9", "v2", None),
        ("shop", "on: version, above: 9, of-at-least: 99", "v2", "unread"),
        ("*", "on: version, above: 9", "v3", "unread"),
        ("shop", "on: version, above: 9", "", None),
        ("shop", "above: 9", "v3", None),
        ("shop", "above: 9, of-at-least: 9999", "v2", "unread"),
        ("web", "above: 9", "v2", "unread"),
    ],
)
def test_a_quiet_alarm_is_fine_only_with_a_reading(
    stores: Stores, service: str, when: str, version: str, doubt: str | None
) -> None:
    """Regression: a rollout took the old version's reading, or none at all, for good news."""
    rules = rules_of(service, f"{ORDERS}, stat: per-call, {when}", "1m")
    found, ledger = measured(stores, rules, [END_MS - 10_000]), AlarmLedger()
    keys = alarm_states.evaluate(ledger, rules, found.intervals[END_MS - 10_000], END_MS)
    ledger.rules = alarm_states.watched_rules(ledger, rules, keys)
    ledger.fine_versions = alarm_states.fine_versions(ledger, rules)
    stored = decode(AlarmLedger, encode(ledger.stored()))
    assert doubt_about(stored, "default", [("shop", "a", version)]) == doubt
    stored.is_late = True
    assert doubt_about(stored, "default", [("shop", "a", version)]) == (doubt or "unread")


def test_catching_up_reads_one_interval_a_minute(stores: Stores) -> None:
    """Regression: a busy collector read every missed interval, and fell minutes behind."""
    rules = rules_of("shop", f"{ORDERS}, below: 99", "1m")
    starts_ms = range(END_MS - 80_000, END_MS, 10_000)
    found, ledger = measured(stores, rules, starts_ms), AlarmLedger()
    assert sum(bool(interval["default"].app_metrics) for interval in found.intervals.values()) == 2
    for start_ms in starts_ms:
        alarm_states.evaluate(ledger, rules, found.intervals[start_ms], start_ms + 10_000)
    assert [event.change for event in ledger.events] == ["firing"]


def test_a_message_names_the_metric(stores: Stores) -> None:
    """Small thresholds are not rounded away."""
    [event], _ = evaluated(stores, "shop", f"{ORDERS}, stat: per-call, on: version, below: 0.1%")
    assert reading_text(event) == "orders (per-call) is 0 (fires below 0.001)"


@pytest.mark.parametrize(
    ("service", "name", "changes", "problem"),
    [
        ("shop", "orders", {"missing": [MissingCollector(id="b", reason="")]}, "b is missing"),
        ("shop", "orders", {"started_ms": NOW_MS}, "has just started"),
        ("web", "logins", {}, "points were dropped"),
        ("shop", "depth", {}, "is a gauge"),
    ],
)
def test_missing_points_are_no_zero(
    stores: Stores, service: str, name: str, changes: Any, problem: str
) -> None:
    """If the collectors may lack points, the alarm has no reading, and a problem says why."""
    when = f"metric: counter, name: {name}, on: version, below: 99999"
    events, problems = evaluated(stores, service, when, **changes)
    assert not events
    assert [problem in other for other in problems] == [True]


@pytest.mark.parametrize(
    ("when", "fault"),
    [
        ("metric: counter, below: 1", "needs 'name'"),
        (f"{ORDERS}, stat: p99, above: 1", "has only per-minute"),
        (f"{ORDERS}, on: route, above: 1", "has only the metrics"),
        (f"{ORDERS}, where: card, above: 1", "KEY=VALUE"),
        ("metric: histogram, name: took, above: 800ms", "the metric's own unit"),
        ("metric: gauge, name: depth, over: 1m, above: 1", "applies only to"),
        ("metric: rate, name: orders, above: 1", "applies only to counter"),
    ],
)
def test_a_condition_that_cannot_be_read_is_rejected(stores: Stores, when: str, fault: str) -> None:
    """The message says what to write instead."""
    with pytest.raises(InvalidArgumentError, match=fault):
        evaluated(stores, "shop", when)


@pytest.mark.parametrize(("successor_s", "highest"), [(135, 600), (15, 1200)])
def test_a_replaced_process_does_not_count_twice(
    tmp_path: Path, successor_s: int, highest: int
) -> None:
    """Regression: a gauge was held beside its successor's. Processes that overlap do add up."""
    exports = dict.fromkeys((0, 60, 120), "old") | dict.fromkeys(range(successor_s, 300, 60), "new")
    rules, values = rules_of("shop", "metric: gauge, name: depth, above: 1000"), list[float]()
    with closing(Stores(tmp_path)) as stores:
        for at_s in range(0, 300, 5):
            stores.now_ms = at_ms = NOW_MS + 1000 * at_s
            if at_s in exports:
                depth = gauge("depth", point(0, at_ms, as_int=600))
                stores.send("metrics", export(depth, instance=exports[at_s]))
            if at_s % 20 == 5:
                [data] = measured(stores, rules, [at_ms - 25_000]).intervals.values()
                [readings] = data["default"].app_metrics.values()
                values += [reading.value for reading in readings.values()]
    assert (min(values), max(values)) == (600, highest)


def test_a_percentile_beyond_the_last_bucket_is_only_a_floor(tmp_path: Path) -> None:
    """Regression: calls of 3 s had a p99 of 500 ms, which an alarm took for good news."""
    with closing(Stores(tmp_path)) as stores:
        for minute in range(1, 6):
            stores.now_ms = at_ms = START_MS + 60_000 * minute
            buckets = {"explicit_bounds": [100, 500], "bucket_counts": [0, 0, 10 * minute]}
            took = point(START_MS, at_ms, count=10 * minute, sum=30_000 * minute, **buckets)
            stores.send("metrics", export(histogram("took", took)))
        stores.now_ms, p99 = END_MS + 15_000, "metric: histogram, name: took, stat: p99"
        [event], [problem] = evaluated(stores, "shop", f"{p99}, above: 1000")
        assert event.value == pytest.approx(3_000)
        assert "add larger buckets" in problem
        rules = rules_of("shop", f"{p99}, above: 5000")
        [data] = measured(stores, rules, [END_MS - 10_000]).intervals.values()
    assert not alarm_states.evaluate(AlarmLedger(), rules, data, END_MS), "it has no reading"
