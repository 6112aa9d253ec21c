"""The case `log-search`: searches among the log lines of a day, on one core."""

import json
import shutil
import time
from contextlib import closing
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from benchmarks.harness.bench import OURS, Bench, Case
from benchmarks.harness.load import LoadError
from benchmarks.harness.report import Figure, Result
from benchmarks.protocols.protocol_cases import figure_of
from benchmarks.telemetry.telemetry_cases import watched_node

FULL, QUICK = 10_000_000, 1_000_000
_RARE = "qzxrare"
_LINES = f"""
insert into logs select
    $first_us + n * $gap_us, (h >> 1)::bigint, n, n, n, $emitters[(1 + n % 20)::integer],
    case when n % 500 = 0 then 17 when n % 50 = 0 then 13 else 9 end, '',
    case when n = 1000 then 'an order went {_RARE}'
        when n % 500 = 0 then 'cannot reserve the stock of order ' || n
        when n % 50 = 0 then 'Timeout after ' || h % 9000 || ' ms while waiting for the warehouse'
        else 'GET /api/orders/' || h % 1000000 || ' answered in ' || h % 900 || ' ms to customer '
            || hex(h) end,
    '{{"logger": "com.shop.orders.OrderController", "thread": "http-nio-8080-exec-' || h % 200
        || '", "region": "eu-' || h % 101 || '"' || case when n % 500 = 0 then
        ', "exception.type": "StockError", "exception.stacktrace": "'
        || repeat('\\tat com.shop.Filter.doFilter(Filter.java:' || h % 90 || ')\\n', 40) || '"'
        else '' end || '}}'
from (select range as n, hash(range) as h from range($start, $stop))
"""
"""Lines of about 180 bytes. One in 50 is a warning, and one in 500 has a stack trace."""


def fill(directory: Path, lines: int) -> None:
    """Write the lines of the last day. The store makes its files, and SQL makes their rows."""
    from ssgovern.capabilities.telemetry.settings import TelemetrySettings
    from ssgovern.collector.ingest.batch import Emitter, TelemetryBatch
    from ssgovern.collector.store.segments import DuckRecords

    settings, commits = TelemetrySettings(), 48
    first_s = int(time.time()) - 86_000
    directory.mkdir(parents=True)
    with closing(DuckRecords(directory / "records", settings.memory_bytes)) as records:
        for commit in range(commits):
            time_s = first_s + commit * 86_000 // commits
            batch = TelemetryBatch(time_s * 1000)
            ids = [
                batch.note_emitter(Emitter("default", f"s{n}", "", "", "", b"")) for n in range(20)
            ]
            batch.logs.append((time_s * 10**6, 0, 0, 0, 0, ids[0], 9, "", "started", "{}"))
            records.maintain(time_s, settings.records_hours * 3_600, settings.disk_bytes)
            records.write([batch], time_s)
            start, stop = (number * lines // commits for number in (commit, commit + 1))
            values = {"first_us": first_s * 10**6, "gap_us": 86_000 * 10**6 // lines}
            with records.database.writing() as connection:
                connection.execute(_LINES, values | {"emitters": ids, "start": start, "stop": stop})
    # Opening the store again counts the rows, and builds the filters that a collector would have.
    with closing(DuckRecords(directory / "records", settings.memory_bytes)) as records:
        records.maintain(int(time.time()), settings.records_hours * 3_600, settings.disk_bytes)


async def log_search(bench: Bench) -> list[Result]:
    """Searches through a node's HTTP API. The node and the collector share one core."""
    from ssgovern.capabilities.telemetry.sliced_search import search_pages

    lines, directory = QUICK if bench.quick else FULL, bench.directory / "log-store"
    among, results = f"among {lines:,} lines", []
    bench.say(f"writing {lines:,} lines")
    try:
        fill(directory, lines)
        async with watched_node(bench, bench.server_cores, directory) as watched:

            async def ask(kind: str, query: dict[str, Any]) -> Any:
                return json.loads(await watched.get(f"{kind}?{urlencode(query)}"))

            for what, text in (("word", "timeout"), ("field", "region=eu-7")):
                seconds = []
                for _ in range(5):
                    begun_s = time.perf_counter()
                    found = await ask("logs", {"text": text, "since": "24h"})
                    seconds.append(time.perf_counter() - begun_s)
                    if len(found["logs"]) != 100:
                        raise LoadError(f"{text} found {len(found['logs'])} lines")
                figure = figure_of(seconds, "s")
                is_met = None if bench.quick else figure.value <= 1
                title = f"logs: the first page for a common {what} {among}"
                results.append(Result(title, {OURS: figure}, "≤ 1 s", is_met))

            now_ms = int(time.time() * 1000)
            times, hits = [time.perf_counter()], 0
            query, day = {"text": _RARE}, (now_ms - 86_400_000, now_ms)
            async for page in search_pages(partial(ask, "logs"), "logs", query, *day):
                times.append(time.perf_counter())
                hits += len(page["logs"])
            if hits != 1:
                raise LoadError(f"{_RARE} found {hits} lines")
    finally:
        shutil.rmtree(directory, ignore_errors=True)
    pause_s = max(later - earlier for earlier, later in pairwise(times))
    notes = [f"Progress came {len(times) - 1} times, at most {pause_s:.1f} s apart."]
    figure = Figure(times[-1] - times[0], "s")
    return [*results, Result(f"logs: a rare word {among}", {OURS: figure}, notes=notes)]


CASES = [Case("log-search", log_search)]
