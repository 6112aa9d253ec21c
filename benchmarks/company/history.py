"""Gives a collector's directory hours of the company's calls and samples, without gaps.

Sending a day would take a day. So half a minute goes through the real writer, and SQL repeats its
rows with other durations. Each service is deployed once a day. Only the last 20 minutes get the
finest resolution, and traces, logs and applications' metrics get no history: the measured pages do
not read them.
"""

import os
import time
from contextlib import closing
from pathlib import Path

import duckdb

from benchmarks.company.agents import METRICS_PERIOD_S, PERIOD_S, Agents
from benchmarks.company.plan import Company
from ssgovern.collector.ingest.addresses import AddressBook
from ssgovern.collector.ingest.deliveries import TelemetryDelivery, batch_of
from ssgovern.collector.store.counts import FILE, FIRST_CALL, CountStore
from ssgovern.collector.store.directory import CollectorDirectory
from ssgovern.collector.store.levels import DAY_S, HOUR_S

_SENT_S, _FINE_S = 30, 1_200
_OLD = 1 << 20
"""Added to the id of a name to give that of its predecessor, from before the deployment."""


def write_history(directory: Path, company: Company, hours: int) -> int:
    """Write the history up to now, and return its number of rows."""
    CollectorDirectory(directory, os.urandom).close()
    now_s = int(time.time()) // 60 * 60
    _send_sample(directory, company, now_s)
    since_s, fine_s = (now_s // HOUR_S - hours) * HOUR_S, now_s - _FINE_S
    rows = 0
    with duckdb.connect(directory / FILE, config={"autoinstall_known_extensions": False}) as db:

        def repeat(table: str, template: str, times_s: range) -> None:
            nonlocal rows
            db.execute(f"create or replace temp table one as {template} order by id")
            select = (
                "select 0, {0} + time_s, id + if({0} < deployed_s, old, 0),"
                " * exclude (time_s, id, deployed_s, old) from one"
            )
            for first in range(0, len(times_s), 24):
                some = " union all ".join(map(select.format, times_s[first : first + 24]))
                rows += db.execute(f"insert into {table} {some}").fetchall()[0][0]

        for kind, service, is_renamed, renamed in (
            ("sample", "service", "true", "'old' || instance as instance"),
            ("attempt", "callee", "true", "'old' || instance as instance, 'v1' as version"),
            ("call", "callee", "version != ''", "'v1' as version"),
        ):
            is_sample, each_s = kind == "sample", 60 if kind == "sample" else _SENT_S
            varied = (
                "n, total, most" if is_sample else "cell + (hash(id, at_s) % 9)::int - 4 cell, n"
            )
            db.execute(f"""
                create or replace temp table fine as
                select time_s - {now_s} + at_s as time_s, id, if({is_renamed}, {_OLD}, 0) as old,
                    {now_s} - (hash({service}) % {DAY_S})::bigint as deployed_s, {varied}
                from {kind}s_10s join {kind}_names using (id), range(0, 300, {each_s}) t(at_s)
                where time_s >= {now_s};
                delete from {kind}s_10s;
                insert into {kind}_names select * replace (id + {_OLD} as id, {renamed})
                from {kind}_names where {is_renamed}""")
            for level, step_s in ("5m", 300), ("1h", HOUR_S):
                summed = f"sum(n * {step_s // 300})::bigint as n"
                values = f"cell, {summed}"
                if is_sample:
                    values = f"{summed}, sum(total * {step_s // 300}), max(most)"
                template = (
                    f"select 0 as time_s, id, old, deployed_s, {values} from fine group by all"
                )
                repeat(f"{kind}s_{level}", template, range(since_s, now_s, step_s))
            # Writing takes a while, so the finest rows come last, and reach the present.
            db.execute(f"create temp table fine_{kind} as from fine where time_s < 60")
        sums = """
            select time_s // {0} * {0} as time_s, min(id) as id, old, deployed_s, 0, sum(n)::bigint
            from fine join call_names using (id) where time_s < {1}
            group by 1, old, deployed_s, namespace, callee, view"""
        tables = {"calls_sums": 10, "calls_minutes": 60}
        for table, step_s in tables.items():
            repeat(table, sums.format(step_s, 300), range(fine_s - hours * HOUR_S, fine_s, 300))
        lately_s = range(fine_s, int(time.time()) - 60, 60)
        for table, step_s in tables.items():
            repeat(table, sums.format(step_s, 60), lately_s)
        for kind in "sample", "attempt", "call":
            repeat(f"{kind}s_10s", f"from fine_{kind}", lately_s)
        db.execute("delete from signs")
        db.execute("insert or replace into marks values (?, ?)", [FIRST_CALL, since_s])
    return rows


def _send_sample(directory: Path, company: Company, now_s: int) -> None:
    agents, book = Agents(company, now_s - DAY_S), AddressBook()
    store = CountStore(directory, 1 << 30)
    # A running total, such as the processor time, has a rate only from its second export.
    rounds = [("metrics", now_s - METRICS_PERIOD_S), ("metrics", now_s)]
    rounds += [("traces", index) for index in range(now_s, now_s + _SENT_S, PERIOD_S)]
    with closing(store.database):
        for signal, at_s in rounds:
            for first in range(0, len(agents.programs), 500):
                some = agents.programs[first : first + 500]
                body = b"".join(agents.body(signal, program.number, at_s + 1) for program in some)
                delivery = TelemetryDelivery("traces" if signal == "traces" else "metrics", body)
                store.write([batch_of(delivery, body, book, 1000 * at_s)], {}, {}, now_s)
