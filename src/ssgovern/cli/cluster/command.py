"""`cluster`: inspect and administer a cluster.

Any node forwards a change to the controller, whose reply is printed verbatim. Nodes can be given by
id or by name.
"""

from __future__ import annotations

import asyncio
import dataclasses
import difflib

import click

from ssgovern.cli.cluster.health import examine
from ssgovern.cli.cluster.init.command import init
from ssgovern.cli.cluster.init.probe import probe
from ssgovern.cli.cluster.join import join
from ssgovern.cli.cluster.recover import recover, rejoin
from ssgovern.cli.cluster.secret import secret
from ssgovern.cli.cluster.view import (
    NODE_COLUMNS,
    NODE_NUMBERS,
    SHARD_COLUMNS,
    advice_of,
    candidate_rows,
    facts_of,
    node_rows,
    node_rows_with_versions,
    nodes_document,
    shard_rows,
    status_document,
)
from ssgovern.cli.connection import connected
from ssgovern.cli.doctor import connectivity
from ssgovern.cli.exits import EXIT_FAILED, EXIT_OK
from ssgovern.cli.options import Target, client_command, print_done
from ssgovern.cli.output import counted, print_facts, print_json, print_table, visible
from ssgovern.core.controller.settings import COPIES_MAX, FENCE_AFTER_MS_MIN
from ssgovern.errors import (
    InvalidArgumentError,
    NotFoundError,
    PermissionDeniedError,
    SsGovernError,
    UnauthenticatedError,
)
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.client.values import ClusterStatus
from ssgovern.server.health.findings import Health

_POLL_S = 0.5
_REPLAY_S = 10.0
"""Time allowed for a busy node to apply the controller's decision and show it in its status."""

_EXAMPLES = """\b
Examples:
  ss-govern cluster init HOST HOST HOST     write the files of a secure cluster
  ss-govern cluster status                  health, nodes and suggested fixes
  ss-govern cluster leave 4 --wait          move all shards off node 4, then remove it
  ss-govern cluster transfer 17 2           node 2 becomes primary of shard 17
  ss-govern cluster settings --copies 3
"""


@click.group(epilog=_EXAMPLES)
def cluster() -> None:
    """Set up, inspect and administer a cluster."""


cluster.add_command(init)
cluster.add_command(probe)
cluster.add_command(join)
cluster.add_command(secret)
cluster.add_command(recover)
cluster.add_command(rejoin)


# --- inspecting ------------------------------------------------------------------------------


@cluster.command("status")
@client_command
async def status_(target: Target) -> int:
    """Show the cluster's health, and what to do if something is wrong."""
    async with connected(target) as registry:
        found, health = await examine(registry)
    if not found.nodes and (members := await _members_among(target)):
        # A node that has lost its data knows of no cluster, although the other nodes may serve.
        async with connected(dataclasses.replace(target, server=",".join(members))) as registry:
            found, health = await examine(registry)
    if target.json:
        print_json(status_document(found, health))
    else:
        show_status(found, health)
    return EXIT_OK


async def _members_among(target: Target) -> list[str]:
    reached = await connectivity.reach_all(target, connectivity.given_addresses(target))
    return [result.address for result in reached if not result.failed and result.cluster_id]


def show_status(found: ClusterStatus, health: Health) -> None:
    """Print the summary, the node table and any advice."""
    print_facts(facts_of(found, health))
    click.echo()
    rows = node_rows_with_versions(found, health)
    print_table((*NODE_COLUMNS, "VERSION"), rows, right=NODE_NUMBERS)
    for line in advice_of(health):
        click.echo(f"- {visible(line)}")


@cluster.command()
@client_command
async def nodes(target: Target) -> int:
    """Show the nodes."""
    async with connected(target) as registry:
        found = await registry.cluster_status()
    if target.json:
        print_json(nodes_document(found))
    else:
        print_table(NODE_COLUMNS, node_rows(found), right=NODE_NUMBERS)
    return EXIT_OK


@cluster.command()
@client_command
async def shards(target: Target) -> int:
    """Show shard placement, with unhealthy shards first."""
    async with connected(target) as registry:
        found = await registry.cluster_status(shards=True)
    if target.json:
        print_json([dataclasses.asdict(row) for row in found.shards])
    else:
        print_table(SHARD_COLUMNS, shard_rows(found), right=("COUNT",))
    return EXIT_OK


