"""The telemetry pages in a real browser, over a real node and its collector."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

import httpx
import pytest
from playwright.sync_api import Browser, Page, expect
from support.ports import free_port
from support.processes import NodeProcess
from support.telemetry import calls, now_ms, post_report, report
from support.telemetry_traffic import TRACE_ID, company, shop
from support.waiting import wait_until

import ssgovern.blocking
from ssgovern import Instance

CONTRAST = Path(__file__).with_name("contrast.js").read_text("utf-8")
RULE = "kind: call\nservice: orders\nrules:\n- {name: patience, timeout: 2s}\n"
PLACES = "nodes => nodes.map((each) => each.dataset.name + each.getAttribute('transform'))"
REDRAW = """() => {
    const old = document.getElementById("tm-chart-latency"), fresh = old.cloneNode(true);
    fresh.querySelector(".tm-reading").remove();
    old.replaceWith(fresh);
}"""
"""Replaces a chart as a live update does."""


class Observed:
    """A node with its collector, and a client that is `orders` and subscribes to `mail`."""

    def __init__(self, root: Path) -> None:
        self.http_port, self.collector_port = free_port(), free_port()
        self.node = NodeProcess(
            root / "node",
            *("--http-port", str(self.http_port), "--telemetry-start", "auto"),
            *("--telemetry-http-port", str(self.collector_port), "--telemetry-grpc-port", "0"),
            *("--telemetry-free-bytes", "0"),
        )
        self.registry = ssgovern.blocking.connect(self.node.address, timeout=60.0)
        self.canary = ssgovern.blocking.connect(self.node.address, namespace="canary", timeout=60.0)
        self.http = httpx.Client(timeout=60.0)

    def start(self) -> None:
        self.node.start()
        self.registry.open()
        self.canary.open()
        names = ("orders", "mail")
        self.registry.register_all([(n, Instance(id=n, host="127.0.0.2", port=80)) for n in names])
        self.registry.subscribe("mail").open()
        self.registry.configuration.publish("@orders/ssg-rules.call.yaml", RULE)
        wait_until(lambda: self._post(report("nobody")) == 200)
        self.send(shop(now_ms(), minutes=4))

    def send(self, reports: Iterable[bytes]) -> None:
        # Side by side, so that the collector commits many at once.
        with ThreadPoolExecutor(32) as pool:
            assert set(pool.map(self._post, reports)) == {200}

    def _post(self, body: bytes) -> int:
        return post_report(self.http, f"http://127.0.0.1:{self.collector_port}", body)

    def stop(self) -> None:
        self.http.close()
        self.registry.close()
        self.canary.close()
        self.node.kill()


@pytest.fixture(scope="module")
def observed(browser: Browser, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Observed]:
    one = Observed(tmp_path_factory.mktemp("observed"))
    try:
        one.start()
        yield one
    finally:
        one.stop()


@pytest.fixture
def page(browser: Browser, observed: Observed) -> Iterator[Page]:
    """A page in which any error, such as a violation of the content policy, fails the test."""
    complaints: list[str] = []
    with browser.new_context(
        base_url=f"http://127.0.0.1:{observed.http_port}",
        locale="en-US",
        viewport={"width": 1366, "height": 820},
    ) as context:
        context.set_default_timeout(90_000)
        page = context.new_page()
        page.on("pageerror", lambda error: complaints.append(str(error)))
        page.on(
            "console",
            lambda message: complaints.append(message.text) if message.type == "error" else None,
        )
        yield page
    assert complaints == []


def is_legible(page: Page) -> None:
    """Check the contrast of all text in both themes, and that a phone needs no sideways scroll."""
    for theme in ("dark", "light"):
        page.evaluate("theme => { document.documentElement.dataset.theme = theme; }", theme)
        assert page.evaluate(CONTRAST, [4.5, 3]) == {}
    page.set_viewport_size({"width": 390, "height": 820})
    assert page.evaluate("document.documentElement.scrollWidth") <= 390
    page.set_viewport_size({"width": 1366, "height": 820})


def test_the_slow_service_is_two_clicks_away(page: Page, shot: Callable[[Page, str], None]) -> None:
    """From the overview, the topology marks the slow service, which leads to its trace and logs."""
    page.goto("/")
    page.get_by_role("link", name="Calls and load", exact=True).click()
    expect(page.locator(".tm-node.slow")).to_have_attribute("data-name", "payments")
    expect(page.locator(".tm-node.failing")).to_have_attribute("data-name", "stock")
    expect(page.locator(".tm-edge.dotted")).to_have_attribute("data-to", "mail")
    expect(page.locator(".tm-node[data-name=mail]")).to_contain_text("no calls counted")
    shot(page, "topology")
    is_legible(page)
    page.locator("#tm-slowest a").first.click()
    expect(page.locator("h1")).to_have_text("payments")
    timeout = page.get_by_role("link", name="Set a time-out")
    expect(timeout).to_have_attribute("href", "/rules/default/default/payments/edit?kind=call")
    page.get_by_role("link", name="Slow traces").first.click()
    page.get_by_role("link", name="POST /charge").click()
    expect(page.locator("a.tm-span")).to_have_count(7)
    expect(page.locator("#tm-most-time")).to_contain_text("payments")
    expect(page.locator("#tm-logs")).to_contain_text("the bank answered")
    page.locator("a.tm-span", has_text="POST /orders").click()
    expect(page.locator("#tm-span")).to_contain_text("orders-1")
    is_legible(page)
    page.locator("#tm-span").get_by_role("link", name="host-2").click()
    expect(page.locator("#tm-chart-processor")).to_contain_text("of 2 cores")


def test_the_first_page_names_trouble_and_undoes_a_change(
    page: Page, observed: Observed, accessible: Callable[[Page], None]
) -> None:
    """Without any alarm rule, it names the failing and the slow service; Undo restores an item."""
    items = observed.registry.configuration
    for content in ("pool: 9", "pool: 0"):
        items.publish("@stock/db.yaml", content)
    observed.send(shop(now_ms(), minutes=1, namespace="unregistered"))
    page.goto("/")
    expect(page.locator("#health.bad")).to_contain_text(re.compile("Failing: .*stock.*Slow: .*pay"))
    expect(page.locator("#health").get_by_role("link", name="Failing:")).to_be_visible()
    expect(page.locator("#tm-troubles")).to_contain_text("unregistered")
    for chart, figure in (("rate", r"[1-9][\d.]*/s"), ("errors", r"0\.[1-9]%")):
        expect(page.locator(f"#tm-chart-{chart} h2")).to_contain_text(re.compile(figure))
        expect(page.locator(f"#tm-chart-{chart}")).to_be_in_viewport(ratio=1)
    assert page.locator("#tm-chart-rate .tick:visible").count() >= 6
    assert page.locator("#tm-firing").evaluate("card => card.offsetHeight") < 40
    accessible(page)
    is_legible(page)
    page.locator(".change", has_text="db.yaml #2").get_by_role("button", name="Undo").click()
    page.locator("#ask").get_by_role("button", name="Undo").click()
    expect(page.locator("#tm-recent")).to_contain_text("db.yaml #3 restores #1")
    assert items.get("@stock/db.yaml").text == "pool: 9"
    page.goto("/audit")
    expect(page.locator("#audit del").first).to_contain_text("pool: 0")
    page.get_by_label("Up to").fill("2024-05-06T03:00")
    page.locator(".filters").get_by_role("button", name="Search").click()
    expect(page.locator("#audit tr")).to_have_count(0)


def test_a_failing_service_needs_attention_and_its_route_gets_limits(
    page: Page, observed: Observed
) -> None:
    """Services agrees with the Overview, and a route's row leads to forms that name the route."""
    stock = Instance(id="stock", host="127.0.0.2", port=80)
    with ssgovern.blocking.connect(observed.node.address, namespace="act", timeout=60.0) as act:
        act.register_all([("stock", stock), ("quiet", stock)])
        observed.send(shop(now_ms(), minutes=1, namespace="act"))
        page.goto("/services?ns=act&attention=1")
        expect(page.locator("#services tr")).to_have_text([re.compile("stock.*[Ff]ailing.*1 / 1")])
    # The second limit goes into a document that already has a path template.
    for kind, field, name in (
        ("Limit", "rate", "a"),
        ("Limit", "rate", "b"),
        ("Breaker", "ratio", "c"),
    ):
        page.goto("/telemetry/services/act/stock")
        row = page.locator("#tm-routes tbody tr").first
        route = row.locator(".name").inner_text()
        row.get_by_role("link", name=kind, exact=True).click()
        page.get_by_text("Details").click()
        page.fill("#rule-editor [name=name]", name)
        page.fill(f"[name={field}]", "lots")
        expect(page.locator(f"[name={field}]")).to_have_attribute("aria-invalid", "true")
        expect(page.locator("#review")).not_to_contain_text("line ")
        page.fill(f"[name={field}]", "60")
        expect(page.locator("#reviewed .sentence")).to_be_visible()
        page.click("#publish")
        expect(page.locator("#rules-table")).to_contain_text(route.partition(" ")[2])
    expect(page.locator("#rules-table")).not_to_contain_text("ignore marked failures")
    page.goto("/rules/act/default/stock/edit?kind=limit&rule=2")
    expect(page.locator("[name=path]")).to_have_value(route.partition(" ")[2])


