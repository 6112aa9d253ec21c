"""`fsck`: check a data directory, explain any damage, and repair it safely."""

from __future__ import annotations

import asyncio
import sys
from pathlib import Path

import click

from ssgovern.cli.exits import EXIT_FAILED, EXIT_OK
from ssgovern.cli.files.stopped import Stopped
from ssgovern.cli.output import print_json, toned
from ssgovern.cli.progress import ProgressLine
from ssgovern.core.storage.salvage import Salvage
from ssgovern.server.node.config.processes import directory_of, find_directories
from ssgovern.server.node.offline.fsck import Finding, Report, check
from ssgovern.server.node.offline.repair import Repaired, finish_repair, repair
from ssgovern.server.node.shards.recovery import StartProgress

_HELP = """\b
Examples:
  ss-govern fsck --data-dir ss-govern-data             check only
  ss-govern fsck --data-dir ss-govern-data --repair
Stop the node first. Exit code 1 if something is damaged. A repair deletes nothing: removed data
goes into a folder set-aside-… in the data directory. A cluster node refetches lost data from
the others; a single node cannot, so its repair needs --accept-loss. Never delete a data
directory to make an error go away.
"""


@click.command(epilog=_HELP)
@click.option(
    "-d",
    "--data-dir",
    required=True,
    type=click.Path(path_type=Path),
    help="Data directory of a stopped node.",
)
@click.option("--repair", "do_repair", is_flag=True, help="Repair it so the node can start.")
@click.option("--accept-loss", is_flag=True, help="Let the repair of a single node lose data.")
@click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")
@click.option("--debug", is_flag=True, help="Show a traceback on errors.")
def fsck(
    data_dir: Path,
    do_repair: bool,
    accept_loss: bool,
    as_json: bool,
    debug: bool,  # noqa: ARG001 - read by `cli.app`
) -> int:
    """Check a data directory and, with --repair, repair it."""
    line = ProgressLine(sys.stderr)
    with Stopped() as stopped:
        try:
            report, done = asyncio.run(
                _run(stopped, data_dir, line, do_repair=do_repair, accept_loss=accept_loss)
            )
        finally:
            line.end()
    if as_json:
        print_json(_document(report, done))
    else:
        for finding in report.findings:
            _show(finding)
        click.echo(_conclusion(report, done))
    for number in find_directories(data_dir).present:
        other = directory_of(data_dir, number)
        click.echo(f"not checked: another node's directory, --data-dir {other}", err=True)
    return EXIT_OK if done is not None or not report.is_damaged else EXIT_FAILED


async def _run(
    stopped: Stopped, data_dir: Path, line: ProgressLine, *, do_repair: bool, accept_loss: bool
) -> tuple[Report, Repaired | str | None]:
    # Opening the directory locks it, which proves that the node is stopped.
    stopped.open_existing(data_dir)

    def on_progress(progress: StartProgress) -> None:
        share = f" {100 * progress.done // progress.total} %" if progress.total else ""
        line.show(f"reading {progress.what}{share}")

    report = await check(lambda name: stopped.look_into(_in(data_dir, name)), on_progress)
    if not do_repair or not report.can_be_repaired:
        return report, None
    # Close the read-only handles; the repair reopens them for writing.
    await stopped.close()
    if report.unfinished:
        return report, await finish_repair(stopped.open, str(data_dir))
    done = await repair(
        stopped.open,
        str(data_dir),
        stopped.runtime,
        report.left or Salvage([]),
        accept_loss=accept_loss,
        metadata_damaged=report.metadata_damaged,
    )
    return report, done


def _in(data_dir: Path, name: str) -> Path:
    return data_dir / name if name else data_dir


def _show(finding: Finding) -> None:
    mark = toned("DAMAGED", "bad", sys.stdout) if finding.is_damage else "ok     "
    click.echo(f"{mark}  {finding.where}: {finding.what}")
    if finding.means:
        click.echo(f"         {finding.means}")
    if finding.todo:
        click.echo(f"         to do: {finding.todo}")


def _conclusion(report: Report, done: Repaired | str | None) -> str:
    if isinstance(done, str):
        return f"The repair is finished. Removed data is in {done}."
    if done is not None:
        sentences = [f"Repaired. Removed data is in {done.aside}."]
        if done.shards and done.refetched:
            sentences.append(
                f"Start the node: it fetches {len(done.shards)} shards from the others."
            )
        elif done.shards:
            sentences.append(
                "The node gets a new cluster id, so clients will fetch full lists again."
            )
        if done.votes:
            sentences.append(
                "To let it vote again, remove and re-add it with `ss-govern cluster candidates`."
            )
        return " ".join(sentences)
    if not report.is_damaged:
        return "Nothing is damaged."
    return "Nothing was changed."


def _document(report: Report, done: Repaired | str | None) -> dict[str, object]:
    return {
        "damaged": report.is_damaged,
        "findings": [
            {
                "where": finding.where,
                "what": finding.what,
                "damage": finding.is_damage,
                "means": finding.means,
                "todo": finding.todo,
            }
            for finding in report.findings
        ],
        "shards_in_doubt": [shard.shard for shard in report.in_doubt],
        "repaired": done is not None,
        "set_aside": done if isinstance(done, str) else "" if done is None else done.aside,
    }
