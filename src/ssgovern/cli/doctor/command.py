"""`doctor`: say what is wrong with a cluster and what to do, and write a file for a bug report."""

from __future__ import annotations

import dataclasses
import json
import platform
import sys
from datetime import UTC, datetime
from pathlib import Path

import click
from google.protobuf.json_format import MessageToDict

from ssgovern.cli.cluster.join import write_new
from ssgovern.cli.cluster.view import health_cell
from ssgovern.cli.doctor.diagnosis import Diagnosis, examine
from ssgovern.cli.exits import EXIT_FAILED, EXIT_OK, EXIT_UNREACHABLE
from ssgovern.cli.options import Target, client_command
from ssgovern.cli.output import Cell, counted, print_facts, print_json, toned, visible
from ssgovern.errors import ConfigError
from ssgovern.server.health.findings import LEVELS, Finding, by_node
from ssgovern.server.node.health.redaction import without_fingerprint
from ssgovern.version import __version__
from ssgovern.wire.pb import health_pb2 as pb

_TONES = {"bad": "bad", "degraded": "warn", "warning": "warn", "advice": "dim"}
_ALIKE_MAX, _EXAMPLES = 5, 2
"""Of more findings than this from one check, only some examples are printed."""
_HELP = """\b
Examples:
  ss-govern doctor -s a:7420,b:7420,c:7420    name all nodes, to find one that has not joined
  ss-govern doctor --bundle report.json       also write a file for a bug report
\b
Exit codes:
  0  no fault; there may be advice
  1  a fault: bad, degraded or warning
  3  no node answered; the output says whether name, port, TLS or token failed
"""


@click.command(epilog=_HELP)
@click.option(
    "--bundle",
    type=click.Path(path_type=Path, dir_okay=False),
    is_flag=False,
    flag_value="ss-govern-bundle.json",
    metavar="[FILE]",
    help="Write versions, settings, status, metrics and recent warnings to FILE, without secrets,"
    " tokens or configuration content.  [default FILE: ss-govern-bundle.json]",
)
@client_command
async def doctor(target: Target, /, bundle: Path | None) -> int:
    """Check a cluster or a node, and say what is wrong and what to do.

    It changes nothing. Most checks need an admin's token.
    """
    if bundle is not None:
        _check_new(bundle)
    found = await examine(target, pb.HEALTH_BUNDLE if bundle else pb.HEALTH_DOCTOR)
    if target.json:
        print_json(_document(found))
    else:
        _show(found)
    if bundle is not None:
        write_new(bundle, json.dumps(bundle_of(found), indent=1) + "\n", mode=0o600)
        click.echo(
            f"{bundle}: written. It names hosts, paths and services: read it before you share it.",
            err=True,
        )
    if found.status is None:
        return EXIT_UNREACHABLE
    return EXIT_FAILED if found.faults else EXIT_OK


def _check_new(file: Path) -> None:
    if file.exists():
        raise ConfigError(f"{file} already exists; choose another file")


def _document(found: Diagnosis) -> dict[str, object]:
    return {
        "faults": found.faults,
        "health": None if found.health is None else found.health.word,
        "versions": {} if found.health is None else dict(found.health.versions),
        "findings": [finding.document() for finding in found.findings],
    }


def _show(found: Diagnosis) -> None:
    facts: dict[str, str | Cell] = {"health": Cell("UNKNOWN: no node answered", "bad")}
    if found.health is not None:
        facts = {"health": health_cell(found.health), "version": by_node(found.health.versions)}
    print_facts(facts | {name: visible(text) for name, text in found.notes.items()})
    alike: dict[tuple[str, str], list[Finding]] = {}
    for finding in sorted(found.findings, key=lambda finding: LEVELS.index(finding.level)):
        alike.setdefault((finding.level, finding.check), []).append(finding)
    for (level, check), some in alike.items():
        label = toned(f"{level.upper():<8}", _TONES[level], sys.stdout)
        shown = some if len(some) <= _ALIKE_MAX else some[:_EXAMPLES]
        for finding in shown:
            click.echo(f"\n{label}  {visible(finding.problem)}  [{visible(check)}]")
            for line in filter(None, (finding.detail, f"-> {finding.remedy}")):
                click.echo(f"{'':<10}{visible(line)}")
        if more := len(some) - len(shown):
            click.echo(f"\n{label}  and {more} more of [{visible(check)}]: --json lists them all")
    advice = len(found.findings) - found.faults
    faults = counted(found.faults, "fault") if found.faults else "No fault"
    click.echo(
        f"\n{faults} found" + (f"; {counted(advice, 'piece')} of advice." if advice else ".")
    )


def bundle_of(found: Diagnosis) -> dict[str, object]:
    """Return the content of a bundle.

    Findings lose their details, which may quote users' text. The nodes have redacted their reports.
    """
    status = None
    if found.status is not None:
        status = dataclasses.asdict(found.status) | {"cluster_id": found.status.cluster_id.hex()}
    findings = [dataclasses.replace(finding, detail="") for finding in found.findings]
    return {
        "written": datetime.now(UTC).isoformat(timespec="seconds"),
        "command_line": f"ss-govern {__version__}, Python {platform.python_version()}",
        **_document(dataclasses.replace(found, findings=findings)),
        "nodes": [_node_document(report) for report in found.reports],
        "status": status,
    }


def _node_document(report: pb.NodeReport) -> dict[str, object]:
    document = MessageToDict(report, preserving_proto_field_name=True)
    facts = document.get("facts", {})
    # Fingerprints would let a reader of the bug report test guesses at a weak secret.
    facts.pop("secrets", None)
    settings = sorted(report.facts.settings.items())
    facts["settings"] = {key: without_fingerprint(value) for key, value in settings}
    facts["metrics"] = [line for line in report.facts.metrics.splitlines() if line[:1] != "#"]
    return document
