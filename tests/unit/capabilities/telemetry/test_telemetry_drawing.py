"""The pure parts of the telemetry pages: layout, judging, charts, waterfall and measures."""

from __future__ import annotations

from itertools import combinations
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from ssgovern.capabilities.telemetry.answers import CallEdge, CallGraph, ServiceCalls, TraceSpan
from ssgovern.capabilities.telemetry.console import formats
from ssgovern.capabilities.telemetry.console.addresses import TimeWindow
from ssgovern.capabilities.telemetry.console.charts import ChartMark, ChartUnit, TimeAxis
from ssgovern.capabilities.telemetry.console.metric_pages import measures
from ssgovern.capabilities.telemetry.console.record_pages.records import trace_id_in
from ssgovern.capabilities.telemetry.console.record_pages.waterfall import waterfall
from ssgovern.capabilities.telemetry.console.topology_page import graph
from ssgovern.capabilities.telemetry.console.topology_page.layout import Pair
from ssgovern.capabilities.telemetry.console.topology_page.picture import layout_of, picture_of
from ssgovern.capabilities.telemetry.subscribed import subscribed_pairs
from ssgovern.sdk.telemetry.quantities import readings_of
from ssgovern.wire.pb import telemetry_pb2 as pb

NAMES = st.sampled_from("abcdefghijklmnopqrst")
PAIRS = st.lists(st.tuples(NAMES | st.just(""), NAMES), max_size=40, unique=True)
HOUR_US = 3_600 * 10**6


def edge(pair: Pair, calls: int = 100, p99_ms: float = 10, errors: int = 0) -> CallEdge:
    figures: dict[str, Any] = {"calls": calls, "p99_ms": p99_ms, "errors": errors, "rate": calls}
    return CallEdge.model_construct(caller=pair[0], callee=pair[1], **figures)


def span(id_: int, parent: int, start_us: int, us: int, **fields: Any) -> TraceSpan:
    fields = {"kind": "internal", "service": f"s{id_}", "instance": "", **fields}
    return TraceSpan.model_construct(
        span_id=str(id_), parent_id=str(parent or ""), start_us=start_us, duration_us=us, **fields
    )


@settings(max_examples=60)
@given(PAIRS, PAIRS)
def test_any_graph_is_drawn_without_overlaps(pairs: list[Pair], earlier: list[Pair]) -> None:
    """With cycles, loops and any earlier picture, nodes lie apart and inside the picture."""
    layout = layout_of(pairs, ["alone"], layout_of(earlier, [], None))
    width, height = layout.shape[:2]
    assert layout.nodes.keys() == {"alone", *(name for pair in pairs for name in pair)} - {""}
    for (x, y), (other_x, other_y) in combinations(layout.nodes.values(), 2):
        assert abs(x - other_x) > width or abs(y - other_y) > height
    for x, y in layout.nodes.values():
        assert 0 < x < layout.width - width
        assert height / 2 < y < layout.height - height / 2
    assert sorted(drawn_edge.pair for drawn_edge in picture_of(pairs, {}, layout).edges) == sorted(
        pairs
    )
    assert layout_of(pairs[::-1], [], None) == layout_of(pairs, [], None)


def test_callees_are_to_the_right_and_keep_their_order() -> None:
    """Calls lead from left to right, and a new edge does not reorder the other services."""
    pairs = [("web", "a"), ("web", "b"), ("web", "c"), ("a", "db"), ("b", "cache")]
    first = layout_of(pairs, [], None)
    assert all(first.nodes[caller][0] < first.nodes[callee][0] for caller, callee in pairs)
    second = layout_of([*pairs, ("c", "db"), ("web", "aa")], [], first)
    orders = [sorted("abc", key=lambda name: layout.nodes[name][1]) for layout in (first, second)]
    assert orders[0] == orders[1]