def test_the_search_box_finds_each_kind(page: Page, accessible: Callable[[Page], None]) -> None:
    """Enter opens the best hit, even if it is pressed before the results have come."""
    page.goto("/telemetry/logs")
    for text, path in (
        ("ORDERS", "/services/default/default/orders"),
        ("patience", "/rules/default/default/orders"),
        (TRACE_ID, f"/telemetry/traces/{TRACE_ID}?ns=default"),
        ("令牌", "/access"),
    ):
        page.keyboard.press("Control+k")
        page.keyboard.insert_text(text)
        page.keyboard.press("Enter")
        page.wait_for_url(f"http://{httpx.URL(page.url).netloc.decode()}{path}")
    page.set_viewport_size({"width": 390, "height": 820})
    page.locator("#finder-open").click()
    page.keyboard.insert_text("orders")
    expect(page.locator("#finder-hits")).to_contain_text("orders.call")
    page.keyboard.press("ArrowDown")
    expect(page.locator("#finder-hits a").nth(1)).to_have_attribute("aria-selected", "true")
    accessible(page)


def test_a_phone_shows_a_row_with_its_headings(page: Page) -> None:
    """The menu opens on request, and Back skips the searches that were typed on the way."""
    page.set_viewport_size({"width": 390, "height": 820})
    page.goto("/services/default/default/orders")
    expect(page.locator("#instances td[data-label=State]")).to_contain_text("in traffic")
    page.get_by_role("button", name="Menu").click()
    page.get_by_role("group", name="Applications").get_by_role("link", name="Services").click()
    page.wait_for_selector(".live.live")
    for text in ("m", "mail"):
        page.fill("#q", text)
        page.wait_for_url(re.compile(f"q={text}&"))
    page.go_back()
    expect(page.locator("h1")).to_have_text("orders")


