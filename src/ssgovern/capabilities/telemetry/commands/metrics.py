"""`telemetry metrics`: a service's own counters, gauges and histograms."""

from __future__ import annotations

from datetime import datetime

import click

from ssgovern.capabilities.telemetry.commands import queries
from ssgovern.capabilities.telemetry.sliced_search import Document
from ssgovern.cli.connection import connected
from ssgovern.cli.options import Target, client_command
from ssgovern.cli.output import print_json, print_table, visible
from ssgovern.errors import NotFoundError

_HELP = """\b
Examples:
  ss-govern telemetry metrics orders
  ss-govern telemetry metrics orders orders.placed --by version
  ss-govern telemetry metrics orders orders.placed --where payment=card --since 24h --points 24
\b
Applications send these metrics with OpenTelemetry or Micrometer, by default once a minute.
"""
_COLUMNS = {
    "counter": ("count", "per minute"),
    "gauge": ("sum", "mean", "min", "max"),
    "histogram": ("count", "mean", "p50", "p95", "p99"),
}


@click.command(epilog=_HELP)
@click.argument("service")
@click.argument("name", required=False)
@click.option("--by", metavar="KEY", help="Split NAME by version, instance or an attribute.")
@click.option("--where", metavar="KEY=VALUE", help="Only the series with this attribute.")
@click.option("--top", type=int, help="Number of values of --by.  [default: 20]")
@click.option(
    "--points", type=click.IntRange(1, 1000), help="Divide the range into about so many steps."
)
@queries.since_option
@queries.until_option
@client_command
async def metrics(target: Target, /, **given: object) -> None:
    """List a service's own metrics, or show the metric NAME."""
    # Imported here, because it would slow down `--help` and every other command.
    from ssgovern.capabilities.telemetry.metric_answers import DROP_REASONS

    service, name, by = given["service"], given["name"], str(given["by"] or "")
    if not name and (by or given["points"]):
        raise click.UsageError("--by and --points need the NAME of a metric")
    async with connected(target) as registry:
        answer = await queries.ask(registry, "app-metrics", queries.query_of(target, given))
    if target.json:
        print_json(answer)
        return
    found = answer["metrics"]
    for metric in found if name else ():
        if by.removeprefix("attribute.") not in ("", "version", "instance", *metric["attributes"]):
            known = ", ".join(["version", "instance", *metric["attributes"]])
            raise NotFoundError(f"{name} has no attribute {by!r}: use one of {known}")
        _print_metric(metric, by, is_divided=given["points"] is not None)
    if not found:
        what = f"no points of {name!r}" if name else "no metrics of its own"
        click.echo(f"{service!r} has sent {what} in this namespace and range of time", err=True)
    elif not name:
        heads = ("METRIC", "KIND", "VALUE", "UNIT", "SERIES", "ATTRIBUTES")
        print_table(heads, list(map(_summary, found)))
    for loss in answer["dropped"]:
        why = DROP_REASONS.get(loss["why"], loss["why"])
        click.echo(visible(f"{loss['what']}: {loss['count']} points were dropped: {why}"), err=True)
    queries.warn_if_incomplete(answer)


def _summary(metric: Document) -> list[str]:
    total, kind = metric["lines"][0]["total"], metric["kind"]
    value = {
        "counter": f"+{_figure(total, 'count')}",
        "gauge": _figure(total, "sum"),
        "histogram": f"mean {_figure(total, 'mean')}",
    }[kind]
    attributes = ", ".join(metric["attributes"])
    return [metric["name"], kind, value, metric["unit"], str(metric["series"]), attributes]


def _print_metric(metric: Document, by: str, *, is_divided: bool) -> None:
    columns, rows = _COLUMNS[metric["kind"]], []
    for line in metric["lines"]:
        for point in line["points"] if is_divided else [line["total"]]:
            row = [line["name"] or "(none)"] if by else []
            if is_divided:
                at = datetime.fromtimestamp(point["time_ms"] / 1000).astimezone()
                row.append(at.isoformat(" ")[:19])
            rows.append(row + [_figure(point, column) for column in columns])
    heads = [*[by] * bool(by), *["time"] * is_divided, *columns]
    print_table([head.upper() for head in heads], rows)


def _figure(figures: Document, name: str) -> str:
    value = 60 * figures["rate"] if name == "per minute" else figures[name]
    if value is None:
        return "-"
    return f"{value:.0f}" if abs(value) >= 1000 else f"{value:.4g}"
