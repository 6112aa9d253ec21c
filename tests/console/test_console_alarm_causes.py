"""The first screen of an alarm's page, with a real node and its collector."""

from __future__ import annotations

import signal
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import httpx
import pytest
from playwright.sync_api import Browser, Page, expect
from support.alarm_receivers import receiving
from support.ports import free_port
from support.telemetry import calls, now_ms, post_report, report
from support.waiting import wait_until
from test_console_log_in import ADMIN, READER, Guarded, enter

RULES = """kind: alarm
service: billing
rules: [{name: errors, when: {metric: error-ratio, above: 5%}, for: 0s, tell: ops}]
"""
SERVER, CLIENT, ERROR = 2, 3, 17
WAIT_MS = 60_000


def _incident() -> bytes:
    """`/invoice` fails on good responses of `plans`. `/find` calls `search`, and `mail` is rare."""
    began_ms = now_ms()
    counts, spans = [calls("mail", [0.01], began_ms - 30_000)], list[dict[str, Any]]()
    for route, callee, status in (("/invoice", "plans", 5), ("/find", "search", 2)):
        for ms in range(began_ms - 60_000, began_ms + 200_000, 10_000):
            served = {"route": route, "status_class": status if ms >= began_ms else 2}
            counts.append(calls("", [0.02] * 50, ms, is_incoming=True, method="GET", **served))
            counts.append(calls(callee, [0.01] * 50, ms))
        trace = {"trace_id": bytes([status]) * 16, "start_us": 1000 * began_ms, "duration_us": 9}
        request = {"span_id": b"1" * 8, "kind": SERVER, "name": f"GET {route}", "route": route}
        outcome = {"failed": True, "attributes": {"error.type": "Traced"}} if status == 5 else {}
        spans.append({**trace, **request, **outcome})
        spans.append(
            {**trace, "span_id": b"2" * 8, "parent_id": b"1" * 8, "kind": CLIENT, "peer": callee}
        )
    return report("billing", calls=counts, spans=spans)


def _logs(*types: str) -> bytes:
    line = {"time_us": 1000 * now_ms(), "severity": ERROR, "body": "failed"}
    thrown = ({"exception.type": name, "exception.message": "<b>price"} for name in types)
    return report("billing", logs=[line | {"attributes": attributes} for attributes in thrown])


@pytest.mark.long
@pytest.mark.timeout(300)
def test_the_first_screen_names_what_broke_and_what_to_undo(
    browser: Browser,
    tmp_path: Path,
    shot: Callable[[Page, str], None],
    accessible: Callable[[Page], None],
) -> None:
    """Of three callees that changed, only the one that the failing route calls is likely."""
    with ExitStack() as stack:
        ops, guarded, port = stack.enter_context(receiving()), Guarded(tmp_path), free_port()
        (file := tmp_path / "to").write_text(f'[ops]\ntype="webhook"\nurl="http://{ops.address}"')
        guarded.node.arguments += (
            *("--telemetry-start", "always", "--telemetry-receivers-file", str(file)),
            *("--telemetry-http-port", str(port), "--telemetry-grpc-port", "0"),
        )
        stack.callback(guarded.node.kill, signal.SIGTERM)
        stack.callback(guarded.registry.close)
        guarded.start()
        http = stack.enter_context(httpx.Client(trust_env=False, timeout=60))

        def send(body: bytes) -> None:
            url = f"http://127.0.0.1:{port}"
            wait_until(lambda: post_report(http, url, body, guarded.token) == 200, seconds=120)

        for number, service in enumerate(("plans", "plans", "search", "mail")):
            guarded.registry.configuration.publish(f"@{service}/app.yaml", f"n: {number}")
        send(_incident())
        guarded.registry.configuration.publish("@billing/ssg-rules.alarm.yaml", RULES)
        wait_until(lambda: bool(ops.posts), seconds=120)
        [event] = ops.posts[0].document["events"]
        assert [change["service"] for change in event["recent_changes"]] == [
            "plans",
            "search",
            "plans",
        ]
        assert event["exceptions"] == {"billing": "Traced"}

        url = f"http://127.0.0.1:{guarded.http_port}"
        page = stack.enter_context(browser.new_context(base_url=url, locale="en-US")).new_page()
        enter(page, "admin", ADMIN)
        page.goto(event["url"])
        expect(page.locator("#tm-exception")).to_contain_text("Traced", timeout=WAIT_MS)
        expect(page.locator("#other-changes ol")).to_be_hidden()
        page.click("#other-changes summary")
        send(_logs("KeyError", "KeyError", "OSError"))
        for selector, text in {
            "#tm-exception a": "KeyError <b>price",
            "h1": "billing: error-ratio",
            "#tm-chart .threshold text": "threshold 5",
            "#likely-changes li": "@plans/app.yaml",
            "#likely-changes button": "Undo",
        }.items():
            expect(page.locator(selector)).to_contain_text(text, timeout=WAIT_MS)
            expect(page.locator(selector)).to_be_in_viewport()
        expect(page.locator("#other-changes li:visible")).to_have_count(3)
        accessible(page)
        shot(page, "alarm-causes")
        page.click("#tm-exception a")
        expect(page.locator("main")).to_contain_text("<b>price", timeout=WAIT_MS)

        # A gateway has no exception of its own, so it shows its callee's.
        times_ms = range(now_ms() - 30_000, now_ms() + 200_000, 10_000)
        failing = [
            calls(peer, [0.02] * 50, ms, is_incoming=not peer, status_class=5)
            for peer in ("", "billing")
            for ms in times_ms
        ]
        send(report("edge", calls=failing))
        rules = RULES.replace("billing", "edge")
        guarded.registry.configuration.publish("@edge/ssg-rules.alarm.yaml", rules)

        def of_edge() -> list[Any]:
            events = (posted for post in ops.posts for posted in post.document["events"])
            return [posted for posted in events if posted["service"] == "edge"]

        wait_until(lambda: bool(of_edge()), seconds=120)
        assert of_edge()[0]["exceptions"] == {"billing": "KeyError"}
        assert "price" not in str(of_edge())
        page.goto(of_edge()[0]["url"])
        for text in ("billing", "KeyError <b>price"):
            expect(page.locator("#tm-exception")).to_contain_text(text, timeout=WAIT_MS)

        enter(page, "rita", READER)
        page.goto(event["url"])
        expect(page.locator("#tm-exception")).to_contain_text("telemetry-read", timeout=WAIT_MS)
        expect(page.locator("#tm-exception")).not_to_contain_text("KeyError")
