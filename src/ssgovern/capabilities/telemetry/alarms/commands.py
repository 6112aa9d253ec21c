"""`alarms`: list alarms and their history, silence them, and test a receiver."""

from __future__ import annotations

import json
from collections.abc import Mapping
from datetime import datetime
from typing import Any

import click

from ssgovern.capabilities.rules.enforcement.status import named
from ssgovern.capabilities.telemetry import limits
from ssgovern.cli.connection import connected
from ssgovern.cli.options import Target, client_command, print_done
from ssgovern.cli.output import Cell, counted, print_json, print_table, visible
from ssgovern.model.names import place_options
from ssgovern.sdk.rules.language.values import RuleSyntaxError, duration
from ssgovern.wire.pb import telemetry_pb2 as pb

_HELP = """\b
Examples:
  ss-govern alarms list
  ss-govern alarms history --service orders
  ss-govern alarms silence orders errors --for 2h -m "planned migration"
  ss-govern alarms test ops
\b
Alarms are rules of kind alarm: publish them with `ss-govern rules`. A telemetry collector
evaluates them, and sends messages to the receivers in the file telemetry.receivers_file.
"""
_TONES = {"firing": "bad", "clearing": "warn", "pending": "warn", "resolved": "good"}

_ROWS_MAX = 40
_service = click.option("--service", default="", help="Only this service.")


@click.group(epilog=_HELP)
def alarms() -> None:
    """List alarms and their history, silence them, and test a receiver."""


async def _ask(
    target: Target, operation: str, fields: Mapping[str, object] | None = None, name: str = ""
) -> Any:
    body = json.dumps({"namespace": target.namespace, **(fields or {})}).encode()
    is_test = operation == "test_receiver"
    async with connected(target) as registry:
        response = await registry.capability("telemetry").ask(
            operation,
            pb.AlarmsRequest(request_json=body, name=name),
            pb.TelemetryQueryResponse,
            repeatable=operation.startswith("alarm"),
            timeout=max(target.timeout_s, 4 * limits.ALARMS_SEND_S) if is_test else None,
        )
    return json.loads(response.answer_json)


def _time(time_ms: int) -> str:
    return f"{datetime.fromtimestamp(time_ms / 1000).astimezone():%Y-%m-%d %H:%M:%S}"


def _note(text: str) -> None:
    click.echo(visible(text), err=True)


@alarms.command("list")
@_service
@client_command
async def list_(target: Target, /, service: str) -> None:
    """Show the alarms that are not ok, the silences, and any problems."""
    # Import here, so that `--help` does not load pydantic.
    from ssgovern.capabilities.telemetry.alarms.ledger import AlarmFacts
    from ssgovern.capabilities.telemetry.alarms.wording import place_text, reading_text

    answer = await _ask(target, "alarms", {"service": service})
    if target.json:
        print_json(answer)
        return
    rows: list[list[str | Cell]] = []
    listed = [
        alarm for alarm in answer["alarms"] if alarm["is_open"] or alarm["phase"] != "no-data"
    ]
    for alarm in listed if service else listed[:_ROWS_MAX]:
        facts, state = AlarmFacts.model_validate(alarm), alarm["phase"]
        state += ", was firing" * (state == "no-data" and alarm["is_open"])
        state += ", silenced" * alarm["silenced"]
        cells = facts.name, place_text(facts), facts.level, _time(alarm["since_ms"])
        rows.append([Cell(state, _TONES.get(alarm["phase"], "dim")), *cells, reading_text(facts)])
    if rows:
        print_table(("STATE", "ALARM", "WHERE", "LEVEL", "SINCE", "READING"), rows)
    if more := len(listed) - len(rows) + answer.get("left_out", 0):
        _note(f"and {more} less urgent alarms: use --service or --json")
    if rules := answer["rules"]:
        fine = sum(alarm_rule["ok"] for alarm_rule in rules)
        idle = f", {count} without data" if (count := len(answer["alarms"]) - len(listed)) else ""
        _note(f"{counted(len(rules), 'rule')}; {counted(fine, 'alarm')} ok{idle}")
    else:
        _note(
            "no alarm rule is evaluated in this namespace: publish one, and run a collector. "
            "A new rule takes a few seconds to appear"
        )
    for entry in answer["silences"]:
        why = "".join(f", {text}" for text in (entry["author"], entry["comment"]) if text)
        what = f"{entry['service']} {entry['name']}"
        _note(f"silence {entry['id']}: {what} until {_time(entry['until_ms'])}{why}")
    alike: dict[str, list[str]] = {}
    for rule in (alarm_rule for alarm_rule in rules if alarm_rule["problem"]):
        alike.setdefault(rule["problem"], []).append(f"{rule['service']} {rule['name']}")
    of_rules = [f"{named(names)}: {problem}" for problem, names in alike.items()]
    for problem in (*answer["problems"], *of_rules):
        _note(f"problem: {problem}")


