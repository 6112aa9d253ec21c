"""The `config` commands, which manage configuration items and their versions."""

from __future__ import annotations

import os
import shlex
import subprocess
import sys
import tempfile
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path

import click

from ssgovern.capabilities.configuration.commands.apply import apply
from ssgovern.capabilities.configuration.commands.environments import compare, promote_keys
from ssgovern.capabilities.configuration.commands.keys import new_key, rotate_key
from ssgovern.capabilities.configuration.commands.listing import list_items
from ssgovern.capabilities.configuration.commands.output import (
    describe,
    document,
    print_dry_run,
    print_published,
    published_at,
    warn_of_nacos_names,
)
from ssgovern.capabilities.configuration.commands.proposals import approve, inbox, proposals, refuse
from ssgovern.capabilities.configuration.commands.purge import purge
from ssgovern.capabilities.configuration.commands.release import release
from ssgovern.capabilities.configuration.commands.render import render
from ssgovern.capabilities.configuration.commands.text import (
    encoding_option,
    is_secret,
    note_if_binary,
    read_text,
    show_difference,
    show_side_by_side,
)
from ssgovern.capabilities.configuration.commands.transfer import copy, export_items, import_items
from ssgovern.capabilities.configuration.commands.waiting import finish_wait, wait_option
from ssgovern.capabilities.configuration.commands.warnings import (
    accept_option,
    check_review,
    print_review,
    strict_options,
)
from ssgovern.cli.authors import shown_authors
from ssgovern.cli.connection import ConnectionReport, connected
from ssgovern.cli.exits import EXIT_FAILED, EXIT_OK
from ssgovern.cli.interrupt import until_stopped
from ssgovern.cli.namespaces import print_namespace_advice
from ssgovern.cli.options import Target, client_command, pairs
from ssgovern.cli.output import (
    Cell,
    bytes_text,
    print_json,
    print_table,
    toned,
    visible,
)
from ssgovern.cli.services.drain import (
    show_subscribers,
)
from ssgovern.errors import (
    InvalidArgumentError,
    LimitExceededError,
    NotFoundError,
    PermissionDeniedError,
    SsGovernError,
)
from ssgovern.sdk.client.admin.applications import applications_of
from ssgovern.sdk.client.admin.subscribers import ServiceSubscribers
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.configuration.documents import audience_to_wire
from ssgovern.sdk.configuration.drafts import about_item
from ssgovern.sdk.configuration.review import reviewed
from ssgovern.sdk.configuration.values import Audience, ConfigVersion

_if_newest = click.option(
    "--if-version",
    type=click.IntRange(min=1),
    metavar="N",
    help="Only if this is the item's newest version, which may be on trial.",
)

_EXAMPLES = """\b
Examples:
  ss-govern config publish orders.yaml        the file orders.yaml, as the item orders.yaml
  ss-govern config edit orders.yaml           in your editor; published when you leave it
  ss-govern config get orders.yaml
  ss-govern config history orders.yaml
  ss-govern config restore orders.yaml 3      publish version 3 again
\b
Programs read it with `await registry.config("orders.yaml", Settings)` and receive every change.
"""


@click.group(epilog=_EXAMPLES)
def config() -> None:
    """Publish, read and follow configuration."""


for each_command in (
    apply,
    approve,
    compare,
    copy,
    export_items,
    import_items,
    list_items,
    new_key,
    promote_keys,
    proposals,
    inbox,
    purge,
    refuse,
    release,
    render,
    rotate_key,
):
    config.add_command(each_command)


@config.command()
@click.argument("name")
@click.argument("version", type=click.IntRange(min=1), required=False)
@client_command
async def get(target: Target, name: str, version: int | None) -> int:
    """Write the content of an item, or of an earlier VERSION, to standard output."""
    async with connected(target) as registry:
        found = await registry.configuration.get(name, version or 0, group=target.group_name)
    if target.json:
        print_json(document(name, found) | {"content": found.text})
    else:
        # Write bytes, because an item of type `text` may have been published in any encoding.
        click.echo(found.text if found.content is None else found.content, nl=False)
    return EXIT_OK


