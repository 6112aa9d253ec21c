"""`config copy`, `config export` and `config import`: transfer items in bulk."""

from __future__ import annotations

import hashlib
import os
import tempfile
from dataclasses import replace
from pathlib import Path

import click

from ssgovern.capabilities.configuration.commands.sync import DesiredItem, ItemSync
from ssgovern.capabilities.configuration.commands.text import encoding_option, show_form
from ssgovern.capabilities.configuration.content.zips import Archive, Packed, write_archive
from ssgovern.capabilities.configuration.sdk.configuration import Configuration
from ssgovern.capabilities.configuration.sdk.syntax import check_syntax
from ssgovern.capabilities.configuration.sdk.values import ConfigItem
from ssgovern.cli.connection import connected
from ssgovern.cli.exits import EXIT_OK
from ssgovern.cli.options import Target, client_command
from ssgovern.cli.output import counted, print_json
from ssgovern.errors import InvalidArgumentError, NotFoundError, SsGovernError
from ssgovern.model import check_name

_FAULTS_SHOWN = 20

dry_run_option = click.option(
    "--dry-run", is_flag=True, help="Show what would change, and change nothing."
)
comment_option = click.option("-c", "--comment", default="", help="Comment for the history.")

_COPY_HELP = """\b
Examples:
  ss-govern config copy orders.yaml -n staging --to-namespace prod --dry-run
  ss-govern config copy --all -n staging --to-namespace prod
"""


@click.command(epilog=_COPY_HELP)
@click.argument("names", nargs=-1, metavar="NAME...")
@click.option("--all", "every", is_flag=True, help="All items of the group.")
@click.option("--to-namespace", metavar="NAMESPACE", help="[default: the same]")
@click.option("--to-group", metavar="GROUP", help="[default: the same]")
@dry_run_option
@comment_option
@client_command
async def copy(
    target: Target,
    names: tuple[str, ...],
    every: bool,
    to_namespace: str | None,
    to_group: str | None,
    dry_run: bool,
    comment: str,
) -> int:
    """Copy items to another namespace or group; the difference is shown first."""
    if bool(names) == every:
        raise InvalidArgumentError("name the items, or pass --all", field="NAME")
    destination = replace(
        target, namespace=to_namespace or target.namespace, group=to_group or target.group_name
    )
    if (destination.namespace, destination.group) == (target.namespace, target.group_name):
        raise InvalidArgumentError(
            "source and destination are the same: pass --to-namespace or --to-group",
            field="to-namespace",
        )
    async with connected(target) as registry, connected(destination) as other:
        source = registry.configuration
        items = {each.name: each for each in await source.items(group=target.group_name)}
        for name in names:
            if name not in items:
                raise NotFoundError(f"there is no {name}", name=name)
        wanted = {name: _copied(source, target.group_name, items[name]) for name in names or items}
        comment = comment or f"copied from {target.namespace}/{target.group_name}"
        source_name = f"of {target.namespace}"
        sync = ItemSync(
            destination, other.configuration, source_name, dry_run=dry_run, comment=comment
        )
        await sync.make(destination.group_name, wanted)
        return sync.report()


def _copied(source: Configuration, group: str, item: ConfigItem) -> DesiredItem:
    version = item.version

    async def read() -> bytes:
        found = await source.get(item.name, version.version, group=group)
        assert found.content is not None, "a version is read with its content"
        return found.content

    return DesiredItem(
        version.checksum,
        read,
        version.type,
        version.description,
        version.labels,
        # Pass None instead of False, so that an item that is secret at the destination stays
        # secret.
        True if version.secret else None,
    )


# --- zip files ----------------------------------------------------------------------------


