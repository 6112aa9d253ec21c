"""The published tables come from the stored result."""

from __future__ import annotations

import json
import re

import pytest

from benchmarks.figures import documents, tables
from benchmarks.harness.report import Unit

ROW = tables.Row(step="s", title=".*: rate", peers=["etcd"], en="Writes", zh="写入")


def test_the_documents_show_the_stored_result() -> None:
    """No table was edited by hand, and the result has a figure for every row and peer."""
    stored = json.loads(documents.RESULT.read_text("utf-8"))
    for path, text in documents.rendered(stored).items():
        assert path.read_text("utf-8") == text, "run: python -m benchmarks.figures --stored"


def test_the_page_shows_every_peer_that_was_measured() -> None:
    """Regression: Traefik was ahead of our gateway in the stored result, but in no row."""
    steps = json.loads(documents.RESULT.read_text("utf-8"))["steps"]
    rows = [row for group in documents.PLAN["group"] for row in group["row"]]
    for name, measured in steps.items():
        shown = {"ss-govern"}
        for row in (candidate for candidate in rows if candidate["step"] == name):
            [figures] = (
                figure for title, figure in measured.items() if re.fullmatch(row["title"], title)
            )
            assert tables.figures_of(row, measured) == figures, row["en"]
            shown |= figures.keys()
        assert shown == {peer for figures in measured.values() for peer in figures}, name


def test_the_readme_compares_a_few_figures_with_other_products_and_shows_a_loss() -> None:
    stored = json.loads(documents.RESULT.read_text("utf-8"))
    table = "\n".join(tables.readme_table(documents.PLAN["group"], stored, "en"))
    standings = re.findall(r"\*\*(Ahead|Behind|Level)\*\* (?:of |with )?([^:]+):", table)
    assert len(standings) <= 6
    assert "Behind" in {standing for standing, _ in standings}
    assert not any(peer.startswith("our ") for _, peer in standings)


@pytest.mark.parametrize(
    ("ours", "unit", "cells"),
    [
        (500.0, "/s", "500/s | **Behind** etcd: 2,000/s (0.25 ×)"),
        (0.0, "/s", "0/s | **Behind** etcd: 2,000/s"),
        (2400.0, "/s", "2,400/s | **Ahead** of etcd: 2,000/s (1.20 ×)"),
        (2100.0, "/s", "2,100/s | **Level** with etcd: 2,000/s (1.05 ×)"),
        (1900.0, "", "1,900 | **Level** with etcd: 2,000 (0.95 ×)"),
        (0.0, "", "0 | **Ahead** of etcd: 2,000"),
        (4000.0, "", "4,000 | **Behind** etcd: 2,000 (2.00 ×)"),
    ],
)
def test_a_row_shows_who_is_ahead_and_the_factor(ours: float, unit: Unit, cells: str) -> None:
    """The factor is ours divided by the peer's, and an undeclared peer is left out."""
    figures: tables.Figures = {"x": (1.0, "/s"), "etcd": (2000.0, unit), "ss-govern": (ours, unit)}
    run = tables.StoredRun(
        version="1", commit="abc", date="d", machine="m", versions=[], steps={"s": {}}
    )
    run["steps"]["s"]["3 nodes: rate"] = figures
    lines = list(tables.page_table([tables.Group(en="G", zh="组", row=[ROW])], run, "en"))
    assert f"| Writes | {cells} | `s` |" in lines
    assert "commit abc" in lines[-1]


@pytest.mark.parametrize(
    ("titles", "reason"),
    [([], "0 results"), (["a: rate", "b: rate"], "2 results"), (["a: rate"], "etcd was not")],
)
def test_a_missing_or_ambiguous_figure_is_an_error(titles: list[str], reason: str) -> None:
    """A row is never published without its peer, or from the wrong result."""
    with pytest.raises(tables.MissingFigureError, match=reason):
        tables.figures_of(ROW, {title: {"ss-govern": (1.0, "/s")} for title in titles})
