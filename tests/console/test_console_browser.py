"""The console in a real browser, on real nodes. Order matters: the last tests kill nodes."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from urllib.parse import urlsplit

import pytest
from console_site import Site
from playwright.sync_api import Locator, Page, expect
from playwright.sync_api import TimeoutError as PlaywrightTimeoutError
from support.waiting import wait_until

import ssgovern.blocking
from ssgovern import Instance, limits

SCRIPT = "<img src=x onerror=alert(1)><script>alert(2)</script>"
Open = Callable[..., Page]
Shot = Callable[[Page, str], None]


@pytest.fixture(scope="module")
def registry(site: Site) -> Iterator[ssgovern.blocking.Registry]:
    with ssgovern.blocking.connect(site.cluster.addresses, timeout=60.0) as registry:
        names = ("catalog", "checkout", "mail", "orders", "payments", "search", "stock", "users")
        wanted = [
            (
                name,
                Instance(
                    id=f"{name}-{number}",
                    host=f"10.0.{at}.{number + 1}",
                    port=8080,
                    zone=f"zone-{'abc'[number % 3]}",
                    version="1.4.2",
                    metadata={"team": "shop", "note": SCRIPT} if number == 1 else {"team": "shop"},
                ),
            )
            for at, name in enumerate(names)
            for number in range(4)
        ]
        wanted += [
            (f"worker-{number:03}", Instance(id="w", host="10.1.0.1", port=1000 + number))
            for number in range(60)
        ]
        registry.register_all(wanted)
        yield registry


def test_overview_is_live(registry: ssgovern.blocking.Registry, open_page: Open) -> None:
    """The overview shows the cluster's state and updates without a reload."""
    page = open_page("/")
    expect(page.locator("#health")).to_contain_text("All is well")
    expect(page.locator("#cards")).to_contain_text("3 / 3")
    page.evaluate("window.notReloaded = true")
    registration = registry.register("arrives-later", port=9000)
    expect(page.locator("#recent")).to_contain_text("arrives-later")
    registration.deregister()
    registry.update("payments", "payments-0", enabled=False, any_owner=True)
    expect(page.locator("#attention")).to_contain_text("payments")
    registry.update("payments", "payments-0", enabled=True, any_owner=True)
    expect(page.locator("#attention")).not_to_contain_text("payments")
    assert page.evaluate("window.notReloaded")
    expect(page.locator("#tm-recent")).to_contain_text("payments-0 enabled")


def test_charts_have_history_on_the_first_visit(
    registry: ssgovern.blocking.Registry, open_page: Open
) -> None:
    """Charts show recent history the first time a node's console is opened."""
    served_ms = registry.status().uptime_ms
    wait_until(lambda: registry.status().uptime_ms > served_ms + 3 * limits.CHART_PERIOD_MS)
    page = open_page("/cluster", 2)
    began_ms = page.evaluate("performance.timeOrigin")
    drawn = page.locator("#chart-changes")
    expect(drawn.locator("path.line")).to_have_count(1)
    # A page waits only briefly for other nodes, so a busy machine may need a reload.
    while not (points := json.loads(drawn.get_attribute("data-points") or "")["changes"]):
        page.reload()
    assert points[0][0] < began_ms


def test_services_are_found_and_paged(
    registry: ssgovern.blocking.Registry, open_page: Open, shot: Shot
) -> None:
    """The service list supports search as you type, keyboard use and paging."""
    page = open_page("/services")
    expect(page.locator("#services tr")).to_have_count(50)
    expect(page.locator("#pager")).to_contain_text("1–50 of 68")
    shot(page, "services")
    page.get_by_role("link", name="Next").click()
    expect(page.locator("#services tr")).to_have_count(18)
    assert "first=50" in page.url
    page.keyboard.press("/")
    page.keyboard.type("order")
    expect(page.locator("#services tr")).to_have_count(1)
    expect(page.locator("#services")).to_contain_text("orders")
    expect(page.locator("#q")).to_be_focused()
    # Search results stay live: the stream uses the same filter.
    registry.update("orders", "orders-0", weight=0.0, any_owner=True)
    expect(page.locator("#services")).to_contain_text("3 / 4")
    registry.update("orders", "orders-0", weight=100.0, any_owner=True)
    expect(page.locator("#services")).to_contain_text("4 / 4")
    page.locator("#q").fill("s")
    expect(page.locator("#services tr")).to_have_count(5)
    for order in ("ascending", "descending"):
        page.locator("#by-name").click()
        expect(page.locator("th[aria-sort]")).to_have_attribute("aria-sort", order)
    expect(page.locator("#services .name").first).to_have_text("users")
    # A search keeps the sort order, and the whole row acts as a link.
    page.locator("#q").fill("st")
    expect(page.locator("#services .name").first).to_have_text("stock")
    page.locator("#services td").nth(1).click()
    expect(page.locator("h1")).to_have_text("stock")
    page.go_back()
    # An instance can be found by the details that appear in logs and alerts.
    page.locator("#q").fill("10.0.3.2:8080")
    expect(page.locator("#found tbody tr")).to_have_count(1)
    expect(page.locator("#found")).to_contain_text("orders")
    page.locator("#q").fill("nothing like this")
    expect(page.locator("#empty")).to_contain_text("No service or instance matches")


