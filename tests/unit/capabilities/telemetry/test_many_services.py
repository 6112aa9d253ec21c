"""Queries, alarms and limits among more services than any list shows, on two collectors."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from support.telemetry import NOW_MS, Stores, calls, report

from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry import queries as q
from ssgovern.capabilities.telemetry.alarms.ledger import AlarmLedger
from ssgovern.capabilities.telemetry.changes.bodies import ChangeScope
from ssgovern.capabilities.telemetry.changes.instances import from_calls
from ssgovern.capabilities.telemetry.history import short_history
from ssgovern.collector.alarms import alarm_states
from ssgovern.collector.alarms.held_samples import HeldSamples
from ssgovern.collector.alarms.rule_queries import measure
from ssgovern.collector.ingest.deliveries import TelemetryDelivery
from ssgovern.collector.merging import follow_up, merged

AT_MS, SERVICES = NOW_MS - 30_000, 2_100
Both = tuple[Stores, Stores]


@pytest.fixture(scope="module")
def both(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Both]:
    """Each service calls the next, which reports to the other collector. `wallet` is in trouble."""

    def delivery(service: str, heap: float, *made: Any) -> TelemetryDelivery:
        used = {"time_ms": AT_MS, "name": "jvm.memory.used", "value": heap}
        return TelemetryDelivery(
            "report", report(service, instance="a", calls=made, samples=[used])
        )

    served: Any = {"is_incoming": True, "method": "GET", "route": "/pay"}
    sent = [
        delivery(
            f"s{number}",
            1e6,
            calls(f"s{(number - 1) % SERVICES}", [0.01] * 30, AT_MS, **served),
            calls(f"s{(number + 1) % SERVICES}", [0.01] * 30, AT_MS),
        )
        for number in range(SERVICES)
    ]
    sent += [delivery("wallet", 2e9, calls("", [2] * 10, AT_MS, status_class=5, **served))] * 2
    directory = tmp_path_factory.mktemp("many")
    with closing(Stores(directory / "a")) as one, closing(Stores(directory / "b")) as other:
        one.writer.write(sent[::2], NOW_MS)
        other.writer.write(sent[1::2], NOW_MS)
        other.maintain(60)
        yield one, other


def evaluated(every: tuple[Stores, ...], service: str, when: str) -> tuple[list[str], list[str]]:
    """Return the services whose alarm fires, and the limits that hide data from it."""
    text = f"kind: alarm\nservice: '{service}'\nrules: [{{name: a, for: 0s, when: {{{when}}}}}]"
    rule: Any = check_text(text).document.rules[0]
    rules, ledger = alarm_states.AlarmRules({("default", service, "a"): rule}), AlarmLedger()

    async def ask(query: Any) -> Any:
        return every[0].ask(query, *every[1:])

    unused: Any = None
    found = asyncio.run(measure(ask, unused, unused, unused, rules, [AT_MS]))
    alarm_states.evaluate(ledger, rules, found.intervals[AT_MS], AT_MS + 10_000)
    return [event.service for event in ledger.events], list(found.limits_hit)


@pytest.mark.parametrize(
    ("service", "when"),
    [
        ("*", "metric: error-ratio, above: 5%, of-at-least: 20"),
        ("*", "metric: heap, above: 1GiB"),
        ("wallet", "metric: heap, above: 1GiB, on: instance"),
        *(
            ("wallet", f"metric: p99, above: 1s, on: route, only: '{pattern}'")
            for pattern in ("/pay", "GET /pay", "/p*", "*ay", "~/p.y", "!/other")
        ),
    ],
)
def test_alarms_see_the_quietest_and_last_service(both: Both, service: str, when: str) -> None:
    """Regression: they read the 1,000 busiest services, and the first 2,000 processes by name."""
    assert evaluated(both, service, when) == (["wallet"], [])


def test_a_list_that_is_cut_begins_with_the_worst(both: Both) -> None:
    """It also says how many results it leaves out."""
    graph, listed, groups = (
        both[0].ask(query, both[1])
        for query in (
            q.TopologyQuery(top=1),
            q.ServiceCallsQuery(top=1),
            q.BreakdownQuery(by="service", top=1),
        )
    )
    assert graph.edges[0].callee == listed.services[0].service == groups.groups[0].name == "wallet"
    assert graph.left_out == listed.left_out == groups.left_out == SERVICES


@pytest.mark.parametrize("is_counting", [False, True])
@pytest.mark.parametrize("has_older", [False, True])
def test_the_stores_add_up_a_namespace(both: Both, is_counting: bool, has_older: bool) -> None:
    """A call counts once, although its ends report to two collectors and one may not add up."""
    first = q.CallSeriesQuery().focused(is_counting=is_counting)
    question, plain = first.question(NOW_MS, None), first.focused(**dict(q.QueryFocus()))

    def parts(query: Any) -> Any:
        return [
            both[0].part(plain if has_older else query, question),
            both[1].part(query, question),
        ]

    second: Any = follow_up(first, parts(first))
    partials = parts(second)
    [point] = merged(second, partials, [], NOW_MS).series[0].points
    assert (point.calls, point.errors) == (30 * SERVICES + 20, 20)
    assert len(partials[1].calls) < 50


def test_calls_from_before_the_sums_are_still_counted(tmp_path: Path) -> None:
    """The table of sums begins at the upgrade, and a range that reaches further reads the rest."""
    for count in (1, 2):
        with closing(Stores(tmp_path, NOW_MS + 120_000 * count)) as stores:
            stores.send("report", report("a", calls=[calls("b", [1], stores.now_ms)]))
            stores.maintain(60)
            for since, wanted in ("3h", count), ("15m", count), ("90s", 1):
                query = q.CallSeriesQuery(since=since, points=12).focused(is_counting=True)
                assert stores.ask(query).series[0].total.calls == wanted
            with stores.writer.counts.database.writing() as connection:
                connection.execute(
                    "drop table calls_sums; drop table calls_minutes;"
                    " delete from marks where name like '%sums'"
                )


def test_ended_series_free_their_places_and_nobody_takes_all(tmp_path: Path) -> None:
    """Regression: replaced pods kept their places for a day, so new pods had no samples."""
    with closing(Stores(tmp_path, series=100)) as stores:

        def kept(service: str, count: int, **fields: str) -> int:
            some = [{"time_ms": stores.now_ms, "name": f"jvm.{n}"} for n in range(count)]
            stored = stores.send("report", report(service, samples=some, **fields))
            return count - stored.dropped.get("cardinality", 0)

        assert [kept(name, 100, namespace="staging") for name in "abcde"] == [50, 25, 13, 2, 0]
        assert kept("payments", 5) == 5
        assert "raise telemetry.series" in stores.writer.problem
        for _ in range(2):
            stores.maintain(limits.TELEMETRY_SAMPLES_IDLE_S)
            assert kept("payments", 5) == 5
        assert kept("a", 40, namespace="staging", instance="new") == 40
        assert not stores.writer.problem


def test_merged_routes_are_reported_to_an_alarm_on_routes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The route that a rule names may be among those that have no place."""
    monkeypatch.setattr(limits, "TELEMETRY_SERVICE_NAMES_MAX", 3)
    with closing(Stores(tmp_path)) as stores:
        served = [calls("", [2], AT_MS, route=f"/{n}", is_incoming=True) for n in range(5)]
        stores.send("report", report("shop", calls=served))
        _, hit = evaluated((stores,), "*", "metric: p99, above: 1s, on: route, only: /4")
        assert hit == ["too many routes to evaluate each by itself: shop"]
        assert evaluated((stores,), "*", "metric: p99, above: 1s") == (["shop"], [])


