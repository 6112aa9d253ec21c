"""Reads histograms, samples and losses from the `CountStore`'s database. Safe in any thread."""

from __future__ import annotations

from typing import Any, NamedTuple

from ssgovern.capabilities.telemetry import queries
from ssgovern.capabilities.telemetry.answers import SignCount, TelemetryLoss
from ssgovern.capabilities.telemetry.peers import DATABASES
from ssgovern.collector.ingest.batch import CELL_MIN, FAILED_CLASSES, OTHER, UNMARKED_FAILURES
from ssgovern.collector.store.counts import FIRST_CALL, NAME_USED_S, marks_of
from ssgovern.collector.store.database import (
    Conditions,
    Connection,
    Database,
    QueryScope,
    fetch,
    re2_literal,
)
from ssgovern.collector.store.levels import HOUR_S, RAW, RESOLUTIONS, ReadPlan, plan_of
from ssgovern.sdk.calls.records.counts import MARKED

_GROUPS = {
    "": "''",
    "service": "callee",
    "route": "trim(method || ' ' || route)",
    "lane": "lane",
    "version": "version",
    "instance": "instance",
    "status": f"""case when status_class = 0 then 'none' when status_class > {MARKED} then 'marked'
        else status_class || 'xx' end""",
}
_SAMPLE_NAME = "machine, service, instance, name, labels"
_LOSSES_MAX = 200
_IS_PROXIED = "view in (1, 5) and method = ''"
"""Envoy's statistics have no method, while the SDK's calls to a service always have one."""
PROXIES = "(proxies)"
"""The caller in a tally by instance, if proxies are among those who counted it."""
SUMMED = "(summed)"
"""The callee in a tally that adds up the callees of `QueryFocus.views`."""


class CallTally(NamedTuple):
    """A latency histogram for one kind of call.

    Two tallies can be added together if their first six fields are equal. Failed calls have
    tallies of their own, except from older collectors.
    """

    caller: str
    callee: str
    group: str
    """The route, lane or other value by which the query groups its calls."""
    version: str
    view: int
    time_s: int
    errors: int
    cells: list[int]
    counts: list[int]


class RouteTally(NamedTuple):
    """A coarse latency histogram of one view of one route, for one version and class of status."""

    callee: str
    version: str
    name: str
    """The method and the route."""
    status_class: int
    view: int
    is_proxied: bool
    time_s: int
    cells: list[int]
    counts: list[int]


class SampleTally(NamedTuple):
    """One series of samples.

    Each of its points holds a time in seconds, the number of samples, their sum and their maximum.
    """

    machine: str
    service: str
    instance: str
    name: str
    labels: str
    points: list[tuple[int, int, float, float]]


class RowSource(NamedTuple):
    """The parts of an SQL statement that reads counts or samples for a range of time.

    `rows` is the subquery for the range that `plan` describes. `names` holds the conditions on the
    rows' names.
    """

    plan: ReadPlan
    rows: str
    names: Conditions