def test_instance_is_changed(
    registry: ssgovern.blocking.Registry, open_page: Open, shot: Shot
) -> None:
    """An instance can be reweighted, disabled after confirmation, and enabled again."""

    def orders_1() -> Instance:
        return next(instance for instance in registry.get("orders") if instance.id == "orders-1")

    with registry.subscribe("orders"):
        page = open_page("/services/default/default/orders")
        row = page.locator("#instances > tr").filter(has_text="orders-1")
        expect(page.locator("#subscribers")).to_contain_text(re.compile("python", re.IGNORECASE))
        row.get_by_role("spinbutton").fill("104")
        for key in ("ArrowDown", "ArrowDown", "ArrowDown", "Enter"):
            page.keyboard.press(key)
        wait_until(lambda: orders_1().weight == 101.0)
        expect(page.locator("#toasts")).to_contain_text("has weight 101")
        expect(page.locator("#timeline")).to_contain_text("weight: 100 → 101")

        row.get_by_role("button", name="Disable").click()
        page.locator("#ask").get_by_role("button", name="Cancel").click()
        row.get_by_role("button", name="Disable").click()
        expect(page.locator("#ask")).to_contain_text("Take orders-1 out of service?")
        page.locator("#ask").get_by_role("button", name="Disable").click()
        expect(row).to_contain_text("out of service")
        assert not orders_1().enabled
        # The whole table fits on a laptop screen.
        assert page.evaluate(
            "(() => { const t = document.querySelector('#instances').closest('.scroll');"
            " return t.scrollWidth <= t.clientWidth })()"
        )
        shot(page, "service")
        row.get_by_role("button", name="Enable").click()
        page.locator("#ask").get_by_role("button", name="Enable").click()
        expect(row).to_contain_text("in traffic")
        assert orders_1().enabled


def test_several_instances_are_changed_at_once(
    registry: ssgovern.blocking.Registry, open_page: Open
) -> None:
    """A selection survives live updates, and the page warns before disabling all instances."""
    page = open_page("/services/default/default/mail")
    rows, picked = page.locator("#instances > tr"), page.locator("#picked")
    for number in (0, 2):
        rows.nth(number).get_by_role("checkbox").check()
    expect(picked).to_contain_text("2 selected")
    page.locator("#by-weight").click()
    expect(page.locator("th[aria-sort]")).to_have_text("Weight")
    registry.update("mail", "mail-2", weight=7.0, any_owner=True)
    # The row moves to its sorted position and stays selected.
    expect(rows.last.get_by_role("spinbutton")).to_have_value("7")
    expect(rows.last.get_by_role("checkbox")).to_be_checked()
    expect(picked).to_contain_text("2 selected")
    picked.get_by_role("button", name="Disable").click()
    expect(page.locator("#ask-text")).to_contain_text("mail-0, mail-2")
    expect(page.locator("#ask-warning")).to_be_hidden()
    page.locator("#ask").get_by_role("button", name="Disable").click()
    expect(page.locator("#toasts")).to_contain_text("2 out of service")
    wait_until(lambda: sum(instance.enabled for instance in registry.get("mail")) == 2)
    expect(page.locator("#facts")).to_contain_text("2 / 4")

    page.get_by_label("Select all shown").check()
    picked.get_by_role("button", name="Drain").click()
    expect(page.locator("#ask-warning")).to_contain_text("mail will have no instance left")
    page.keyboard.press("Escape")
    picked.get_by_role("button", name="Enable").click()
    page.locator("#ask").get_by_role("button", name="Enable").click()
    wait_until(lambda: all(instance.enabled for instance in registry.get("mail")))


def test_keyboard_focus_is_preserved(registry: ssgovern.blocking.Registry, open_page: Open) -> None:
    """Keyboard focus survives live updates and confirmation dialogs."""
    page = open_page("/services/default/default/users")
    row = page.locator("#instances > tr").filter(has_text="users-2")
    row.get_by_role("button", name="Disable").focus()
    page.keyboard.press("Enter")
    expect(page.locator("#ask")).to_be_visible()
    registry.update("users", "users-2", weight=50.0, any_owner=True)
    expect(row.get_by_role("spinbutton")).to_have_value("50")
    page.keyboard.press("Escape")
    expect(row.get_by_role("button", name="Disable")).to_be_focused()
    registry.update("users", "users-2", weight=100.0, any_owner=True)
    expect(row.get_by_role("spinbutton")).to_have_value("100")
    expect(row.get_by_role("button", name="Disable")).to_be_focused()