def test_a_collector_knows_how_much_history_fits(tmp_path: Path) -> None:
    """It tells from its first finished file, long before the budget deletes anything."""
    with closing(Stores(tmp_path)) as stores:
        for _ in range(2):
            stores.send("report", report("a", logs=[{"body": "line"}]))
            stores.maintain(7_200)
        records = stores.writer.records
        hours = [records.history.fitting_hours]
        size_bytes = sum(
            path.stat().st_size for path in tmp_path.glob(f"records/{NOW_MS // 1000}.*")
        )
        records.maintain(stores.now_ms // 1000, 72 * 3_600, 5 * size_bytes)
        assert [*hours, records.history.fitting_hours] == [None, 10]
    advice = short_history({"id": "a", "fitting_hours": 10, "records_hours": 72}, NOW_MS)
    assert advice is not None
    assert "about 10 hours of traces and logs, not 72" in advice.problem


def test_held_samples_equal_those_that_are_read_anew(tmp_path: Path) -> None:
    """Processes send at their own moments, one stops, and the evaluator skips an interval."""
    text = "kind: alarm\nservice: a\nrules: [{name: a, when: {metric: heap, above: 1GiB}}]"
    rule: Any = check_text(text).document.rules[0]
    rules, held = alarm_states.AlarmRules({("default", "a", "a"): rule}), dict[str, HeldSamples]()
    with closing(Stores(tmp_path)) as stores:
        for instance, ago_s in ("x", 195), ("y", 175), ("x", 135), ("x", 75):
            used = {"time_ms": NOW_MS - 1000 * ago_s, "name": "jvm.memory.used", "value": ago_s}
            stores.send("report", report("a", instance=instance, samples=[used]))

        async def ask(query: Any) -> Any:
            return stores.ask(query)

        def processes(at_ms: int, kept: Any, unused: Any = None) -> Any:
            found = asyncio.run(measure(ask, unused, unused, unused, rules, [at_ms], kept))
            senders = found.intervals[at_ms]["default"].processes
            return {key: (sender.readings, set(sender.fresh)) for key, sender in senders.items()}

        for at_ms in (NOW_MS - 1000 * index for index in range(200, 60, -10) if index != 140):
            assert processes(at_ms, held) == processes(at_ms, None) != {}


def test_the_latest_deployments_are_listed_whatever_their_names(tmp_path: Path) -> None:
    """Regression: only the first 20 services by name were searched for deployments."""
    with closing(Stores(tmp_path)) as stores:
        made = [
            calls(f"s{number:02}", [0.1], NOW_MS - 60_000 * ago, version=version)
            for number in range(30)
            for ago, version in ((400, "v1"), (40, "v1"), (30 - number, "v2"))
        ]
        stores.send("report", report("web", calls=made))
        stores.maintain(60)

        async def ask(query: Any) -> Any:
            return stores.ask(query)

        since_ms = NOW_MS - 6 * 3_600_000
        scope = ChangeScope(namespace="default", services=[], since_ms=since_ms, until_ms=NOW_MS)
        found = asyncio.run(from_calls(ask, scope, 2))
    assert ([change.service for change in found.changes], found.more) == (["s29", "s28"], True)


def test_only_the_searched_services_are_looked_up_in_earlier_calls(tmp_path: Path) -> None:
    """A service that returns with its old version is no deployment, and a new one is."""
    with closing(Stores(tmp_path)) as stores:
        shown = {f"s{n:02}": ((400, "v1"), (90, "v1"), (50 - n, "v2")) for n in range(30)}
        shown |= {"returned": ((400, "v1"), (5, "v1")), "new": ((10, "v1"),)}
        made = [
            calls(name, [0.1], NOW_MS - 60_000 * ago, version=version)
            for name, some in shown.items()
            for ago, version in some
        ]
        stores.send("report", report("web", calls=made))
        stores.maintain(60)
        asked = []

        async def ask(query: Any) -> Any:
            asked.append(query)
            return stores.ask(query)

        since_ms = NOW_MS - 6 * 3_600_000
        scope = ChangeScope(namespace="default", services=[], since_ms=since_ms, until_ms=NOW_MS)
        found = asyncio.run(from_calls(ask, scope))
    assert [change.service for change in found.changes] == [
        "new",
        *(f"s{n}" for n in range(29, 10, -1)),
    ]
    assert (found.more, len(asked[1].focus.services)) == (True, 23)
    # The first calls, the earlier calls, and one query for the steps of all searched services.
    assert [len(query.focus.services) for query in asked] == [0, 23, 20]


def test_a_sender_is_listed_for_any_series_in_the_range(tmp_path: Path) -> None:
    """Its newest series may have ended, and one whose series have all ended is left out."""
    with closing(Stores(tmp_path)) as stores:
        for service, name, ago_s in (
            *(("live", "jvm.a", 10), ("partly", "jvm.a", 800), ("gone", "jvm.a", 2_000)),
            *(("partly", "jvm.b", 2_000), ("gone", "jvm.b", 2_000), ("live", "jvm.a", 300)),
        ):
            sample = {"time_ms": NOW_MS - 1000 * ago_s, "name": name}
            stores.send("report", report(service, instance="a", machine="m", samples=[sample]))
        ranked = q.RuntimesQuery().focused(ranked_by=["core"], names=["jvm.cpu.time"])
        assert [runtime.service for runtime in stores.ask(ranked).runtimes] == ["live", "partly"]
        assert stores.ask(q.MachinesQuery()).machines[0].services == ["live", "partly"]
        latest = [
            reading
            for runtime in stores.ask(q.RuntimesQuery()).runtimes
            for reading in runtime.samples
        ]
        assert [NOW_MS - reading.time_ms for reading in latest] == [10_000, 800_000]
