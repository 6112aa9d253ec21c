"""A rollout's cookie in a real browser, behind real Envoy."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser
from support.certificates import Papers
from support.entry_gateway import HEAD, Gateway, running_gateway

from ssgovern.gateway.entries.credentials import CredentialWatcher
from ssgovern.model import Instance

RULES = f"""{HEAD}
- match: {{path: /portal}}
  answer: {{headers: {{content-type: text/html}}, body: <iframe></iframe>}}
- match: {{path: /shop/*}}
  forward: shop
  strip: /shop
  rewrite-back: true
  headers: {{response: {{remove: [set-cookie], set: {{content-type: text/html}}}}}}
- {{forward: shop, headers: {{request: {{remove: [cookie]}}}}}}
---
kind: route
service: shop
rules:
- note: ssg-browser-step=1
  split: [{{to: {{version: v0}}, weight: 1}}, {{to: {{version: v1}}, weight: 1}}]
"""
INSTANCES_REACHED = """async () => {
    const reached = [JSON.parse(document.body.textContent).instance];
    for (let n = 0; n < 40; n++) reached.push((await (await fetch(`/${n}.js`)).json()).instance);
    return reached;
}"""


@pytest.fixture(scope="module")
def gateway(browser: Browser, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Gateway]:
    folder = tmp_path_factory.mktemp("frames")
    Papers(folder).client_cert.unlink()
    with running_gateway(folder) as one:
        one.credentials = CredentialWatcher(folder, lambda: None).current
        one.instances["shop"] = [
            Instance(f"i{n}", "127.0.0.1", one.spare_ports[n], version=f"v{n}") for n in (0, 1)
        ]
        one.load(RULES)
        yield one


@pytest.mark.parametrize(("portal", "cookies"), [("127.0.0.1", 2), ("localhost", 1)])
def test_a_frame_and_its_scripts_stay_on_one_version(
    browser: Browser, gateway: Gateway, portal: str, cookies: int
) -> None:
    """In a portal on another site, the browser keeps only the partitioned cookie."""
    with browser.new_context(ignore_https_errors=True) as context:
        page = context.new_page()
        page.goto(f"https://{portal}:{gateway.tls_port}/portal")
        frame = page.frames[1]
        frame.goto(f"https://127.0.0.1:{gateway.tls_port}/shop/")
        assert len({*frame.evaluate(INSTANCES_REACHED)}) == 1
        assert len(context.cookies()) == cookies
        context.clear_cookies()
        assert len({*frame.evaluate(INSTANCES_REACHED)}) == 2


def test_a_fetched_page_and_its_scripts_stay_on_one_version(
    browser: Browser, gateway: Gateway
) -> None:
    """A micro-frontend's shell loads a page with `fetch`, which does not ask for HTML."""
    with browser.new_context(ignore_https_errors=True) as context:
        page = context.new_page()
        page.goto(f"https://127.0.0.1:{gateway.tls_port}/portal")
        page.evaluate("""async () => {
            const fetched = await fetch("/app/", {headers: {"x-reply-content-type": "text/html"}});
            document.body.textContent = await fetched.text();
        }""")
        assert len({*page.evaluate(INSTANCES_REACHED)}) == 1
