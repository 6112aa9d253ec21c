"""The commands that query the collectors through a node."""

from __future__ import annotations

import json
import sys
from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence
from datetime import datetime
from functools import partial

import click

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.commands.log_tail import followed
from ssgovern.capabilities.telemetry.history import history_ms, short_history
from ssgovern.capabilities.telemetry.sliced_search import (
    SUMMARY,
    Document,
    SlicedSearch,
    check_streamable,
    gaps_of,
    joined,
)
from ssgovern.cli.connection import connected
from ssgovern.cli.options import Target, client_command
from ssgovern.cli.output import bytes_text, duration_text, print_json, print_table, visible
from ssgovern.sdk.client.registry import Registry
from ssgovern.wire.pb import telemetry_pb2 as pb

_NOTHING = "nothing in this namespace and range of time"
_FIGURES = ("CALLS", "RATE", "ERRORS", "P50", "P99")

_SEARCH_HELP = """\b
SEARCH has words, phrases and field=value, all of which must match:
  timeout redis           both words, anywhere and in any letter case
  '"no stock left"'       a phrase
  order_id=7781           a field with exactly this value
  exception.type=KeyError service=stock
"""
_LOGS_HELP = """\b
Examples:
  ss-govern logs --level error --since 1h
  ss-govern logs -f --service orders order_id=7781
"""
_NO_LINES = (
    "no lines so far: check --service, --namespace and --since. The SDK sends only warnings and"
    " errors, unless SS_GOVERN_REPORT_LOG_LEVEL is lower"
)
_BAR_CHARS = 40


def _joined_words(_context: click.Context, _option: object, words: tuple[str, ...]) -> str | None:
    return " ".join(words) or None


_text = click.argument("text", metavar="[SEARCH]...", nargs=-1, callback=_joined_words)
_level = click.option(
    "--level",
    type=click.Choice(["debug", "info", "warning", "error", "fatal"], case_sensitive=False),
    help="The lowest level.",
)
since_option = click.option(
    "--since", metavar="TIME", help="As 15m, 24h, or RFC 3339.  [default: 15m; status: 24h]"
)
until_option = click.option("--until", metavar="TIME", help="Like --since.  [default: now]")
_service = click.option("--service", help="Only this service.")
_limit = click.option("--limit", type=int, help="Maximum number of results.  [default: 100]")
_all = click.option(
    "--all", "is_all", is_flag=True, help="Print all results as they are found, newest first."
)


async def ask(registry: Registry, kind: str, query: Document) -> Document:
    """Send one query through a node."""
    request = pb.TelemetryQueryRequest(kind=kind, query_json=json.dumps(query).encode())
    response = await registry.capability("telemetry").ask(
        "query", request, pb.TelemetryQueryResponse, repeatable=True
    )
    answer: Document = json.loads(response.answer_json)
    return answer


def query_of(target: Target, given: Mapping[str, object]) -> Document:
    """Return the query for the options that were given."""
    return {"namespace": target.namespace} | {k: v for k, v in given.items() if v is not None}


async def _pages(
    registry: Registry, kind: str, query: Document, most: int | None = None
) -> AsyncIterator[Document]:
    """Yield the pages of a search, and show its progress on a terminal."""
    # The node resolves the range, because this machine's clock may differ.
    asked = {name: query[name] for name in ("namespace", "since", "until") if name in query}
    whole = await ask(registry, "logs", asked | {"limit": 1})
    search, note = SlicedSearch(kind, query, (whole["since_ms"], whole["until_ms"]), most), ""
    while not search.is_done:
        if note:
            click.echo(note, nl=False, err=True)
        try:
            page = await search.next_page(partial(ask, registry, kind))
        finally:
            if note:
                click.echo(f"\r{' ' * len(note)}\r", nl=False, err=True)
        yield page
        if sys.stderr.isatty():
            note = f"searched {page['progress']:.0%}, back to {_time(page['next_until_ms'] * 1000)}"


