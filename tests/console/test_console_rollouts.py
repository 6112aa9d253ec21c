"""Rollouts under access control and approval: the console, the HTTP API and the command."""

from __future__ import annotations

import asyncio
import json
import signal
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import httpx
import pytest
from playwright.sync_api import Browser, Page, expect
from support.forked import run_forked
from support.ports import free_port
from support.processes import NodeProcess
from support.waiting import wait_until

import ssgovern
import ssgovern.blocking
from ssgovern.capabilities.rollouts.ledger import item_of
from ssgovern.errors import PermissionDeniedError
from ssgovern.model import ServiceKey
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.pb import configuration_pb2 as pb

pytestmark = pytest.mark.slow

RIGHTS = {
    "ann": ["read", "write", "config-read", "config-publish", "config-approve"],
    "bob": ["read", "config-read", "config-approve"],
    "eve": ["read"],
}
EVIL = "<img src=x onerror=alert(1)>"
WAIT_MS = 60_000


class Company:
    """A node with its collector, on which every item of the default namespace needs approval."""

    def __init__(self, stack: ExitStack, folder: Path) -> None:
        made = run_forked("access", "init", "-d", str(folder / "data"), "--json")
        self.tokens = {"admin": json.loads(made.stdout)["token"]}
        self.url = f"http://127.0.0.1:{(port := free_port())}"
        options = "--http-port", str(port), "--telemetry-start", "always"
        self.node = NodeProcess(folder / "data", *options, "--telemetry-free-bytes", "0")
        self.node.start()
        stack.callback(self.node.kill, signal.SIGTERM)
        self.registry = stack.enter_context(self.connect("admin"))
        self.registry.configuration.publish("cart.json", '{"size": 1}')
        with ThreadPoolExecutor(1) as pool:
            pool.submit(asyncio.run, self._add_people()).result()
        wait_until(lambda: self.api("admin", "GET", "/telemetry/services").is_success)

    async def _add_people(self) -> None:
        async with ssgovern.connect(self.node.address, token=self.tokens["admin"]) as registry:
            access = AccessAdministration(registry)
            for name, rights in RIGHTS.items():
                await access.set_role(name, [("default", "*", rights)])
                self.tokens[name] = (await access.create_token(roles=[name])).token

    def connect(self, who: str, **options: Any) -> ssgovern.blocking.Registry:
        token = self.tokens[who]
        return ssgovern.blocking.connect(self.node.address, token=token, timeout=60, **options)

    def api(self, who: str, method: str, path: str, **body: object) -> httpx.Response:
        headers = {"authorization": f"Bearer {self.tokens[who]}"}
        with httpx.Client(headers=headers, trust_env=False, timeout=60) as http:
            try:
                return http.request(method, f"{self.url}/api/v1{path}", json=body or None)
            except httpx.ConnectError as error:
                raise OSError from error

    def run(self, who: str, *arguments: str) -> tuple[int, str]:
        done = run_forked(*arguments, "-s", self.node.address, "--token", self.tokens[who])
        return done.returncode, done.stdout + done.stderr


@pytest.fixture(scope="module")
def company(browser: Browser, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Company]:
    with ExitStack() as stack:
        yield Company(stack, tmp_path_factory.mktemp("company"))