# --- changing --------------------------------------------------------------------------------


@cluster.command()
@click.argument("shard", type=click.IntRange(0, 16383), required=False)
@click.argument("node", required=False)
@click.option("--controller", metavar="NODE", help="Make this candidate the controller.")
@client_command
async def transfer(
    target: Target, shard: int | None, node: str | None, controller: str | None
) -> int:
    """Make NODE the primary of SHARD, or a candidate the controller."""
    if (node is None) if controller is None else (shard is not None):
        raise InvalidArgumentError("pass SHARD and NODE, or --controller NODE", field="node")
    async with connected(target) as registry:
        if controller is not None:
            to = await _node_id(registry, controller)
            return print_done(target, await registry.cluster_transfer_controller(to))
        assert shard is not None, "checked above"
        to = await _node_id(registry, node or "")
        return print_done(target, await registry.cluster_transfer(shard, to))


@cluster.command()
@click.argument("nodes", metavar="NODE...", nargs=-1, required=True)
@click.option("--wait", is_flag=True, help="Show progress until the nodes have left.")
@client_command
async def leave(target: Target, nodes: tuple[str, ...], wait: bool) -> int:
    """Move all shards off each NODE, then remove it permanently. Cancel with `cluster stay`."""
    async with connected(target) as registry:
        node_ids = [await _node_id(registry, node) for node in nodes]
        sentence = " ".join([await registry.cluster_leave(node_id) for node_id in node_ids])
        if not wait:
            return print_done(target, sentence)
        click.echo(sentence, err=target.json)
        for node_id in node_ids:
            await _until_gone(registry, node_id)
    gone = [f"node {node_id} has left; its process may be stopped" for node_id in node_ids]
    return print_done(target, "\n".join(gone))


async def _until_gone(registry: Registry, node_id: int) -> None:
    """Wait until the node is removed from the cluster, printing progress."""
    last_printed = -1
    replay_deadline = asyncio.get_running_loop().time() + _REPLAY_S
    while True:
        try:
            found = await registry.cluster_status()
        except PermissionDeniedError, UnauthenticatedError:
            raise
        except SsGovernError as error:
            # Retry, because the node that we are connected to may be the node that is leaving.
            click.echo(f"no answer ({error.message}); retrying", err=True)
            await asyncio.sleep(_POLL_S)
            continue
        node = next((n for n in found.nodes if n.node_id == node_id), None)
        if node is None:
            return
        if not node.leaving:
            if last_printed < 0 and asyncio.get_running_loop().time() < replay_deadline:
                await asyncio.sleep(_POLL_S)
                continue
            raise InvalidArgumentError(
                f"the removal of node {node_id} was cancelled by `cluster stay`", field="node"
            )
        if node.holds != last_printed:
            last_printed = node.holds
            moves = f", {counted(found.moves, 'move')} under way" if found.moves else ""
            click.echo(f"{counted(last_printed, 'shard')} left on node {node_id}{moves}", err=True)
        await asyncio.sleep(_POLL_S)


@cluster.command()
@click.argument("node")
@client_command
async def stay(target: Target, node: str) -> int:
    """Cancel a `cluster leave` of NODE that is still in progress."""
    async with connected(target) as registry:
        return print_done(target, await registry.cluster_stay(await _node_id(registry, node)))


@cluster.command()
@click.option("--copies", type=click.IntRange(1, COPIES_MAX), help="Copies of each shard.")
@click.option(
    "--min-in-sync",
    type=click.IntRange(1, COPIES_MAX),
    help="In-sync copies required to accept a write.",
)
@click.option("--moves-max", type=click.IntRange(1, 256), help="Maximum concurrent shard moves.")
@click.option(
    "--fence-after-ms",
    type=click.IntRange(FENCE_AFTER_MS_MIN, 600_000),
    help="Fail over from a node after this long without a heartbeat.",
)
@click.option(
    "--lost-after-ms",
    type=click.IntRange(5000, 86_400_000),
    help="Copy a node's shards to other nodes after it is down this long.",
)
@client_command
async def settings(
    target: Target,
    copies: int | None,
    min_in_sync: int | None,
    moves_max: int | None,
    fence_after_ms: int | None,
    lost_after_ms: int | None,
) -> int:
    """Show the cluster-wide settings, or change those given as options."""
    changes = {
        "copies": copies,
        "min_in_sync": min_in_sync,
        "moves_max": moves_max,
        "fence_after_ms": fence_after_ms,
        "lost_after_ms": lost_after_ms,
    }
    given = {name: value for name, value in changes.items() if value is not None}
    async with connected(target) as registry:
        if given:
            return print_done(target, await registry.cluster_settings(**given))
        found = await registry.cluster_status()
    shown = {name: getattr(found, name) for name in changes}
    if target.json:
        print_json(shown)
    else:
        print_facts({name: str(value) for name, value in shown.items()})
    return EXIT_OK


