"""Merges the pages that several nodes return for one listing request. Pure."""

from __future__ import annotations

from collections.abc import Callable, Iterable


def merge_pages[T, K: (str, bytes, tuple[str, str])](
    rows: Iterable[T], ends: Iterable[K], key: Callable[[T], K], size: int
) -> tuple[list[T], K | None]:
    """Return up to `size` rows in key order, and the key to resume after (None at the end).

    `rows` holds one page from each node; all these pages start at the same key. For each node that
    has more pages, `ends` holds the last key that the node scanned. The merged page stops at the
    lowest key in `ends`, because beyond that key one node's rows are still missing.
    """
    end = min(ends, default=None)
    page = sorted((row for row in rows if end is None or key(row) <= end), key=key)
    if len(page) > size:
        return page[:size], key(page[size - 1])
    return page, end
