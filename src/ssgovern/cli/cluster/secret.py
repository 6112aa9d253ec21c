"""`cluster secret`: generate a cluster secret, or guide its rotation in a running cluster.

The operator edits each node's secret file; this command never does. `--rotate` derives the next
step only from the secrets that the nodes accept, so it is safe to run at any time, repeatedly.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import click

from ssgovern.cli.cluster.join import write_new
from ssgovern.cli.connection import connected
from ssgovern.cli.exits import EXIT_OK
from ssgovern.cli.new_secret import new_secret
from ssgovern.cli.options import Target, client_command
from ssgovern.cli.output import print_json, print_table
from ssgovern.sdk.client.admin.access import AccessAdministration

_HELP = """\b
Examples:
  ss-govern cluster secret --file cluster.secret   generate one for cluster.secret_file
  ss-govern cluster secret --rotate                rotate a running cluster's secret
\b
--rotate changes nothing by itself: it asks all nodes which secrets they accept, and says what to
do next. There are two steps, and nodes stay connected throughout:
  1. Add the new secret to the file of every node, as a second line.
  2. When every node accepts both, remove the old one from every file.
Nodes reload the file within seconds; no restart is needed. Secrets are shown as six digits
of a hash. Change the secret after a machine left the cluster permanently, or if it may have leaked.
"""


class NodeSecrets(NamedTuple):
    """The secrets that one node reports accepting."""

    node_id: int
    name: str
    accepts: tuple[str, ...] = ()
    """Fingerprints of the secrets, oldest first."""
    file: str = ""
    fault: str = ""
    answered: bool = True


class RotationStep(NamedTuple):
    """The next step of a rotation: its JSON keyword, the nodes to change, and the instructions."""

    word: str
    nodes: tuple[int, ...]
    lines: tuple[str, ...]


@click.command(epilog=_HELP)
@click.option(
    "--file", type=click.Path(path_type=Path), help="Write the secret to this file (mode 0600)."
)
@click.option("--rotate", is_flag=True, help="Show the next step of rotating the secret.")
@client_command
async def secret(target: Target, file: Path | None, rotate: bool) -> int:
    """Generate or rotate the secret with which nodes authenticate each other."""
    if rotate and file is not None:
        raise click.UsageError(
            "--rotate writes no file: generate the new secret first, with --file alone"
        )
    if rotate:
        return await _rotate(target)
    text = new_secret()
    if file is None:
        click.echo(text)
        return EXIT_OK
    write_new(file, text + "\n", mode=0o600)
    click.echo(
        f"{file}: copy it to every node. In a new cluster, set cluster.secret_file to its path"
    )
    click.echo("To change a running cluster's secret, follow `cluster secret --rotate` instead.")
    return EXIT_OK


async def _rotate(target: Target) -> int:
    async with connected(target) as registry:
        status = await registry.cluster_status()
        answers = await AccessAdministration(registry).secrets()
    nodes = []
    for node in status.nodes:
        answer = answers.get(node.node_id)
        nodes.append(
            NodeSecrets(node.node_id, node.name, answered=False)
            if answer is None
            else NodeSecrets(
                node.node_id,
                node.name,
                tuple(answer.marks),
                answer.file,
                answer.fault,
            )
        )
    step = next_step(nodes)
    if target.json:
        shown = [node._asdict() for node in nodes]
        print_json({"step": step.word, "todo": step.nodes, "nodes": shown})
        return EXIT_OK
    rows = [(str(n.node_id), n.name, _accepts(n), _place(n)) for n in nodes]
    print_table(("ID", "NAME", "ACCEPTS", "FROM"), rows, right=("ID",))
    for secrets in nodes:
        if secrets.fault:
            click.echo(f"- node {secrets.node_id}: {secrets.file} {secrets.fault}")
    click.echo()
    for line in step.lines:
        click.echo(line)
    return EXIT_OK


def _place(node: NodeSecrets) -> str:
    return node.file or ("its configuration" if node.accepts else "-")


def _accepts(node: NodeSecrets) -> str:
    return " ".join(node.accepts) or ("no secret" if node.answered else "no answer")


def next_step(nodes: Sequence[NodeSecrets]) -> RotationStep:
    """Derive the next rotation step from the nodes' reports."""
    reachable = [node for node in nodes if node.answered]
    away = tuple(node.node_id for node in nodes if not node.answered)
    known = {mark: None for node in reachable for mark in node.accepts}
    both = {node.accepts: None for node in reachable if len(node.accepts) > 1}
    if not known:
        return RotationStep(
            "none", (), ("The cluster has no secret: all its nodes are on one machine.",)
        )
    if len(known) == 1:
        return _begin(reachable, away)
    if len(both) != 1 or len(known) > 2:
        return _disagreement(reachable, known)
    old, new = next(iter(both))
    lacking = [node for node in reachable if new not in node.accepts]
    if lacking:
        lines = (
            (
                f"Step 1 of 2: {_named(lacking)} {_verb(lacking, 'lacks', 'lack')} the new secret, "
                f"{new}. Keep the old one everywhere."
            ),
            *_add(lacking),
        )
        return RotationStep("add", _ids(lacking), (*lines, *_unreachable_note(away)))
    keeping = [node for node in reachable if old in node.accepts]
    lines = (
        f"Step 2 of 2: all nodes that answer accept the new secret, {new}.",
        f"Remove the old one, {old}, from {_named(keeping)}:",
        *_by_place(keeping, "cat new.secret > {file}", 'secret = "NEW"'),
        "Nacos clients keep their earlier logins for five hours. Until then, a new or restored",
        "node accepts them only if you copy the file ticket-keys into its data directory.",
    )
    return RotationStep("remove", _ids(keeping), (*lines, *_unreachable_note(away)))