def test_shown_edges_stay_and_trouble_is_never_cut() -> None:
    """A slight change of rank changes no picture, and a rare failing edge is shown."""
    edges = {("web", f"s{n}"): edge(("web", f"s{n}"), 1000 - n) for n in range(30)}
    edges["cron", "rare"] = edge(("cron", "rare"), calls=1, errors=1)
    hops = dict.fromkeys(edges, 0)
    shown = graph.chosen(hops, edges, 10, ())
    assert set(shown) == {("cron", "rare"), *(("web", f"s{n}") for n in range(9))}
    edges["web", "s9"] = edge(("web", "s9"), 995)
    assert set(graph.chosen(hops, edges, 10, shown)) == set(shown)
    edges["web", "s8"] = edge(("web", "s8"), 5)
    assert ("web", "s8") not in graph.chosen(hops, edges, 10, shown)


def test_the_slowest_service_is_the_one_that_others_wait_for() -> None:
    """A service that only waits ranks after its callee, unless it rarely calls that callee."""
    p99s = {"web": 900, "orders": 850, "payments": 800, "search": 400}
    services = [
        ServiceCalls.model_construct(service=name, calls=1000, errors=0, p99_ms=ms)
        for name, ms in p99s.items()
    ]
    edges = [
        edge(("web", "orders"), 1000, 850),
        edge(("orders", "payments"), 1000, 800),
        edge(("search", "payments"), 1, 800),
    ]
    judged = graph.judged(CallGraph.model_construct(edges=edges, services=services))
    assert [
        (service.calls.service, service.condition) for service in graph.slowest(judged.values())
    ] == [
        ("payments", "slow"),
        ("search", "slow"),
        ("web", "waiting"),
        ("orders", "waiting"),
    ]


def test_subscriptions_are_joined_with_registrations_on_other_nodes() -> None:
    """A client belongs to the service of its name or of its instances; others draw no edge."""
    client = pb.ServiceClient
    one = [
        client(session_id=b"1", client_name="ssgovern-python", follows=["db", "example.org"]),
        client(session_id=b"2", client_name="web", follows=["orders", "web"]),
        client(session_id=b"3", client_name="a command", follows=["db"]),
    ]
    other = [client(session_id=b"1", registers=["orders"])]
    answers = [pb.ServiceClientsResponse(clients=clients) for clients in (one, other)]
    pairs = subscribed_pairs(answers, {"web", "orders", "db"})
    assert pairs == {("orders", "db"), ("web", "orders")}


def test_gaps_stay_gaps() -> None:
    """A line breaks where a step is missing, and ends at its last point."""
    axis = TimeAxis(TimeWindow(0, 100_000), joined_ms=10_000)
    points = [(0, 1.0), (10_000, 2.0), (40_000, 2.0), (60_000, 1.0), (70_000, 0.0)]
    [line] = axis.chart("rate", formats.RATES, {"": points}).lines
    assert (line.path, line.dots) == ("M0 50.0L10 0.0M60 50.0L70 100.0", "M40 0.0h0")


@settings(max_examples=100)
@given(
    st.lists(
        st.builds(
            span,
            st.integers(1, 6),
            st.integers(0, 7),
            st.integers(0, 100) | st.integers(0, 24 * HOUR_US),
            st.integers(0, 100),
            kind=st.sampled_from(["client", "server", "internal"]),
        ),
        max_size=10,
    )
)
def test_every_span_has_one_row(spans: list[TraceSpan]) -> None:
    """Missing parents, cycles, shared ids and any clocks lose no span."""
    rows = waterfall(spans)
    assert sorted(id(row.span) for row in rows) == sorted(map(id, spans))
    assert all(row.start_us >= 0 and 0 <= row.own_us <= row.span.duration_us for row in rows)


@pytest.mark.parametrize("error_us", [HOUR_US, -HOUR_US])
def test_a_wrong_clock_does_not_stretch_a_trace(error_us: int) -> None:
    """A server with a wrong clock is drawn inside its caller, and an orphan next to the rest."""
    start_us = 5 * HOUR_US
    spans = [
        span(1, 0, start_us, 100, kind="client"),
        span(2, 1, start_us + error_us, 80, kind="server", service="off"),
        span(3, 2, start_us + error_us + 5, 20, service="off"),
        span(4, 9, start_us + 2 * error_us, 30),
    ]
    rows = waterfall(sorted(spans, key=lambda trace_span: trace_span.start_us))
    assert [
        (row.depth, row.start_us, row.own_us, bool(row.moved_us), row.is_orphan) for row in rows
    ] == [
        (0, 0, 20, False, False),
        (1, 10, 60, True, False),
        (2, 15, 20, True, False),
        (0, 100, 30, True, True),
    ]


