"""From reports and spans, through the real stores and queries, to the intervals of the judge."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from support.telemetry import CLIENT, NOW_MS, SERVER, Stores, calls, report, span, spans_of

from ssgovern import Instance
from ssgovern.capabilities.rollouts.caller_counts import CallerCounts
from ssgovern.capabilities.rollouts.count_reader import CountReader
from ssgovern.capabilities.rollouts.deployments import reported
from ssgovern.capabilities.rollouts.judging.intervals import Interval
from ssgovern.capabilities.rollouts.judging.tally import Calls
from ssgovern.capabilities.rollouts.model import Rollout, RolloutPlan
from ssgovern.capabilities.rollouts.observer import Roster, TelemetryObserver
from ssgovern.capabilities.rollouts.record import RolloutRecord, state_of
from ssgovern.capabilities.telemetry.answers import MissingCollector
from ssgovern.capabilities.telemetry.queries import VersionsQuery
from ssgovern.collector.federation import parse_question
from ssgovern.errors import UnavailableError
from ssgovern.gateway.reporting.call_counts import routes_by_cluster
from ssgovern.gateway.reporting.statistics import growth, read_totals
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
    rollout = state_of(RolloutRecord(number=1, started_ms=0, since_ms=0, **given))
    roster, telemetry = Roster(), SimpleNamespace(ask=ask)
    roster.update(instances)
    observer = TelemetryObserver(telemetry, None, lambda: NOW_MS)  # type: ignore[arg-type]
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
        *(
            calls("mysql", [0.01] * 3, AT_MS, status_class=status_class)
            for status_class in (0, 2, 4, 5)
        ),
    ]
    logs = [pb.ReportedLog(time_us=1000 * AT_MS, severity=severity) for severity in (13, 17, 21)]
    stores.send("report", report("orders", instance="b#7", version="v2", calls=own, logs=logs))
    _, new, old, *_ = judged(stores)
    assert (new.total, old.total, old.signs) == (7, 50, {})
    of_callers = {"4xx": 7, "ejected": 1, "waiting": 4}
    assert new.signs == {**of_callers, "dependencies": 6, "error-logs": 2, "logs": 3}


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
    assert (new.total, new.failed, new.signs) == (5, 0, {"error-logs": 1, "logs": 1})


def test_a_cohort_has_the_signs_of_its_instances(stores: Stores) -> None:
    listed = [Instance(name, name, 80) for name in "ab"]
    stores.send("report", report("web", attempts=[made(5, "a", "", 4), made(6, "b", "")]))
    _, new, old, *_ = judged(
        stores, *listed, plan=RolloutPlan(config="x"), cohort=["a"], percent=50
    )
    assert (new.total, new.signs, old.total, old.signs) == (5, {"4xx": 5}, 6, {})


def on(route: str, count: int, version: str, status_class: int = 2, **fields: Any) -> Any:
    method, _, route = route.rpartition(" ")
    peer = "web" if fields.get("is_incoming") else "orders"
    named = {"route": route, "method": method, "version": version, "status_class": status_class}
    return calls(peer, [0.04] * count, AT_MS, **named, **fields)


def test_a_route_has_the_failures_of_every_view_and_its_calls_once(stores: Stores) -> None:
    """The callee names its parameters otherwise, and misses the call that timed out."""
    sent = [on("GET /items/{id}", 9, "v2"), on("GET /items/{id}", 1, "v2", 0)]
    sent += [on("GET /users/bob", 1, "v2"), on("GET /items/{id}", 4, "v2", 5, lane="test")]
    stores.send("report", report("web", calls=[*sent, on("POST /items/{id}", 3, "v1", 3)]))
    own = [on("GET /items/<int:item>", 10, "v2", is_incoming=True)]
    stores.send("report", report("orders", version="v2", calls=own))
    routes = judged(stores).routes
    name, new, old, is_guessed = routes["GET /items/{}"]
    assert (name, is_guessed) == ("GET /items/<int:item>", False)
    assert (new.total, new.failed, old.total) == (10, 1, 0)
    assert [*new.latencies.items()] == [(pytest.approx(40, rel=0.15), 10)]
    assert routes["POST /items/{}"].old.signs["3xx"] == 3  # type: ignore[index]
    assert routes["GET /users/bob"].is_guessed


def test_spans_count_304_as_a_success_and_a_message_as_a_job(stores: Stores) -> None:
    served = [
        span(SERVER, {"http.route": "/", "http.response.status_code": status}, at_ms=AT_MS)
        for status in (302, 304, 304)
    ]
    job = span(5, {"messaging.system": "kafka", "messaging.destination": "mail"}, at_ms=AT_MS)
    stores.send("traces", spans_of("orders", *served, job, resource={"service.version": "v2"}))
    _, new, _, routes, *_ = judged(stores)
    assert (new.total, new.count("3xx"), new.count("jobs")) == (4, 1, 1)
    assert {key: route_calls.new.count("3xx") for key, route_calls in routes.items()} == {
        "/": 1,
        "mail": 0,
    }


@pytest.mark.parametrize("entry", ["", ".vcluster.c"])
def test_envoys_304_is_no_redirect(entry: str) -> None:
    """With all traffic on one version, a gateway's direct route also names its entry."""
    text = "".join(
        f"vhost.orders.route.a_b{entry}.upstream_rq_{name}: {count}\n"
        for name, count in (("304", 6), ("3xx", 8), ("2xx", 1))
    )
    assert routes_by_cluster(growth({}, read_totals(text)))["a"]["a_b"].classes == {2: 7, 3: 2}