def test_charts_mark_deployments_and_rule_changes(page: Page) -> None:
    """The registry's page links to charts with marks, splits, and readings that outlast updates."""
    page.goto("/services/default/default/orders")
    page.get_by_role("link", name="Calls", exact=True).click()
    deployment = page.locator(".tm-mark.deployment", has_text="v2")
    expect(deployment).to_have_count(1)
    expect(deployment).to_be_hidden()
    page.get_by_text("Changes marked on the charts").click()
    expect(deployment).to_be_visible()
    expect(page.locator(".tm-mark.rule")).to_contain_text("orders.call #1")
    expect(page.locator("#tm-chart-latency .mark.rule")).to_have_count(1)
    expect(page.locator("#tm-callees")).to_contain_text("payments")
    is_legible(page)
    plot = page.locator("#tm-plot-latency")
    for choose in (plot.hover, lambda: plot.press("ArrowLeft")):
        choose()
        page.evaluate(REDRAW)
        expect(page.locator(".tm-reading")).to_contain_text(re.compile(r"p99 [\d.]+ m?s"))
    page.get_by_role("link", name="Version", exact=True).click()
    expect(page.locator("#tm-chart-rate .tm-key span")).to_have_text(["v1", "v2"])


def test_tabs_of_a_service_keep_a_picked_time(page: Page) -> None:
    """A time that is picked on one tab is the time of every other tab, under the same header."""
    page.goto("/telemetry/services/default/orders")
    page.get_by_text("Pick a time").click()
    page.get_by_label("From").fill("2024-05-06T03:00")
    page.get_by_label("To", exact=True).fill("2024-05-06T03:07")
    page.get_by_role("button", name="Show").click()
    for tab in ("Instances", "Rules", "Logs", "Configuration", "Calls", "Traces"):
        page.locator(".tabs").get_by_role("link", name=tab).click()
        expect(page.locator(".tabs [aria-current]")).to_have_text(tab)
        expect(page.locator("h1")).to_have_text("orders")
    expect(page.locator("#tm-window")).to_contain_text("03:00:00 – 2024-05-06 03:07:00")


