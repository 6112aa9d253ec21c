"""Runs a search in logs or traces as a series of small queries, from the newest result backwards.

The first results come early, no query runs into the time limit, and only one page is in memory.
Nodes and commands share this module, so answers are plain JSON documents.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from typing import Any

from ssgovern.capabilities.telemetry import limits
from ssgovern.errors import (
    DeadlineExceededError,
    InvalidArgumentError,
    LimitExceededError,
    UnsupportedTypeError,
)

Document = dict[str, Any]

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


async def search_pages(
    ask: Callable[[Document], Awaitable[Document]],
    kind: str,
    query: Mapping[str, Any],
    since_ms: int,
    until_ms: int,
) -> AsyncGenerator[Document]:
    """Yield all results of a search, page by page. `more` is false only on the last page.

    `kind` is `logs` or `traces`. A page may be empty. Raises the errors of `ask`.
    """
    clock = asyncio.get_running_loop().time
    slice_ms = _FIRST_SLICE_MS
    limit = limits.TELEMETRY_RESULTS_MAX
    shown: OrderedDict[object, None] = OrderedDict()
    while until_ms > since_ms:
        start_ms, began_s = max(since_ms, until_ms - slice_ms), clock()
        # Pad the times with zeros: a number with fewer than 11 digits would be read as seconds.
        scope = {"since": f"{start_ms:013}", "until": f"{until_ms:013}", "limit": limit}
        try:
            page = await ask({**query, **scope})
        except DeadlineExceededError:
            if until_ms - start_ms <= _FIRST_SLICE_MS:
                raise
            slice_ms = (until_ms - start_ms) // _SLICE_FACTOR
            continue
        except LimitExceededError:
            if limit == 1:
                raise
            limit //= 2
            continue
        if page["more"] and not page.get("next_until_ms"):
            raise UnsupportedTypeError("this collector cannot continue a search: upgrade it")
        next_ms = page["next_until_ms"] if page["more"] else start_ms
        if next_ms >= until_ms:
            # One millisecond has more results than fit on a page. A time range cannot be split any
            # further, so skip the remaining results of that millisecond and report them missing.
            next_ms = until_ms - 1
            reason = f"the millisecond {next_ms} has more results than a page of {limit}"
            page["missing"].append({"id": "search", "reason": f"{reason}: narrow the search"})
        if not page["more"] and clock() - began_s < _QUICK_S:
            slice_ms *= _SLICE_FACTOR
        until_ms, limit = next_ms, min(limit + limit // 8 + 1, limits.TELEMETRY_RESULTS_MAX)
        results = [each for each in page[kind] if _is_new(each, shown)]
        yield {**page, kind: results, "more": until_ms > since_ms, "next_until_ms": until_ms}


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
