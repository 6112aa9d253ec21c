"""`cluster recover` and `cluster rejoin`: recover from losing a majority of the candidates.

Both work on a stopped node's data directory. `recover` makes one candidate the only voter; `rejoin`
turns any other surviving candidate into an ordinary node that keeps its shard data.
"""

from __future__ import annotations

import asyncio
from pathlib import Path

import click

from ssgovern.cli.exits import EXIT_FAILED, EXIT_OK
from ssgovern.cli.files.stopped import Stopped
from ssgovern.cli.output import counted, print_json
from ssgovern.errors import ConfigError, InvalidArgumentError
from ssgovern.model import NodeId
from ssgovern.server.node.config.topology import parse_address
from ssgovern.server.node.offline.raft_recovery import (
    CandidateState,
    Recovery,
    inspect_candidate,
    recover_alone,
)
from ssgovern.server.node.offline.repair import Repaired, forget_votes

_ANSWER_S = 2.0

_RECOVER_HELP = """\b
Use only when a majority of the candidates is permanently lost. On ONE surviving candidate:
  1. stop it, and make sure that no other candidate runs or restarts with its old data
  2. ss-govern cluster recover --data-dir DIR
  3. on other surviving candidates: ss-govern cluster rejoin --data-dir DIR
  4. start the survivors, and add a new node for each lost one (`ss-govern cluster join`)
  5. ss-govern cluster leave LOST... --wait
  6. ss-govern cluster candidates add NODE, until there are 3 again
The latest metadata changes may be lost, and with them, in rare cases, acknowledged writes.
"""


@click.command(epilog=_RECOVER_HELP)
@click.option(
    "-d",
    "--data-dir",
    required=True,
    type=click.Path(path_type=Path),
    help="Data directory of a stopped candidate.",
)
@click.option(
    "--candidates", metavar="ID,…", help="Ids of the new candidates.  [default: this node alone]"
)
@click.option("--yes", is_flag=True, help="Skip the confirmation.")
@click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")
@click.option("--debug", is_flag=True, help="Show a traceback on errors.")
def recover(
    data_dir: Path,
    candidates: str | None,
    yes: bool,
    as_json: bool,
    debug: bool,  # noqa: ARG001 - read by `cli.app`
) -> int:
    """Last resort: rebuild a permanently lost quorum from one candidate."""
    with Stopped() as stopped:
        stopped.open_existing(data_dir)
        known = asyncio.run(inspect_candidate(stopped.open, str(data_dir)))
        voters = [known.me] if candidates is None else _ids(candidates)
        asyncio.run(_refuse_if_any_answers(known))
        click.echo(_warning(known), err=True)
        if not yes and not click.confirm("Continue?", err=True):
            click.echo("Nothing was done.", err=True)
            return EXIT_FAILED
        done = asyncio.run(recover_alone(stopped.open, str(data_dir), stopped.runtime, voters))
    if as_json:
        print_json(_document(done))
    else:
        for line in _result_lines(done, known):
            click.echo(line)
    return EXIT_OK


@click.command()
@click.option(
    "-d",
    "--data-dir",
    required=True,
    type=click.Path(path_type=Path),
    help="Data directory of a stopped candidate.",
)
@click.option("--debug", is_flag=True, help="Show a traceback on errors.")
def rejoin(
    data_dir: Path,
    debug: bool,  # noqa: ARG001 - read by `cli.app`
) -> int:
    """After `recover` elsewhere: make this candidate an ordinary node. Keeps its shards."""
    with Stopped() as stopped:
        stopped.open_existing(data_dir)
        done: Repaired = asyncio.run(forget_votes(stopped.open, str(data_dir), stopped.runtime))
    click.echo(
        f"It is an ordinary node now; its old metadata log is kept in {done.aside}. Start it; "
        "`ss-govern cluster candidates add` lets it vote again."
    )
    return EXIT_OK


def _ids(text: str) -> list[NodeId]:
    parts = [part.strip() for part in text.split(",")]
    if not all(part.isascii() and part.isdigit() and 0 < int(part) < 1 << 31 for part in parts):
        raise InvalidArgumentError(
            f"{text!r}: expected node ids, separated by commas", field="candidates"
        )
    return [NodeId(int(part)) for part in parts]


async def _refuse_if_any_answers(known: CandidateState) -> None:
    """Refuse to recover while another candidate runs: it may be part of a working majority."""
    for other in known.voters:
        if other.node == known.me or not other.address:
            continue
        address = parse_address(other.address)
        try:
            async with asyncio.timeout(_ANSWER_S):
                _, writer = await asyncio.open_connection(address.host, address.port)
        except OSError, TimeoutError:
            continue
        writer.close()
        raise ConfigError(
            f"node {other.node} answers at {other.address}: if a majority of candidates can be "
            "brought back, no recovery is needed; if not, stop that node first"
        )


def _warning(known: CandidateState) -> str:
    others = [candidate.node for candidate in known.voters if candidate.node != known.me]
    names = ", ".join(map(str, others)) or "none"
    return (
        f"Node {known.me} has the metadata log up to entry {known.index} of term {known.term}. "
        f"Later entries committed by the other candidates ({names}) will be lost. Their data "
        "directories must never be started again as they are: two clusters would serve the same "
        "shards. Run `ss-govern cluster rejoin` on them first."
    )


def _result_lines(done: Recovery, known: CandidateState) -> list[str]:
    voters = ", ".join(map(str, done.voters))
    lines = [
        f"Candidates are now: {voters}. The log resumes at entry {done.index} of term {done.term}.",
        f"The old metadata log is kept in {done.aside}.",
        "Start the node. Each shard is served again once a node with a complete copy is up.",
    ]
    if done.waiting:
        lines.append(
            f"No complete copy is known for {counted(len(done.waiting), 'shard')}: see "
            "`ss-govern cluster unclean`."
        )
    others = ", ".join(str(c.node) for c in known.voters if c.node not in done.voters)
    if others:
        lines.append(
            f"Nodes {others}: run `cluster rejoin` on survivors. Replace the rest with "
            "`cluster join`, and then remove them with `cluster leave`."
        )
    return lines


def _document(done: Recovery) -> dict[str, object]:
    return {
        "candidates": list(done.voters),
        "term": done.term,
        "index": done.index,
        "set_aside": done.aside,
        "shards_without_copy": list(done.waiting),
    }
