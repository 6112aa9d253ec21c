"""An operator's way through stuck transactions: commands, HTTP, the console and a restore."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Coroutine, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote

import httpx
import pytest
from playwright.sync_api import Browser, Page, expect
from support.forked import run_forked
from support.processes import NodeProcess
from support.transacting import DATABASE, WEEK_S, coordinator_of, stuck_transfer, working
from test_console_log_in import ADMIN, Guarded, enter

import ssgovern
from ssgovern.errors import RevisionConflictError
from ssgovern.wire.pb import transactions_pb2 as pb

TRACE = "4bf92f3577b34da6a3ce929d0e0e4736"
SAGA = "order/<i>1</i>"
STEPS = [("stock.reserve", b'{"sku": "<b>7</b>"}'), ("payments.charge", b"")]


class Bank(NamedTuple):
    """A node with a saga that lacks its workers, and a stuck transfer."""

    site: Guarded
    xid: str

    def command(self, *words: str) -> str:
        done = run_forked(*words, "-s", self.site.node.address, "--token", self.site.token)
        assert done.returncode == 0, done.stderr
        return done.stdout


def in_thread[T](work: Coroutine[None, None, T]) -> T:
    """Run a coroutine; Playwright occupies this thread's event loop."""
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(asyncio.run, work).result()


@pytest.fixture(scope="module")
def bank(browser: Browser, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Bank]:
    one = Guarded(tmp_path_factory.mktemp("bank"))

    async def fill() -> str:
        async with ssgovern.connect(one.node.address, token=one.token, timeout=60.0) as registry:
            await coordinator_of(registry).begin_steps(SAGA, STEPS, WEEK_S)
            return await stuck_transfer(registry, f"00-{TRACE}-00f067aa0ba902b7-01")

    try:
        one.node.start()
        yield Bank(one, in_thread(fill()))
    finally:
        one.node.kill()


def test_commands_and_http_show_what_is_stuck(bank: Bank) -> None:
    """Both name the cause and the holder of a row, and reject what would reverse a decision."""
    listed = bank.command("transactions", "list")
    assert listed.index(bank.xid) < listed.index(SAGA)
    assert "no worker serves stock.reserve" in listed
    assert SAGA not in bank.command("transactions", "list", TRACE)
    assert "accounts:8" in bank.command("transactions", "show", bank.xid)
    [lock] = json.loads(bank.command("transactions", "locks", "accounts:7", "--json"))["locks"]
    assert (lock["holder"], lock["holder_state"]) == (bank.xid, "undoing")
    url, headers = (
        f"http://127.0.0.1:{bank.site.http_port}",
        {"authorization": f"Bearer {bank.site.token}"},
    )
    with httpx.Client(base_url=url, headers=headers, timeout=60) as http:
        api = "/api/v1/namespaces/default/transactions"
        assert [
            transaction["id"]
            for transaction in http.get(f"{api}?stuck=true").json()["transactions"]
        ] == [bank.xid]
        refused = http.post(f"{api}/{quote(SAGA, safe='')}/settle", json={"branch": "all"})
        assert "abort it first" in refused.json()["detail"]
        stale = {"branch": "all", "if_state": "committing"}
        refused = http.post(f"{api}/{quote(bank.xid, safe='')}/settle", json=stale)
        assert "is undoing, not committing" in refused.json()["detail"]
        node = ("-s", bank.site.node.address, "--token", bank.site.token)
        words = "settle", bank.xid, "--branch", "all", "--if-state", "committing"
        failed = run_forked("transactions", *words, *node)
        assert (failed.returncode, "is undoing, not committing" in failed.stderr) == (1, True)
        assert http.get(f"{api}/nothing").status_code == 404
        assert "ssgovern_transactions_stuck 1.0" in http.get("/metrics").text


def test_errors_point_to_the_commands_of_transactions(bank: Bank) -> None:
    """The usual advice for a missing name is about services."""
    node = ("-s", bank.site.node.address, "--token", bank.site.token)
    for words, advice in (
        (("show", "nothing"), "list"),
        (("settle", bank.xid, "--branch", "2"), "show ID"),
    ):
        failed = run_forked("transactions", *words, *node)
        assert failed.returncode == 1
        assert failed.stderr.rstrip(".\n").endswith(f"; see `ss-govern transactions {advice}`")