def test_instance_is_drained(registry: ssgovern.blocking.Registry, open_page: Open) -> None:
    """A drained instance stays listed and disabled, and the subscribers have applied that."""
    with registry.subscribe("stock") as stock:
        page = open_page("/services/default/default/stock")
        row = page.locator("#instances > tr").filter(has_text="stock-3")
        row.get_by_role("button", name="Drain").click()
        page.locator("#ask").get_by_role("button", name="Drain").click()
        expect(page.locator("#toasts")).to_contain_text("stock-3 is drained")
        expect(row.get_by_role("button", name="Enable")).to_be_visible()
        assert [instance.enabled for instance in stock.instances if instance.id == "stock-3"] == [
            False
        ]
    registry.deregister("stock", "stock-3", any_owner=True)


def test_scripts_are_text(registry: ssgovern.blocking.Registry, open_page: Open) -> None:
    """Instance fields are shown as text and never executed."""
    page = open_page("/services/default/default/orders?q=" + "onerror")
    expect(page.locator("#instances > tr")).to_have_count(1)
    page.locator("#instances summary").first.click()
    expect(page.locator("#instances")).to_contain_text(SCRIPT)
    assert page.locator("#instances img, #instances script").count() == 0


def test_cluster_shows_shard_placement(
    registry: ssgovern.blocking.Registry, open_page: Open, shot: Shot
) -> None:
    """Each node's shards appear as squares that show details and offer a hand-over."""
    page = open_page("/cluster")
    expect(page.locator("svg.lane")).to_have_count(3)
    expect(page.locator("#members tr")).to_have_count(3)
    for column in ("Lag", "Log (WAL)", "Snapshots", "Longest stall", "Memory", "Connections"):
        expect(page.locator(".members th", has_text=column)).to_be_visible()
    # Details appear for every node, not only the one serving the page.
    expect(page.locator("#members", has_text="last write")).to_be_visible()
    expect(page.locator("#members .sub", has_text="last write")).to_have_count(3)
    page.locator("svg.lane").first.click(position={"x": 4, "y": 4})
    expect(page.locator("#shard h2")).to_have_text("Shard 0")
    shot(page, "cluster")
    button = page.locator("#shard button").first
    to = (button.text_content() or "").rpartition(" ")[2]
    button.click()
    page.locator("#ask").get_by_role("button", name="Make primary").click()
    expect(page.locator("#toasts .good")).to_have_count(1)

    def is_handed_over() -> bool:
        with page.expect_response("**/cluster/shard/0"):
            page.locator("svg.lane").first.click(position={"x": 4, "y": 4})
        return (page.locator("#shard dd").first.text_content() or "") == to

    wait_until(is_handed_over)


def test_another_node_is_made_controller(
    registry: ssgovern.blocking.Registry, open_page: Open
) -> None:
    """A controller transfer works even if the row is refreshed while the dialog is open."""
    page = open_page("/cluster")
    rows = page.locator("#members tr")
    other = rows.filter(has=page.get_by_role("button", name="Make controller")).first
    name = other.locator("strong").first.text_content() or ""
    row = rows.filter(has_text=name).element_handle()
    rows.filter(has_text=name).get_by_role("button", name="Make controller").click()
    page.wait_for_function("row => !row.isConnected", arg=row)
    page.locator("#ask").get_by_role("button", name="Make controller").click()
    expect(rows.filter(has_text=name)).to_contain_text("★ controller")


def test_people_pages(registry: ssgovern.blocking.Registry, open_page: Open, shot: Shot) -> None:
    """The sessions, events, audit and access pages each show their data."""
    page = open_page("/sessions")
    expect(page.locator("#sessions")).to_contain_text("python", ignore_case=True)
    shot(page, "sessions")
    page = open_page("/events")
    expect(page.locator("#events")).to_contain_text("orders")
    # Shard events are behind a filter, so that they do not crowd out service events.
    rows = page.locator("#events tr")
    expect(page.locator("#events")).not_to_contain_text("primary of")
    page.locator("#q").fill("orders-2")
    expect(rows).to_have_count(1)
    page.locator("#q").fill("")
    page.locator("#q").blur()
    shot(page, "events")
    page.locator("select[name=kind]").select_option("cluster")
    expect(page.locator("#events")).to_contain_text("n2 is up")
    page.locator("input[name=to]").fill("2020-01-01T00:00")
    expect(rows).to_have_count(0)
    page = open_page("/audit")
    expect(page.locator(".tabs [aria-current]")).to_have_text("Audit log")
    shot(page, "audit")
    page = open_page("/access")
    expect(page.locator("#access-off")).to_contain_text("Access control is off")


