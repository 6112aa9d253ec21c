"""`cluster secret`: make the secret of a cluster, and change it while the cluster runs.

Each machine's file is the operator's: nothing is sent or written there. With --rotate all nodes are
asked which secrets they accept, and what is to be done next follows from their answers alone, so
the command may be run at any time, as often as one likes.
"""

from __future__ import annotations

import secrets
import shlex
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import click

from ssgovern.cli.cluster.join import write_new
from ssgovern.cli.connection import connected
from ssgovern.cli.exits import EXIT_OK
from ssgovern.cli.options import Target, client_command
from ssgovern.cli.output import print_json, print_table
from ssgovern.client.operating.access import AccessAdministration

_SECRET_BYTES = 32
_HELP = """\b
Examples:
  ss-govern cluster secret --file cluster.secret   a new one, for cluster.secret_file of every node
  ss-govern cluster secret --rotate                change the one that a running cluster has
\b
--rotate changes nothing by itself: it asks all nodes which secrets they accept, and says what to
do next. There are two steps, and nodes talk to each other all the time:
  1. Add the new secret to the file of every node, as a second line.
  2. When every node accepts both, take the old one out of every file.
Nodes read their files again within seconds; no restart is needed. Secrets are shown as six digits
of a hash. Change the secret after a machine left the cluster for good, and if it may have leaked.
"""


class Asked(NamedTuple):
    """What is known of one node."""

    node_id: int
    name: str
    accepts: tuple[str, ...] = ()
    """Marks of secrets, the older one first."""
    file: str = ""
    fault: str = ""
    answered: bool = True
    accepts_older: bool = False


class Step(NamedTuple):
    """How far the change is: a word for programs, whom it still takes, sentences for people."""

    word: str
    nodes: tuple[int, ...]
    lines: tuple[str, ...]


@click.command(epilog=_HELP)
@click.option("--file", type=click.Path(path_type=Path), help="Write it there, for the owner only.")
@click.option("--rotate", is_flag=True, help="Lead through changing the secret of a cluster.")
@client_command
async def secret(target: Target, file: Path | None, rotate: bool) -> int:
    """Make a secret that the nodes of a cluster prove to each other, or change it."""
    if rotate and file is not None:
        raise click.UsageError("--rotate writes no file: make the new secret first, without it")
    if rotate:
        return await _rotate(target)
    text = new_secret()
    if file is None:
        click.echo(text)
        return EXIT_OK
    write_new(file, text + "\n", mode=0o600)
    click.echo(f"{file}: give it to every node, and name it as cluster.secret_file")
    return EXIT_OK


def new_secret() -> str:
    """Return a secret that nobody can guess."""
    return secrets.token_urlsafe(_SECRET_BYTES)


async def _rotate(target: Target) -> int:
    async with connected(target) as registry:
        status = await registry.cluster_status()
        answers = await AccessAdministration(registry).secrets()
    nodes = []
    for node in status.nodes:
        said = answers.get(node.node_id)
        nodes.append(
            Asked(node.node_id, node.name, answered=False)
            if said is None
            else Asked(
                node.node_id,
                node.name,
                tuple(said.marks),
                said.file,
                said.fault,
                accepts_older=said.accepts_older,
            )
        )
    step = next_step(nodes)
    if target.json:
        shown = [node._asdict() for node in nodes]
        print_json({"step": step.word, "todo": step.nodes, "nodes": shown})
        return EXIT_OK
    rows = [(str(n.node_id), n.name, _accepts(n), _place(n)) for n in nodes]
    print_table(("ID", "NAME", "ACCEPTS", "FROM"), rows, right=("ID",))
    for each in nodes:
        if each.fault:
            click.echo(f"- node {each.node_id}: {each.file} {each.fault}")
    click.echo()
    for line in step.lines:
        click.echo(line)
    return EXIT_OK


def _place(node: Asked) -> str:
    return node.file or ("its configuration" if node.accepts else "-")


def _accepts(node: Asked) -> str:
    return " ".join(node.accepts) or ("no secret" if node.answered else "no answer")


