"""The console of one node with 10,000 services and 200,000 instances.

`pytest -s tests/console/test_console_large.py` prints the measurements. The tests assert on page
size, not on speed.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from statistics import median
from typing import NamedTuple

import httpx
import pytest
from console_site import listens
from playwright.sync_api import Browser, Page, expect
from support.ports import free_port
from support.processes import NodeProcess
from support.waiting import wait_until

import ssgovern.blocking
from ssgovern import Instance

SERVICES, INSTANCES_EACH = 10_000, 20
PAGE_BYTES_MAX = 300_000


class Large(NamedTuple):
    """The node, and the client that registered the instances."""

    address: str
    registry: ssgovern.blocking.Registry


def name_of(number: int) -> str:
    return f"{('orders', 'payments', 'search', 'stock')[number % 4]}-{number:05}"


@pytest.fixture(scope="module")
def large(browser: Browser, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Large]:
    port = free_port()
    node = NodeProcess(tmp_path_factory.mktemp("large") / "node", "--http-port", str(port))
    node.start()
    try:
        wait_until(lambda: listens(port))
        with ssgovern.blocking.connect(node.address, timeout=120.0) as registry:
            for first in range(0, SERVICES, 100):
                # Persistent, because on a busy machine the session may expire during the load.
                registry.register_all(
                    (name_of(number), Instance(f"i{at}", f"10.0.0.{at}", 8080, ephemeral=False))
                    for number in range(first, first + 100)
                    for at in range(INSTANCES_EACH)
                )
            yield Large(f"http://127.0.0.1:{port}", registry)
    finally:
        node.kill()


@pytest.fixture
def times(pytestconfig: pytest.Config) -> int:
    """How often each step is repeated. Only the printed medians need many repetitions."""
    return 20 if pytestconfig.getoption("capture") == "no" else 4


@pytest.fixture
def page(browser: Browser, large: Large) -> Iterator[Page]:
    context = browser.new_context(base_url=large.address, locale="en-US")
    context.set_default_timeout(90_000)
    yield context.new_page()
    context.close()


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_pages_stay_small(large: Large, times: int) -> None:
    """Every page is at most 300 KB, including the last page of a list."""
    last = SERVICES - 50
    with httpx.Client(base_url=large.address, headers={"accept": "text/html"}) as client:
        for path in (
            "/",
            "/services",
            f"/services?first={last}",
            "/services?q=stock&sort=instances",
            "/services?q=10.0.0.7:8080",
            "/services?q=10.9.9.9",
            f"/services/default/default/{name_of(7)}",
            "/cluster",
            "/sessions",
            "/events",
        ):
            spent_ms = []
            for _ in range(times):
                began_s = time.perf_counter()
                with client.stream("GET", path, timeout=60.0) as answer:
                    assert answer.status_code == 200
                    chunks = answer.iter_bytes()
                    size_bytes = len(next(chunks))
                    spent_ms.append((time.perf_counter() - began_s) * 1000.0)
                    size_bytes += sum(map(len, chunks))
            assert size_bytes < PAGE_BYTES_MAX, path
            print(
                f"{path:45} {size_bytes / 1000:5.0f} KB, first byte"
                f" {median(spent_ms):6.1f} ms, slowest of {times} {max(spent_ms):6.1f} ms"
            )


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_lists_are_searched_paged_and_live(large: Large, page: Page, times: int) -> None:
    """Search, paging and live updates work with 10,000 services."""
    page.goto("/services")
    expect(page.locator("#pager")).to_contain_text("of 10,000")
    page.keyboard.press("/")
    page.keyboard.type("stock-09999")
    expect(page.locator("#services tr")).to_have_count(1)
    expect(page.locator("#services")).to_contain_text("20 / 20")
    page.wait_for_selector(".live.live")

    def waits(text: str, change: Callable[[], object]) -> float:
        change()
        began_s = time.perf_counter()
        page.wait_for_function(
            "text => document.querySelector('#services').textContent.includes(text)",
            arg=text,
            polling=10,
        )
        return (time.perf_counter() - began_s) * 1000.0

    spent_ms = []
    for _ in range(times // 2):
        for enabled, text in ((False, "19 / 20"), (True, "20 / 20")):
            spent_ms.append(
                waits(
                    text,
                    lambda enabled=enabled: large.registry.update(  # type: ignore[misc]
                        "stock-09999", "i3", enabled=enabled, any_owner=True
                    ),
                )
            )
    print(f"a change is shown after {median(spent_ms):.0f} ms, at most {max(spent_ms):.0f} ms")

    page.goto(f"/services?first={SERVICES - 50}")
    expect(page.locator("#services tr")).to_have_count(50)
    page.get_by_role("link", name="Previous").click()
    expect(page.locator("#pager")).to_contain_text("9,901–9,950 of 10,000")
    page.goto("/")
    expect(page.locator("#cards")).to_contain_text("200,000")
