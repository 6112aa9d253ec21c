"""Runs a search in logs or traces as a series of small queries, from the newest result backwards.

The first results come early, no query runs into the time limit, and only one page is in memory.
Nodes and commands share this module, so answers are plain JSON documents.
"""

from __future__ import annotations

import asyncio
import math
from collections import Counter, OrderedDict
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from datetime import datetime
from typing import Any

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.search import step_ms_for
from ssgovern.errors import (
    DeadlineExceededError,
    InvalidArgumentError,
    LimitExceededError,
    UnsupportedTypeError,
)

Document = dict[str, Any]
RunQuery = Callable[[Document], Awaitable[Document]]

SUMMARY = "log-summary"
_FIRST_SLICE_MS = 60_000
_SLICE_FACTOR = 4
_QUICK_S = 0.5
"""If searching one time slice takes less than this, the next slice is made longer."""


def check_streamable(query: Mapping[str, Any]) -> None:
    """Raise InvalidArgumentError if a search has parameters that a stream cannot honour."""
    if "limit" in query:
        raise InvalidArgumentError("a stream has all results: leave out the limit", field="limit")
    if query.get("order") == "slowest":
        raise InvalidArgumentError("only the order `newest` can be streamed", field="order")
    if query.get("around_us"):
        raise InvalidArgumentError("the lines around one cannot be streamed", field="around_us")


