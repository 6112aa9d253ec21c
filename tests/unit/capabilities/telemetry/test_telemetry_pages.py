"""The telemetry pages over real stores, without processes or a browser."""

from __future__ import annotations

import asyncio
import gzip
import html
import random
import re
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any
from urllib.parse import quote

import httpx
import pytest
from support.otlp_metrics import counter, export, gauge, histogram, point
from support.telemetry import Stores, calls, now_ms, report
from support.telemetry_traffic import TRACE_ID, company, shop
from support.web import FarNodes, Site

from ssgovern import limits
from ssgovern.capabilities.telemetry import limits as telemetry_limits
from ssgovern.capabilities.telemetry.answers import MissingCollector
from ssgovern.capabilities.telemetry.console.metric_pages import machines
from ssgovern.capabilities.telemetry.console.topology_page import topology
from ssgovern.capabilities.telemetry.service import NO_COLLECTOR, TelemetryService
from ssgovern.collector.federation import parse_question
from ssgovern.collector.ingest.deliveries import TelemetryDelivery
from ssgovern.collector.merging import follow_up, merged
from ssgovern.errors import SsGovernError, UnavailableError
from ssgovern.model import NodeId, Reach, ServiceKey
from ssgovern.server.api.http.console.console import Console
from ssgovern.server.api.http.port.app import HttpApp
from ssgovern.server.service.access import Access, Principal

EVIL = "<img/src=x/onerror=alert(1)>\"'&{0}"
EVIL_TRACE, HUGE_TRACE = "ee" * 16, "cc" * 16
COUNTED = (
    "",
    "/services/default/orders",
    "/machines",
    "/samples?machine=host-1",
    "/samples?service=orders",
    "/collectors",
)
RECORDED = ("/traces", f"/traces/{TRACE_ID}", "/logs")


class StoredTelemetry(TelemetryService):
    """Answers from stores in this process."""

    stores: Stores
    absent: tuple[MissingCollector, ...] = ()
    fails: SsGovernError | None = None

    async def send(self, cluster_client: Any, question: bytes) -> bytes:
        if self.fails is not None:
            raise self.fails
        query, parsed = parse_question(question)
        if query.focus.chooses_views:
            query = follow_up(query, [self.stores.part(query, parsed)]) or query
        answer = merged(query, [self.stores.part(query, parsed)], self.absent, now_ms())
        return str(answer.model_dump_json()).encode()


class NodesWithoutClients(FarNodes):
    async def ask_all(self, type_: int, request: Any, answer: Any, **_: Any) -> dict[NodeId, Any]:
        return {NodeId(2): answer()}


class Visitor:
    """A console's gate for one caller, who has all rights unless some are given."""

    stylesheet = ""

    def __init__(self, stores: Stores, rights: dict[str, str] | None = None) -> None:
        self.access = Access(now_ms, required=rights is not None)
        self.listeners: list[Callable[[], None]] = []
        self.rights = rights
        site = Site()
        site.cluster_client = NodesWithoutClients(site.rig)
        site.telemetry = self.telemetry = StoredTelemetry(site.rig.registry)  # type: ignore[assignment]
        self.telemetry.stores, self.telemetry.access = stores, self.access
        self.telemetry.runtime = site.runtime
        self._front = HttpApp(site, ("site.example",), Console(site, now_ms, self))  # type: ignore[arg-type]

    def who(self, headers: object) -> Principal | None:
        if self.rights is None:
            return None
        somebody = Principal("somebody", "token:somebody")
        somebody.somewhere = {
            action: Reach([ServiceKey("default", "*", right)])
            for action, right in self.rights.items()
        }
        return somebody

    def csrf(self, headers: object) -> str:
        return ""

    def get(self, path: str, status: int = 200) -> str:
        async def getting() -> httpx.Response:
            transport = httpx.ASGITransport(app=self._front)
            async with httpx.AsyncClient(transport=transport, base_url="http://127.0.0.1") as http:
                return await http.get(path, headers={"accept": "text/html"})

        answer = asyncio.run(getting())
        assert answer.status_code == status, answer.text
        return answer.text

    def page(self, path: str = "") -> str:
        text = self.get(f"/telemetry{path}")
        assert "tm-fault" not in text, text
        return text