def audience_options[**P, T](function: Callable[P, T]) -> Callable[P, T]:
    """Add the options that select a trial's audience to a command."""
    for option in reversed(
        (
            click.option(
                "--to",
                "names",
                multiple=True,
                metavar="NAME",
                help="Only programs with this host or name, as `config followers` shows it.",
            ),
            click.option(
                "--to-zone",
                "zones",
                multiple=True,
                metavar="ZONE",
                help="Only programs in this zone.",
            ),
            click.option(
                "--to-label",
                "audience_labels",
                multiple=True,
                callback=pairs,
                metavar="KEY=VALUE",
                help="Only programs with this label.",
            ),
            click.option(
                "--percent",
                type=click.IntRange(1, 100),
                help="Only this percentage of the matching programs.",
            ),
        )
    ):
        function = option(function)
    return function


def audience_of(
    names: tuple[str, ...], zones: tuple[str, ...], labels: dict[str, str], percent: int | None
) -> Audience | None:
    """Return the audience that the options select, or None for all programs."""
    percent = percent or 100
    if percent == 100 and not (names or zones or labels):
        return None
    return Audience(names, zones, labels, percent)


@config.command()
@click.argument("file", type=click.Path(exists=True, dir_okay=False, allow_dash=True))
@click.option("--as", "name", help="Name of the item.  [default: the file name]")
@click.option(
    "--type",
    "type_",
    help="text, json, yaml, toml, properties or xml.  [default: unchanged, or by the extension]",
)
@click.option("-c", "--comment", default="", help="Comment for the history.")
@click.option("--description", help="What the item is for; '' clears it.  [default: unchanged]")
@click.option(
    "-l",
    "--label",
    "labels",
    multiple=True,
    callback=pairs,
    metavar="KEY=VALUE",
    help="Repeatable; replaces all labels.  [default: unchanged]",
)
@click.option("--no-labels", is_flag=True, help="Remove all labels.")
@click.option(
    "--if-version",
    type=click.IntRange(min=0),
    help="Only if this is the current version; 0: only if the item does not exist.",
)
@click.option(
    "--secret/--no-secret",
    default=None,
    help="Store it encrypted; reading requires config-read-secret.  [default: unchanged]",
)
@audience_options
@wait_option
@click.option("--force", is_flag=True, help="Publish a schema even if its item does not match it.")
@click.option(
    "--dry-run", is_flag=True, help="Check it and show the warnings, but publish nothing."
)
@strict_options
@encoding_option
@client_command
async def publish(
    target: Target,
    file: str,
    name: str | None,
    type_: str | None,
    comment: str,
    description: str | None,
    labels: dict[str, str],
    no_labels: bool,
    if_version: int | None,
    secret: bool | None,
    names: tuple[str, ...],
    zones: tuple[str, ...],
    audience_labels: dict[str, str],
    percent: int | None,
    wait_s: float | None,
    force: bool,
    dry_run: bool,
    strict: bool,
    accept: tuple[str, ...],
    encoding: str,
) -> int:
    """Publish FILE as a new version; `-` reads standard input.

    A version published to only some programs is on trial until `promote`, `abandon` or the next
    version.
    """
    if file == "-" and name is None:
        raise InvalidArgumentError("standard input has no name: pass --as NAME", field="name")
    if labels and no_labels:
        raise InvalidArgumentError("pass either --label or --no-labels", field="labels")
    name = name or Path(file).name
    text = read_text(file, encoding)
    async with connected(target) as registry:
        before = await _present(registry, target, name)
        names = await _with_guessed(registry, target, name, names)
        group, audience = target.group_name, audience_of(names, zones, audience_labels, percent)
        try:
            if strict or dry_run:
                items, asked = registry.configuration, reviewed(group, name, text.encode())
                await items.check(name, text, group=group, type=type_, secret=secret, force=force)
                asked.version.secret = bool(secret)
                if audience is not None:
                    asked.version.audience.CopyFrom(audience_to_wire(audience))
                warnings = await items.review_versions([asked])
                check_review(warnings, accept, strict=strict)
                if dry_run:
                    print_dry_run(target, name, warnings)
                    return EXIT_OK
            version = await registry.configuration.publish(
                name,
                text,
                group=target.group_name,
                type=type_,
                comment=comment,
                description=description,
                labels=labels if labels or no_labels else None,
                if_version=if_version,
                audience=audience,
                force=force,
                secret=secret,
                accept=accept,
            )
        except InvalidArgumentError as error:
            raise about_item(name, error) from None
        print_published(target, name, version, before)
        if before is None:
            await print_namespace_advice(
                target,
                registry,
                lambda other: _present(other, target, name),
                f"warning: {name} is new in the namespace default, but exists in another one.",
            )
        if version.secret and version.version and before is not None and not before.secret:
            click.echo(
                "Earlier versions are secret too, but their readers may have copies.", err=True
            )
            click.echo(
                "Programs now need the right config-read-secret for this item. Without it, they get"
                " no further version, and cannot read the item when they restart.",
                err=True,
            )
        return await finish_wait(target, registry, name, version, wait_s)