@pytest.mark.parametrize(
    "fields",
    [{"has_mixed_rule": True}, {"plan": RolloutPlan(config="x"), "cohort": ["b"], "percent": 50}],
)
def test_what_a_proxy_has_apportioned_is_not_judged(stores: Stores, fields: Any) -> None:
    """Rounding gives all rare 4xx to the same instance. Its failures are its own."""
    listed = [Instance(name, name, 80) for name in "ab"]
    attempts = [made(50, "a", "v1"), made(3, "b", "v2", 4), made(2, "b", "v2", 5)]
    stores.send("report", report("gateway", calls=[on("/x", 3, "v2", 4)], attempts=attempts))
    _, new, _, routes, *_ = judged(stores, *listed, **fields)
    assert (new.total, new.failed, new.signs, new.latencies, routes) == (5, 2, {}, {}, {})
    _, new, _, routes, *_ = judged(stores, *listed)
    assert (new.count("4xx"), list(routes)) == (3, ["/x"])


def test_thirty_rollouts_share_one_query_in_each_interval(stores: Stores) -> None:
    names, asked = [f"service-{n}" for n in range(30)], []
    now_ms = NOW_MS - NOW_MS % 10_000 - 27_000
    for n, name in enumerate(names):
        attempts = [calls(name, [0.04] * (n + 1), now_ms + 5_000, instance="a", version="v2")]
        stores.send("report", report("web", attempts=attempts))

    async def ask(_cluster: object, query: Any, _reach: object) -> Any:
        asked.append(query)
        await asyncio.sleep(0)
        return stores.ask(query)

    async def read_all() -> list[int]:
        range_ms = now_ms - 23_000, now_ms
        found = await asyncio.gather(*(reader.counts("default", name, *range_ms) for name in names))
        return [sum(series.total.calls for series in counted.series) for counted in found]

    async def three_intervals() -> None:
        nonlocal now_ms
        await read_all()
        asked.clear()
        for queries in (1, 2):
            now_ms += 10_000
            assert await read_all() == [*range(1, 31)]
            assert len(asked) == queries

    reader = CountReader(SimpleNamespace(ask=ask), None, lambda: now_ms)  # type: ignore[arg-type]
    asyncio.run(three_intervals())


def test_two_queries_give_the_baselines_of_200_callers(stores: Stores) -> None:
    """A callee and an ignored caller are left out."""
    asked, names = [], [f"caller-{n}" for n in range(201)]

    async def ask(query: Any) -> Any:
        asked.append(query)
        question = query.question(NOW_MS, None).model_dump_json().encode()
        return stores.ask(parse_question(question)[0])

    own = [on("GET /", n, "a", status, is_incoming=True) for n, status in ((27, 2), (3, 5))]
    for name in names:
        stores.send("report", report(name, calls=[*own, on("GET /", 1, "v1")]))
    stores.send("report", report("orders", calls=[calls("stock", [0.01] * 30, AT_MS)]))
    plan = RolloutPlan(to="v2", ignore_callers=names[:1])
    key = {"namespace": "default", "group": "default", "service": "orders"}
    rollout = Rollout(**key, number=1, plan=plan, started_ms=0, since_ms=0, state="judging")
    reader, before = (
        CallerCounts(SimpleNamespace(ask=ask)),
        [Interval(AT_MS, Calls(), Calls())],
    )
    watch, caution = asyncio.run(reader.watch(rollout, before))
    assert {
        k: (caller.usual, caller.version) for k, caller in watch.callers.items()
    } == dict.fromkeys(names[1:], (0.1, "a"))
    assert (len(asked), caution) == (2, "")