def odd_reports(at_ms: int) -> Iterator[bytes]:
    """Yield markup in every name, a trace and logs as large as can be, and old calls."""
    names = dict.fromkeys(("instance", "version", "machine"), EVIL)
    ids = {"trace_id": bytes.fromhex(EVIL_TRACE), "span_id": b"1" * 8, "attributes": {EVIL: EVIL}}
    texts = dict.fromkeys(("route", "lane"), EVIL)
    yield report(
        EVIL,
        namespace="evil",
        **names,
        calls=[calls(EVIL, [1], at_ms, is_incoming=True, version=EVIL, **texts)],
        spans=[{**ids, **texts, "name": EVIL, "peer": EVIL, "start_us": at_ms * 1000}],
        logs=[{**ids, "body": EVIL, "time_us": at_ms * 1000}],
        samples=[
            {"time_ms": at_ms, "name": name, "labels": {"mountpoint": EVIL}, "value": -1e99}
            for name in ("system.filesystem.utilization", "process.thread.count")
        ],
    )
    rng = random.Random(1)
    huge = {"trace_id": bytes.fromhex(HUGE_TRACE)}
    spans = [
        {
            **huge,
            "span_id": n.to_bytes(8),
            "name": rng.randbytes(200).hex(),
            "start_us": at_ms * 1000,
        }
        for n in range(1, 451)
    ]
    spans[0]["attributes"] = {"sql": rng.randbytes(500_000).hex()}
    logs = [
        {**huge, "time_us": at_ms * 1000 + n, "body": f"line-{n}- {rng.randbytes(4_000).hex()}"}
        for n in range(70)
    ]
    yield report("huge", namespace="huge", spans=spans, logs=logs)
    old_ms = at_ms - 600_000
    samples = [{"time_ms": old_ms, "name": "system.cpu.utilization", "value": 0.77}]
    yield report(
        "a", namespace="old", machine="m", calls=[calls("b", [1], old_ms)], samples=samples
    )


@pytest.fixture(scope="module")
def stores(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Stores]:
    at_ms = now_ms()
    with closing(Stores(tmp_path_factory.mktemp("pages"), at_ms)) as stores:
        for body in (*shop(at_ms, minutes=2), *odd_reports(at_ms - 30_000)):
            stores.send("report", body)
        yield stores


@pytest.fixture(autouse=True)
def _patient(monkeypatch: pytest.MonkeyPatch) -> None:
    """On a loaded machine a page would otherwise come without its data."""
    monkeypatch.setattr(telemetry_limits, "TELEMETRY_PAGE_WAIT_MS", 60_000)


def test_text_from_services_stays_text(stores: Stores) -> None:
    """Markup in any name, value or parameter is escaped on every page, in both languages."""
    visitor, evil = Visitor(stores), quote(EVIL, safe="")
    for path in (
        f"?lane={evil}&around={evil}",
        f"/services/evil/{evil}?by=route&route={evil}&caller={evil}",
        f"/traces?service={evil}",
        f"/traces/{EVIL_TRACE}?lang=zh",
        f"/logs?q={evil}",
        "/machines?lang=zh",
        f"/samples?machine={evil}",
        f"/samples?service={evil}",
    ):
        page = visitor.page(f"{path}&ns=evil&range=15m")
        assert "<img/src=x" not in page
        assert "&lt;img/src=x" in page.partition('id="tm-notice"')[2], path


def test_any_parameter_gives_a_page(stores: Stores) -> None:
    """Edited URLs are corrected or explained."""
    visitor = Visitor(stores)
    odd = "range=9y&until=1&first=99999999999999&top=x&depth=0&skip=5000&before=1&sort=x&by=x"
    for path in (*COUNTED, *RECORDED):
        visitor.page(f"{path}{'&' if '?' in path else '?'}{odd}")
    assert "write 250ms" in visitor.get("/telemetry/traces?min=fast")
    assert "hexadecimal" in visitor.get("/telemetry/traces/xyz")
    assert "not sampled" in visitor.get(f"/telemetry/traces/{'0f' * 16}")
    assert "POST /charge" in visitor.page("/traces?min=0,5+S&service=payments")


def test_rights_are_respected(stores: Stores) -> None:
    """Pages show only permitted services, and a cached view never outlives a right."""
    visitor = Visitor(stores, {"read": "catalog", "telemetry-read": "stock"})
    picture = visitor.page("?range=15m")
    assert "catalog" in picture
    assert "payments" not in picture
    assert "/charge" not in visitor.page("/services/default/payments")
    for path in ("/logs", f"/traces/{TRACE_ID}"):
        assert "could not lock" in visitor.page(path)
        assert "the bank" not in visitor.page(path)
    visitor.rights = {"read": "catalog"}
    for path in RECORDED:
        assert "telemetry-read" in visitor.get(f"/telemetry{path}", 403)
    visitor.rights = {}
    for path in COUNTED:
        visitor.get(f"/telemetry{path}", 403)


def test_every_page_names_what_is_missing(stores: Stores) -> None:
    """A silent collector is named, and without any the page says what to run."""
    partial, none = Visitor(stores), Visitor(stores)
    partial.telemetry.absent = (MissingCollector(id="rack-7", reason="timed out"),)
    none.telemetry.fails = UnavailableError(NO_COLLECTOR, collectors="none")
    for path in (*COUNTED, *RECORDED):
        assert "data of rack-7 is missing" in partial.page(path)
        assert ".[telemetry]" in none.page(path)


