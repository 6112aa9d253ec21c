"""Searches in logs and traces that deliver all their results, page by page."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from support.telemetry import NOW_MS, Stores, now_ms, report, span, spans_of
from support.web import Site, in_loop

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.commands.log_tail import followed
from ssgovern.capabilities.telemetry.queries import QUERIES
from ssgovern.capabilities.telemetry.sliced_search import Document, search_pages
from ssgovern.errors import DeadlineExceededError, LimitExceededError, UnavailableError

HOUR_MS = 3_600_000


@pytest.fixture
def two(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[tuple[Stores, Stores]]:
    """Two collectors whose pages hold five results."""
    monkeypatch.setattr(limits, "TELEMETRY_RESULTS_MAX", 5)
    with closing(Stores(tmp_path / "a")) as one, closing(Stores(tmp_path / "b")) as other:
        yield one, other


def log(stores: Stores, ages_ms: list[int], padding: str = "") -> None:
    lines = [
        {"time_us": (stores.now_ms - age_ms) * 1000 + number, "body": f"{age_ms}{padding}"}
        for number, age_ms in enumerate(ages_ms)
    ]
    stores.send("report", report("web", logs=lines))


def search(
    two: tuple[Stores, Stores], kind: str, check: Callable[[Document], None] = lambda _: None
) -> tuple[list[Any], list[Document]]:
    """Return the results and the pages of a search through everything."""

    async def ask(query: Document) -> Document:
        check(query)
        return dict(two[0].ask(QUERIES[kind].model_validate(query), two[1]).model_dump())

    async def read() -> list[Document]:
        return [page async for page in search_pages(ask, kind, {}, 0, NOW_MS)]

    pages = in_loop(read)
    assert [page["more"] for page in pages] == [True] * (len(pages) - 1) + [False]
    return [record for page in pages for record in page[kind]], pages


def test_every_line_comes_once_and_the_newest_first(two: tuple[Stores, Stores]) -> None:
    """Lines of two collectors arrive in order, also if a page ends within a millisecond."""
    ages_ms = [1, 2, 3, 4, 4, 4, 5, 6, 7, 8, 60_000, 60_001, HOUR_MS, 20 * HOUR_MS]
    log(two[0], ages_ms[::2])
    log(two[1], ages_ms[1::2])
    lines, pages = search(two, "logs")
    assert [int(line["body"]) for line in lines] == ages_ms
    assert not any(page["missing"] for page in pages)
    assert pages[0]["since_ms"] == NOW_MS - 60_000


def test_a_collector_with_long_lines_loses_none(
    two: tuple[Stores, Stores], monkeypatch: pytest.MonkeyPatch
) -> None:
    """A part that was cut for its size continues where it ended, not where the page ended."""
    monkeypatch.setattr("ssgovern.collector.partials._TEXT_BYTES_MAX", 250)
    log(two[0], [1, 2, 3, 4], " " * 100)
    log(two[1], [8, 9])
    assert sorted(int(record["body"]) for record in search(two, "logs")[0]) == [1, 2, 3, 4, 8, 9]


def test_every_trace_comes_once(two: tuple[Stores, Stores]) -> None:
    """A trace whose spans fill several pages is listed once, and hides no other trace."""
    long = [span(at_ms=NOW_MS - age_ms, trace_id=b"\x77" * 16) for age_ms in range(1, 60)]
    short = [span(at_ms=NOW_MS - age_ms) for age_ms in range(3, 120, 9)]
    two[0].send("traces", spans_of("web", *long, *short[::2]))
    two[1].send("traces", spans_of("web", *short[1::2]))
    found = sorted(record["trace_id"] for record in search(two, "traces")[0])
    assert found == sorted({record["trace_id"].hex() for record in long + short})


def test_an_overfull_millisecond_is_reported(two: tuple[Stores, Stores]) -> None:
    """The search names the results that it cannot reach, and goes on."""
    log(two[0], [5] * 7 + [9])
    lines, pages = search(two, "logs")
    assert [line["body"] for line in lines] == ["5"] * 5 + ["9"]
    [gap] = [collector for page in pages for collector in page["missing"]]
    assert f"millisecond {NOW_MS - 5} has more" in gap["reason"]


def test_slow_and_large_queries_are_split(two: tuple[Stores, Stores]) -> None:
    """A query over the time or size limit is retried smaller, unless it is already the smallest."""
    log(two[0], [1, 2, 3, 5 * HOUR_MS])

    def refuse_big(query: Document) -> None:
        if int(query["since"]) < NOW_MS - HOUR_MS < int(query["until"]) - HOUR_MS // 2:
            raise DeadlineExceededError("too slow")
        if query["limit"] > 2:
            raise LimitExceededError("too large")

    def refuse_all(_: Document) -> None:
        raise DeadlineExceededError("too slow")

    assert len(search(two, "logs", refuse_big)[0]) == 4
    with pytest.raises(DeadlineExceededError):
        search(two, "logs", refuse_all)


def test_the_http_api_streams_pages(
    two: tuple[Stores, Stores], monkeypatch: pytest.MonkeyPatch
) -> None:
    """A client that accepts events receives everything; other clients get one page."""
    stores = two[0]
    stores.now_ms = now_ms() - 1000
    monkeypatch.setattr("support.telemetry.sample_stores", lambda: stores)
    log(stores, list(range(12)))
    site, events = Site(), {"accept": "text/event-stream"}
    text = site.ask("/api/v1/telemetry/logs?text=1", headers=events).text
    pages = [json.loads(part) for part in text.split("event: page\ndata: ")[1:]]
    assert [record["body"] for page in pages for record in page["logs"]] == ["1", "10", "11"]
    first = site.ask("/api/v1/telemetry/logs?limit=2").json()
    second = site.ask(f"/api/v1/telemetry/logs?limit=2&until={first['next_until_ms']}").json()
    assert [record["body"] for record in first["logs"] + second["logs"]] == ["0", "1", "2", "3"]
    for wrong in ("traces?order=slowest", "logs?limit=5", "logs?since=soon"):
        assert site.ask(f"/api/v1/telemetry/{wrong}", headers=events).status_code == 400


def test_following_yields_each_line_once_also_if_it_arrives_late(
    two: tuple[Stores, Stores],
) -> None:
    """Lines that the first answer left out stay out, and an outage loses none."""
    stores, outages = two[0], list[Exception]()

    async def ask(query: Document) -> Document:
        if outages:
            raise outages.pop()
        return dict(stores.ask(QUERIES["logs"].model_validate(query)).model_dump())

    async def follow() -> None:
        log(stores, [9_000, 8_000, 7_000])
        query = {"namespace": "default", "limit": 2}
        rounds = followed(ask, query, await ask(query))

        async def next_round() -> tuple[list[str], list[str]]:
            lines, problems = await anext(rounds)
            stores.now_ms += 1_000
            return [line["body"] for line in lines], problems

        assert await next_round() == (["8000", "7000"], [])
        ages_ms = [5_000, *range(70, 0, -10)]
        log(stores, ages_ms)
        outages.append(UnavailableError("no node"))
        assert await next_round() == ([], ["no node; trying again"])
        assert await next_round() == (list(map(str, ages_ms)), [])
        assert await next_round() == ([], [])
        await rounds.aclose()

    in_loop(follow)
