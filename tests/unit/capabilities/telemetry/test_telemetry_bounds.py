"""The item that says when a service counts as failing or slow."""

from __future__ import annotations

import pytest

from ssgovern.capabilities.telemetry.console.bounds import read_bounds


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("colon", [":", "\\:"])
def test_a_database_is_named_as_the_pages_name_it(encoding: str, colon: str) -> None:
    """Its port does not end the key, and a byte order mark is no part of the first name."""
    text = f"postgresql@db{colon}5432.slow = 2s\r\nweb.slow:5s"
    found = read_bounds(text.encode(encoding))
    slow_ms = {name: bounds.slow_ms for name, bounds in found.by_service.items()}
    assert (slow_ms, found.fault) == ({"postgresql@db:5432": 2_000, "web": 5_000}, "")


@pytest.mark.parametrize(
    ("content", "cause"), [("报表.slow=2s".encode("gbk"), "UTF-8"), (rb"a.slow=\uZ", "hexadecimal")]
)
def test_an_unreadable_item_is_a_fault_on_the_page(content: bytes, cause: str) -> None:
    """It neither fails the page nor is ignored silently."""
    assert cause in read_bounds(content).fault
