"""`ss-govern consumers`: the clients of a gateway, and their API keys."""

from __future__ import annotations

import secrets
import time
from collections.abc import Callable

import click

from ssgovern.capabilities.configuration.commands.warnings import accept_option
from ssgovern.capabilities.rules.commands.results import RuleChange, change_options, unapproved
from ssgovern.capabilities.rules.consumers import (
    KEY_BYTES,
    ConsumerEdit,
    digest_of,
    edit_consumer,
    key_id,
    list_consumers,
    new_key,
)
from ssgovern.capabilities.rules.gateways import (
    REVOCATION_WAIT_S,
    forget_command,
    unconfirmed_gateways,
)
from ssgovern.capabilities.rules.store import RuleStore
from ssgovern.cli.connection import connected
from ssgovern.cli.exits import EXIT_FAILED, EXIT_OK
from ssgovern.cli.options import Target, client_command
from ssgovern.cli.output import Cell, print_json, print_table, visible
from ssgovern.cli.services.drain import missing

_EXAMPLES = """\b
Examples:
  KEY=$(ss-govern consumers add partner --wait)
  curl -H "x-api-key: $KEY" https://shop.example.com/api/orders
  ss-govern consumers add-key partner           rotate: hand out a second key,
  ss-govern consumers revoke partner 1f2e3d4c   then end the first
An entry with `auth: keys` demands a key.
"""
_gateway_option = click.option(
    "--gateway", default="gateway", show_default=True, metavar="SERVICE", help="Its name."
)


def _edit_options[**P, T](function: Callable[P, T]) -> Callable[P, T]:
    return click.argument("name")(_gateway_option(change_options(function)))


@click.group(epilog=_EXAMPLES)
def consumers() -> None:
    """Make and revoke the API keys of a gateway's clients. Only their digests are stored."""


@consumers.command("list")
@_gateway_option
@client_command
async def list_all(target: Target, gateway: str) -> int:
    """List the consumers, and the ids of their keys."""
    async with connected(target) as registry:
        found = await list_consumers(RuleStore(registry, target.group_name), gateway)
    now_s = time.time()
    rows = [
        (
            rule.name,
            "on" if rule.in_force(now_s) else "ended" if rule.on else "off",
            rule.keys,
            rule.note,
        )
        for rule in found
    ]
    if target.json:
        listed = [
            {"name": name, "state": state, "key_ids": list(map(key_id, keys)), "note": note}
            for name, state, keys, note in rows
        ]
        print_json({"consumers": listed})
    elif rows:
        lines = [
            (Cell(name, "strong"), state, " ".join(map(key_id, keys)) or "-", note)
            for name, state, keys, note in rows
        ]
        print_table(("CONSUMER", "STATE", "KEYS", "NOTE"), lines)
    else:
        click.echo("No consumers. `ss-govern consumers add NAME` makes one.", err=True)
    return EXIT_OK


@consumers.command()
@click.option("--note", default="", help="Such as whom to contact.")
@click.option("--until", default="", metavar="DATE", help="The last day, such as 2027-01-15.")
@click.option("--part", default="", help="The document, on a gateway that teams share.")
@accept_option
@_edit_options
@client_command
async def add(
    target: Target,
    name: str,
    note: str,
    until: str,
    part: str,
    accept: tuple[str, ...],
    gateway: str,
    comment: str,
    wait_s: float | None,
) -> int:
    """Add a consumer, and print its key. The key cannot be shown again."""
    edit = ConsumerEdit("add", name, new_key(secrets.token_bytes(KEY_BYTES)), note, until, part)
    return await _run(target, gateway, edit, comment, wait_s, accept)


@consumers.command("add-key")
@_edit_options
@client_command
async def add_key(
    target: Target, name: str, gateway: str, comment: str, wait_s: float | None
) -> int:
    """Print another key for a consumer. Its other keys stay valid."""
    edit = ConsumerEdit("add-key", name, new_key(secrets.token_bytes(KEY_BYTES)))
    return await _run(target, gateway, edit, comment, wait_s)


@consumers.command()
@_edit_options
@click.argument("key", metavar="KEY-ID")
@client_command
async def revoke(
    target: Target, name: str, key: str, gateway: str, comment: str, wait_s: float | None
) -> int:
    """End one key of a consumer. `list` shows the ids.

    Exits with 1, and names the gateways, if some do not confirm it within 5 s or --wait.
    """
    return await _run(target, gateway, ConsumerEdit("revoke", name, key), comment, wait_s)


@consumers.command()
@_edit_options
@client_command
async def remove(
    target: Target, name: str, gateway: str, comment: str, wait_s: float | None
) -> int:
    """Remove a consumer with all its keys."""
    return await _run(target, gateway, ConsumerEdit("remove", name), comment, wait_s)


async def _run(
    target: Target,
    gateway: str,
    edit: ConsumerEdit,
    comment: str,
    wait_s: float | None,
    accept: tuple[str, ...] = (),
) -> int:
    key = edit.key if edit.action in ("add", "add-key") else None
    async with connected(target) as registry:
        store = RuleStore(registry, target.group_name, accept=accept)
        name, version = await edit_consumer(store, gateway, edit, comment=comment)
        ends_keys, gateways = key is None, None
        if ends_keys and version.version:
            gateways = await unconfirmed_gateways(store, name, wait_s or REVOCATION_WAIT_S)
        # Print the key before waiting, since it is valid even if the wait fails.
        if target.json:
            result = {"consumer": edit.name, "key": key, "key_id": key and key_id(digest_of(key))}
            numbers = {"version": version.version or None, "proposal": version.proposal or None}
            print_json({**result, "document": name.title, **numbers, "unconfirmed": gateways})
        elif key:
            click.echo(key)
        if not version.version:
            place = f"-n {target.namespace} -g {target.group_name}"
            command = f"ss-govern config approve {name.item} {version.proposal} {place}"
            click.echo(visible(f"Not in force until somebody else runs `{command}`."), err=True)
            if wait_s is None:
                return EXIT_OK
            if failures := await unapproved(store, [RuleChange(name, "change", version)], wait_s):
                click.echo(failures[name], err=True)
                return EXIT_FAILED
            if ends_keys:
                gateways = await unconfirmed_gateways(store, name, wait_s)
        elif not target.json:
            kept = f"; keep the key, whose id is {key_id(digest_of(key))}" if key else ""
            click.echo(visible(f"published {name.title} version {version.version}{kept}"), err=True)
        if gateways:
            warning = (
                f"These gateways have not confirmed it, and may still accept the key:"
                f" {', '.join(gateways)}. Reconnect or stop them. If one no longer exists, run"
                f" `{forget_command(store, gateway)}`."
            )
            click.echo(visible(warning), err=True)
            return EXIT_FAILED
        if key and wait_s and not (found := await store.wait_applied(name, wait_s)).complete:
            click.echo(visible(f"it is not applied everywhere: {missing(found)}"), err=True)
            return EXIT_FAILED
    return EXIT_OK