def next_step(nodes: Sequence[Asked]) -> Step:
    """Return what is to be done next, by what nodes said."""
    asked = [node for node in nodes if node.answered]
    away = tuple(node.node_id for node in nodes if not node.answered)
    known = {mark: None for node in asked for mark in node.accepts}
    both = {node.accepts: None for node in asked if len(node.accepts) > 1}
    if not known:
        return Step("none", (), ("The cluster has no secret: all of it is on one machine.",))
    if len(known) == 1:
        return _begin(asked, away)
    if len(both) != 1 or len(known) > 2:
        return _confused(asked, known)
    old, new = next(iter(both))
    lacking = [node for node in asked if new not in node.accepts]
    if lacking:
        lines = (
            (
                f"Step 1 of 2: {_named(lacking)} {_verb(lacking, 'lacks', 'lack')} the new secret, "
                f"{new}. Leave the old one everywhere."
            ),
            *_add(lacking),
        )
        return Step("add", _ids(lacking), (*lines, *_of_away(away)))
    keeping = [node for node in asked if old in node.accepts]
    lines = (
        f"Step 2 of 2: all nodes that answer accept the new secret, {new}.",
        f"Take the old one, {old}, away from {_named(keeping)}:",
        *_by_place(keeping, "cat new.secret > {file}", 'secret = "NEW"'),
    )
    return Step("remove", _ids(keeping), (*lines, *_of_away(away)))


def _begin(asked: Sequence[Asked], away: Sequence[int]) -> Step:
    (mark,) = {mark: None for node in asked for mark in node.accepts}
    done = (
        f"Every node accepts {mark} and no other secret. If you were changing it, that is done: "
        "delete the copies of new.secret."
    )
    older = [node for node in asked if node.accepts_older]
    if older:
        why = "Before you change it, upgrade all nodes: the first version cannot accept two."
        return Step("upgrade", _ids(older), (done, why))
    lines = (
        done,
        "",
        "To change it, step 1 of 2: make a new one, here and once,",
        "  ss-govern cluster secret --file new.secret",
        "and copy new.secret to the machine of every node.",
        *_add(asked),
    )
    return Step("begin", _ids(asked), (*lines, *_of_away(away)))


def _confused(asked: Sequence[Asked], known: Mapping[str, None]) -> Step:
    lines = (
        f"The nodes do not agree: they accept {', '.join(known)}.",
        "Nodes without a secret in common do not talk to each other. Give every node the same two,",
        "the old one first, and restart those that are cut off. Then run this again.",
    )
    return Step("disagree", _ids(asked), lines)


def _add(nodes: Sequence[Asked]) -> tuple[str, ...]:
    return (
        "There, add it as a second line:",
        *_by_place(nodes, "(echo; cat new.secret) >> {file}", 'secret = "OLD NEW"'),
        "Nodes read it within seconds. Then run this again: it says who has it.",
    )


def _by_place(nodes: Sequence[Asked], command: str, line: str) -> list[str]:
    """Return what to do on each machine: the same for those that have the same file."""
    lines = []
    for file in dict.fromkeys(node.file for node in nodes):
        there = _named([node for node in nodes if node.file == file])
        if file:
            lines.append(f"  {command.format(file=shlex.quote(file))}    # {there}")
        else:
            lines.append(f"  [cluster] {line}    # in the configuration of {there}; restart it")
    return lines


def _of_away(away: Sequence[int]) -> tuple[str, ...]:
    if not away:
        return ()
    which = ", ".join(map(str, away))
    return (
        f"No answer from node {which}: do the same there before it starts, or it will be refused.",
    )


def _ids(nodes: Sequence[Asked]) -> tuple[int, ...]:
    return tuple(node.node_id for node in nodes)


def _named(nodes: Sequence[Asked]) -> str:
    return f"{_verb(nodes, 'node', 'nodes')} {', '.join(map(str, _ids(nodes)))}"


def _verb(nodes: Sequence[Asked], one: str, several: str) -> str:
    return one if len(nodes) == 1 else several
