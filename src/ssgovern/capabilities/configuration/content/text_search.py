"""Case-insensitive text search in item content. Pure.

The caller ends a page after searching `limits.CONFIG_SEARCH_BYTES_MAX` bytes.
"""

from __future__ import annotations

from typing import NamedTuple

from ssgovern.wire.pb import configuration_pb2 as pb

_SHOWN_CHARS = 200
_SHOWN_BEFORE = 60
ITEM_BYTES = 1 << 10
"""The fixed cost of searching one item, in bytes. A page of results may search only a limited
number of bytes, and each item counts as its content plus this cost.
"""


class SearchMatch(NamedTuple):
    """The first occurrence of the search text."""

    line: int
    text: str
    """An excerpt of the matching line."""


def search_version(version: pb.ConfigVersion, query: str) -> tuple[SearchMatch | None, str, int]:
    """Return the first match, else why there may be one all the same, and the cost in bytes."""
    # Never search secret content: a match would confirm a guess at the secret.
    content = b"" if version.secret else version.content
    found = find(content, query)
    return found, "" if found else _why_left_out(version), ITEM_BYTES + len(content)


def _why_left_out(version: pb.ConfigVersion) -> str:
    """Return why a search may miss a text that a version holds, or "" if it cannot."""
    if version.secret:
        return "secret"
    try:
        version.content.decode()
    except UnicodeDecodeError:
        return "binary"
    return ""


def find(content: bytes, query: str) -> SearchMatch | None:
    """Return the first match in `content`, or None."""
    text = content.decode("utf-8", "replace")
    lowered = text.lower()
    at = lowered.find(query.lower())
    if at < 0:
        return None
    begin = lowered.rfind("\n", 0, at) + 1
    line = lowered.count("\n", 0, begin)
    whole = text.split("\n", line + 1)[line]
    start = max(0, at - begin - _SHOWN_BEFORE) if len(whole) > _SHOWN_CHARS else 0
    return SearchMatch(line + 1, whole[start : start + _SHOWN_CHARS].strip())