def test_a_deep_trace_needs_no_recursion() -> None:
    """A chain of the most spans that a trace may have is arranged."""
    assert waterfall([span(n + 1, n, n, 5_000 - 2 * n) for n in range(2_000)])[-1].depth == 1_999


@pytest.mark.parametrize(
    ("key", "samples", "expected"),
    [
        (
            "processor",
            [("system.cpu.utilization", "", 0.1), ("container.cpu.utilization", "", 1)],
            1,
        ),
        (
            "processor",
            [("system.cpu.time", "cpu.mode=idle", 3), ("system.cpu.time", "cpu.mode=user", 1)],
            0.25,
        ),
        (
            "disk_space",
            [
                ("system.filesystem.usage", "mode=rw,mountpoint=/,state=used,type=ext4", 3),
                ("system.filesystem.usage", "mode=rw,mountpoint=/,state=free,type=ext4", 1),
            ],
            0.75,
        ),
        (
            "heap",
            [
                ("jvm.memory.used", "jvm.memory.pool.name=Eden,jvm.memory.type=heap", 5),
                ("jvm.memory.used", "jvm.memory.pool.name=Code,jvm.memory.type=non_heap", 2),
            ],
            5,
        ),
        ("gc", [("jvm.gc.duration.sum", "jvm.gc.name=G1", 0.02)], 0.02),
        ("threads", [("go.goroutine.count", "", 40)], 40),
        ("lag", [("nodejs.eventloop.delay.max", "", 0.25)], 250),
        ("lag", [("jvm.thread.count", "", 9)], None),
    ],
)
def test_measures_read_the_names_of_other_runtimes(
    key: str, samples: list[tuple[str, str, float]], expected: float | None
) -> None:
    """Containers, host metrics, Java, Go and Node fill the same columns as the SDK."""
    [measure] = (
        measure for measure in (*measures.OF_MACHINES, *measures.OF_RUNTIMES) if measure.key == key
    )
    assert measure.value(readings_of(samples)) == expected


def test_a_number_never_stands_over_the_line_of_another_mark() -> None:
    """Close marks share one label, so a rollout's many marks do not displace the next change's."""
    marks = [ChartMark(time_ms, "rule", "") for time_ms in (10, 10, 11, 50, 99, 100)]
    chart = TimeAxis(TimeWindow(0, 100), 1, marks).chart("rate", ChartUnit(str, 1), {})
    assert [x for x, _ in chart.marks] == [10, 10, 11, 50, 99, 100]
    assert [label[:2] for label in chart.labels] == [(10, "1–3"), (50, "4"), (99, "5–6")]


def test_figures_are_brief_and_never_flatter() -> None:
    """One error in a million is not 100%, and no figure uses an exponent."""
    assert formats.errors(edge(("a", "b"), calls=10**6, errors=1)) == "0.1%"
    assert formats.errors(edge(("a", "b"), calls=10**6, errors=10**6 - 1)) == "99.9%"
    rates = [formats.rate(value) for value in (0.00001, 0.0123, 9.876, 999.7, 123_456)]
    assert rates == ["<0.001/s", "0.012/s", "9.88/s", "1k/s", "123k/s"]
    times = [formats.duration(value) for value in (0.0421, 9.96, 999.6, 61_000)]
    assert times == ["42 µs", "10 ms", "1 s", "1 min 1 s"]


def test_a_trace_id_may_be_pasted_in_any_form() -> None:
    """Letter case, spaces and a whole `traceparent` give the same id."""
    for text in (f" {'AB' * 16}\n", f"00-{'ab' * 16}-{'1' * 16}-01"):
        assert trace_id_in(text) == "ab" * 16
    assert trace_id_in("orders") == ""