@alarms.command()
@_service
@click.option("--limit", type=int, default=100, show_default=True, help="Maximum number of events.")
@client_command
async def history(target: Target, /, service: str, limit: int) -> None:
    """Show when alarms fired and were resolved, and the status of their messages."""
    from ssgovern.capabilities.telemetry.alarms.ledger import AlarmEvent
    from ssgovern.capabilities.telemetry.alarms.wording import place_text, summary_text

    answer = await _ask(target, "alarm_history", {"service": service, "limit": limit})
    if target.json:
        print_json(answer)
        return
    rows: list[list[str | Cell]] = []
    for event in map(AlarmEvent.model_validate, answer["events"]):
        messages = "; ".join(
            f"{message.receiver} {message.status}{message.error and f' ({message.error})'}"
            for message in event.messages
        )
        change = Cell(
            "reminder" if event.is_reminder else event.change, _TONES.get(event.change, "dim")
        )
        what = event.name, place_text(event), summary_text(event)
        rows.append([_time(event.time_ms), change, *what, messages])
    if rows:
        print_table(("TIME", "CHANGE", "ALARM", "WHERE", "DETAIL", "MESSAGES"), rows)
    else:
        _note("no alarm has fired in this namespace")
    if answer["more"]:
        _note("there are older events: raise --limit")


@alarms.command()
@click.argument("service")
@click.argument("name", default="*", metavar="[ALARM]")
@click.option(
    "--for", "length", default="1h", show_default=True, metavar="TIME", help="30m, 2h, 7d."
)
@click.option("-m", "--comment", default="", help="Why.")
@client_command
async def silence(target: Target, /, service: str, name: str, length: str, comment: str) -> None:
    """Hold back the messages about SERVICE ('*': all), or about one of its alarms."""
    try:
        duration_ms = round(duration(length) * 1000)
    except RuleSyntaxError as error:
        raise click.BadParameter(str(error), param_hint="--for") from None
    if not 1_000 <= duration_ms <= limits.ALARMS_SILENCE_MS_MAX:
        raise click.BadParameter("a silence lasts from 1s to 30d", param_hint="--for")
    wanted = {"service": service, "name": name, "duration_ms": duration_ms, "comment": comment}
    answer = await _ask(target, "silence", wanted)
    if target.json:
        print_json(answer)
    else:
        ending = f"ss-govern alarms unsilence {answer['id']}{place_options(target.namespace)}"
        print_done(target, f"silenced until {_time(answer['until_ms'])}; to end it: {ending}")


@alarms.command()
@click.argument("id_", metavar="ID")
@client_command
async def unsilence(target: Target, /, id_: str) -> int:
    """End a silence. Alarms that are still firing are then announced."""
    await _ask(target, "end_silence", name=id_)
    return print_done(target, f"ended the silence {id_}")


@alarms.command("test")
@click.argument("receiver")
@client_command
async def send_test(target: Target, /, receiver: str) -> int:
    """Send a test message to RECEIVER."""
    answer = await _ask(target, "test_receiver", name=receiver)
    if answer["status"] != "sent":
        outcome = "may not have arrived" if answer["status"] == "unknown" else "failed"
        raise click.ClickException(
            visible(f"the message from {answer['collector']} {outcome}: {answer['error']}")
        )
    note = answer["error"] and f"; {answer['error']}"
    return print_done(target, f"{receiver} accepted the message from {answer['collector']}{note}")