@config.command()
@click.argument("name")
@client_command
async def followers(target: Target, name: str) -> int:
    """Show which programs follow an item, and the version that each uses or rejected."""
    async with connected(target) as registry:
        found = await _followers(registry, target, name)
    warn_of_nacos_names(target)
    return show_subscribers(target, "item", name, found)


async def _followers(registry: Registry, target: Target, name: str) -> ServiceSubscribers:
    items = registry.capability("config")
    return await applications_of(registry, items.topic(items.key(name, target.group_name)))


async def _with_guessed(
    registry: Registry, target: Target, item: str, names: tuple[str, ...]
) -> tuple[str, ...]:
    """Add the addresses of the followers that have one of some names only by their address."""
    addresses: list[str] = []
    # Publishing needs no right to list the followers.
    with suppress(PermissionDeniedError):
        for subscriber in (await _followers(registry, target, item)).subscribers if names else ():
            shown = subscriber.service, subscriber.client_name, f"{subscriber.client_name}?"
            if subscriber.is_name_guessed and not {*names}.isdisjoint(shown):
                addresses.append(subscriber.address)
    return tuple(dict.fromkeys((*names, *addresses)))


@config.command()
@click.argument("name")
@click.option("-c", "--comment", default="", help="Comment for the history.")
@_if_newest
@audience_options
@client_command
async def promote(
    target: Target,
    name: str,
    comment: str,
    if_version: int | None,
    names: tuple[str, ...],
    zones: tuple[str, ...],
    audience_labels: dict[str, str],
    percent: int | None,
) -> int:
    """Publish the trial version to all programs, or to a different audience."""
    async with connected(target) as registry:
        names = await _with_guessed(registry, target, name, names)
        version = await registry.configuration.promote(
            name,
            group=target.group_name,
            comment=comment,
            if_version=if_version,
            audience=audience_of(names, zones, audience_labels, percent),
        )
    print_published(target, name, version, None)
    return EXIT_OK


@config.command()
@click.argument("name")
@click.option("-c", "--comment", default="", help="Comment for the history.")
@client_command
async def abandon(target: Target, name: str, comment: str) -> int:
    """End a trial and return its audience to the current version."""
    async with connected(target) as registry:
        version = await registry.configuration.abandon(
            name, group=target.group_name, comment=comment
        )
    print_published(target, name, version, None)
    return EXIT_OK


