"""`telemetry rules`: the calls that a service's rules and resources have passed and refused."""

from __future__ import annotations

import time
from datetime import datetime
from typing import TYPE_CHECKING

import click

from ssgovern.capabilities.telemetry.commands import queries
from ssgovern.cli.connection import connected
from ssgovern.cli.options import Target, client_command
from ssgovern.cli.output import print_json, print_table, visible

if TYPE_CHECKING:
    from ssgovern.capabilities.telemetry.rule_figures import RuleFigures

_HELP = """\b
Examples:
  ss-govern telemetry rules orders
  ss-govern telemetry rules orders --since 24h --points 24
\b
Sentinel does not say which rule refused a call, so a rule shows the calls of its resource.
"""


@click.command(epilog=_HELP)
@click.argument("service")
@click.option(
    "--points", type=click.IntRange(1, 1000), help="Divide the range into about so many steps."
)
@queries.since_option
@queries.until_option
@client_command
async def rules(target: Target, /, *, service: str, **given: object) -> None:
    """Show the calls that each limit, breaker and switch passed and refused."""
    # Imported here, because they would slow down `--help` and every other command.
    from ssgovern.capabilities.rules.commands.groups import store_for_reading
    from ssgovern.capabilities.rules.enforcement.survey import RuleSurvey
    from ssgovern.capabilities.telemetry.rule_counts import RuleCountsList
    from ssgovern.capabilities.telemetry.rule_figures import RuleFigures, figures_of
    from ssgovern.sdk.rules.language.model import EVERY_SERVICE

    async with connected(target) as registry:
        store = await store_for_reading(target, registry, service)
        stored = await store.read(await store.listed(service, EVERY_SERVICE))
        query = queries.query_of(target, {"service": service, **given})
        answer = await queries.ask(registry, "rules", query)
        survey = RuleSurvey(store, time.time())
        statuses = [] if target.json else await survey.of_stored(stored, service)
    counts = RuleCountsList.model_validate(answer).counts
    documents = [document.document for document in stored if document.document]
    figures = figures_of(service, documents, counts, time.time())
    if target.json:
        totals = [
            {
                "id": own_figures.id,
                "passed": own_figures.total.passed,
                "refused": own_figures.total.refused,
            }
            | {"resources": own_figures.resources}
            for own_figures in figures
        ]
        print_json(answer | {"rules": totals})
        return
    own = [
        RuleFigures(rule_counts.resource, [rule_counts])
        for rule_counts in counts
        if rule_counts.resource and rule_counts.counted_by == service
    ]
    is_divided = given["points"] is not None
    if figures:
        _print("RULE", figures, is_divided=is_divided)
    if own:
        click.echo(nl=bool(figures))
        _print("RESOURCE", own, is_divided=is_divided)
    if not (figures or own):
        click.echo(f"{service!r} has no limit, breaker or switch, and no resource", err=True)
    # The figures of a resource include the refusals of other rules, so they prove no enforcement.
    shown = {own_figures.id for own_figures in figures}
    for status in (
        rule_status
        for rule_status in statuses
        if rule_status.is_faulty and rule_status.rule in shown
    ):
        where = f"see `ss-govern rules followers {service}{target.place}`"
        click.echo(visible(f"warning: {status.rule} is {status.words}: {where}"), err=True)
    queries.warn_if_incomplete(answer)


def _print(kind: str, found: list[RuleFigures], *, is_divided: bool) -> None:
    rows = []
    for figures in found:
        name = f"{figures.id} (deleted)" if figures.is_gone else figures.id
        sources = ", ".join(
            f"{row.counted_by} ({row.source}{f': all of {row.resource}' if row.resource else ''})"
            for row in figures.counts
        )
        for point in figures.points if is_divided else [figures.total] * bool(figures.counts):
            at = datetime.fromtimestamp(point.time_ms / 1000).astimezone().isoformat(" ")[:19]
            mean = "-" if point.mean_ms is None else f"{point.mean_ms:.0f} ms"
            rest = [sources] if kind == "RULE" else [str(point.failed), mean]
            rows.append([name, *[at] * is_divided, str(point.passed), str(point.refused), *rest])
        if not figures.counts:
            rows.append([name, *["-"] * (2 + is_divided), "no calls counted"])
    more = ["COUNTED BY"] if kind == "RULE" else ["FAILED", "MEAN"]
    print_table([kind, *["TIME"] * is_divided, "PASSED", "REFUSED", *more], rows)
