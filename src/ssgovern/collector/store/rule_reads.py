"""Reads the counts of rules from the `CountStore`'s database, and merges those of collectors."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from ssgovern.capabilities.telemetry.queries import RuleCountsQuery
from ssgovern.capabilities.telemetry.rule_counts import RuleCounts, RulePoint, by_step
from ssgovern.collector.store.count_reads import row_source
from ssgovern.collector.store.database import Database, QueryScope, fetch
from ssgovern.collector.store.levels import ReadPlan

_NAME = ("service", "counted_by", "at", "source", "rule", "resource", "resource_type")
_COLUMNS = ", ".join(f'"{column}"' for column in _NAME)
_COUNTS = RulePoint._fields[1:]


def read_rule_counts(
    database: Database, scope: QueryScope, query: RuleCountsQuery
) -> tuple[ReadPlan, list[RuleCounts]]:
    """Return the counts that answer a query. Safe in any thread."""
    with database.reading() as reader:
        plan, rows, names = row_source(reader, "rules", scope, query.points)
        names.within(scope, "service", "counted_by")
        if query.service:
            names.add("? in (service, resource) or (counted_by = ? and resource != '')",
                      query.service, query.service)  # fmt: skip
        if query.resources != "*":
            names.add("resource = '' or list_contains(?, resource)", query.resources.split("|"))
        step = f"time_s // {plan.step_s} * {plan.step_s}" if query.points else plan.since_s
        sums = ", ".join(f"sum({column})::bigint as {column}" for column in _COUNTS)
        sql = f"""
            select {_COLUMNS}, list(row(time_ms, {", ".join(_COUNTS)})) from (
                select {_COLUMNS}, 1000 * ({step})::bigint as time_ms, {sums} from ({rows})
                join (select id, {_COLUMNS} from rule_names where {names}) using (id) group by all)
            group by all"""
        found = fetch(reader, sql, names.values)
    return plan, [RuleCounts(**dict(zip((*_NAME, "points"), row, strict=True))) for row in found]


def merged_fields(
    query: RuleCountsQuery, counts: Iterable[RuleCounts], step_s: int
) -> dict[str, Any]:
    """Return the fields of a `RuleCountsList`, given the counts of all collectors. Pure."""
    named: dict[tuple[str, ...], list[RuleCounts]] = {}
    for rule_counts in counts:
        named.setdefault(tuple(getattr(rule_counts, name) for name in _NAME), []).append(
            rule_counts
        )
    found = []
    for _, some in sorted(named.items()):
        points = by_step(
            (point for rule_counts in some for point in rule_counts.points), 1000 * step_s
        )
        found.append(some[0].model_copy(update={"points": points}))
    found.sort(key=lambda rule_counts: (-rule_counts.total.refused, -rule_counts.total.passed))
    shown = found if query.focus.is_whole else found[: query.top]
    left_out = len(found) - len(shown)
    return {"counts": shown, "more": left_out > 0, "left_out": left_out, "step_ms": 1000 * step_s}