def test_an_outage_is_explained_in_the_pages_language(stores: Stores) -> None:
    """A collector writes its reason in English."""
    visitor, down_ms = Visitor(stores), [(now_ms() - 9_000, now_ms() - 2_000)]
    visitor.telemetry.absent = (MissingCollector(id="a", reason="it was down", down_ms=down_ms),)
    assert "it was down" in visitor.page()
    assert "中断了最多" in visitor.page("?lang=zh")


def test_old_data_is_not_shown_as_new(stores: Stores) -> None:
    """Calls and samples that stopped say so, and an empty namespace says what to do."""
    visitor = Visitor(stores)
    assert "No calls in the last minute" in visitor.page("?ns=old")
    assert "No calls since" in visitor.page("/services/old/b")
    machines = visitor.page("/machines?ns=old")
    assert "last seen" in machines
    assert "77%" not in machines
    assert "OTEL_SERVICE_NAME" in visitor.page("?ns=empty")


def test_the_first_calls_are_not_shown_as_old(stores: Stores) -> None:
    """Calls that are too new for the settled range appear at once, without a warning."""
    stores.now_ms = now_ms()
    stores.send("report", report("a", namespace="new", calls=[calls("b", [0.01], stores.now_ms)]))
    page = Visitor(stores).page("?ns=new")
    assert 'data-name="b"' in page
    assert "No calls in the last minute" not in page


def test_a_list_of_traces_shows_inner_failures(stores: Stores) -> None:
    """A trace whose root succeeded still names the service in which a call failed."""
    assert "a call failed in stock" in Visitor(stores).page("/traces")


