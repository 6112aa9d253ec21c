"""The commands that query the collectors through a node."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import datetime
from functools import partial

import click

from ssgovern.capabilities.telemetry.streaming import Document, check_streamable, search_pages
from ssgovern.capabilities.telemetry.time_ranges import range_ms
from ssgovern.cli.connection import connected
from ssgovern.cli.options import Target, client_command
from ssgovern.cli.output import bytes_text, print_json, print_table, visible
from ssgovern.client.registry import Registry
from ssgovern.wire.pb import telemetry_pb2 as pb

_NOTHING = "nothing in this namespace and range of time"
_FIGURES = ("CALLS", "RATE", "ERRORS", "P50", "P99")

_since = click.option(
    "--since", metavar="TIME", help="As 15m, 24h, or RFC 3339.  [default: 15m; status: 24h]"
)
_until = click.option("--until", metavar="TIME", help="Like --since.  [default: now]")
_service = click.option("--service", help="Only this service.")
_limit = click.option("--limit", type=int, help="Maximum number of results.  [default: 100]")
_all = click.option(
    "--all", "is_all", is_flag=True, help="Print all results as they are found, newest first."
)


async def _ask(registry: Registry, kind: str, query: Document) -> Document:
    request = pb.TelemetryQueryRequest(kind=kind, query_json=json.dumps(query).encode())
    response = await registry.capability("telemetry").ask(
        "query", request, pb.TelemetryQueryResponse, repeatable=True
    )
    answer: Document = json.loads(response.answer_json)
    return answer


def _query(target: Target, given: Mapping[str, object]) -> Document:
    return {"namespace": target.namespace} | {k: v for k, v in given.items() if v is not None}


async def _show(
    target: Target, kind: str, given: Mapping[str, object], show: Callable[[Document], None]
) -> None:
    async with connected(target) as registry:
        answer = await _ask(registry, kind, _query(target, given))
    if target.json:
        print_json(answer)
        return
    show(answer)
    if answer["more"]:
        way = "use --all" if answer.get("next_until_ms") else "raise its limit"
        click.echo(f"there are more results: narrow the query or {way}", err=True)
    _warn(_gaps(answer))


async def _show_all(
    target: Target, kind: str, given: Mapping[str, object], show: Callable[[list[Document]], None]
) -> None:
    """Print each page of a search as soon as it is found."""
    query = _query(target, given)
    check_streamable(query)
    whole = range_ms(query.get("since", "15m"), query.get("until", ""), int(time.time() * 1000))
    gaps: list[str] = []
    is_empty = True
    async with connected(target) as registry:
        async for page in search_pages(partial(_ask, registry, kind), kind, query, *whole):
            if target.json:
                print_json(page)
                continue
            show(page[kind])
            is_empty = is_empty and not page[kind]
            _warn(each for each in _gaps(page) if each not in gaps)
            gaps = _gaps(page)
    if is_empty and not target.json:
        click.echo(_NOTHING, err=True)


def _gaps(answer: Document) -> list[str]:
    return [f"incomplete: {each['id']}: {each['reason']}" for each in answer["missing"]]


def _warn(lines: Iterable[str]) -> None:
    for line in lines:
        click.echo(visible(line), err=True)


def _table(heads: Sequence[str], rows: Sequence[Sequence[str]]) -> None:
    if rows:
        print_table(heads, rows)
    else:
        click.echo(_NOTHING, err=True)


def _figures(each: Document) -> list[str]:
    durations = (_duration(each[name] * 1000) for name in ("p50_ms", "p99_ms"))
    return [str(each["calls"]), f"{each['rate']:.2f}/s", str(each["errors"]), *durations]


def _duration(us: float) -> str:
    return f"{us / 1e6:.2f} s" if us >= 1e6 else f"{us / 1000:.1f} ms"


def _time(us: int) -> str:
    return datetime.fromtimestamp(us / 1e6).astimezone().isoformat(" ", "milliseconds")[:23]


@click.command()
@_since
@_until
@client_command
async def services(target: Target, /, **given: object) -> None:
    """Show rate, errors and percentiles of each service."""

    def show(answer: Document) -> None:
        rows = [[each["service"], *_figures(each)] for each in answer["services"]]
        _table(("SERVICE", *_FIGURES), rows)

    await _show(target, "services", given, show)


@click.command()
@click.option("--around", metavar="SERVICE", help="Only the neighbours of this service.")
@click.option("--depth", type=int, help="Hops from --around.  [default: 1]")
@click.option("--top", type=int, help="Number of edges.  [default: 100]")
@_since
@_until
@client_command
async def topology(target: Target, /, **given: object) -> None:
    """Show which services call which."""

    def show(answer: Document) -> None:
        rows = [[e["caller"] or "(unknown)", e["callee"], *_figures(e)] for e in answer["edges"]]
        _table(("CALLER", "CALLEE", *_FIGURES), rows)

    await _show(target, "topology", given, show)


@click.command()
@_service
@click.option("--failed", is_flag=True, help="Only failed spans.")
@click.option("--min-ms", type=float, help="Only spans at least this long.")
@click.option("--order", type=click.Choice(["newest", "slowest"], case_sensitive=False))
@_limit
@_all
@_since
@_until
@client_command
async def traces(target: Target, /, *, is_all: bool, **given: object) -> None:
    """List traces."""

    def show(answer: Document) -> None:
        rows = [[e["trace_id"], _time(e["start_us"]), *_span(e, 0)] for e in answer["traces"]]
        _table(("TRACE", "TIME", "SERVICE", "SPAN", "DURATION", "FAILED"), rows)

    if is_all:
        await _show_all(target, "traces", given, _print_traces)
    else:
        await _show(target, "traces", given, show)


def _print_traces(traces: Sequence[Document]) -> None:
    """Print a line for each trace. A table would need all rows to size its columns."""
    for each in traces:
        service, name, duration, _ = _span(each, 0)
        head = f"{each['trace_id']}  {_time(each['start_us'])}  {duration:>9}"
        tail = f"  (failed in {each['failed_in']})" if each["failed_in"] else ""
        click.echo(visible(f"{head}  {service}: {name}{tail}"))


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
        depths: dict[str, int] = {}
        rows = []
        for span in answer["spans"]:
            depth = depths[span["span_id"]] = min(depths.get(span["parent_id"], -1) + 1, 20)
            start = _duration(span["start_us"] - answer["spans"][0]["start_us"])
            rows.append([start, *_span(span, depth)])
        _table(("START", "SERVICE", "SPAN", "DURATION", "FAILED"), rows)
        _print_logs(answer["logs"])

    await _show(target, "trace", given, show)


@click.command()
@click.argument("text", required=False)
@_service
@click.option(
    "--level",
    type=click.Choice(["debug", "info", "warning", "error", "fatal"], case_sensitive=False),
    help="The lowest level.",
)
@_limit
@_all
@_since
@_until
@client_command
async def logs(target: Target, /, *, is_all: bool, **given: object) -> None:
    """Show the newest log lines that contain TEXT."""
    if is_all:
        await _show_all(target, "logs", given, _print_logs)
    else:
        await _show(target, "logs", given, lambda answer: _print_logs(answer["logs"][::-1]))


def _print_logs(lines: Sequence[Document]) -> None:
    for line in lines:
        head = f"{_time(line['time_us'])} {line['level']:<7} {line['service']}"
        click.echo(visible(f"{head}: {line['body']}"))


@click.command()
@_since
@client_command
async def status(target: Target, /, **given: object) -> None:
    """Show the collectors and their losses."""

    def show(answer: Document) -> None:
        collectors = answer["collectors"]
        rows = [
            [
                *(each[name] for name in ("id", "http_address", "grpc_address")),
                bytes_text(each["disk_bytes"]),
                each["problem"] or "ok",
            ]
            for each in collectors
        ]
        _table(("COLLECTOR", "OTLP/HTTP", "OTLP/GRPC", "DISK", "STATE"), rows)
        losses = [
            [each["id"], loss["service"], loss["what"], loss["why"], str(loss["count"])]
            for each in collectors
            for loss in each["losses"]
        ]
        if losses:
            click.echo()
            print_table(("COLLECTOR", "SERVICE", "LOST", "WHY", "COUNT"), losses)

    await _show(target, "status", given, show)


COMMANDS = [services, topology, traces, trace, logs, status]