def test_a_failing_route_leads_to_its_failed_traces(page: Page) -> None:
    """The route's row offers them beside its slow traces."""
    page.goto("/telemetry/services/default/stock")
    row = page.locator("#tm-routes tbody tr").first
    route = row.locator(".name").inner_text()
    row.get_by_role("link", name="Failed traces").click()
    page.wait_for_url(re.compile("failed=1"))
    assert httpx.URL(page.url).params["route"] == route
    expect(page.get_by_role("link", name=route).first).to_be_visible()


def test_a_chart_is_dragged_and_a_spike_leads_to_traces(page: Page) -> None:
    """A drag shows that part of the range; a click on the errors opens that moment's failures."""
    page.goto("/telemetry/services/default/stock")
    plot = page.locator("#tm-plot-latency")
    since, until = (int(plot.get_attribute(f"data-{bound}") or "") for bound in ("since", "until"))
    box = plot.bounding_box()
    assert box is not None
    page.mouse.move(box["x"] + box["width"] / 2, box["y"] + 20)
    page.mouse.down()
    page.mouse.move(box["x"] + box["width"] / 4, box["y"] + 20)
    page.mouse.up()
    page.wait_for_url(re.compile("until="))
    chosen = httpx.URL(page.url).params
    assert int(chosen["until"]) == pytest.approx((since + until) / 2, abs=10_000)
    assert int(chosen["range"][:-1]) == pytest.approx((until - since) / 4_000, abs=5)
    page.locator("#tm-plot-errors").click()
    expect(page.locator(".tabs [aria-current]")).to_have_text("Traces")
    expect(page.get_by_label("Only failed")).to_be_checked()
    assert since < int(httpx.URL(page.url).params["until"]) < until


def test_a_tap_shows_a_reading_that_leads_to_traces(browser: Browser, observed: Observed) -> None:
    """A finger cannot hover, so a tap shows the values, with a button for that moment's traces."""
    with browser.new_context(has_touch=True, viewport={"width": 390, "height": 820}) as context:
        page = context.new_page()
        page.goto(f"http://127.0.0.1:{observed.http_port}/telemetry/services/default/stock")
        page.locator("#tm-plot-errors").tap(position={"x": 60, "y": 60})
        expect(page.locator(".tm-reading")).to_contain_text("%")
        page.locator(".tm-reading button").tap()
        page.wait_for_url(re.compile("/telemetry/traces.*failed=1.*until="))