def row_source(
    reader: Connection, table: str, scope: QueryScope, points: int, *, is_counting: bool = False
) -> RowSource:
    """Choose the resolution at which to read a table, and return the SQL for its rows."""
    marks = marks_of(reader)
    kept = {
        resolution.name: max(
            marks.get(f"kept {resolution.name}", 0), marks.get(f"kept {table} {resolution.name}", 0)
        )
        for resolution in RESOLUTIONS
    }
    plan = plan_of(scope.since_ms, scope.until_ms, points, kept)

    def rows_of(level: str, since_s: int, until_s: int) -> str:
        during = f"time_s >= {since_s} and time_s < {until_s}"
        rows = f"select * from {table}_{level} where {during}"
        if level != RAW.name:
            mark = marks.get(f"rolled {level}", 0)
            rows += f" union all select * from {table}_10s where serial > {mark} and {during}"
        return rows

    level, since_s, until_s = plan.resolution.name, plan.since_s, plan.until_s
    parts = [(level, since_s, until_s)]
    first_s, last_s = -(-since_s // HOUR_S) * HOUR_S, until_s // HOUR_S * HOUR_S
    if is_counting and since_s >= marks.get("kept sums", 0):
        parts = [("sums" if level == RAW.name else "minutes", since_s, until_s)]
    elif table == "calls" and level == "5m" and not points and kept["1h"] <= first_s < last_s:
        # The whole hours of a total are the same in the hourly rows, which are far fewer.
        parts = [(level, since_s, first_s), ("1h", first_s, last_s), (level, last_s, until_s)]
    rows = " union all ".join(rows_of(*part) for part in parts)
    names = Conditions()
    names.add("since_s between ? and ?", plan.since_s - NAME_USED_S, plan.until_s + NAME_USED_S)
    return RowSource(plan, rows, names)


def read_calls(
    database: Database, scope: QueryScope, query: queries.CallsQuery[Any]
) -> tuple[ReadPlan, list[CallTally], int | None]:
    """Return the histograms that answer a query, and the time of the earliest call ever stored."""
    points = (
        query.points if isinstance(query, queries.CallSeriesQuery | queries.OutcomesQuery) else 0
    )
    table = "attempt" if isinstance(query, queries.EdgeQuery) and query.is_by_instance else "call"
    focus = query.focus
    with database.reading() as reader:
        plan, rows, names = row_source(
            reader, f"{table}s", scope, points, is_counting=focus.is_counting
        )
        named = f"select id, {_select_names(query, scope, names)} from {table}_names where {names}"
        if focus.views:
            named = f"""
                select n.* replace (if(good is null, n.callee, '{SUMMED}') as callee)
                from ({named}) n left join (
                    select unnest(?) as callee, unnest(?) as good, unnest(?) as bad) v
                    on n.callee = v.callee
                where good is null or source = if(failed, bad, good)"""
            names.values += [list(focus.views), *map(list, zip(*focus.views.values(), strict=True))]
        cell = CELL_MIN if focus.is_counting or focus.chooses_views else "cell"
        step = "min(time_s)" if focus.is_counting else "0"
        if points and not focus.chooses_views:
            step = f"time_s // {plan.step_s} * {plan.step_s}"
        # Number the groups first and join their names last, so that the large aggregation handles
        # no text, and has no more rows than the result has cells.
        sql = f"""
            with kinds as materialized (
                select min(id) as kind, list(id) as ids, caller, callee, label, version, source,
                    failed
                from ({named}) group by all),
            cells as (
                select kind, {step} as step, {cell} as bucket, sum(n)::bigint as n
                from ({rows}) join (select kind, unnest(ids) as id from kinds) using (id)
                group by all),
            lists as (
                select kind, step, sum(n)::bigint as calls, list(bucket) as buckets, list(n) as ns
                from cells group by all)
            select caller, callee, label, version, source, step, if(failed, calls, 0), buckets, ns
            from lists join kinds using (kind)"""
        tallies = [CallTally(*row) for row in fetch(reader, sql, names.values)]
        return plan, tallies, marks_of(reader).get(FIRST_CALL)


def _select_names(query: queries.CallsQuery[Any], scope: QueryScope, names: Conditions) -> str:
    """Add a query's conditions to `names`, and return the columns by which it groups calls."""
    names.equal(lane=query.lane, version=query.version)
    if query.side:
        names.add("view in (1, 3, 5)" if query.side == "caller" else "view in (2, 4)")
    has_marked = query.focus.has_marked and not isinstance(query, queries.VersionsQuery)
    caller, group, version = "caller", "''", "''"
    failed = f"status_class in {FAILED_CLASSES if has_marked else UNMARKED_FAILURES}"
    ends: tuple[str, ...] = ("caller", "callee")
    if isinstance(query, queries.CallSeriesQuery | queries.BreakdownQuery):
        names.equal(callee=query.service, caller=query.caller, instance=query.instance)
        if isinstance(query, queries.VersionsQuery):
            names.add("list_contains(?, callee)", query.services.split("\n"))
        if query.route:
            names.add(f"? in (route, {_GROUPS['route']})", query.route)
        caller, group = "''", _GROUPS[query.by]
        if query.is_by_instance:
            ends, failed = ("callee",), f"coalesce(failed, {has_marked})"
            proxied = f"""
                select namespace, callee from call_names
                where {_IS_PROXIED} and since_s >= {scope.since_ms // 1000 - NAME_USED_S}"""
            caller = f"if(view = 1 and (namespace, callee) in ({proxied}), '{PROXIES}', '')"
        if query.by == "instance":
            version = "version"
    elif isinstance(query, queries.OutcomesQuery):
        caller, group, ends = "''", "version", ("callee",)
        if query.is_versioned:
            names.add("version != ''")
    elif isinstance(query, queries.TopologyQuery) and query.layers:
        group, version = "lane", "version"
    focus = query.focus
    if focus.is_outside_lanes and not (
        isinstance(query, queries.EdgeQuery) and query.is_by_instance
    ):
        names.add("lane = ''")
    if not focus.has_callers:
        caller = "if((namespace, caller) in (select namespace, callee from call_names), '', caller)"
    if focus.is_counting:
        caller, ends = "''", ("callee",)
        if version == "version":
            # Otherwise the callers' spans, which name no version, could be the chosen view.
            names.add("version != ''")
        group = "''" if group == "lane" else group
    names.among(focus.services, *(ends if isinstance(query, queries.TopologyQuery) else ["callee"]))
    if focus.route_parts:
        parts = "|".join(map(re2_literal, [*focus.route_parts, OTHER]))
        names.add("regexp_matches(method || ' ' || route, ?)", parts)
    names.within(scope, *ends)
    if not query.counts_retried:
        names.add("view != 5")
    return (
        f"{caller} as caller, callee, {group} as label, {version} as version,"
        f" if(view = 5, 1, view) as source, {failed} as failed"
    )


def read_routes(
    database: Database, scope: QueryScope, query: queries.VersionsQuery
) -> list[RouteTally]:
    """Return the calls outside of lanes by version and route, in the views that name a version."""
    with database.reading() as reader:
        plan, rows, names = row_source(reader, "calls", scope, query.points)
        names.add("list_contains(?, callee)", query.services.split("\n"))
        names.add("lane = '' and view != 3")
        names.within(scope, "callee")
        sql = f"""
            with named as materialized (
                select id, callee, version, {_GROUPS["route"]} as name, status_class,
                    if(view = 5, 1, view) as source, {_IS_PROXIED} as proxied
                from call_names where {names}),
            cells as (
                select callee, version, name, status_class, source, proxied,
                    time_s // {plan.step_s} * {plan.step_s} as step,
                    4 * floor(cell / 4)::integer + 2 as coarse, sum(n)::bigint as n
                from ({rows}) join named using (id) group by all)
            select callee, version, name, status_class, source, proxied, step, list(coarse), list(n)
            from cells group by all"""
        return [RouteTally(*row) for row in fetch(reader, sql, names.values)]


def read_statements(
    database: Database, scope: QueryScope, query: queries.StatementsQuery
) -> list[CallTally]:
    """Return the calls to databases that their callers have counted, grouped by route."""
    with database.reading() as reader:
        _, rows, names = row_source(reader, "calls", scope, 0)
        names.equal(callee=query.service, caller=query.caller)
        names.add("view = 1 and contains(callee, '@')")
        names.add("list_contains(?, split_part(callee, '@', 1))", sorted(DATABASES))
        # Whoever may read a database's figures must not thereby read its callers' statements.
        names.within(scope, "caller")
        sql = f"""
            with named as materialized (
                select id, caller, callee, route, status_class in {FAILED_CLASSES} as failed
                from call_names where {names}),
            cells as (
                select id, cell, sum(n)::bigint as n
                from ({rows}) semi join named using (id) group by all)
            select caller, callee, route, '', 1, 0, if(any_value(failed), sum(n), 0)::bigint,
                list(cell), list(n)
            from cells join named using (id) group by id, caller, callee, route"""
        return [CallTally(*row) for row in fetch(reader, sql, names.values)]


def read_signs(
    database: Database, scope: QueryScope, query: queries.SignsQuery | queries.VersionsQuery
) -> list[SignCount]:
    """Return the signs of the intervals that begin in a range."""
    wanted = Conditions()
    wanted.add("time_s >= ? and time_s < ?", scope.since_ms // 1000, -(-scope.until_ms // 1000))
    wanted.within(scope, "service")
    time_ms = "1000 * time_s"
    if isinstance(query, queries.VersionsQuery):
        wanted.add("list_contains(?, service)", query.services.split("\n"))
    else:
        wanted.equal(service=query.service, sign=query.sign)
        time_ms = f"{scope.since_ms}::bigint" if query.is_summed else time_ms
    sql = f"""
        select {time_ms}, service, instance, version, sign, view, sum(n)::bigint
        from signs where {wanted} group by all"""
    with database.reading() as reader:
        return [SignCount(*row) for row in fetch(reader, sql, wanted.values)]


def read_samples(
    database: Database, scope: QueryScope, query: queries.SamplesQuery[Any]
) -> tuple[ReadPlan, list[SampleTally]]:
    """Return the series that answer a query, or only their latest points.

    If the query is about machines, the result also says which services run on each machine. Each
    such process appears as a series without a name. So does every sender of a ranked list, which
    may lack the samples by which it is ranked.
    """
    points = query.points if isinstance(query, queries.SampleSeriesQuery) else 0
    with database.reading() as reader:
        plan, rows, names = row_source(reader, "samples", scope, points)
        names.within(scope, "service", shared="service = ''")
        names.equal(machine=query.machine)
        focus = query.focus
        names.among(focus.machines, "machine")
        is_of_machines = isinstance(query, queries.MachinesQuery)
        if not is_of_machines:
            names.equal(service=query.service, instance=query.instance)
            names.among(focus.services, "service")
        # Most series have a row near the end, so the earlier rows are searched only for the others.
        senders, late = [], f"time_s >= {plan.until_s - 8 * plan.step_s}"
        if focus.ranked_by or (is_of_machines and focus.has_placement):
            sql = f"""
                with senders as materialized (
                    select machine, service, instance, max(id) as id, list(id) as ids
                    from sample_names where {names} group by all),
                seen as materialized (select id from ({rows}) join senders using (id) where {late}),
                others as (
                    select id as sender, unnest(ids) as id from senders anti join seen using (id))
                select machine, service, instance from senders where id in (
                    from seen union all select sender from ({rows}) join others using (id))"""
            senders = [
                SampleTally(machine, service, instance, "", "", [])
                for machine, service, instance in fetch(reader, sql, names.values)
                if service or is_of_machines
            ]
        if not points:
            names.add("service = ''" if is_of_machines else "service != ''")
        names.add("starts_with(name, ?)", query.name)
        names.among(focus.names, "name")
        if focus.label:
            names.add("contains(labels || ',', ?)", f"{focus.label},")
        named = f"with named as materialized (select * from sample_names where {names})"
        is_cut = not (focus.is_whole or focus.ranked_by)
        if points:
            sql = f"""
                {named} select {_SAMPLE_NAME}, list(row(step, n, total, most)) from (
                    select {_SAMPLE_NAME}, time_s // {plan.step_s} * {plan.step_s} as step,
                        sum(n)::bigint as n, sum(total) as total, max(most) as most
                    from ({rows}) join named using (id) group by all)
                group by all"""
            sql += f" order by {_SAMPLE_NAME} limit {query.top + 1}" if is_cut else ""
            return plan, [SampleTally(*row) for row in fetch(reader, sql, names.values)]
        sql = f"""
            {named}, seen as materialized (from ({rows}) semi join named using (id) where {late})
            select {_SAMPLE_NAME}, max(time_s), arg_max(total / n, time_s) from (
                from seen union all from ({rows})
                semi join (from named anti join seen using (id)) using (id) where not {late})
            join named using (id) group by {_SAMPLE_NAME}"""
        if is_cut and isinstance(query, queries.RuntimesQuery):
            sql += " qualify dense_rank() over (order by service, instance, machine)"
            sql += f" <= {query.top + 1}"
        tallies = [
            SampleTally(machine, service, instance, name, labels, [(time_s, 1, value, value)])
            for machine, service, instance, name, labels, time_s, value in fetch(
                reader, sql, names.values
            )
        ]
        return plan, tallies + senders


def read_losses(database: Database, scope: QueryScope) -> list[TelemetryLoss]:
    """Return the largest counts of lost telemetry in a namespace.

    Losses that belong to no namespace are included.
    """
    own = Conditions()
    own.within(scope, "service")
    sql = f"""
        select service, what, why, sum(n) as n from losses
        where time_s between ? and ? and (namespace = '' or {own})
        group by all order by n desc, service, what, why limit {_LOSSES_MAX}"""
    with database.reading() as reader:
        rows = fetch(reader, sql, [scope.since_ms // 1000, scope.until_ms // 1000, *own.values])
    return [TelemetryLoss(service=s, what=what, why=why, count=n) for s, what, why, n in rows]