@config.command()
@click.argument("name")
@click.option("-c", "--comment", default="", help="Comment for the history.")
@accept_option
@client_command
async def edit(target: Target, name: str, comment: str, accept: tuple[str, ...]) -> int:
    """Open an item in your editor, show the difference, and publish it."""
    editor = os.environ.get("VISUAL") or os.environ.get("EDITOR") or "vi"
    async with connected(target) as registry:
        before = await _present(registry, target, name, masked=False)
        if before is not None:
            trial = await registry.configuration.trial(name, group=target.group_name)
            if trial is not None:
                raise InvalidArgumentError(
                    f"version {trial.version} of {name} is on trial: promote or abandon it first"
                )
        old = "" if before is None else before.text
        with tempfile.TemporaryDirectory() as folder:
            path = Path(folder, name.replace("/", "_"))
            path.write_text(old, "utf-8")
            while True:
                try:
                    code = subprocess.call([*shlex.split(editor), str(path)])
                except OSError as error:
                    raise click.ClickException(
                        f"{editor} cannot be started ({error.strerror}): set EDITOR to one that is"
                        " installed"
                    ) from error
                if code:
                    click.echo(f"{editor} failed: nothing was published.", err=True)
                    return EXIT_FAILED
                try:
                    new = read_text(path)
                    if new != old:
                        await registry.configuration.check(name, new, group=target.group_name)
                except (InvalidArgumentError, LimitExceededError) as error:
                    click.echo(f"Error: {error.message}.", err=True)
                    click.confirm("Edit it again?", default=True, abort=True, err=True)
                    continue
                break
        if new == old:
            click.echo("Nothing changed.", err=True)
            return EXIT_OK
        if not await is_secret(registry.configuration, target.group_name, name):
            show_difference(old, new, name)
        try:
            version = await registry.configuration.publish_edit(
                name,
                new,
                group=target.group_name,
                comment=comment,
                if_version=0 if before is None else before.version,
                accept=accept,
            )
        except SsGovernError:
            handle, kept = tempfile.mkstemp(suffix=f"-{path.name}")
            with os.fdopen(handle, "w", encoding="utf-8") as file:
                file.write(new)
            click.echo(f"Nothing was published; your text is in {kept}", err=True)
            raise
    print_published(target, name, version, before)
    return EXIT_OK


@config.command()
@click.argument("name")
@client_command
async def history(target: Target, name: str) -> int:
    """Show the versions of an item, the newest first."""
    async with connected(target) as registry:
        found = await registry.configuration.history(name, group=target.group_name)
        authors = await shown_authors(registry, (version.author for version in found))
    if target.json:
        print_json({"versions": [document(name, version) for version in found]})
        return EXIT_OK
    rows = [
        (
            Cell(str(version.version), "strong"),
            published_at(version),
            authors[version.author] or "-",
            "-" if version.deleted else bytes_text(version.size_bytes),
            describe(version),
        )
        for version in found
    ]
    columns = ("VERSION", "PUBLISHED", "BY", "SIZE", "COMMENT")
    print_table(columns, rows, right=("VERSION", "SIZE"))
    if found[-1].version > 1:
        kept = "they were purged, or exceeded config.versions_kept and days_kept"
        click.echo(f"Versions before {found[-1].version} are not kept any more: {kept}.", err=True)
    return EXIT_OK


@config.command()
@click.argument("name")
@click.argument("older", type=click.IntRange(min=1))
@click.argument("newer", type=click.IntRange(min=1), required=False)
@click.option("-y", "--side-by-side", is_flag=True, help="Show the versions in two columns.")
@client_command
async def diff(target: Target, name: str, older: int, newer: int | None, side_by_side: bool) -> int:
    """Show the diff from version OLDER to NEWER, or to the current version."""
    async with connected(target) as registry:
        configuration = registry.configuration
        before = await configuration.get(name, older, group=target.group_name, masked=True)
        after = await configuration.get(name, newer or 0, group=target.group_name, masked=True)
    if before.secret or after.secret:
        click.echo(f"{visible(name)} is secret: `ss-govern config get` shows a version", err=True)
        return EXIT_OK
    if note_if_binary(before.content, after.content):
        return EXIT_OK
    if side_by_side:
        show_side_by_side(before.text, after.text, f"{name} {older}", f"{name} {after.version}")
    else:
        show_difference(
            before.text, after.text, name, str(older), str(after.version), with_passwords=True
        )
    return EXIT_OK