def test_a_version_that_only_spans_name_is_a_deployment(stores: Stores) -> None:
    """The SDK's counts of the same calls have no version, and a first version follows none."""
    stores.send("report", report("orders", calls=[on("GET /", 50, "", is_incoming=True)]))
    for service, version, at_ms in (
        ("orders", "v1", AT_MS - 60_000),
        ("orders", "v2", AT_MS),
        ("cart", "v1", AT_MS),
    ):
        served = span(SERVER, {"http.route": "/"}, at_ms=at_ms)
        stores.send("traces", spans_of(service, served, resource={"service.version": version}))
    [(key, new)] = reported.started("default", stores.ask(reported.versions_query("default")))
    assert (key.service, new.version, new.old_versions, new.started_ms) == (
        "orders",
        "v2",
        ["v1"],
        AT_MS,
    )


@pytest.mark.parametrize(
    ("refused_ms", "is_marked"), [(-1, False), (1, True), (19_999, True), (20_000, False)]
)
def test_a_refusal_marks_the_intervals_whose_counts_it_may_have_held(
    stores: Stores, refused_ms: int, is_marked: bool
) -> None:
    stores.writer.gaps.add(AT_MS + refused_ms)
    assert bool(judged(stores).gap_until_ms) == is_marked


def test_the_time_before_any_collector_started_is_a_gap(stores: Stores, tmp_path: Path) -> None:
    query = VersionsQuery(services="orders", by="instance", since="1m")
    with closing(Stores(tmp_path / "restarted")) as restarted:
        assert stores.ask(query, restarted).gaps == []
        restarted.started_ms = AT_MS
        assert stores.ask(query, restarted).gaps == [(0, AT_MS)]


def test_the_time_in_which_a_collector_was_missing_is_a_gap(stores: Stores) -> None:
    """It may have been cut off from its senders too, without knowing that."""
    now_ms, missing = NOW_MS - 40_000, [MissingCollector(id="b", reason="cut off")]

    async def ask(_cluster: object, query: Any, _reach: object) -> Any:
        return stores.ask(query).model_copy(update={"missing": missing})

    reader = CountReader(SimpleNamespace(ask=ask), None, lambda: now_ms)  # type: ignore[arg-type]
    with pytest.raises(UnavailableError, match="collector b"):
        asyncio.run(reader.counts("default", "orders", NOW_MS - 90_000, now_ms))
    missing.clear()
    for now_ms in (NOW_MS - 10_000, NOW_MS):
        counted = asyncio.run(reader.counts("default", "orders", NOW_MS - 90_000, now_ms))
        assert counted.gaps == [(NOW_MS - 50_000, NOW_MS - 10_000)]


@pytest.mark.parametrize(
    ("old", "new", "failed"), [("a", "a", (4, 1)), ("", "a", (0, 0)), ("a", "b", (0, 0))]
)
def test_marked_failures_count_only_if_both_versions_mark_alike(
    stores: Stores, old: str, new: str, failed: tuple[int, int]
) -> None:
    """Their caller knows only the status, which still counts. A dependency's mark is no sign."""
    stores.send("report", report("edge", attempts=[made(10, "a", "v1"), made(10, "b", "v2", 4)]))
    for instance, version, marking, status, bad in (("a", "v1", old, 2, 1), ("b", "v2", new, 4, 4)):
        fields = {"is_incoming": True, "version": version, "route": "/", "status_class": status}
        own = [
            calls("edge", [0.01] * (10 - bad), AT_MS, **fields),
            calls("edge", [0.01] * bad, AT_MS, is_marked=bool(marking), **fields),
            calls("stock", [0.01], AT_MS, is_marked=bool(marking)),
        ]
        body = report("orders", instance=instance, version=version, marking=marking, calls=own)
        stores.now_ms = AT_MS
        stores.send("report", body)
    stores.now_ms = NOW_MS
    interval = judged(stores)
    [route] = interval.routes.values()
    assert (interval.new.failed, interval.old.failed) == failed
    assert (route.new.failed, route.old.failed, route.new.total) == (*failed, 10)
    assert (interval.new.count("4xx"), interval.new.count("dependencies")) == (10, 0)