class SlicedSearch:
    """A search in `logs` or `traces`, or a `log-summary`, and how far it has come.

    With `most`, it ends at the first page that brings its results to that number. A slice that
    takes less than `quick_s` is followed by a longer one.
    """

    def __init__(
        self,
        kind: str,
        query: Mapping[str, Any],
        range_ms: tuple[int, int],
        most: int | None = None,
        quick_s: float = _QUICK_S,
    ) -> None:
        self._kind, self._query, self._most, self._quick_s = kind, dict(query), most, quick_s
        self._since_ms, self._until_ms = self.range_ms = range_ms
        if kind == SUMMARY and not query.get("step_ms"):
            self._query["step_ms"] = step_ms_for(self._until_ms - self._since_ms)
        self._slice_ms, self._fastest_s = _FIRST_SLICE_MS, math.inf
        self._limit_max = limits.TELEMETRY_RESULTS_MAX
        self._limit = min(most or self._limit_max, self._limit_max)
        self._shown: OrderedDict[object, None] = OrderedDict()
        self.is_done = self._until_ms <= self._since_ms

    async def next_page(self, ask: RunQuery) -> Document:
        """Return the next page, which may be empty. Raises the errors of `ask`.

        `more` is false if the whole range has been searched, and `progress` is the share that has.
        After a cancellation or an error, the same slice is searched again.
        """
        page, start_ms = await self._ask_slice(ask)
        if page["more"] and not page.get("next_until_ms"):
            raise UnsupportedTypeError("this collector cannot continue a search: upgrade it")
        if self._kind != SUMMARY:
            page[self._kind] = [
                record for record in page[self._kind] if _is_new(record, self._shown)
            ]
        has_enough = self._most is not None and len(self._shown) >= self._most
        next_ms = page["next_until_ms"] if page["more"] else start_ms
        if next_ms >= self._until_ms and not has_enough:
            # One millisecond has more results than fit on a page. A time range cannot be split any
            # further, so skip the remaining results of that millisecond and report them missing.
            next_ms = self._until_ms - 1
            reason = f"the millisecond {next_ms} has more results than a page of {self._limit}"
            page["missing"].append({"id": "search", "reason": f"{reason}: narrow the search"})
        self._until_ms = next_ms
        self._limit = min(self._limit + self._limit // 8 + 1, self._limit_max)
        more = next_ms > self._since_ms
        self.is_done = has_enough or not more
        progress = (self.range_ms[1] - next_ms) / (self.range_ms[1] - self._since_ms)
        return {**page, "more": more, "next_until_ms": next_ms, "progress": round(progress, 4)}

    async def _ask_slice(self, ask: RunQuery) -> tuple[Document, int]:
        clock, until_ms = asyncio.get_running_loop().time, self._until_ms
        while True:
            start_ms, began_s = max(self._since_ms, until_ms - self._slice_ms), clock()
            # Pad the times with zeros: a number with fewer than 11 digits would be read as seconds.
            scope = {"since": f"{start_ms:013}", "until": f"{until_ms:013}", "limit": self._limit}
            try:
                page = await ask({**self._query, **scope})
            except DeadlineExceededError:
                if until_ms - start_ms <= _FIRST_SLICE_MS:
                    raise
                self._slice_ms = (until_ms - start_ms) // _SLICE_FACTOR
            except LimitExceededError:
                if self._limit == 1:
                    raise
                self._limit //= 2
            else:
                took_s = clock() - began_s
                # Where even the smallest query is slow, more queries would only take longer.
                if not page["more"] and took_s < max(self._quick_s, 2 * self._fastest_s):
                    self._slice_ms *= _SLICE_FACTOR
                self._fastest_s = min(self._fastest_s, took_s)
                return page, start_ms


async def search_pages(
    ask: RunQuery, kind: str, query: Mapping[str, Any], since_ms: int, until_ms: int
) -> AsyncGenerator[Document]:
    """Yield all pages of a `SlicedSearch`. `more` is false only on the last page."""
    search = SlicedSearch(kind, query, (since_ms, until_ms))
    while not search.is_done:
        yield await search.next_page(ask)


def joined(kind: str, earlier: Document | None, page: Document) -> Document:
    """Return one answer with the results of the earlier pages and of the next."""
    if earlier is None:
        return page
    missing = earlier["missing"] + [
        missing for missing in page["missing"] if missing not in earlier["missing"]
    ]
    whole = {**page, "until_ms": earlier["until_ms"], "missing": missing}
    if kind != SUMMARY:
        return {**whole, kind: earlier[kind] + page[kind]}
    steps: dict[int, Counter[str]] = {}
    for point in page["points"] + earlier["points"]:
        steps.setdefault(point["time_ms"], Counter()).update(point["levels"])
    groups = {exception["type"]: exception for exception in page["exceptions"]}
    for newer in earlier["exceptions"]:
        older = groups.get(newer["type"], {**newer, "lines": 0})
        groups[newer["type"]] = newer | {
            "lines": newer["lines"] + older["lines"],
            "services": sorted({*newer["services"], *older["services"]}),
            "first_us": older["first_us"],
        }
    return whole | {
        "points": [{"time_ms": ms, "levels": dict(levels)} for ms, levels in steps.items()],
        "exceptions": sorted(groups.values(), key=lambda group: (-group["lines"], group["type"])),
    }


def gaps_of(answer: Document) -> list[str]:
    """Return a line for each collector or stretch that an answer lacks."""
    gaps = [
        f"incomplete: {collector['id']}: {collector['reason']}" for collector in answer["missing"]
    ]
    if thinned_ms := answer.get("thinned_until_ms"):
        until = datetime.fromtimestamp(thinned_ms / 1000).astimezone().isoformat(" ", "seconds")
        gaps.append(
            f"thinned: before {until[:19]}, the collectors keep only failed and slow traces,"
            " warnings, errors and a sample of the rest, because their disk is short"
        )
    return gaps


def _is_new(result: Document, shown: OrderedDict[object, None]) -> bool:
    """Return whether a result is seen for the first time, and record it in `shown`.

    Results can repeat because pages overlap by a millisecond, and because the spans of one trace
    may fall on several pages.
    """
    key = (result["time_us"], result["id"]) if "id" in result else result["trace_id"]
    is_new = key not in shown
    shown[key] = None
    shown.move_to_end(key)
    if len(shown) > limits.TELEMETRY_STREAM_KEYS_MAX:
        shown.popitem(last=False)
    return is_new