def test_a_restore_holds_orders_until_a_retry(bank: Bank, tmp_path: Path) -> None:
    """The restored node keeps the locks, accepts no decision, and sends nothing by itself."""
    backup = str(tmp_path / "backup")

    async def begin() -> str:
        site = bank.site
        async with ssgovern.connect(site.node.address, token=site.token, timeout=60.0) as sdk:
            return await coordinator_of(sdk).begin("undecided", WEEK_S)

    undecided = in_thread(begin())
    bank.command("backup", backup)
    bank.command("transactions", "abort", undecided)
    options = "--data-dir", str(tmp_path / "node"), "--revive-credentials"
    assert "3 held" in run_forked("restore", backup, *options).stdout
    node = NodeProcess(tmp_path / "node")

    async def check() -> None:
        async with (
            ssgovern.connect(node.address, token=bank.site.token, timeout=60.0) as registry,
            working(registry, "stock.reserve", "payments.charge") as orders,
        ):
            coordinator = coordinator_of(registry)
            assert await coordinator.check_locks(DATABASE, ["accounts:7"]) is not None
            with pytest.raises(RevisionConflictError, match="restored from a backup"):
                await coordinator.decide(SAGA, commit=False)
            await coordinator.begin_steps("new", STEPS[1:], 60, wait_s=30)
            assert orders == ["do payments.charge"]
            retry = (
                "transactions",
                "retry",
                "--all",
                "-s",
                node.address,
                "--token",
                bank.site.token,
            )
            retried = await asyncio.to_thread(run_forked, *retry)
            assert "retried 2" in retried.stdout
            assert "left out 1 TCC, XA or AT transaction" in retried.stderr
            assert (await coordinator.status(undecided)).stuck
            assert (await coordinator.status(SAGA, wait_s=30)).state == pb.COMMITTED

    node.start()
    try:
        in_thread(check())
    finally:
        node.kill()


def test_the_console_leads_from_a_lock_to_its_end(
    bank: Bank, browser: Browser, shot: Callable[[Page, str], None]
) -> None:
    """The holder's page shows each branch; settling them frees the rows, and is audited."""
    url = f"http://127.0.0.1:{bank.site.http_port}"
    with browser.new_context(base_url=url, locale="en-US") as context:
        page = context.new_page()
        enter(page, "admin", ADMIN)
        page.get_by_role("link", name="Transactions").click()
        expect(page.locator("#tx-table")).to_contain_text("2 unfinished, 1 stuck")
        shot(page, "transactions")
        expect(page.locator("#tx-resources tr", has_text="stock.reserve")).to_contain_text("■0")
        for query, heading in (
            ("q=STOCK", "Matches: 1. Stuck in the whole namespace: 1"),
            ("attention=1", "1 stuck"),
            ("q=nothing", "No unfinished transaction matches"),
            ("", "2 unfinished, 1 stuck"),
        ):
            page.goto(f"/transactions?{query}")
            expect(page.locator("#tx-table h2")).to_have_text(heading)
        page.get_by_role("link", name=SAGA).click()
        expect(page.locator("#tx-one")).to_contain_text('"<b>7</b>"')
        page.goto(page.url + "?lang=zh")
        expect(page.locator("#tx-one")).to_contain_text("没有执行方处理 stock.reserve")
        shot(page, "transaction.zh-CN")
        page.goto("/transactions?lang=en")
        page.locator("#tx-locks a").first.click()
        expect(page.locator("#tx-trace")).to_have_attribute(
            "href", f"/telemetry/traces/{TRACE}?ns=default"
        )
        shot(page, "transaction")
        expect(page.locator("#tx-one")).to_contain_text("its undo has not succeeded")
        for left in (1, 0):
            page.get_by_role("button", name="Settle").last.click()
            expect(page.locator("#ask")).to_contain_text("Have you undone")
            page.locator("#ask [value=yes]").click()
            expect(page.get_by_role("button", name="Settle")).to_have_count(left)
        expect(page.locator("#tx-one")).to_contain_text("undone")
        page.get_by_role("link", name="Actions by hand").click()
        expect(page.locator("main")).to_contain_text(f"Settle the transaction default/{bank.xid}")
    assert json.loads(bank.command("transactions", "locks", "--json"))["total"] == 0


def test_a_transaction_called_dots_has_a_page_that_fits_a_phone(
    bank: Bank, browser: Browser
) -> None:
    """A browser would resolve its id in a path."""

    async def begin() -> None:
        site = bank.site
        async with ssgovern.connect(site.node.address, token=site.token, timeout=60.0) as sdk:
            await coordinator_of(sdk).begin_steps("..", [("shipping", b"")], WEEK_S)

    in_thread(begin())
    url = f"http://127.0.0.1:{bank.site.http_port}"
    with browser.new_context(base_url=url, locale="en-US") as context:
        enter(page := context.new_page(), "admin", ADMIN)
        page.set_viewport_size({"width": 390, "height": 820})
        page.goto("/transactions")
        page.get_by_role("link", name="..", exact=True).click()
        lines = """cell => {
            const text = new Range(); text.selectNode(cell.firstChild);
            return text.getClientRects().length }"""
        assert page.locator(".tx-name").evaluate(lines) == 1
        page.click("#tx-abort")
        page.click("#ask [value=yes]")
        expect(page.locator("#tx-one")).to_contain_text("aborted by an operator")