def test_language_and_theme(
    registry: ssgovern.blocking.Registry, open_page: Open, shot: Shot
) -> None:
    """Language and theme default to the browser's, and both can be switched."""
    page = open_page("/", locale="zh-CN", color_scheme="dark")
    expect(page.locator("h1")).to_have_text("总览")
    assert page.evaluate("document.documentElement.dataset.theme") == "dark"
    shot(page, "overview-zh-dark")
    page.get_by_role("link", name="Show in English").click()
    expect(page.locator("h1")).to_have_text("Overview")
    page.get_by_role("link", name="Services").first.click()
    expect(page.locator("h1")).to_have_text("Services")
    page.locator("#theme").click()
    assert page.evaluate("document.documentElement.dataset.theme") == "light"


def test_a_tab_that_reconnects_changes_no_language(open_page: Open) -> None:
    """A tab keeps its language after another has switched, and does not undo that choice."""
    page = open_page("/")
    page.route("**/live/services?*", lambda route: route.abort())
    page.goto(page.url + "services?q=no-such&lang=zh")
    expect(page.locator("#banner")).to_be_visible()
    shown = page.locator("#listing").inner_text()
    other = page.context.new_page()
    other.goto(page.url.replace("lang=zh", "lang=en"))
    # After every failed attempt to reconnect, the page fetches itself to check the login.
    page.wait_for_event("response", lambda response: urlsplit(response.url).path == "/services")
    page.unroute("**/live/services?*")
    expect(page.locator("#banner")).to_be_hidden()
    assert page.locator("#listing").inner_text() == shown
    other.get_by_role("link", name="Overview").first.click()
    expect(other.locator("h1")).to_have_text("Overview")


def test_a_killed_node_is_seen(
    site: Site, registry: ssgovern.blocking.Registry, open_page: Open
) -> None:
    """Open pages show a node's failure without a reload."""
    page = open_page("/")
    site.cluster.nodes[3].kill()
    expect(page.locator("#health")).to_contain_text(re.compile("n3"))
    expect(page.locator("#cards")).to_contain_text("2 / 3")
    page.goto(site.address() + "/cluster")
    expect(page.locator("#checks")).to_contain_text("node 3 (n3, ")
    expect(page.locator("#members .version").first).to_have_text(ssgovern.__version__)


def test_a_node_stays_after_all_and_another_leaves(
    site: Site, registry: ssgovern.blocking.Registry, open_page: Open
) -> None:
    """A leave can be cancelled while the node is still needed; a completed leave removes it."""
    page = open_page("/cluster")

    def press(name: str, action: str) -> Locator:
        row = page.locator("#members tr").filter(has_text=name)
        row.get_by_role("button", name=action).click()
        page.locator("#ask").get_by_role("button", name=action).click()
        return row

    # Without n3, no node could take over n2's shards.
    site.cluster.nodes[3].kill()
    expect(page.locator("#members")).to_contain_text("down", timeout=40_000)
    expect(press("n2", "Leave")).to_contain_text("leaving")
    expect(press("n2", "Stay")).not_to_contain_text("leaving")
    site.cluster.nodes[3].start()
    expect(page.locator("#members")).not_to_contain_text("down", timeout=40_000)
    expect(press("n3", "Leave")).to_have_count(0, timeout=40_000)
    assert site.cluster.nodes.pop(3).ended() == 0


def test_lost_connection_is_seen(
    site: Site, registry: ssgovern.blocking.Registry, open_page: Open, shot: Shot
) -> None:
    """A page is marked stale while its node is down, and goes live again when it returns."""
    page = open_page("/")
    expect(page.locator("#banner")).to_be_hidden()
    site.cluster.nodes[1].kill()
    expect(page.locator("#banner")).to_be_visible()
    expect(page.locator("#banner")).to_contain_text("Connection lost")
    expect(page.locator("html")).to_have_class(re.compile("is-old"))
    shot(page, "lost")
    site.cluster.nodes[1].start()
    site.wait(1)
    # The page's automatic retry may come first.
    with suppress(PlaywrightTimeoutError):
        page.locator("#banner button").click(timeout=1000)
    expect(page.locator("#banner")).to_be_hidden(timeout=40_000)
    expect(page.locator("html")).not_to_have_class(re.compile("is-old"))
