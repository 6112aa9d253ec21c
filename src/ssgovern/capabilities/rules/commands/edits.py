"""The commands that change stored rules without a file: delete, restore and switch."""

from __future__ import annotations

import time
from dataclasses import replace

import click

from ssgovern.capabilities.configuration.commands.warnings import accept_option
from ssgovern.capabilities.rules.commands.results import (
    RuleChange,
    change_options,
    check_one_document,
    finish,
    if_version_option,
    print_change,
)
from ssgovern.capabilities.rules.enforcement.followers import (
    unable_clients,
)
from ssgovern.capabilities.rules.store import (
    RuleStore,
)
from ssgovern.cli.connection import connected
from ssgovern.cli.options import Target, client_command
from ssgovern.cli.output import visible
from ssgovern.cli.services.groups import naming_group
from ssgovern.errors import NotFoundError
from ssgovern.sdk.configuration.hazards import KEY_REVIVED
from ssgovern.sdk.rules.language.items import DocumentName
from ssgovern.sdk.rules.language.parsing import read_canonical


@click.command()
@click.argument("documents", metavar="DOCUMENT...", nargs=-1, required=True)
@if_version_option
@accept_option
@change_options
@client_command
async def delete(
    target: Target,
    documents: tuple[str, ...],
    if_version: int | None,
    accept: tuple[str, ...],
    comment: str,
    wait_s: float | None,
) -> int:
    """Delete documents, such as orders.route or lane.gray. `restore` brings one back."""
    check_one_document(if_version, documents)
    changes = [RuleChange(DocumentName.from_title(document), "delete") for document in documents]
    async with connected(target) as registry:
        store = RuleStore(registry, target.group_name, accept=accept)
        for change in changes:
            async with naming_group(target, registry, change.name.service):
                await store.get(change.name)
        for change in changes:
            change.version = await store.delete(change.name, comment=comment, if_version=if_version)
            print_change(target, store, change)
        made = {
            rule_change.name: (rule_change.version and rule_change.version.version) or None
            for rule_change in changes
        }
        return await finish(target, store, changes, wait_s, [], warnings=await store.review(made))


@click.command()
@click.argument("document")
@click.argument("version", type=click.IntRange(min=1))
@click.option("--revive-keys", is_flag=True, help=f"The same as --accept {KEY_REVIVED}.")
@if_version_option
@accept_option
@change_options
@client_command
async def restore(
    target: Target,
    document: str,
    version: int,
    revive_keys: bool,
    if_version: int | None,
    accept: tuple[str, ...],
    comment: str,
    wait_s: float | None,
) -> int:
    """Roll back: publish an earlier VERSION of a document again. This also ends a trial."""
    change = RuleChange(DocumentName.from_title(document), "restore")
    async with connected(target) as registry, naming_group(target, registry, change.name.service):
        accepted = (*accept, KEY_REVIVED) if revive_keys else accept
        store = RuleStore(registry, target.group_name, accept=accepted)
        change.version = await store.restore(
            change.name, version, comment=comment, if_version=if_version
        )
        print_change(target, store, change)
        restored = read_canonical((await store.get(change.name, version)).compiled).document
        number = change.version.version
        warnings = await store.review({change.name: number}) if number else ()
        return await finish(
            target, store, [change], wait_s, [restored] if restored else [], warnings=warnings
        )


@click.command(
    epilog="""\b
Examples:
  ss-govern switch recommendations "rush hour" on --wait
`ss-govern rules show SERVICE` shows a service's switches.
"""
)
@click.argument("service")
@click.argument("name")
@click.argument("state", type=click.Choice(["on", "off"], case_sensitive=False))
@change_options
@client_command
async def switch(
    target: Target, service: str, name: str, state: str, comment: str, wait_s: float | None
) -> int:
    """Turn a service's switch on or off. While it is on, it answers in the service's place."""
    async with connected(target) as registry, naming_group(target, registry, service):
        store = RuleStore(registry, target.group_name)
        thrown = await store.set_switch(service, name, on=state == "on", comment=comment)
        change = RuleChange(thrown.checked.name, "change" if thrown.is_changed else "none")
        change.version = thrown.version
        change.unable = await unable_clients(store, thrown.checked.document) if target.json else []
        if thrown.is_changed:
            print_change(target, store, change)
        if thrown.version.version and not target.json:
            click.echo(f"{visible(name)} is {state}{'' if thrown.is_changed else ' already'}")
        alone = replace(thrown.checked.document, rules=(thrown.rule,))
        code = await finish(target, store, [change], wait_s, [alone])
    if thrown.rule.on and not thrown.rule.in_force(time.time()):
        raise NotFoundError(f"{thrown.rule.id} has no effect: its 'until' has passed", name=name)
    return code