@cluster.command()
@click.argument("change", type=click.Choice(["add", "remove"]), required=False)
@click.argument("node", required=False)
@client_command
async def candidates(target: Target, change: str | None, node: str | None) -> int:
    """List the candidates (the voting nodes), or add or remove one.

    Change one at a time, and aim for 1, 3 or 5 candidates.
    """
    if (change is None) != (node is None):
        raise InvalidArgumentError("specify which node to add or remove", field="node")
    async with connected(target) as registry:
        if change is not None:
            node_id = await _node_id(registry, node or "")
            sentence = await registry.cluster_candidates(**{change: node_id})
            return print_done(target, sentence)
        found = await registry.cluster_status()
    if target.json:
        print_json(list(found.candidates))
    else:
        print_table(NODE_COLUMNS, candidate_rows(found), right=NODE_NUMBERS)
    return EXIT_OK


@cluster.command()
@click.argument("shard", type=click.IntRange(0, 16383))
@click.argument("node")
@click.option("--yes", is_flag=True, help="Skip the confirmation.")
@client_command
async def unclean(target: Target, shard: int, node: str, yes: bool) -> int:
    """Last resort: make NODE the primary of SHARD though it may lack acknowledged writes."""
    async with connected(target) as registry:
        node_id = await _node_id(registry, node)
        found = await registry.cluster_status(shards=True)
        click.echo(unclean_warning(found, shard, node_id), err=True)
        if not yes and not click.confirm("Continue?", err=True):
            click.echo("Nothing was done.", err=True)
            return EXIT_FAILED
        return print_done(target, await registry.cluster_unclean(shard, node_id))


def unclean_warning(found: ClusterStatus, shard: int, node_id: int) -> str:
    """Return a warning about data loss that names the nodes holding all acknowledged writes."""
    row = next((row for row in found.shards if row.shard == shard), None)
    if row is None:
        raise NotFoundError(f"there is no shard {shard}", shard=shard)
    if row.primary:
        serving = f"Shard {shard} is served by node {row.primary}: no unclean promotion is needed."
    else:
        serving = f"Shard {shard} has no primary."
    complete = sorted({*row.in_sync, *row.eligible} - {node_id})
    if not complete:
        return f"{serving} No other node is known to have more than node {node_id}."
    names = ", ".join(f"{n.node_id} ({n.name})" for n in found.nodes if n.node_id in complete)
    return (
        f"{serving} Nodes with all acknowledged writes: "
        f"{names or ', '.join(map(str, complete))}. Start one of them instead if you can. With "
        f"node {node_id} as primary, writes that it had not received are lost permanently: the "
        "other nodes discard them when they return. Connected clients re-register their missing "
        "instances."
    )


# --- node lookup -----------------------------------------------------------------------------


async def _node_id(registry: Registry, text: str) -> int:
    """Resolve a node id or name to an id."""
    if text.isascii() and text.isdigit():
        return int(text)
    found = await registry.cluster_status()
    ids = [node.node_id for node in found.nodes if node.name == text]
    if len(ids) == 1:
        return ids[0]
    if ids:
        raise InvalidArgumentError(
            f"{text!r} is the name of nodes {', '.join(map(str, ids))}: use an id", field="node"
        )
    close = difflib.get_close_matches(text, [node.name for node in found.nodes], n=1)
    meant = f"; did you mean {close[0]!r}?" if close else "; see `ss-govern cluster nodes`"
    raise InvalidArgumentError(f"there is no node {text!r}{meant}", field="node")