def test_a_plan_is_approved_once_and_aborted_without_approval(
    company: Company, browser: Browser, shot: Callable[[Page, str], None], tmp_path: Path
) -> None:
    def opened(who: str, path: str) -> Page:
        headers = {"authorization": f"Bearer {company.tokens[who]}"}
        page = stack.enter_context(browser.new_context(extra_http_headers=headers)).new_page()
        page.on("dialog", lambda dialog: pytest.fail(dialog.message))
        page.goto(company.url + path)
        return page

    def press(page: Page, button: str) -> None:
        page.click(f"#rollout-{button}", timeout=WAIT_MS)
        page.click("#ask [value=yes]")

    def shows(page: Page, text: str) -> None:
        expect(page.locator("#rollout")).to_contain_text(text, timeout=WAIT_MS)

    def post(who: str, path: str, **body: object) -> int:
        path = f"/namespaces/default/rollouts/default{path}"
        return company.api(who, "POST", path, service="orders", **body).status_code

    company.registry.register("orders", host="127.0.0.1", port=1, version="v1")
    with ExitStack() as stack, company.registry.subscribe("orders"):
        assert post("eve", "", to="v2") == 403
        ann = opened("ann", "/rollouts/default/default/orders")
        ann.fill("[name=to]", EVIL)
        ann.fill("[name=steps]", "10%, confirm")
        ann.click("#rollout-start")
        shows(ann, f"Rollout 1 to {EVIL}")
        shows(ann, "these callers ignore the steps")
        assert post("ann", "/approvals", number=1) == 403
        assert post("ann", "/commands", command="promote-all") == 409
        assert not company.registry.configuration.items("@")

        inbox = opened("bob", "/approvals").locator("#inbox-to_review")
        expect(inbox).to_contain_text("Rollout of orders", timeout=WAIT_MS)
        bob = opened("bob", "/services/default/default/orders?lang=zh")
        press(bob, "approve")
        shows(bob, "需要 1 个，0 个健康")
        company.registry.register("orders", host="127.0.0.1", port=2, version=EVIL)
        shows(ann, "judging")
        shot(ann, "rollout")
        rules_tab = opened("admin", "/rules/default/default/orders")
        expect(rules_tab.locator("#rules-table")).to_contain_text("Set by the rollout")
        expect(rules_tab.get_by_role("slider")).to_have_count(0)
        rules_tab.close()
        press(ann, "promote")
        shows(ann, "awaiting confirmation")
        assert post("ann", "/commands", command="promote", step=0) == 409
        assert post("bob", "/commands", command="abort") == 403
        (rules := tmp_path / "rules.yaml").write_text("{kind: call, service: cart, rules: []}")
        _, said = company.run("ann", "rules", "diff", "--prune", str(rules))
        assert ("cart.call" in said, "rollout" in said) == (True, False)
        press(ann, "abort")
        shows(ann, "rolled back: aborted")
        wait_until(
            lambda: (
                [instance.enabled for instance in company.registry.get("orders")] == [True, False]
            )
        )
        assert not company.registry.configuration.proposals()
        shows(ann, "no calls while another version is healthy")
        assert post("ann", "/commands", command="admit") == 403

        audit = opened("admin", "/audit").locator("main")
        for verb in ("Start a", "Approve the", "Promote the", "Roll back the"):
            expect(audit).to_contain_text(f"{verb} rollout of default/default/orders")
        changes = opened("eve", "/telemetry/changes?ns=default&service=orders").locator("main")
        expect(changes).to_contain_text("10% of the traffic", timeout=WAIT_MS)


def test_a_version_that_is_kept_out_is_let_in_by_its_button(
    company: Company, browser: Browser
) -> None:
    def post(path: str, **body: object) -> None:
        path = f"/namespaces/test/rollouts/default{path}"
        company.api("admin", "POST", path, service="pay", **body).raise_for_status()

    def enabled() -> list[bool]:
        return [instance.enabled for instance in registry.get("pay")]

    headers = {"authorization": f"Bearer {company.tokens['admin']}"}
    with (
        company.connect("admin", namespace="test") as registry,
        browser.new_context(extra_http_headers=headers) as context,
    ):
        registry.register("pay", host="127.0.0.1", port=1, version="v1")
        post("", to="v2", grace_s=1)
        registry.register("pay", host="127.0.0.1", port=2, version="v2")
        post("/commands", command="abort")
        wait_until(lambda: enabled() == [True, False], enabled, 120)
        page = context.new_page()
        page.goto(f"{company.url}/services/test/default/pay")
        kept_out = page.locator("#instances > tr", has_text="127.0.0.1:2")
        expect(kept_out).to_contain_text("Set by the rollout", timeout=WAIT_MS)
        expect(kept_out.get_by_role("button")).to_have_text(["Drain"])
        page.click("#rollout-admit-1", timeout=WAIT_MS)
        page.click("#ask [value=yes]")
        wait_until(lambda: all(enabled()), enabled, 120)
        expect(page.locator("#rollout-kept-out")).to_have_count(0, timeout=WAIT_MS)


def test_a_version_that_a_program_rejects_ends_its_rollout(
    company: Company, tmp_path: Path
) -> None:
    """Approving the proposal of the new content approves the rollout."""

    @dataclass
    class Settings:
        size: int

    (file := tmp_path / "cart.json").write_text('{"size": "large"}')
    start = "rollout", "start", "cart", "--config", "cart.json"
    with company.connect("admin") as first, company.connect("admin") as second:
        configs = [registry.config("cart.json", Settings) for registry in (first, second)]
        for port, registry in enumerate((first, second), 1):
            registry.register("cart", host="127.0.0.1", port=port + 10)
        code, said = company.run("ann", *start, "--file", str(file))
        assert (code, "has to approve proposal" in said) == (1, True)
        [proposal] = company.registry.configuration.proposals()
        assert company.run("bob", "config", "approve", "cart.json", str(proposal.number))[0] == 0
        code, said = company.run("ann", *start, "--wait")
        assert (code, "rejected version 2" in said) == (1, True), said
        assert company.registry.configuration.trial("cart.json") is None
        assert [config.value.size for config in configs] == [1, 1]


