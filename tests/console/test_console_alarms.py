"""The page of alarms in a real browser, with a real node and its collector."""

from __future__ import annotations

import signal
from collections.abc import Callable, Iterator
from contextlib import ExitStack

import pytest
from playwright.sync_api import Browser, Page, expect
from support.alarm_receivers import MockReceiver, receiving
from support.waiting import wait_until
from test_console_log_in import ADMIN, READER, Guarded, enter

RULES = """kind: alarm
service: orders
rules:
- name: too few
  when: {metric: instances, below: 2}
  for: 0s
  level: critical
  tell: [ops, nobody]
  hint: <img src=x onerror=alert(1)> start another
- {name: slow, when: {metric: p99, above: 1s}}
- {name: open, when: {metric: open-breakers, above: 0}}
- {name: stuck, when: {metric: stuck-transactions, above: 0}}
"""
WAIT_MS = 60_000


@pytest.fixture(scope="module")
def alarmed(
    browser: Browser, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[tuple[Guarded, MockReceiver]]:
    root = tmp_path_factory.mktemp("alarms")
    with receiving() as ops:
        (root / "receivers").write_text(f'[ops]\ntype = "webhook"\nurl = "http://{ops.address}"')
        one = Guarded(root)
        one.node.arguments += (
            *("--telemetry-start", "auto", "--telemetry-receivers-file", str(root / "receivers")),
            *("--telemetry-http-port", "0", "--telemetry-grpc-port", "0"),
        )
        try:
            one.start()
            for content in ("pool: 9", "pool: 0"):
                one.registry.configuration.publish("@orders/app.yaml", content, comment="tuning")
            one.registry.configuration.publish("@orders/ssg-rules.alarm.yaml", RULES)
            yield one, ops
        finally:
            one.registry.close()
            one.node.kill(signal.SIGTERM)


def test_an_alarm_is_shown_silenced_and_its_receiver_tested(
    browser: Browser,
    alarmed: tuple[Guarded, MockReceiver],
    shot: Callable[[Page, str], None],
    accessible: Callable[[Page], None],
) -> None:
    """An admin acts on the live page; a reader sees it in Chinese, and may change nothing."""
    guarded, ops = alarmed
    with ExitStack() as stack:

        def opened(user: str, password: str, query: str = "") -> Page:
            url = f"http://127.0.0.1:{guarded.http_port}"
            page = stack.enter_context(browser.new_context(base_url=url, locale="en-US")).new_page()
            enter(page, user, password)
            page.goto(f"/telemetry/alarms{query}")
            return page

        def shows(section: str, text: str) -> None:
            expect(page.locator(f"#tm-{section}")).to_contain_text(text, timeout=WAIT_MS)

        def press(name: str) -> None:
            page.get_by_role("button", name=name, exact=True).first.click()
            page.locator("#ask").get_by_role("button", name=name, exact=True).click()

        page = opened("admin", ADMIN)
        shows("history", "ops: sent")
        for text in ("Firing", "instances 1 fires below 2", "<img src=x"):
            shows("alarms", text)
        expect(page.locator("#tm-alarms")).not_to_contain_text("No data")
        shows("rules", "no such receiver: nobody")
        shows("rules", "nothing to measure: no calls in 1 min")
        shows("rules", "Only the Python SDK reports open breakers")
        page.goto("/telemetry/alarm?service=orders&name=open")
        shows("facts", "does not see the breakers of Sentinel")
        shot(page, "alarm-of-breakers")
        page.goto("/telemetry/alarm?service=orders&name=stuck")
        page.get_by_role("link", name="Stuck transactions").click()
        expect(page.locator("#tx-table h2")).to_have_text("No transaction is stuck")
        page.goto("/")
        expect(page.locator("#health")).to_contain_text("Firing: too few (orders)", timeout=WAIT_MS)
        page.get_by_role("link", name="Alarms 1").click(timeout=WAIT_MS)
        press("Silence for 1 h")
        shows("alarms", "silenced")
        shot(page, "alarms")
        press("End")
        expect(page.locator("#tm-silences table")).to_have_count(0, timeout=WAIT_MS)
        page.get_by_text("New silence").click()
        page.get_by_label("Reason").fill("moving house")
        for field in ("service", "name"):
            page.fill(f"#silence-{field}", "*")
        page.get_by_role("button", name="Silence", exact=True).click()
        shows("silences", "moving house")
        press("Test")
        wait_until(lambda: len(ops.posts) == 2)
        assert ops.events() == [("too few", "firing"), ("test", "firing")]

        [event] = ops.posts[0].document["events"]
        assert "app.yaml #2 published" in event["recent_changes"][0]["text"]
        page.goto("/audit")
        expect(page.locator("#audit")).to_contain_text("Test the receiver ops", timeout=WAIT_MS)
        page.goto("/services/default/default/orders")
        page.locator("#tm-alarmed").get_by_role("link", name="too few").click()
        expect(page.locator("h1")).to_contain_text("orders: instances 1")
        page.goto(event["url"])
        shows("heading", "orders: instances 1 fires below 2")
        shows("changes", "app.yaml #2 published")
        expect(page.locator("#tm-changes .tm-mark").last).to_have_text("1")
        shot(page, "alarm")
        press("Undo")
        shows("changes", "restores #1")

        page.goto("/telemetry/alarms")
        page.get_by_role("link", name="New alarm").click()
        page.get_by_role("button", name="orders").click()
        page.get_by_role("button", name="Continue").click()
        expect(page.locator("#rule-below")).to_be_visible()
        for name, text in (("name", "canary"), ("above", "5"), ("tell", "opps")):
            page.fill(f"#rule-{name}", text)
        expect(page.locator("#review")).to_contain_text("the receivers are ops", timeout=WAIT_MS)
        expect(page.locator("[data-choice=ops]")).to_be_visible()
        team = stack.enter_context(receiving())
        page.get_by_role("button", name="New receiver").click()
        page.fill("#receiver-name", "team")
        page.fill("#receiver-url", team.address)
        page.click("#add-receiver")
        expect(page.locator("#receiver-url-fault")).to_contain_text("must start with https://")
        accessible(page)
        page.fill("#receiver-url", f"http://{team.address}/t0ps3cret")
        page.click("#add-receiver")
        sentence = "Alert opps, team when more than 5 % of calls fail for 1 min."
        expect(page.locator("#review")).to_contain_text(sentence, timeout=WAIT_MS)
        shot(page, "alarm-form")
        page.click("#publish")
        expect(page.locator("#rules-table")).to_contain_text("canary", timeout=WAIT_MS)
        page.goto("/telemetry/alarms")
        for name, word, told in (
            ("team", "Test", "team: sent"),
            ("ops", "Remove", "ops is defined in telemetry.receivers_file"),
            ("team", "Remove", "Removed the receiver team"),
        ):
            page.locator("#tm-receivers p", has_text=name).get_by_text(word).click()
            page.click("#ask [value=yes]")
            expect(page.locator("#toasts")).to_contain_text(told, timeout=WAIT_MS)
        assert team.events() == [("test", "firing")]
        page.goto("/audit")
        for told in ("Add a receiver", "Remove the receiver team"):
            expect(page.locator("#audit")).to_contain_text(told, timeout=WAIT_MS)
        assert "t0ps3cret" not in page.content()

        page = opened("rita", READER, "?lang=zh")
        shows("alarms", "触发中")
        shows("rules", "没有此接收方：opps")
        shot(page, "alarms.zh-CN")
        expect(page.locator("main button:not(#search *)")).to_have_count(0)
        post = """path => fetch(path, {method: "POST", headers: {"hx-request": "true"}})
            .then(answer => answer.status)"""
        for path in (
            "silences/default?for=1h",
            "receivers/ops/test",
            "receivers",
            "receivers/ops/remove",
        ):
            assert page.evaluate(post, f"/do/telemetry/{path}") == 403

        # Another browser, because a late refresh of the Chinese page would set the language again.
        page = opened("rita", READER)
        guarded.registry.register("orders", instance_id="another", port=81)
        page.goto("/")
        expect(page.locator("#health")).to_contain_text("Clearing: too few", timeout=WAIT_MS)
        expect(page.locator("#health")).not_to_contain_text("Something is broken")