@config.command()
@click.argument("name")
@click.argument("version", type=click.IntRange(min=1))
@click.option("-c", "--comment", default="", help="Comment for the history.")
@_if_newest
@accept_option
@wait_option
@client_command
async def restore(
    target: Target,
    name: str,
    version: int,
    comment: str,
    if_version: int | None,
    accept: tuple[str, ...],
    wait_s: float | None,
) -> int:
    """Publish an earlier VERSION again, even of a deleted item."""
    async with connected(target) as registry:
        before = await _present(registry, target, name)
        restored = await registry.configuration.restore(
            name,
            version,
            group=target.group_name,
            comment=comment,
            if_version=if_version,
            accept=accept,
        )
        print_published(target, name, restored, before)
        return await finish_wait(target, registry, name, restored, wait_s)


@config.command()
@click.argument("name")
@click.option("-c", "--comment", default="", help="Comment for the history.")
@_if_newest
@accept_option
@client_command
async def delete(
    target: Target, name: str, comment: str, if_version: int | None, accept: tuple[str, ...]
) -> int:
    """Delete an item. Its versions stay, and `restore` brings one back."""
    async with connected(target) as registry:
        version = await registry.configuration.delete(
            name, group=target.group_name, comment=comment, if_version=if_version, accept=accept
        )
    if target.json or not version.version:
        print_published(target, name, version, None)
    else:
        print_review(version.warnings)
        click.echo(f"deleted {visible(name)}; `ss-govern config history` shows its versions")
    return EXIT_OK


@config.command()
@click.argument("name")
@client_command
async def watch(target: Target, name: str) -> int:
    """Show the content of an item, and again whenever it changes.

    'shop/*' matches all items whose names start with shop/.
    """
    prefix, star, rest = name.partition("*")
    if rest:
        raise InvalidArgumentError(f"{name!r}: a '*' may only be at the end", field="name")
    connection = ConnectionReport("it may be out of date")
    async with connected(target, connection.on_state_change) as registry:
        with connection.while_needed():
            showing = _show_all(registry, target, prefix) if star else _show(registry, target, name)
            return await until_stopped(showing)


async def _show(registry: Registry, target: Target, name: str) -> None:
    item = await registry.config(name, bytes, group=target.group_name)
    while True:
        assert item.version is not None, "an item without a default always has a version"
        _show_version(target, name, item.version)
        await item.changed()


async def _show_all(registry: Registry, target: Target, prefix: str) -> None:
    items = await registry.config_prefix(prefix, bytes, group=target.group_name)
    shown: Mapping[str, ConfigVersion] = {}
    while True:
        versions = items.versions
        for name, version in versions.items():
            if name not in shown or not version.says_the_same(shown[name]):
                _show_version(target, name, version)
        for name in shown.keys() - versions.keys():
            if target.json:
                print_json({"name": name, "deleted": True})
            else:
                print(toned(f"--- {visible(name)} was deleted", "dim", sys.stdout), flush=True)
        shown = versions
        await items.changed()


def _show_version(target: Target, name: str, version: ConfigVersion) -> None:
    if target.json:
        print_json(document(name, version) | {"content": version.text})
    else:
        head = f"--- {visible(name)} version {version.version}, {published_at(version)}"
        print(toned(head, "dim", sys.stdout))
        print(version.text, flush=True)


async def _present(
    registry: Registry, target: Target, name: str, *, masked: bool = True
) -> ConfigVersion | None:
    try:
        return await registry.configuration.get(name, group=target.group_name, masked=masked)
    except NotFoundError:
        return None