def _begin(reachable: Sequence[NodeSecrets], away: Sequence[int]) -> RotationStep:
    (mark,) = {mark: None for node in reachable for mark in node.accepts}
    done = f"Every node accepts {mark} and no other secret: no change is under way."
    tidy = (
        "After a change, copy new.secret over cluster/operator/cluster.secret if `cluster init` "
        "wrote one, and delete the copies of new.secret."
    )
    lines = (
        done,
        "",
        "To change it, step 1 of 2: generate a new one, once,",
        "  ss-govern cluster secret --file new.secret",
        "and copy new.secret to the machine of every node.",
        *_add(reachable),
        "",
        tidy,
    )
    return RotationStep("begin", _ids(reachable), (*lines, *_unreachable_note(away)))


def _disagreement(reachable: Sequence[NodeSecrets], known: Mapping[str, None]) -> RotationStep:
    lines = (
        f"The nodes do not agree: they accept {', '.join(known)}.",
        "Nodes without a secret in common cannot connect. Give every node the same two,",
        "the old one first, and restart those that are cut off. Then run this again.",
    )
    return RotationStep("disagree", _ids(reachable), lines)


def _add(nodes: Sequence[NodeSecrets]) -> tuple[str, ...]:
    return (
        "There, add it as a second line:",
        *_by_place(nodes, "(echo; cat new.secret) >> {file}", 'secret = "OLD NEW"'),
        "Nodes reload it within seconds. Then run this command again to see the next step.",
    )


def _by_place(nodes: Sequence[NodeSecrets], command: str, line: str) -> list[str]:
    """Return one instruction for each group of nodes with the same secret file path."""
    lines = []
    for file in dict.fromkeys(node.file for node in nodes):
        there = _named([node for node in nodes if node.file == file])
        if file:
            lines.append(f"  {command.format(file=shlex.quote(file))}    # {there}")
        else:
            lines.append(f"  [cluster] {line}    # in the configuration of {there}; restart it")
    return lines


def _unreachable_note(away: Sequence[int]) -> tuple[str, ...]:
    if not away:
        return ()
    which = ", ".join(map(str, away))
    return (
        f"No answer from node {which}: do the same there before it starts, or it will be refused.",
    )


def _ids(nodes: Sequence[NodeSecrets]) -> tuple[int, ...]:
    return tuple(node.node_id for node in nodes)


def _named(nodes: Sequence[NodeSecrets]) -> str:
    return f"{_verb(nodes, 'node', 'nodes')} {', '.join(map(str, _ids(nodes)))}"


def _verb(nodes: Sequence[NodeSecrets], one: str, several: str) -> str:
    return one if len(nodes) == 1 else several
