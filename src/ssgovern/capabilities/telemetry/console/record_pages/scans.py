"""Searches that take longer than one view of a page.

Each view continues its page's search a little and shows how far that has come. No task outlives a
view, so a search stops when the last visitor leaves its page.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from typing import Any, cast

from ssgovern.capabilities.telemetry.answers import TelemetryAnswer
from ssgovern.capabilities.telemetry.console.addresses import TimeWindow
from ssgovern.capabilities.telemetry.console.frame import PageVisit
from ssgovern.capabilities.telemetry.http import ask
from ssgovern.capabilities.telemetry.queries import RecordsQuery
from ssgovern.capabilities.telemetry.sliced_search import SUMMARY, Document, SlicedSearch, joined

_QUICK_S = 0.15
_FIRST_S, _LATER_S = 0.25, 1.0
"""How long a view goes on starting slices of a search: the first view, and the later ones."""
_REST_FACTOR = 5
"""A search that needed several views is repeated only after this many times its duration."""


@dataclass(slots=True)
class _Scan:
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    search: SlicedSearch | None = None
    found: Document | None = None
    whole: Document | None = None
    """The result of the last complete search, which is shown while the search is repeated."""
    spent_s: float = 0.0
    due_s: float = 0.0


async def scanned[A: TelemetryAnswer](
    visit: PageVisit, query: RecordsQuery[A], window: TimeWindow
) -> tuple[A, float]:
    """Return what a search has found so far, and the share of the work that is done."""
    at, kind = visit.address, query.kind
    fields = query.model_dump(exclude_defaults=True, exclude={"since", "until", "limit"})
    page = () if kind == SUMMARY else (at.text("before"), query.limit)
    asked = kind, *fields.items(), at.range_s, at.text("until"), *page

    async def begin() -> _Scan:
        return _Scan()

    async def ask_page(given: Document) -> Document:
        answer = await ask(visit.site.backend, visit.call.who, type(query).model_validate(given))
        return answer.model_dump()

    key = "scan", asked, visit.reach(query.action)
    scan = await visit.call.queries.fetch(key, begin, lasts=True)
    assert isinstance(scan, _Scan), "`begin` neither fails nor waits"
    clock = asyncio.get_running_loop().time
    async with scan.lock:
        until_s = clock() + (_FIRST_S if scan.search is None else _LATER_S)
        if scan.search is None and (scan.whole is None or clock() >= scan.due_s):
            most = None if kind == SUMMARY else query.limit + 1
            scan.search = SlicedSearch(kind, fields, window, most, _QUICK_S)
            scan.found, scan.spent_s = None, 0.0
        while scan.search is not None and (scan.found is None or clock() < until_s):
            began_s = clock()
            scan.found = joined(kind, scan.found, await scan.search.next_page(ask_page))
            scan.spent_s += clock() - began_s
            if scan.search.is_done:
                scan.search, scan.whole = None, scan.found | {"progress": 1.0}
                scan.due_s = clock() + (_REST_FACTOR * scan.spent_s if scan.spent_s > 1 else 0)
        shown: Any = scan.whole or scan.found
        visit.is_unfinished |= scan.search is not None
    visit.missing |= {collector["id"]: collector["reason"] for collector in shown["missing"]}
    visit.thinned_until_ms = max(visit.thinned_until_ms, shown["thinned_until_ms"])
    return cast("A", query.answer.model_validate(shown)), shown["progress"]
