"""The gateway's page, with real Envoy, a collector and access control."""

from __future__ import annotations

import json
import re
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

import pytest
from playwright.sync_api import Browser, Page, expect
from support.callees import HttpCallee
from support.forked import run_forked
from support.ports import free_port
from support.processes import NodeProcess
from support.proxies import Site, get
from support.waiting import wait_until

import ssgovern.blocking

pytestmark = pytest.mark.slow

WAIT_MS = 60_000
_ENTRIES = """
kind: entry
service: gateway
part: shop
hosts: shop.example.com
rules:
- {name: old, match: {path: /old/*}, redirect: /new/*}
- {match: {path: /two/*}, forward: [{to: orders, weight: 3}, {to: web, weight: 1}]}
- {name: staff, match: {path: /admin/*}, forward: web, allow: 10.0.0.0/8, auth: {ask: orders}}
"""


class Shop(NamedTuple):
    site: Site
    url: str
    tokens: dict[str, str]
    port: int
    proxy_port: int


@pytest.fixture(scope="module")
def shop(browser: Browser) -> Iterator[Shop]:
    with ExitStack() as stack:
        site = Site(Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="site"))))
        made = run_forked("access", "init", "-d", str(site.path / "data"), "--json")
        tokens, http_port = {"admin": json.loads(made.stdout)["token"]}, free_port()
        options = "--http-port", str(http_port), "--telemetry-start", "always"
        options += ("--telemetry-http-port", "0", "--telemetry-grpc-port", "0")
        site.node = NodeProcess(site.path / "data", *options, "--telemetry-free-bytes", "0")
        site.node.start()
        stack.callback(site.close)
        site.env |= {"SS_GOVERN_SERVER": site.node.address, "SS_GOVERN_TOKEN": tokens["admin"]}
        site.env |= {"SS_GOVERN_REPORT": "on", "SS_GOVERN_REPORT_INTERVAL": "0.5"}
        registry = stack.enter_context(
            ssgovern.blocking.connect(site.node.address, token=tokens["admin"], timeout=60)
        )
        stack.callback((callee := HttpCallee("v1", 200)).stop)
        registry.register("orders", host="127.0.0.1", port=callee.port, version="v1")
        tokens["reader"] = json.loads(site.run("access tokens create --role reader --json"))[
            "token"
        ]
        admin = {"authorization": f"Bearer {tokens['admin']}"}
        wait_until(lambda: get(http_port, "/gateway", **admin)[0] == 200, site.node.said)
        yield Shop(site, f"http://127.0.0.1:{http_port}", tokens, free_port(), free_port())


def test_an_entry_and_a_key_are_made_used_and_counted(
    shop: Shop, browser: Browser, shot: Callable[[Page, str], None]
) -> None:
    """The forms steer real Envoy, and a user who may only read can change nothing."""

    def opened(who: str, path: str) -> Page:
        headers = {"authorization": f"Bearer {shop.tokens[who]}"}
        page = stack.enter_context(browser.new_context(extra_http_headers=headers)).new_page()
        page.set_default_timeout(WAIT_MS)
        page.on("dialog", lambda dialog: pytest.fail(dialog.message))
        page.goto(shop.url + path)
        return page

    def shows(page: Page, where: str, text: str | re.Pattern[str]) -> None:
        expect(page.locator(where)).to_contain_text(text, timeout=WAIT_MS)

    def new_key() -> dict[str, str]:
        page.click("#make-key")
        key = page.locator(".secret code").inner_text()
        page.click("#sheet [data-close]")
        return {"x-api-key": key}

    def answers(status: int, headers: dict[str, str]) -> None:
        wait_until(lambda: get(shop.port, "/api/orders/1", **headers)[0] == status)

    with ExitStack() as stack:
        page = opened("admin", "/gateway")
        shows(page, "#gateway-entries", "Nothing is exposed")
        page.click("#new-entry")
        for name, text in (("path", "/api/*"), ("forward", "orders"), ("strip", "/api")):
            page.fill(f"[name={name}]", text)
        page.check("[name=keys]")
        shows(page, "#review", "auth: keys")
        shot(page, "gateway-form")
        page.click("#publish")
        shows(page, "#gateway-notices", "No gateway follows these rules")
        shows(page, "#no-keys", "requires an API key, but there is none")
        shop.site.apply(_ENTRIES, "{kind: entry, service: inner, rules: []}", options="")
        shop.site.start("gateway", "--port", shop.port, "--concurrency", 1).says("serves")
        shop.site.start("proxy", "--service", "web", "--listen-port", shop.proxy_port)

        page.click("#new-consumer")
        page.fill("#sheet [name=name]", "no name")
        page.click("#make-key")
        shows(page, "#sheet [data-fault=name]", "letters, digits")
        page.fill("#sheet [name=name]", "partner")
        page.fill("#sheet [name=note]", "Acme <b>Ltd</b>")
        page.fill("#sheet [name=until]", "2099-12-31")
        answers(200, first := new_key())
        shows(page, "#gateway-consumers", "Acme <b>Ltd</b>")
        page.get_by_role("button", name="Another key").click()
        answers(200, second := new_key())
        expect(page.get_by_role("button", name="Revoke")).to_have_count(2, timeout=WAIT_MS)
        page.get_by_role("button", name="Revoke").first.click()
        page.click("#ask [value=yes]")
        answers(401, first)
        answers(200, second)
        wait_until(lambda: get(shop.proxy_port, host="orders")[0] == 200)

        shows(page, "#gateway-entries tr:has-text('/api/*')", re.compile(r"API key[\s\S]*\d/s"))
        shows(page, "#gateway-entries", "forward to orders (75 %), web (25 %)")
        shows(page, "#unforwarded", "/s")
        page.click("#new-entry")
        page.get_by_role("button", name="orders").click()
        page.fill("[name=hosts]", "Open.example.com")
        shows(page, "#review", "gateway.entry.open-example-com")
        page.click("#publish")
        # This host reaches without a key what the first entry guards.
        page.get_by_role("checkbox", name="open-entry").check()
        page.click("#hazards [value=yes]")
        wait_until(lambda: get(shop.port, "/1", host="open.example.com")[0] == 200)
        assert get(shop.port, "/1")[0] == 404
        shot(page, "gateway")
        edges = opened("admin", "/telemetry")
        for name in ("gateway", "web", "orders"):
            shows(edges, "main svg:has(a)", name)
        shot(edges, "gateway-topology")

        reader = opened("reader", "/gateway?lang=zh")
        shows(reader, "#gateway-entries", "API 密钥")
        expect(reader.locator("#listing :is(button, .button)")).to_have_count(0)
        action = f"{shop.url}/do/gateway/default/default/gateway/remove?name=partner"
        assert reader.request.post(action, headers={"x-ss-govern-console": "1"}).status == 403
        page.goto(f"{shop.url}/gateway?lang=zh")
        page.set_viewport_size({"width": 390, "height": 844})
        shot(page, "gateway-phone")
        assert page.evaluate("document.documentElement.scrollWidth") <= 390

        page.goto(f"{shop.url}/gateway?lang=en&q=partner")
        page.get_by_role("button", name="Remove").click()
        page.click("#ask [value=yes]")
        answers(401, second)
        audit = opened("admin", "/audit")
        shows(audit, "main", "Publish default/default/@gateway/ssg-rules.consumer")
        assert first["x-api-key"] not in audit.content()
