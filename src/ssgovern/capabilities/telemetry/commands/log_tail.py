"""Follows a search in logs, by repeating it over the newest stretch of time.

Senders deliver in batches, so the stretches overlap, and a line is yielded only the first time.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.sliced_search import Document, RunQuery, SlicedSearch, gaps_of
from ssgovern.errors import Retry, SsGovernError

_EVERY_S = 1.0
_LATE_MS = 30_000
"""A line that reaches its collector later than this after its own time is not yielded."""
_TOO_MANY = "lines were skipped, because they come too fast: narrow the search"


async def followed(
    ask: RunQuery, query: Document, first: Document
) -> AsyncGenerator[tuple[list[Document], list[str]]]:
    """Yield new lines, oldest first, with new problems; at first those of the answer `first`."""
    query = {name: value for name, value in query.items() if name not in ("since", "limit")}
    lines, problems = first["logs"], gaps_of(first)
    # Lines before those that the first answer lists were not asked for.
    oldest_us = lines[-1]["time_us"] if first["more"] and lines else first["since_ms"] * 1000
    until_ms, shown, told = first["until_ms"], set[tuple[int, str]](), list[str]()
    while True:
        new = [line for line in lines if line["time_us"] >= oldest_us and _key(line) not in shown]
        yield new[::-1], [problem for problem in problems if problem not in told]
        since_ms, told = until_ms - _LATE_MS, problems
        shown = {key for key in (*shown, *map(_key, new)) if key[0] >= since_ms * 1000}
        await asyncio.sleep(_EVERY_S)
        try:
            lines, problems, until_ms = await _since(ask, query, since_ms)
        except SsGovernError as error:
            if error.retry is Retry.NEVER:
                raise
            lines, problems = [], [f"{error.message}; trying again"]


async def _since(
    ask: RunQuery, query: Document, since_ms: int
) -> tuple[list[Document], list[str], int]:
    # The node resolves the range, because this machine's clock may differ.
    now = await ask({"namespace": query["namespace"], "since": "1s", "limit": 1})
    until_ms, lines, problems = now["until_ms"], list[Document](), list[str]()
    search = SlicedSearch("logs", query, (since_ms, until_ms), limits.TELEMETRY_STREAM_KEYS_MAX)
    while not search.is_done:
        page = await search.next_page(ask)
        lines += page["logs"]
        problems += gaps_of(page)
    if len(lines) >= limits.TELEMETRY_STREAM_KEYS_MAX:
        problems.append(_TOO_MANY)
    return lines, [*dict.fromkeys(problems)], until_ms


def _key(line: Document) -> tuple[int, str]:
    return line["time_us"], line["id"]
