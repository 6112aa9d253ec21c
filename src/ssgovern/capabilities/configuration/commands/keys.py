"""`config new-key` and `config rotate-key`: manage the keys that encrypt secret items."""

from __future__ import annotations

import asyncio
import secrets
import sys
from collections.abc import Mapping
from pathlib import Path

import click

from ssgovern.cli.cluster.health import ask_health, status_of
from ssgovern.cli.cluster.join import write_new
from ssgovern.cli.connection import connected
from ssgovern.cli.exits import EXIT_OK
from ssgovern.cli.options import Target, client_command
from ssgovern.cli.output import counted, print_json
from ssgovern.sdk.client.registry import Registry
from ssgovern.server.health.findings import by_node, named
from ssgovern.server.health.nodes import facts_of
from ssgovern.wire.pb import health_pb2

NodeKeys = Mapping[int, health_pb2.KeyFacts | None]
"""The keys of every member of the cluster; None for a node that is away."""

_KEY_BYTES = 32
_VERIFICATIONS_MAX = 10
_PAUSE_S = 0.5
_HELP = """\b
To change the key of running nodes, which reload their key files automatically:
  1. Create a new key and append its line to the file on every node.
  2. Move the line to the top of the file on every node: new content is encrypted with it.
  3. ss-govern config rotate-key
  4. If that succeeds, remove the old line. Older backups still need it.
"""


@click.command("new-key", epilog=_HELP)
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False))
def new_key(file: Path) -> int:
    """Write a new key for secret items to FILE, readable only by its owner."""
    write_new(file, f"{secrets.token_hex(_KEY_BYTES)}\n", mode=0o600)
    click.echo(
        f"{file}: copy it to every node and set config.keys_file. Keep a backup: without it secret"
        " items cannot be decrypted"
    )
    return EXIT_OK


@click.command("rotate-key", epilog=_HELP)
@client_command
async def rotate_key(target: Target) -> int:
    """Re-encrypt all secret items, in all namespaces, with the nodes' first key.

    It succeeds only after every node has confirmed that it needs no other key.
    """

    def tell(done: int) -> None:
        if not target.json and sys.stderr.isatty():
            click.echo(f"\r{done} done", nl=False, err=True)

    async with connected(target) as registry:
        first = first_key(await _keys_of_nodes(registry))
        done = await registry.configuration.rotate_key(on_progress=tell)
        for _ in range(_VERIFICATIONS_MAX):
            keys = await _keys_of_nodes(registry)
            if None in keys.values() or not why_needed(keys, first):
                break
            # Replicas apply an entry a moment after its commit, and a release may have settled.
            await asyncio.sleep(_PAUSE_S)
            done += await registry.configuration.rotate_key()
    if why := why_needed(keys, first):
        raise click.ClickException(
            f"{counted(done, 'version')} re-encrypted, but KEEP ALL KEYS: {why}. Then run this"
            " command again."
        )
    if target.json:
        print_json({"versions": done})
        return EXIT_OK
    result = f"{counted(done, 'version')} re-encrypted" if done else "Nothing to do"
    click.echo(
        f"\r{result}. Verified on {counted(len(keys), 'node')}: only the first key is in use."
        " Keep a copy of the others for as long as you keep older backups."
    )
    return EXIT_OK


async def _keys_of_nodes(registry: Registry) -> NodeKeys:
    answer = await ask_health(registry, health_pb2.HEALTH_DOCTOR)
    members = [node.node_id for node in (await status_of(registry)).nodes]
    facts = facts_of(answer.reports)
    return {node: facts[node].keys if node in facts else None for node in members}


def first_key(keys: NodeKeys) -> str:
    """Return the id of the key with which the nodes encrypt. Raises if they differ in it."""
    first = {node: next(iter(key.held), "") for node, key in keys.items() if key is not None}
    if len(set(first.values())) > 1:
        raise click.ClickException(
            f"the nodes' first keys differ ({by_node(first)}), so nothing was re-encrypted. Keep"
            " all keys, put the same one on the first line of config.keys_file on every node, and"
            " run this command again."
        )
    return next(iter(first.values()), "")


def why_needed(keys: NodeKeys, first: str) -> str:
    """Return why keys other than `first` may still be needed; empty if no node needs one."""
    known = {node: key for node, key in keys.items() if key is not None}
    if unknown := keys.keys() - known.keys():
        return f"{named(unknown)} cannot be verified: start or upgrade every node"
    if not known:
        return "no node could be verified: see `ss-govern cluster status`"
    if changed := [node for node, key in known.items() if next(iter(key.held), "") != first]:
        return f"the first key changed meanwhile on {named(changed)}: make the files equal"
    if needing := [node for node, key in known.items() if set(key.used) - {first}]:
        return f"versions on {named(needing)} still need another key: wait for a GOOD cluster"
    return ""