def test_a_resource_leads_to_its_limit_and_back(
    page: Page, observed: Observed, shot: Callable[[Page, str], None]
) -> None:
    """Its row opens a filled form, and the published limit then shows the resource's calls."""
    counted = {"time_ms": now_ms() - 20_000, "source": "sentinel", "resource_type": "web"}
    rules = [counted | {"resource": name, "passed": 30, "refused": 4} for name in ("/a", "/<i>")]
    observed.send([report("mail", rules=rules)])
    page.goto("/telemetry/rules")
    page.get_by_role("link", name="mail").click()
    expect(page.locator("#tm-resources a", has_text="/<i>")).to_be_visible()
    row = page.locator("#tm-resources tr", has_text="/a")
    expect(row).to_contain_text("no data source")
    shot(page, "resources")
    is_legible(page)
    row.get_by_role("link", name="New limit").click()
    expect(page.locator("#reviewed .sentence")).to_be_visible()
    page.locator("#publish").click()
    expect(page.locator("#rules-table .figures")).to_contain_text("30 passed 4 refused")


def test_a_database_has_only_the_tabs_that_suit_it(page: Page) -> None:
    """It has no instances, rules or rollouts, unlike a registered service that is named `redis`."""
    page.goto("/telemetry/services/default/postgresql%40db%3A5432")
    expect(page.locator(".tabs a")).to_have_text(["Calls", "Traces"])
    page.goto("/telemetry/services/default/redis")
    expect(page.locator("#tab-instances")).to_be_visible()


def test_figures_stand_beside_instances_and_sliders(page: Page, observed: Observed) -> None:
    """A bad instance is red beside its buttons, and a version's figures leave its slider alone."""
    for version, status in (("v1", 2), ("v2", 5)):
        observed.canary.register("cart", instance_id=f"cart-{version}", port=80, version=version)
        fields = {"is_incoming": True, "version": version, "status_class": status}
        counted = calls("", [0.01] * 50, now_ms() - 30_000, **fields)
        observed.send(
            [report("cart", namespace="canary", instance=f"cart-{version}", calls=[counted])]
        )
    page.goto("/services/canary/default/cart?range=15m")
    expect(page.locator("tr", has_text="cart-v2").locator(".bad")).to_have_text("■ Errors 100%")
    expect(page.locator("tr", has_text="cart-v1")).to_contain_text("Errors 0%")
    is_legible(page)
    page.locator("#tab-rules").click()
    slider = page.get_by_role("slider", name="v2")
    slider.fill("7")
    slider.blur()
    observed.send(
        [
            report(
                "cart", namespace="canary", calls=[calls("", [3] * 50, now_ms() - 30_000, **fields)]
            )
        ]
    )
    expect(page.locator(".side", has_text="v2").locator(".warn")).to_contain_text("p99")
    expect(slider).to_have_value("7")
    is_legible(page)
    page.locator(".side", has_text="v2").get_by_role("link").click()
    expect(page.locator("#tm-by-version tbody tr")).to_contain_text(["0%", "100%"])


def test_a_service_has_its_own_bounds(page: Page, observed: Observed) -> None:
    """A service that may take long is not slow, and a wrong line of the item is named."""
    observed.send(shop(now_ms(), minutes=1, namespace="batch"))
    lines = "payments.slow = 5s\n*.slow = 1s\nstock.failing = 50%\nweb.slow = soon\n"
    with ssgovern.blocking.connect(observed.node.address, namespace="batch") as registry:
        registry.configuration.publish("@ssg-all/ssg-health.properties", lines)
    page.goto("/telemetry?ns=batch&range=15m")
    expect(page.locator(".tm-node.ok")).to_have_count(5)
    expect(page.locator(".tm-edge.slow, .tm-edge.failing, .tm-bad:not(span)")).to_have_count(0)
    expect(page.locator("#tm-notice")).to_contain_text("'web.slow'")
    page.goto("/telemetry?range=15m")
    page.get_by_role("link", name="Change the thresholds").click()
    expect(page.get_by_placeholder("reports.slow = 30s")).to_be_visible()