def test_machines_and_runtimes_are_paged_apart(
    stores: Stores, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each table counts its own rows, and its pager leaves the other table's rows in sight."""
    monkeypatch.setattr(limits, "CONSOLE_PAGE", 2)
    page = Visitor(stores).page("/machines?skip=2")
    assert re.findall(r"\d.\d of \d(?=<)", page) == ["3\N{EN DASH}4 of 5"]
    assert "/telemetry/machines?ns=default&amp;skip=4#tm-runtimes" in page
    assert "host-1" in page.partition('id="tm-runtimes"')[0]


def test_one_jvm_has_charts_of_its_pools(tmp_path: Path) -> None:
    """Several JVMs share the charts of their totals. ZGC names the heap's limit twice."""
    pools = {"ZGC Young Generation": "heap", "ZGC Old Generation": "heap", "Metaspace": "non_heap"}
    samples = [
        {"time_ms": now_ms() - 20_000, "name": f"jvm.memory.{name}", "value": size}
        | {"labels": {"jvm.memory.pool.name": pool, "jvm.memory.type": area}}
        for name, size in (("used", 9e6), ("used_after_last_gc", 1e6), ("limit", 2**30))
        for pool, area in pools.items()
    ]
    with closing(Stores(tmp_path, now_ms())) as stores:
        for instance in "ab":
            stores.send("report", report("cart", instance=instance, samples=samples))
        both, one = (
            Visitor(stores).page(f"/samples?service=cart{query}") for query in ("", "&instance=a")
        )
    assert [text in both for text in ("Heap after collection", "Heap by pool")] == [True, False]
    assert "choose an instance" in both
    assert [one.count(f'title="{pool}"') for pool in pools] == [2, 2, 1]
    assert re.search(r"of 1(\.0+)?\sGi?B", one)


def test_a_new_service_has_its_true_rate(stores: Stores) -> None:
    """By default, the time before a service's first call does not lower its rate."""
    visitor = Visitor(stores)
    rates = [
        float(re.findall(r'class="value ">([\d.]+)/s', visitor.page(path))[0])
        for path in ("/services/default/orders", "/services/default/orders?range=15m")
    ]
    assert rates[0] > 6 > 3 > rates[1]


def test_paging_shows_every_line_once(stores: Stores) -> None:
    """Lines of one millisecond are neither lost nor repeated between pages."""
    visitor, seen = Visitor(stores), list[int]()
    path = "/telemetry/logs?ns=huge"
    while path:
        page = visitor.get(path)
        seen += map(int, re.findall(r"line-(\d+)-", page))
        older = re.search(r'id="tm-older" href="([^"]+)"', page)
        path = html.unescape(older[1]) if older else ""
    assert seen == list(range(69, -1, -1))


def test_pages_stay_small(stores: Stores, monkeypatch: pytest.MonkeyPatch) -> None:
    """With its scripts and styles, no page exceeds 300 KB compressed."""
    monkeypatch.setattr(topology, "_LAID_OUT_HERE_MAX", 2_000)
    stores.writer.write(
        [TelemetryDelivery("report", report) for report in company(now_ms())], now_ms()
    )
    visitor = Visitor(stores)
    whole = visitor.page("?ns=big&top=1000&range=15m")
    assert whole.count('class="tm-node') == 300
    files = "".join(map(visitor.get, set(re.findall(r'"(/static/[^"#]+)', whole))))
    others = f"/traces/{HUGE_TRACE}?ns=huge", "/logs?ns=huge", "/services/big/cart-gate-0"
    for page in (whole, *map(visitor.page, others)):
        assert len(gzip.compress((page + files).encode(), 6)) <= 300_000
    assert "401–450 of 450" in visitor.page(f"/traces/{HUGE_TRACE}?ns=huge&first=400")


def test_the_tab_metrics_draws_each_metric_and_names_what_was_dropped(tmp_path: Path) -> None:
    """Charts can be split and searched, names stay text, and rights hide the service."""
    with closing(Stores(tmp_path / "own", now_ms())) as own:
        times = own.now_ms - 70_000, own.now_ms - 10_000
        users = (point(*times, {EVIL: f"{EVIL}{n}"}, as_int=1) for n in range(2_001))
        took = point(*times, count=2, sum=0.3, explicit_bounds=[1], bucket_counts=[2, 0])
        depth = gauge("queue.depth", point(*times, as_int=4))
        own.send("metrics", export(counter(EVIL, *users), histogram("took", took), depth))
        visitor, path = Visitor(own), "/metrics?service=shop"
        page = visitor.page(path)
        assert page.count('class="panel tm-chart"') == 3
        assert all(text in page for text in ("2k/min", "150 ms", "remove attributes such as user"))
        split = visitor.page(f"{path}&lang=zh&by={quote(f'attribute.{EVIL}')}")
        assert "最大的 6 个" in split
        assert "<img/" not in page + split
        assert visitor.page(f"{path}&q=QUEUE").count('class="panel tm-chart"') == 1
        assert "No metrics in this time" in Visitor(own, {"read": "web"}).page(path)


@pytest.mark.parametrize(("refused", "is_named"), [(5, False), (64, True)])
def test_the_overview_names_a_service_whose_calls_are_refused(
    tmp_path: Path, refused: int, is_named: bool
) -> None:
    """Regression: all was well while a limit with a wrong unit refused most calls."""
    with closing(Stores(tmp_path, now_ms())) as own:
        at_ms = own.now_ms - 25_000
        served = calls("", [0.01] * 100, at_ms, is_incoming=True)
        counted = {"time_ms": at_ms, "source": "sdk", "passed": 100 - refused, "refused": refused}
        own.send("report", report("pay", calls=[served], rules=[{**counted, "rule": "pay.limit"}]))
        assert ("Rules refuse many calls to: pay" in Visitor(own).get("/")) == is_named


@pytest.mark.parametrize(
    ("served", "status_class", "is_marked"), [(95, 2, False), (63, 2, True), (63, 0, False)]
)
def test_a_service_that_reports_only_some_calls_is_marked(
    tmp_path: Path, served: int, status_class: int, is_marked: bool
) -> None:
    """Regression: with an agent on only some instances, unknown callers vanished in silence."""
    with closing(Stores(tmp_path, now_ms())) as own:
        at_ms = own.now_ms - 25_000
        sent = [
            calls("pay", [0.01] * 50, at_ms, status_class=of_class)
            for of_class in (2, status_class)
        ]
        own.send("report", report("web", calls=sent))
        own.send(
            "report", report("pay", calls=[calls("", [0.01] * served, at_ms, is_incoming=True)])
        )
        assert ("partly measured" in Visitor(own).page()) == is_marked


def test_pages_show_the_worst_among_more_than_they_list(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: pages kept the busiest edges and the first processes, and missed the trouble."""
    monkeypatch.setattr(topology, "_EDGES_MAX", 5)
    monkeypatch.setattr(machines, "_SENDERS_MAX", 5)
    with closing(Stores(tmp_path, now_ms())) as stores:
        at_ms = stores.now_ms - 25_000
        for number in range(20):
            used = {"time_ms": at_ms, "name": "process.cpu.utilization", "value": number / 20}
            threads = {"time_ms": at_ms, "name": "process.thread.count", "value": 700 + number}
            made = calls(f"db{number}", [0.01] * (40 - number), at_ms, status_class=2)
            made.status_class = 5 if number == 19 else 2
            fields = {"instance": f"pod{number:02}", "machine": "box", "samples": [used, threads]}
            stores.send("report", report(f"s{number:02}", calls=[made], **fields))
        visitor = Visitor(stores)
        graph, tables = visitor.page("?range=15m"), visitor.page("/machines")
    assert all(f"db{number}" in graph for number in range(20))
    assert re.findall(r">(pod\d+)<", tables)[:1] in (["pod19"], ["pod18"])
    assert ">719<" in tables
    assert "15 processes with less load" in tables