def test_only_nodes_can_write_a_ledger_or_skip_approval(company: Company) -> None:
    ledger = item_of(ServiceKey("default", "default", "orders"))
    with (
        company.connect("ann", namespace="ssg-system") as ann,
        pytest.raises(PermissionDeniedError),
    ):
        ann.configuration.publish(ledger, "{}")

    async def claim_approval() -> pb.PublishConfigResponse:
        async with ssgovern.connect(company.node.address, token=company.tokens["ann"]) as registry:
            client = registry.capability("config")
            version = pb.ConfigVersion(type="text", content=b"x")
            key = client.key("claimed")
            request = pb.PublishConfigRequest(item=key_to_wire(key), version=version, approved=True)
            return await client.ask("publish", request, pb.PublishConfigResponse, key=key)

    with ThreadPoolExecutor(1) as pool:
        assert pool.submit(asyncio.run, claim_approval()).result().version.version == 0


def test_the_editor_starts_a_rollout_that_names_the_other_readers(
    company: Company, browser: Browser
) -> None:
    headers = {"authorization": f"Bearer {company.tokens['admin']}"}
    with ExitStack() as stack:
        for name in ("shop", "stock"):
            registry = stack.enter_context(company.connect("admin", namespace="test"))
            registry.configuration.publish("shop.json", "{}")
            registry.register(name, host="127.0.0.1", port=1)
            stack.callback(registry.config("shop.json").close)
        page = stack.enter_context(browser.new_context(extra_http_headers=headers)).new_page()
        page.goto(f"{company.url}/config/edit?ns=test&item=shop.json")
        page.evaluate("document.querySelector('[name=description]').value = 'new'")
        page.click("#check")
        page.check("[name=to][value=rollout]", timeout=WAIT_MS)
        page.click("#publish")
        page.wait_for_url("**/config/test/default/shop.json", timeout=WAIT_MS)
        page.goto(f"{company.url}/rollouts/test/default/shop")
        expect(page.locator("#rollout")).to_contain_text("last step: stock", timeout=WAIT_MS)
        listing = "admin", "changes", "stock", "-n", "test"
        wait_until(lambda: "rollout 1 of shop" in company.run(*listing)[1])


def test_a_second_resume_passes_no_step(company: Company, browser: Browser) -> None:
    """A colleague's Resume makes an open question outdated, in the console and in the command."""
    headers = {"authorization": f"Bearer {company.tokens['admin']}"}

    def steer(*words: str) -> tuple[int, str]:
        return company.run("admin", "rollout", words[0], "mail", *words[1:], "-n", "test")

    with (
        company.connect("admin", namespace="test") as registry,
        browser.new_context(extra_http_headers=headers, locale="en-US") as context,
    ):
        context.set_default_timeout(WAIT_MS)
        registry.register("mail", host="127.0.0.1", port=1, version="v1")
        assert steer("start", "--to", "v2", "--steps", "10%,50%")[0] == 0
        registry.register("mail", host="127.0.0.1", port=2, version="v2")
        (page := context.new_page()).goto(f"{company.url}/rollouts/test/default/mail")
        panel = page.locator("#rollout")
        expect(panel.locator("h2")).to_contain_text("judging", timeout=WAIT_MS)
        expect(panel.locator("caption")).to_contain_text("The present comparison")
        page.click("#rollout-hold")
        page.click("#ask [value=yes]")
        expect(panel.locator("h2")).to_contain_text("on hold", timeout=WAIT_MS)
        assert steer("promote", "--if-step", "1")[0] == 1
        page.click("#rollout-resume")
        assert steer("resume", "--if-rollout", "1")[0] == 0
        page.click("#ask [value=yes]")
        expect(page.locator(".toast.bad")).to_contain_text("has changed", timeout=WAIT_MS)
        assert steer("resume")[0] == 1
        expect(panel.locator("[aria-current=step]")).to_have_text("10%")
        assert steer("promote", "--if-step", "2")[0] == 1
        assert steer("promote", "--if-step", "1")[0] == 0
        assert steer("abort")[0] == 0
        code, said = steer("start", "--to", "v3")
        assert "abort it" not in said, code