def test_layers_and_live_updates_keep_the_picture(page: Page, observed: Observed) -> None:
    """A lane dims the other edges, and new figures arrive without moving a node."""
    page.goto("/telemetry?range=15m")
    expect(page.locator(".tm-node")).to_have_count(6)
    places = page.locator(".tm-node").evaluate_all(PLACES)
    page.get_by_role("link", name="gray").click()
    expect(page.locator(".tm-edge:not(.faded)")).to_have_attribute("data-to", "orders")
    page.go_back()
    failures = calls("web", [0.01] * 2_000, now_ms() - 30_000, is_incoming=True, status_class=5)
    observed.send([report("catalog", calls=[failures])])
    expect(page.locator(".tm-node.failing")).to_have_count(2)
    assert page.locator(".tm-node").evaluate_all(PLACES) == places


def test_one_of_300_services_is_found(page: Page, observed: Observed) -> None:
    """A large system shows its trouble at once, all of itself on request, and one by search."""
    observed.send(company(now_ms()))
    page.goto("/telemetry?ns=big&range=15m")
    expect(page.locator(".tm-node.slow")).to_be_in_viewport()
    assert page.locator(".tm-node").count() < 60
    page.get_by_role("link", name="1000", exact=True).click()
    expect(page.locator(".tm-node")).to_have_count(300)
    page.locator("#q").fill("STORE-29")
    page.locator("#tm-matches a").click()
    chosen = page.locator(".roomy .tm-node.chosen")
    expect(chosen).to_have_attribute("data-name", "shipping-store-29")
    chosen.hover()
    expect(page.locator(".tm-edge.lit")).to_have_count(page.locator(".tm-edge").count())
    expect(page.locator("#tm-services tbody tr")).to_have_count(page.locator(".tm-node").count())


def test_the_links_of_a_log_line_keep_the_filters(page: Page) -> None:
    """The way back from the lines around it adds no filter, and a further one drops none."""
    page.goto("/telemetry/logs?q=lock&level=warning")
    page.locator(".tm-line summary").first.click()
    page.locator(".tm-line a[href*='around=']").first.click()
    page.get_by_role("link", name="Back to the search").click()
    expect(page).to_have_url(re.compile(r"/logs\?level=warning&ns=default&q=lock$"))
    page.locator(".tm-line summary").first.click()
    around = page.locator(".tm-line a[href*='around=']").first.get_attribute("href") or ""
    [instance] = parse_qs(urlsplit(around).query)["line_instance"]
    page.goto(f"{page.url}&instance={instance}")
    narrower = page.locator(".tm-line a[href*='q=lock+']").first
    expect(narrower).to_have_attribute("href", re.compile(f"[?&]instance={instance}"))


def test_logs_machines_and_collectors(page: Page, observed: Observed) -> None:
    """Each list shows its data and leads to the details."""
    page.goto("/telemetry/logs")
    page.get_by_role("searchbox").fill("LOCK THE")
    page.keyboard.press("Enter")
    expect(page.locator(".tm-line")).to_have_count(1)
    is_legible(page)
    page.get_by_role("link", name="Trace", exact=True).click()
    expect(page.locator("h1")).to_contain_text(TRACE_ID)
    page.goto("/telemetry/traces")
    page.get_by_label("Trace id").fill(TRACE_ID.upper())
    page.keyboard.press("Enter")
    expect(page.locator("a.tm-span")).to_have_count(7)
    page.get_by_role("link", name="Machines").click()
    expect(page.locator("#tm-machines tbody tr").first).to_contain_text("host-2")
    is_legible(page)
    page.locator("#tm-runtimes").get_by_role("link", name="orders", exact=True).click()
    expect(page.locator("#tm-chart-lag")).to_contain_text("orders-1")
    observed.send([report("web", losses=[{"what": "spans", "count": 1_234}])])
    page.goto("/telemetry/collectors?lang=zh")
    expect(page.locator("#tm-losses")).to_contain_text(re.compile("1,234.*被发送方丢弃.*web"))
    is_legible(page)
