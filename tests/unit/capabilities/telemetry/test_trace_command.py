"""How `telemetry trace` orders and indents spans."""

from __future__ import annotations

from ssgovern.capabilities.telemetry.commands.queries import nested


def test_a_span_follows_its_parent_even_if_it_started_first() -> None:
    """Regression: such a span was printed as a root. Orphans and cycles are printed too."""
    parents = {"early": "root", "root": "", "late": "root", "lost": "gone", "a": "b", "b": "a"}
    spans = [{"span_id": name, "parent_id": parent} for name, parent in parents.items()]
    shown = ["." * depth + span["span_id"] for span, depth in nested(spans)]
    assert shown == ["root", ".early", ".late", "lost", "a", ".b"]