@click.command("export")
@click.argument("file", type=click.Path(dir_okay=False, path_type=Path))
@click.argument("prefix", default="")
@client_command
async def export_items(target: Target, file: Path, prefix: str) -> int:
    """Write the items of a group to the zip FILE, or those whose names start with PREFIX.

    Uses the Nacos layout: GROUP/ITEM, with types and descriptions in .metadata.yml. Secret items
    are left out.
    """
    if not file.parent.is_dir():
        raise InvalidArgumentError(f"there is no folder {file.parent}", field="FILE")
    async with connected(target) as registry:
        configuration, group = registry.configuration, target.group_name
        items = await configuration.items(prefix, group=group)
        shown = [each for each in items if not each.version.secret]
        handle, aside = tempfile.mkstemp(dir=file.parent, prefix=f".{file.name}.")
        try:
            with os.fdopen(handle, "w+b") as out, write_archive(out, group) as add:
                for each in shown:
                    add(each.name, await configuration.get(each.name, group=group))
            Path(aside).replace(file)
        except BaseException:
            Path(aside).unlink(missing_ok=True)
            raise
    left_out = len(items) - len(shown)
    if target.json:
        print_json({"file": str(file), "items": len(shown), "secrets_left_out": left_out})
    else:
        click.echo(f"wrote {counted(len(shown), 'item')} to {file}")
        if left_out:
            click.echo(f"{counted(left_out, 'secret item')} left out", err=True)
    return EXIT_OK


_IMPORT_HELP = """\b
Examples:
  ss-govern config import nacos_config_export.zip -n prod --dry-run
  ss-govern config import apollo_config_export.zip --from apollo --env PRO -n prod
Nacos groups are kept. Each Apollo application becomes a group, and each non-default cluster a
group APPLICATION+CLUSTER. With -g all items go to that group.
"""


@click.command("import", epilog=_IMPORT_HELP)
@click.argument("file", type=click.Path(exists=True, dir_okay=False, path_type=Path))
@click.option(
    "--from",
    "layout",
    type=click.Choice(("nacos", "apollo")),
    help="Layout of the archive.  [default: detected]",
)
@click.option("--env", "environment", default="", help="The Apollo environment to import.")
@click.option("--invalid-as-text", is_flag=True, help="Import items with invalid syntax as text.")
@encoding_option
@dry_run_option
@comment_option
@client_command
async def import_items(
    target: Target,
    file: Path,
    layout: str | None,
    environment: str,
    invalid_as_text: bool,
    encoding: str,
    dry_run: bool,
    comment: str,
) -> int:
    """Import the items in the zip FILE, showing each diff first. Other items stay."""
    with file.open("rb") as opened:
        archive = Archive(opened, layout or "", environment, encoding)
        groups: dict[str, dict[str, DesiredItem]] = {}
        faults: list[str] = []
        for item in archive.items:
            group = target.group or item.group or target.group_name
            try:
                wanted = _packed(archive, item, invalid_as_text=invalid_as_text)
                check_name("group", group)
                check_name("item", item.name)
            except SsGovernError as error:
                faults.append(f"{group}/{item.name}: {error.message}")
                continue
            if item.name in groups.setdefault(group, {}):
                faults.append(f"{group}/{item.name} appears twice")
            groups[group][item.name] = wanted
        if faults:
            more = f"\n… and {len(faults) - _FAULTS_SHOWN} more" * (len(faults) > _FAULTS_SHOWN)
            raise InvalidArgumentError(
                "\n".join(["nothing was imported:", *faults[:_FAULTS_SHOWN]]) + more, field="FILE"
            )
        if not groups:
            raise InvalidArgumentError(f"there are no items in {file}", field="FILE")
        async with connected(target) as registry:
            comment = comment or f"imported from {file.name}"
            sync = ItemSync(
                target, registry.configuration, "file", dry_run=dry_run, comment=comment
            )
            for group, wanted_there in sorted(groups.items()):
                await sync.make(group, wanted_there)
            return sync.report()


def _packed(archive: Archive, item: Packed, *, invalid_as_text: bool) -> DesiredItem:
    """Return an archive item's desired state; its content is read again on demand."""
    content, form = archive.content(item)
    show_form(item.entry.filename, form)
    type_ = item.type
    try:
        check_syntax(content, type_)
    except InvalidArgumentError:
        if not invalid_as_text:
            raise
        type_ = "text"

    async def read() -> bytes:
        return archive.content(item).content

    checksum = hashlib.sha256(content).hexdigest()
    return DesiredItem(checksum, read, type_, item.description, item.labels)
