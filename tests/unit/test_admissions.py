"""The failures that `make compat` admits are bounded, and the manual names each."""

from __future__ import annotations

import re
from itertools import product
from pathlib import Path

import pytest
from support.admissions import ADMISSIONS, Admission, Event, admissions_of, unadmitted

MANUAL = Path(__file__).parents[2] / "docs/en"
EVENTS: dict[Event, list[float]] = {"repair": [0.0], "switch": [0.0], "gap": [0.0], "start": [0.0]}

pytestmark = pytest.mark.parametrize(
    "row", ADMISSIONS, ids=lambda row: f"{row.clients} {row.kinds}"
)


def test_a_failure_beyond_either_bound_is_caught(row: Admission) -> None:
    for cell in product(row.clients.split(), row.occasions.split(), row.kinds.split()):
        client, occasion, kind = cell
        assert not unadmitted(client, occasion, {kind: [row.seconds] * row.most}, EVENTS)
        rows = admissions_of(*cell)
        too_many = [0.0] * (max(admission.most for admission in rows) + 1)
        too_late = [0.0] * (row.most > 1) + [max(admission.seconds for admission in rows) + 1]
        for planted in (too_many, too_late):
            assert unadmitted(client, occasion, {kind: planted}, EVENTS) == {kind: planted}


def test_it_excuses_neither_our_starter_nor_a_deployment(row: Admission) -> None:
    failures = {kind: [0.0] for kind in row.kinds.split()}
    assert unadmitted("full3", row.occasions.split()[0], failures, EVENTS) == failures
    assert unadmitted(row.clients.split()[0], "deployment", failures, EVENTS) == failures


def test_a_failure_without_its_event_is_caught(row: Admission) -> None:
    """Regression: Consul's client could fail a request although its balancer had not switched."""
    assert row.covers([0.0]) == (row.of == "first")


def test_the_manual_names_the_fault(row: Admission) -> None:
    page, _, anchor = row.manual.partition("#")
    headings = re.findall("(?m)^#+ (.*)", (MANUAL / page).read_text("utf-8"))
    assert not anchor or anchor in [heading.lower().replace(" ", "-") for heading in headings]