async def _answer(registry: Registry, kind: str, query: Document) -> Document:
    """Return one answer. A scan goes slice by slice, so that no query runs into its time limit."""
    most = None if kind == SUMMARY else query.get("limit", 100)
    is_scan = query.get("text") and query.get("order") != "slowest"
    if most is not None and not (is_scan and 0 < most < limits.TELEMETRY_RESULTS_MAX):
        return await ask(registry, kind, query)
    found = None
    async for page in _pages(registry, kind, query, most and most + 1):
        found = joined(kind, found, page)
    assert found is not None, "a range is never empty"
    if most and (unlisted := found[kind][most:]):
        next_us = max(record.get("time_us") or record["start_us"] for record in unlisted)
        found |= {kind: found[kind][:most], "more": True, "next_until_ms": next_us // 1000 + 1}
    return found


async def _show(
    target: Target, kind: str, given: Mapping[str, object], show: Callable[[Document], None]
) -> None:
    async with connected(target) as registry:
        answer = await _answer(registry, kind, query_of(target, given))
    if target.json:
        print_json(answer)
        return
    show(answer)
    warn_if_incomplete(answer)


def warn_if_incomplete(answer: Document) -> None:
    """Name the results and the collectors that an answer lacks."""
    if answer["more"]:
        way = "use --all" if answer.get("next_until_ms") else "raise its limit"
        count = f"{answer['left_out']} more" if answer.get("left_out") else "more"
        click.echo(f"there are {count} results: narrow the query or {way}", err=True)
    _warn(gaps_of(answer))


async def _show_all(
    target: Target, kind: str, given: Mapping[str, object], show: Callable[[list[Document]], None]
) -> None:
    """Print each page of a search as soon as it is found."""
    query = query_of(target, given)
    check_streamable(query)
    gaps: list[str] = []
    is_empty = True
    async with connected(target) as registry:
        async for page in _pages(registry, kind, query):
            if target.json:
                print_json(page)
                continue
            show(page[kind])
            is_empty = is_empty and not page[kind]
            _warn(gap for gap in gaps_of(page) if gap not in gaps)
            gaps = gaps_of(page)
    if is_empty and not target.json:
        click.echo(_NOTHING, err=True)


def _warn(lines: Iterable[str]) -> None:
    for line in lines:
        click.echo(visible(line), err=True)


def _table(heads: Sequence[str], rows: Sequence[Sequence[str]]) -> None:
    if rows:
        print_table(heads, rows)
    else:
        click.echo(_NOTHING, err=True)


def _figures(summary: Document) -> list[str]:
    durations = (_duration(summary[name] * 1000) for name in ("p50_ms", "p99_ms"))
    return [str(summary["calls"]), f"{summary['rate']:.2f}/s", str(summary["errors"]), *durations]


def _note_sampling(figures: Sequence[Document]) -> None:
    if count := sum(figure.get("from_spans", False) for figure in figures):
        note = f"{count} of {len(figures)} counted from spans: unsampled calls may be missing"
        click.echo(note, err=True)


def _duration(us: float) -> str:
    return f"{us / 1e6:.2f} s" if us >= 1e6 else f"{us / 1000:.1f} ms"


def _time(us: int) -> str:
    return datetime.fromtimestamp(us / 1e6).astimezone().isoformat(" ", "milliseconds")[:23]


@click.command()
@since_option
@until_option
@client_command
async def services(target: Target, /, **given: object) -> None:
    """Show rate, errors and percentiles of each service."""

    def show(answer: Document) -> None:
        rows = [[service["service"], *_figures(service)] for service in answer["services"]]
        _table(("SERVICE", *_FIGURES), rows)
        _note_sampling(answer["services"])

    await _show(target, "services", given, show)


@click.command()
@click.option("--around", metavar="SERVICE", help="Only the neighbours of this service.")
@click.option("--depth", type=int, help="Hops from --around.  [default: 1]")
@click.option("--top", type=int, help="Number of edges.  [default: 100]")
@since_option
@until_option
@client_command
async def topology(target: Target, /, **given: object) -> None:
    """Show which services call which."""

    def show(answer: Document) -> None:
        rows = [
            [edge["caller"] or "(unknown)", edge["callee"], *_figures(edge)]
            for edge in answer["edges"]
        ]
        _table(("CALLER", "CALLEE", *_FIGURES), rows)
        _note_sampling(answer["edges"])

    await _show(target, "topology", given, show)


@click.command(epilog=_SEARCH_HELP)
@_text
@_service
@click.option("--failed", is_flag=True, help="Only failed spans.")
@click.option("--min-ms", type=float, help="Only spans at least this long.")
@click.option("--order", type=click.Choice(["newest", "slowest"], case_sensitive=False))
@_limit
@_all
@since_option
@until_option
@client_command
async def traces(target: Target, /, *, is_all: bool, **given: object) -> None:
    """List traces, or those with a span that matches SEARCH."""

    def show(answer: Document) -> None:
        rows = [
            [trace["trace_id"], _time(trace["start_us"]), *_span(trace, 0)]
            for trace in answer["traces"]
        ]
        _table(("TRACE", "TIME", "SERVICE", "SPAN", "DURATION", "FAILED"), rows)

    if is_all:
        await _show_all(target, "traces", given, _print_traces)
    else:
        await _show(target, "traces", given, show)


def _print_traces(traces: Sequence[Document]) -> None:
    """Print a line for each trace. A table would need all rows to size its columns."""
    for summary in traces:
        service, name, duration, _ = _span(summary, 0)
        head = f"{summary['trace_id']}  {_time(summary['start_us'])}  {duration:>9}"
        tail = f"  (failed in {summary['failed_in']})" if summary["failed_in"] else ""
        click.echo(visible(f"{head}  {service}: {name}{tail}"))


def nested(spans: list[Document]) -> list[tuple[Document, int]]:
    """Return each span with its depth, after its parent, whose clock may be ahead of its own."""
    children: dict[str, list[Document]] = {member["span_id"]: [] for member in spans}
    roots: list[Document] = []
    for member in spans:
        children.get(member["parent_id"], roots).append(member)
    placed: dict[int, tuple[Document, int]] = {}
    # No root leads to the spans whose parents form a cycle.
    stack = [(member, 0) for member in reversed([*roots, *spans])]
    while stack:
        span, depth = stack.pop()
        if id(span) not in placed:
            placed[id(span)] = span, depth
            stack += [(child, depth + 1) for child in reversed(children.pop(span["span_id"], []))]
    return list(placed.values())


def _span(span: Document, depth: int) -> list[str]:
    inner = span.get("failed_in")
    failed = "yes" if span["failed"] else f"in {inner}" if inner else ""
    return [span["service"], ". " * depth + span["name"], _duration(span["duration_us"]), failed]


@click.command()
@click.argument("trace_id")
@client_command
async def trace(target: Target, /, **given: object) -> None:
    """Show the spans and logs of a trace."""

    def show(answer: Document) -> None:
        rows = []
        for span, depth in nested(answer["spans"]):
            start = _duration(span["start_us"] - answer["spans"][0]["start_us"])
            rows.append([start, *_span(span, min(depth, 20))])
        _table(("START", "SERVICE", "SPAN", "DURATION", "FAILED"), rows)
        _print_logs(answer["logs"], names_trace=False)

    await _show(target, "trace", given, show)


@click.command(epilog=f"{_SEARCH_HELP}\n{_LOGS_HELP}")
@_text
@_service
@_level
@click.option("-f", "--follow", is_flag=True, help="Then print new lines as they arrive.")
@click.option(
    "-C",
    "--context",
    type=click.IntRange(1, 400),
    metavar="LINES",
    help="Also show this many lines of the same process before and after each line.",
)
@click.option("--histogram", is_flag=True, help="Count the lines over time instead.")
@_limit
@_all
@since_option
@until_option
@client_command
async def logs(
    target: Target,
    /,
    *,
    is_all: bool,
    histogram: bool,
    follow: bool,
    context: int | None,
    **given: object,
) -> None:
    """Show the newest log lines that match SEARCH."""
    if is_all + histogram + follow + bool(context) > 1 or (histogram and given["limit"]):
        raise click.UsageError(
            "use only one of --follow, --all, --context and --histogram, which has no limit"
        )
    if follow and given["until"]:
        raise click.UsageError("--follow has no end: leave out --until")
    if is_all:
        await _show_all(target, "logs", given, _print_logs)
    elif follow:
        await _follow(target, query_of(target, given))
    elif histogram:
        await _show(target, SUMMARY, given, _print_histogram)
    elif context:
        await _show_in_context(target, given, context)
    else:
        await _show(target, "logs", given, _print_found)


async def _follow(target: Target, query: Document) -> None:
    async with connected(target) as registry:
        first = await _answer(registry, "logs", query)
        if not first["logs"]:
            click.echo(_NO_LINES, err=True)
        async for lines, problems in followed(partial(ask, registry, "logs"), query, first):
            _warn(problems)
            for line in lines:
                if target.json:
                    click.echo(json.dumps(line))
                else:
                    _print_logs([line])


async def _show_in_context(target: Target, given: Mapping[str, object], lines: int) -> None:
    async with connected(target) as registry:
        found = await _answer(registry, "logs", query_of(target, given))
        for hit in reversed(found["logs"]):
            place = {name: hit[name] for name in ("service", "instance")}
            place |= {"around_us": hit["time_us"], "around_id": hit["id"], "limit": 2 * lines + 1}
            answer = await ask(registry, "logs", query_of(target, place))
            if target.json:
                print_json({**answer, "hit": hit["id"]})
                continue
            for line in reversed(answer["logs"]):
                _print_logs([line], "> " if line["id"] == hit["id"] else "  ")
            click.echo("--")
    warn_if_incomplete(found)


@click.command("call-tree")
@click.argument("service")
@click.argument("route", required=False)
@click.option("--limit", type=int, help="The most requests to add up.  [default: 200]")
@since_option
@until_option
@client_command
async def call_tree(target: Target, /, **given: object) -> None:
    """Show the calls that a route's requests cause, summed over sampled traces.

    TIME is a hop's share of the requests' time, and OWN the part that no hop below it explains.

    \b
      ss-govern telemetry call-tree web 'POST /orders' --since 1h
    """

    def row(hop: Document) -> list[str]:
        shares = [
            "queued" if hop["is_queued"] else f"{hop[field]:.1%}"
            for field in ("share", "own_share")
        ]
        return [
            ". " * hop["depth"] + f"{hop['service']} {hop['route']}".strip(),
            *(f"{hop['per_request']:g}", str(hop["errors"]), _duration(hop["mean_ms"] * 1000)),
            *shares,
        ]

    def show(answer: Document) -> None:
        heads = "HOP", "PER REQUEST", "ERRORS", "MEAN", "TIME", "OWN"
        _table(heads, list(map(row, answer["hops"])))
        click.echo(f"sampled requests: {answer['requests']}", err=True)

    await _show(target, "call-tree", given, show)


@click.command()
@click.argument("service", metavar="[DATABASE]", required=False)
@click.option("--caller", metavar="SERVICE", help="Only this service's statements.")
@click.option("--frequent", "order", flag_value="frequent", help="Sort by the number of calls.")
@click.option("--top", type=int, help="Number of statements.  [default: 20]")
@since_option
@until_option
@client_command
async def statements(target: Target, /, **given: object) -> None:
    """Show the slowest statements of all databases, or of a DATABASE as `topology` names it."""

    def show(answer: Document) -> None:
        rows = [
            [
                *(_duration(row[name] * 1000) for name in ("max_ms", "mean_ms")),
                *(str(row["calls"]), row["trace_id"] or "-"),
                *(() if given["service"] else (row.get("database", ""),)),
                row["statement"],
            ]
            for row in answer["statements"]
        ]
        database = () if given["service"] else ("DATABASE",)
        _table(("SLOWEST", "MEAN", "CALLS", "TRACE", *database, "STATEMENT"), rows)
        if sampled := sum(not row.get("route") for row in answer["statements"]):
            click.echo(f"statements whose figures cover only some spans: {sampled}", err=True)

    await _show(target, "statements", given, show)


@click.command()
@click.argument("service")
@click.option(
    "--by",
    type=click.Choice(["route", "version", "instance", "lane", "status"], case_sensitive=False),
    default="route",
    show_default=True,
    help="By version and by instance, attempts that were retried count too.",
)
@since_option
@until_option
@client_command
async def calls(target: Target, /, **given: object) -> None:
    """Show the calls to a service by route, version or instance."""

    def show(answer: Document) -> None:
        rows = [
            [f"{group['name'] or '(none)'} {group.get('version', '')}".strip(), *_figures(group)]
            for group in answer["groups"]
        ]
        _table((str(given["by"]).upper(), *_FIGURES), rows)
        _note_sampling(answer["groups"])

    await _show(target, "breakdown", given, show)


def _print_found(answer: Document) -> None:
    _print_logs(answer["logs"][::-1])
    if not answer["logs"]:
        click.echo(_NO_LINES, err=True)


def _print_logs(lines: Sequence[Document], mark: str = "", *, names_trace: bool = True) -> None:
    for line in lines:
        head = f"{mark}{_time(line['time_us'])} {line['level']:<7} {line['service']}"
        first, *rest = line["body"].split("\n")
        first += f"  trace={line['trace_id']}" * (bool(line["trace_id"]) and names_trace)
        rest += line["attributes"].get("exception.stacktrace", "").splitlines()
        # Indent further lines, so that they cannot be taken for lines of another service.
        for text in (f"{head}: {first}", *(f"    {body_line.expandtabs(4)}" for body_line in rest)):
            click.echo(visible(text))


def _print_histogram(answer: Document) -> None:
    totals = [sum(point["levels"].values()) for point in answer["points"]]
    rows = [
        [
            _time(point["time_ms"] * 1000)[:19],
            str(total),
            str(sum(point["levels"].get(level, 0) for level in ("error", "fatal"))),
            "#" * -(-_BAR_CHARS * total // max(totals)),
        ]
        for point, total in zip(answer["points"], totals, strict=True)
    ]
    _table(("TIME", "LINES", "ERRORS", ""), rows)


@click.command(epilog=_SEARCH_HELP)
@_text
@_service
@_level
@since_option
@until_option
@client_command
async def exceptions(target: Target, /, **given: object) -> None:
    """Count the exceptions in the log lines that match SEARCH, by type."""

    def show(answer: Document) -> None:
        rows = [
            [
                *(exception["type"], str(exception["lines"])),
                *(_time(exception[name])[:19] for name in ("first_us", "last_us")),
                ", ".join(exception["services"]),
            ]
            for exception in answer["exceptions"]
        ]
        _table(("EXCEPTION", "LINES", "FIRST", "LAST", "SERVICES"), rows)

    await _show(target, SUMMARY, given, show)


@click.command()
@since_option
@client_command
async def status(target: Target, /, **given: object) -> None:
    """Show the collectors, how far back they have all records and all failures, and losses."""

    def show(answer: Document) -> None:
        collectors, now_ms = answer["collectors"], answer["until_ms"]
        rows = [
            [
                *(collector[name] for name in ("id", "http_address", "grpc_address")),
                bytes_text(collector["disk_bytes"]),
                bytes_text(collector["budget_bytes"]) if collector.get("budget_bytes") else "-",
                *(map(duration_text, kept) if (kept := history_ms(collector, now_ms)) else "--"),
                collector["problem"] or "ok",
            ]
            for collector in collectors
        ]
        heads = "COLLECTOR", "OTLP/HTTP", "OTLP/GRPC", "DISK", "BUDGET", "ALL RECORDS", "FAILURES"
        _table((*heads, "STATE"), rows)
        for collector in collectors:
            if advice := short_history(collector, now_ms):
                click.echo("\n" + visible(f"{advice.problem}: {advice.remedy}"))
        losses = [
            [collector["id"], loss["service"], loss["what"], loss["why"], str(loss["count"])]
            for collector in collectors
            for loss in collector["losses"]
        ]
        if losses:
            click.echo()
            print_table(("COLLECTOR", "SERVICE", "LOST", "WHY", "COUNT"), losses)

    await _show(target, "status", given, show)


COMMANDS = [
    services,
    topology,
    calls,
    call_tree,
    statements,
    traces,
    trace,
    logs,
    exceptions,
    status,
]
