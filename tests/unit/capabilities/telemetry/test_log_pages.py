"""The page of logs over real stores: the way from a search to a line and its neighbours."""

from __future__ import annotations

import html
import re
from collections.abc import Iterator
from contextlib import closing

import pytest
from support.telemetry import Stores, now_ms, report
from test_telemetry_pages import EVIL, Visitor

from ssgovern.capabilities.telemetry.console.record_pages import scans


@pytest.fixture(scope="module")
def stores(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Stores]:
    with closing(Stores(tmp_path_factory.mktemp("stores"), now_ms())) as stores:
        at_us = (stores.now_ms - 1_800_000) * 1000
        logs = [{"time_us": at_us + n, "body": f"line-{n}-"} for n in range(120)]
        thrown = {"exception.type": EVIL, "exception.stacktrace": "\x1b[31ma\x1b[0m\n  ^^^"}
        logs[60] |= {"attributes": thrown, "severity": 17}
        span = {"trace_id": b"t" * 16, "span_id": b"s" * 8, "start_us": at_us, "name": "pay"}
        spans = [{**span, "attributes": {"order": "7"}}]
        stores.send("report", report("stock", instance="a#1", logs=logs, spans=spans))
        stores.send("report", report("bank", logs=[{"time_us": at_us + 60, "body": "line-999-"}]))
        yield stores


def numbers(page: str) -> list[int]:
    return [int(number) for number in re.findall(r">line-(\d+)-<", page)]


def link(page: str, before: str, after: str = "") -> str:
    found = re.search(f'{before}href="/telemetry([^"]*)"{after}', page)
    assert found is not None, page
    return html.unescape(found[1])


def finished(visitor: Visitor, path: str) -> str:
    return next(page for _ in range(50) if "<progress" not in (page := visitor.page(path)))


def test_an_exception_leads_to_its_line_and_the_lines_around(stores: Stores) -> None:
    """Each step is a link, and the stack trace is in a fixed-width font without escapes."""
    visitor = Visitor(stores)
    page = finished(visitor, "/logs")
    assert '<span class="sub">121</span>' in page
    assert '<rect class="bad"' in page
    assert "<img/" not in page
    page = finished(visitor, link(page, '<a class="mono" title="[^"]*" '))
    assert numbers(page) == [60]
    assert '<dd class="whole mono">a\n  ^^^</dd>' in page
    page = visitor.page(link(page, "", ">Show context"))
    assert numbers(page) == list(range(40, 81))
    assert numbers(visitor.page(link(page, "", ">Later lines"))) == list(range(60, 101))


def test_a_long_search_shows_its_progress_and_pages_on(
    stores: Stores, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each view continues the search, none claims too early that nothing matches."""
    monkeypatch.setattr(scans, "_FIRST_S", 0)
    visitor, seen = Visitor(stores, {"read": "stock", "telemetry-read": "stock"}), []
    first = visitor.page("/logs?q=LINE")
    assert "Searching… 1% of the range" in first
    assert "No log lines match" not in first
    page = finished(visitor, "/logs?q=LINE")
    while "tm-older" in page:
        seen += numbers(page)
        page = finished(visitor, link(page, 'id="tm-older" '))
    assert seen + numbers(page) == list(range(119, -1, -1))
    assert ">pay</a>" in finished(visitor, "/traces?q=order%3D7")
    assert "No traces match" in finished(visitor, "/traces?q=order%3D8")
