"""An operator's view of links: the console, the commands and the alarm."""

from __future__ import annotations

import json
import os
import signal
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

import httpx
import pytest
from playwright.sync_api import Browser, Page, expect
from support.forked import ForkedCommand, run_forked
from support.processes import NodeProcess
from support.roles import token_with
from support.telemetry import CollectorProcess
from support.waiting import wait_until
from test_console_log_in import READER, Guarded, enter

import ssgovern.blocking
from ssgovern.bridges.sites import status

RULE = """kind: alarm
service: "*"
rules:
- {name: stale-link, when: {metric: link-age, above: 1m}, for: 0s}
"""


class Linked(NamedTuple):
    """A site with a working link to the east, and a dead one to the north."""

    west: Guarded
    link: ForkedCommand

    def command(self, *words: str) -> tuple[int, str]:
        done = run_forked("sites", *words, "-s", self.west.node.address, "--token", self.west.token)
        return done.returncode, done.stdout + done.stderr


@pytest.fixture(scope="module")
def linked(browser: Browser, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Linked]:
    root = tmp_path_factory.mktemp("sites")
    west, east = Guarded(root), NodeProcess(root / "east")
    with ExitStack() as stack:
        stack.callback(west.stop)
        stack.callback(east.kill)
        east.start()
        west.start()
        there = stack.enter_context(ssgovern.blocking.connect(east.address, timeout=60.0))
        for service in ("orders", "search"):
            there.register(service, host="127.0.0.2", port=8080)
        link = ForkedCommand(
            [
                *("sites", "link", f"east={east.address}", "--name", "west-a", "--probe", "0"),
                *("-s", west.node.address, "--token", west.token, "--interval", "0.2"),
            ]
        )
        stack.callback(link.wait, 60)
        stack.callback(link.send_signal, signal.SIGTERM)
        then_ms = round(time.time() * 1000) - 600_000
        dead = status.LinkReport(
            "west-a", "north-1:7420", 1, then_ms, then_ms, 12, 12, "", "<b>cut"
        )
        stored = [(status.service_of("north"), dead.to_instance())]
        west.registry.register_all(stored, group=status.GROUP)
        one = Linked(west, link)
        wait_until(lambda: "search" in one.command("list")[1], lambda: one.command("list"))
        yield one


def test_the_console_shows_each_link_and_its_age(
    browser: Browser, linked: Linked, shot: Callable[[Page, str], None]
) -> None:
    """A reader sees which site is stale and where calls go, in both languages."""
    url = f"http://127.0.0.1:{linked.west.http_port}"
    with browser.new_context(base_url=url, locale="en-US") as context:
        page = context.new_page()
        enter(page, "rita", READER)
        page.get_by_role("link", name="Administration").click()
        page.get_by_role("link", name="Sites").click()
        for text in ("west-a", "Current", "search"):
            expect(page.locator("#site-east")).to_contain_text(text)
        for text in ("Stale", "Not reporting", " min", "<b>cut"):
            expect(page.locator("#site-north")).to_contain_text(text)
        shot(page, "sites")
        page.goto("/sites?lang=zh")
        expect(page.locator("#site-north")).to_contain_text("已过期")
        shot(page, "sites.zh-CN")
        page.goto("/sites?ns=other&lang=en")
        expect(page.locator("#sites")).to_contain_text("No site is linked")


@pytest.mark.parametrize(
    ("words", "advice"),
    [
        (["east-1:7420"], "is not key=value"),
        (["East=127.0.0.1:1"], "lower-case"),
        (["east=127.0.0.1:1", "--site-token-file", "west=x"], "the sites are east"),
        (["east=127.0.0.1:1", "--site-token-file", "east=/missing"], "cannot read a token"),
        (["east=127.0.0.1:1", "--probe", "0.5"], "at least 1"),
    ],
)
def test_a_wrong_option_is_explained(linked: Linked, words: list[str], advice: str) -> None:
    """The link does not start, and names the cause."""
    code, said = linked.command("link", *words)
    assert code != 0
    assert advice in said


def test_a_stale_site_raises_an_alarm_until_it_is_forgotten(linked: Linked, tmp_path: Path) -> None:
    """The alarm needs no running link, and `sites list` fails for as long."""
    west = linked.west
    collector = CollectorProcess(tmp_path / "c", west.node.address, log=tmp_path / "log")
    with httpx.Client(
        base_url=f"http://127.0.0.1:{west.http_port}/api/v1/",
        headers={"authorization": f"Bearer {west.token}"},
        trust_env=False,
        timeout=60,
    ) as http:

        def history() -> list[tuple[str, str]]:
            answer = http.get("alarms/history", params={"namespace": "default"}).json()
            return [(event["service"], event["change"]) for event in answer.get("events", ())]

        http.post("namespaces/default/rules/default", json={"content": RULE}).raise_for_status()
        admin = {**os.environ, "SS_GOVERN_SERVER": west.node.address, "SS_GOVERN_TOKEN": west.token}
        collector.start(SS_GOVERN_TOKEN=token_with(admin, "telemetry-collector"))
        try:
            wait_until(lambda: history() == [("site-north", "firing")], history, seconds=120)
        finally:
            collector.kill()
    code, listed = linked.command("list", "--json")
    assert (code, [link["state"] for link in json.loads(listed)]) == (1, ["current", "silent"])
    assert "1 report" in linked.command("forget", "north")[1]
    assert linked.command("list")[0] == 0
    assert "not linked" in linked.command("forget", "north")[1]


def test_copies_outlive_a_stopped_link_until_the_site_is_forgotten(linked: Linked) -> None:
    """Forgetting removes the copies at once, and leaves the site's own instances."""
    registry = linked.west.registry
    linked.link.send_signal(signal.SIGTERM)
    assert linked.link.wait(60) == 0
    assert len(registry.get("orders")) == 2
    assert "2 instances and 1 report" in linked.command("forget", "east")[1]
    assert [instance.id for instance in (*registry.get("orders"), *registry.get("search"))] == [
        "orders-1"
    ]
