"""`config copy`, `config export` and `config import`: transfer items in bulk."""

from __future__ import annotations

import hashlib
import shutil
import tempfile
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import IO

import click

from ssgovern.capabilities.configuration.commands.files import replacing, unwritable
from ssgovern.capabilities.configuration.commands.sync import (
    DesiredItem,
    ItemSync,
    check_patterns,
    is_named,
    secret_option,
)
from ssgovern.capabilities.configuration.commands.text import check_file, encoding_option, show_form
from ssgovern.capabilities.configuration.commands.warnings import accept_option
from ssgovern.capabilities.configuration.comments import GeneratedComment
from ssgovern.capabilities.configuration.content.dumps import Dump, is_dump
from ssgovern.capabilities.configuration.content.layouts import (
    NACOS_GROUP,
    PUBLIC,
    Packed,
    with_app,
)
from ssgovern.capabilities.configuration.content.left_out import TransferNote
from ssgovern.capabilities.configuration.content.repositories import Repository
from ssgovern.capabilities.configuration.content.spring_files import MAIN_LABELS
from ssgovern.capabilities.configuration.content.zips import (
    Archive,
    ArchiveOptions,
    ExportChoice,
    write_archive,
)
from ssgovern.cli.bulk import in_batches, reporting_stop
from ssgovern.cli.connection import connected
from ssgovern.cli.exits import EXIT_OK
from ssgovern.cli.namespace_options import in_chosen_namespace
from ssgovern.cli.options import Target, client_command
from ssgovern.cli.output import counted, print_json, visible
from ssgovern.errors import (
    InvalidArgumentError,
    LimitExceededError,
    NotFoundError,
    PermissionDeniedError,
)
from ssgovern.model import ServiceKey, check_name
from ssgovern.sdk.configuration.configuration import Configuration
from ssgovern.sdk.configuration.content import type_of
from ssgovern.sdk.configuration.values import ConfigItem, ConfigVersion

_FAULTS_SHOWN = 20
_GROUPS_SHOWN = 5

dry_run_option = click.option(
    "--dry-run", is_flag=True, help="Show what would change, and change nothing."
)
comment_option = click.option("-c", "--comment", default="", help="Comment for the history.")
all_groups_option = click.option(
    "--all-groups", is_flag=True, help="All groups of the namespace instead of one."
)

Wanted = dict[str, dict[str, DesiredItem]]
"""Desired items by group and name."""


def destination_options[**P, T](function: Callable[P, T]) -> Callable[P, T]:
    """Add the options that `destination_of` reads."""
    for name, metavar, text in (
        ("--to-group", "GROUP", "[default: the same]"),
        ("--to-namespace-name", "NAME", "The other namespace by its name."),
        ("--to-namespace", "NAMESPACE", "[default: the same]"),
    ):
        function = click.option(name, metavar=metavar, help=text)(function)
    return function


async def destination_of(
    target: Target, namespace: str | None, name: str | None, group: str | None
) -> Target:
    """Return the other place of a command."""
    if namespace is not None and name is not None:
        raise click.UsageError("pass either --to-namespace or --to-namespace-name")
    other = replace(
        target, namespace=namespace or target.namespace, group=group or target.group_name
    )
    if not namespace and name is None:
        return other
    return await in_chosen_namespace(other, name, "to-namespace")


async def _groups(target: Target, configuration: Configuration, *, all_groups: bool) -> list[str]:
    return await configuration.groups() if all_groups else [target.group_name]


def _show_left_out(notes: Iterable[TransferNote]) -> None:
    for note in notes:
        click.echo(f"left out {visible(note.name)}: {note.reason}", err=True)


async def _other_groups_hint(target: Target, configuration: Configuration) -> str:
    """Return a sentence about the groups that a command without `--all-groups` has not read."""
    try:
        others = [group for group in await configuration.groups() if group != target.group_name]
    except PermissionDeniedError:
        # A right on a service's rules allows exporting them, but not listing groups.
        return ""
    if not others:
        return ""
    names = ", ".join(map(visible, others[:_GROUPS_SHOWN])) + ", …" * (len(others) > _GROUPS_SHOWN)
    return f"left out {counted(len(others), 'other group')} ({names}): --all-groups includes them"


async def _make(sync: ItemSync, wanted: Wanted, left_out: Sequence[TransferNote]) -> int:
    """Bring all groups to the desired state, and report how far that got."""
    try:
        with reporting_stop(sync.done):
            for group, items in sorted(wanted.items()):
                await sync.make(group, items)
    finally:
        _show_left_out(left_out)
    return sync.report([(note.name, note.reason) for note in left_out])


# --- copying ------------------------------------------------------------------------------

_COPY_HELP = """\b
Examples:
  ss-govern config copy orders.yaml -n staging --to-namespace prod --dry-run
  ss-govern config copy --all -n staging -g shop --to-namespace prod
  ss-govern config copy --all-groups -n staging --to-namespace prod
  ss-govern config copy --all-groups -n prod --from-backup monday.ssgb --keys-file config.keys
"""


@click.command(epilog=_COPY_HELP)
@click.argument("names", nargs=-1, metavar="NAME...")
@click.option("--all", "every", is_flag=True, help="All items of the group.")
@all_groups_option
@destination_options
@click.option(
    "--from-backup",
    type=click.Path(path_type=Path, exists=True, dir_okay=False),
    help="Read the items from this backup instead of from the cluster.",
)
@click.option(
    "--keys-file",
    default="",
    metavar="FILE",
    help="With --from-backup: the nodes' config.keys_file, for secret items.",
)
@dry_run_option
@comment_option
@accept_option
@client_command
async def copy(
    target: Target,
    names: tuple[str, ...],
    every: bool,
    all_groups: bool,
    to_namespace: str | None,
    to_group: str | None,
    dry_run: bool,
    comment: str,
    accept: tuple[str, ...] = (),
    from_backup: Path | None = None,
    keys_file: str = "",
    to_namespace_name: str | None = None,
) -> int:
    """Copy items to another namespace or group, or from a backup; shows the difference first."""
    if bool(names) == (every or all_groups):
        raise InvalidArgumentError("name the items, or pass --all or --all-groups", field="NAME")
    if all_groups and to_group:
        raise InvalidArgumentError(
            "--all-groups keeps each item's group: pass --to-namespace only", field="to-group"
        )
    destination = await destination_of(target, to_namespace, to_namespace_name, to_group)
    if from_backup is not None:
        saved = await _in_backup(
            from_backup, keys_file, target, names, to_group, all_groups=all_groups
        )
        async with connected(destination) as other:
            comment = comment or GeneratedComment.COPIED(from_backup.name)
            sync = ItemSync(
                destination,
                other.configuration,
                "of the backup",
                dry_run=dry_run,
                comment=comment,
                accept=accept,
            )
            return await _make(sync, saved, [])
    if (destination.namespace, destination.group) == (target.namespace, target.group_name):
        raise InvalidArgumentError(
            "source and destination are the same: pass --to-namespace or --to-group",
            field="to-namespace",
        )
    async with connected(target) as registry, connected(destination) as other:
        source = registry.configuration
        wanted: Wanted = {}
        left_out: list[TransferNote] = []
        for group in await _groups(target, source, all_groups=all_groups):
            items = {item.name: item for item in await source.items(group=group)}
            for name in names or items:
                if name not in items:
                    raise NotFoundError(f"there is no {name}", name=name)
                try:
                    copied = await _copied(source, group, items[name])
                except PermissionDeniedError:
                    if names:
                        raise
                    left_out.append(TransferNote(f"{group}/{name}", "no_right"))
                    continue
                wanted.setdefault(to_group or group, {})[name] = copied
                if items[name].trial:
                    left_out.append(TransferNote(f"{group}/{name}", "trial"))
        if every and not all_groups and (hint := await _other_groups_hint(target, source)):
            click.echo(hint, err=True)
        place = target.namespace if all_groups else f"{target.namespace}/{target.group_name}"
        sync = ItemSync(
            destination,
            other.configuration,
            f"of {target.namespace}",
            dry_run=dry_run,
            comment=comment or GeneratedComment.COPIED(place),
            accept=accept,
        )
        return await _make(sync, wanted, left_out)


async def _in_backup(
    file: Path,
    keys_file: str,
    target: Target,
    names: Sequence[str],
    to_group: str | None,
    *,
    all_groups: bool,
) -> Wanted:
    try:
        from ssgovern.capabilities.configuration.commands.backup_items import items_in
    except ModuleNotFoundError as error:
        raise click.ClickException(
            f"--from-backup needs the package {error.name}: pip install '.[server]' in a checkout"
        ) from error

    def is_wanted(key: ServiceKey) -> bool:
        is_there = key.namespace == target.namespace and (
            all_groups or key.group == target.group_name
        )
        return is_there and (not names or key.service in names)

    items = await items_in(file, keys_file, is_wanted)
    missing = sorted(set(names) - {key.service for key in items})
    if missing or not items:
        place = target.namespace if all_groups else f"{target.namespace}/{target.group_name}"
        raise NotFoundError(f"the backup has no {', '.join(missing) or 'items'} in {place}")
    wanted: Wanted = {}
    for key, item in sorted(items.items()):
        wanted.setdefault(to_group or key.group, {})[key.service] = item
    return wanted


async def _copied(source: Configuration, group: str, item: ConfigItem) -> DesiredItem:
    """Return an item's copy. Raises PermissionDeniedError for a secret that may not be read."""
    version = item.version

    async def read() -> bytes:
        found = await source.get(item.name, version.version, group=group)
        assert found.content is not None, "a version is read with its content"
        return found.content

    return DesiredItem(
        hashlib.sha256(await read()).hexdigest() if version.secret else version.checksum,
        read,
        version.type,
        # With None, the destination keeps its description, its labels and its secrecy.
        version.description or None,
        version.labels or None,
        version.secret or None,
    )


# --- zip files ----------------------------------------------------------------------------


_EXPORT_HELP = """\b
Examples:
  ss-govern config export shop.zip -n prod -g shop
  ss-govern config export prod.zip -n prod --all-groups
"""


@click.command("export", epilog=_EXPORT_HELP)
@click.argument("file", type=click.Path(dir_okay=False, path_type=Path))
@click.argument("prefix", default="")
@all_groups_option
@client_command
async def export_items(target: Target, file: Path, prefix: str, all_groups: bool) -> int:
    """Write the items of a group to the zip FILE, or those whose names start with PREFIX.

    Uses the Nacos layout: GROUP/ITEM, with types and descriptions in .metadata.yml. Secret items
    are left out, and named.
    """
    if not file.parent.is_dir():
        raise InvalidArgumentError(f"there is no folder {file.parent}", field="FILE")
    choice = ExportChoice()
    async with connected(target) as registry:
        configuration = registry.configuration
        chosen = [
            (group, config_item)
            for group in await _groups(target, configuration, all_groups=all_groups)
            for config_item in await configuration.items(prefix, group=group)
            if choice.accept(
                group, config_item.name, secret=config_item.version.secret, trial=config_item.trial
            )
        ]
        hint = "" if all_groups else await _other_groups_hint(target, configuration)

        async def read(listed: tuple[str, ConfigItem]) -> ConfigVersion:
            group, item = listed
            # Read the listed version, because a newer one may be secret.
            return await configuration.get(item.name, item.version.version, group=group)

        try:
            with replacing(file, 0o600) as out, write_archive(out) as add:
                async for (group, item), version in in_batches(chosen, read, "reading"):
                    add(group, item.name, version)
        except OSError as error:
            raise click.ClickException(unwritable(file, error)) from error
    groups = sorted({group for group, _ in chosen})
    if target.json:
        print_json(
            {
                "file": str(file),
                "items": len(chosen),
                "groups": groups,
                "secrets_left_out": sum(note.kind == "secret" for note in choice.left_out),
                "left_out": [{"name": x.name, "reason": x.reason} for x in choice.left_out],
            }
        )
    else:
        of = f" of {counted(len(groups), 'group')}" if all_groups else ""
        click.echo(f"wrote {counted(len(chosen), 'item')}{of} to {file}")
        _show_left_out(choice.left_out)
    if hint:
        click.echo(hint, err=True)
    return EXIT_OK


_IMPORT_HELP = """\b
Examples:
  ss-govern config import nacos_config_export.zip -n prod --dry-run
  ss-govern config import nacos_mysql_dump.sql --tenant dev -n dev
  ss-govern config import apollo_config_export.zip --from apollo --env PRO -n prod
  ss-govern config import config-repo/ --search-paths '{application}' -n prod
  ss-govern config import shop.zip -n prod --secret 'db-*.yaml' --secret 'cipher-*'
Nacos groups are kept, but DEFAULT_GROUP becomes default, where Nacos clients read it.
With --not-for-nacos, that group of a zip file keeps its name.
Each Apollo application becomes a group, and each non-default cluster a
group APPLICATION+CLUSTER. With -g all items go to that group. An existing item keeps the type,
description and labels that the archive does not state. Skipped files are named.
"""


@click.command("import", epilog=_IMPORT_HELP)
@click.argument("file", type=click.Path(exists=True, path_type=Path))
@click.option(
    "--from",
    "layout",
    type=click.Choice(("nacos", "apollo")),
    help="Layout of the archive.  [default: detected]",
)
@click.option(
    "--for-nacos/--not-for-nacos",
    default=True,
    help="Import only where Nacos clients can read the items.  [default: for-nacos]",
)
@click.option("--env", "environment", default="", help="The Apollo environment to import.")
@click.option("--tenant", default="", metavar="ID", help="The Nacos namespace to read from a dump.")
@click.option(
    "--folder",
    default="",
    metavar="PATH",
    help="The folder of the archive that holds the groups; . for its top.  [default: detected]",
)
@click.option(
    "--search-paths",
    default="",
    metavar="PATTERN,...",
    help="The subfolders of a repository to import too, as in Config Server's search-paths.",
)
@secret_option
@click.option("--invalid-as-text", is_flag=True, help="Import items with invalid syntax as text.")
@encoding_option
@dry_run_option
@comment_option
@accept_option
@client_command
async def import_items(
    target: Target,
    file: Path,
    layout: str | None,
    for_nacos: bool,
    environment: str,
    tenant: str,
    folder: str,
    search_paths: str,
    secrets: tuple[str, ...],
    invalid_as_text: bool,
    encoding: str,
    dry_run: bool,
    comment: str,
    accept: tuple[str, ...] = (),
) -> int:
    """Import the items in FILE, showing each diff first. Other items stay.

    FILE is a zip file, a folder with a checkout of a Spring Cloud Config repository, or a MySQL
    dump of Nacos's table config_info, which is parsed and never run.
    """
    maps_group = for_nacos and not (target.group or file.is_dir())
    options = ArchiveOptions(layout or "", environment, encoding, folder, maps_group)
    with ExitStack() as closing:
        archive: Archive | Dump | Repository
        if file.is_dir():
            archive = _repository(file, options, tenant, search_paths, target.group_name)
        elif search_paths:
            raise click.UsageError("--search-paths needs a folder with a repository's checkout")
        else:
            opened: IO[bytes] = closing.enter_context(file.open("rb"))
            if not opened.seekable():
                # A zip file is read from its end, which a pipe does not allow.
                pipe, opened = opened, closing.enter_context(tempfile.TemporaryFile())
                shutil.copyfileobj(pipe, opened)
                opened.seek(0)
            archive = _opened(opened, file.name, options, tenant, target.namespace)
        listing = archive.listing
        check_patterns([archived.name for archived in listing.items], secrets)
        async with connected(target) as registry:
            configuration = registry.configuration
            plan = _ImportPlan(configuration, archive, secrets, invalid_as_text=invalid_as_text)
            for item in listing.items:
                await plan.add(target.group or item.group or target.group_name, item)
            if (
                target.group
                and len(groups := {archived.group for archived in listing.items} - {""}) > 1
            ):
                click.echo(
                    f"-g merges the groups {visible(', '.join(sorted(groups)))} into"
                    f" {target.group}: clients that ask for another group will not find the items",
                    err=True,
                )
            if isinstance(archive, Repository) and not plan.faults:
                stored = await configuration.items(group=target.group_name)
                listing.remarks.extend(
                    archive.differences(config_item.name for config_item in stored)
                )
            for note in listing.remarks:
                click.echo(f"{visible(note.name)}: {note.reason}", err=True)
            if faults := plan.faults:
                more = f"\n… and {len(faults) - _FAULTS_SHOWN} more" * (len(faults) > _FAULTS_SHOWN)
                lines = ["nothing was imported:", *faults[:_FAULTS_SHOWN]]
                more += "\n--invalid-as-text imports invalid syntax" * plan.has_invalid_syntax
                raise InvalidArgumentError("\n".join(lines) + more, field="FILE")
            if not plan.wanted:
                _show_left_out(listing.left_out)
                raise InvalidArgumentError(f"there are no items in {file}", field="FILE")
            if for_nacos and not isinstance(archive, Repository):
                _check_readable(target.namespace, plan.wanted)
            comment = comment or f"imported from {file.absolute().name}"
            sync = ItemSync(
                target, configuration, "file", dry_run=dry_run, comment=comment, accept=accept
            )
            return await _make(sync, plan.wanted, list(listing.left_out))


def _check_readable(namespace: str, groups: Collection[str]) -> None:
    """Refuse the names that Nacos's clients use, because the port translates them to ours."""
    if NACOS_GROUP in groups:
        raise click.ClickException(
            f"nothing was imported: Nacos clients read {NACOS_GROUP} from the group default."
            " Import into that group, or pass --not-for-nacos"
        )
    if namespace == PUBLIC:
        raise click.ClickException(
            f"nothing was imported: Nacos clients read {PUBLIC} from the namespace that"
            " nacos.namespace names, normally default. Import into that namespace, or pass"
            " --not-for-nacos"
        )


def _repository(
    top: Path, options: ArchiveOptions, tenant: str, search_paths: str, group: str
) -> Repository:
    if tenant or options != ArchiveOptions(encoding=options.encoding):
        raise click.UsageError(
            "a folder is read as a Spring Cloud Config repository, so --from, --env, --tenant and"
            " --folder do not apply. For an unpacked export, zip it again"
        )
    if group in MAIN_LABELS:
        raise click.UsageError(
            f"clients with the label {group} read the group default: leave out -g {group}"
        )
    return Repository(top, search_paths, options.encoding)


def _opened(
    file: IO[bytes], name: str, options: ArchiveOptions, tenant: str, namespace: str
) -> Archive | Dump:
    if not is_dump(file, name):
        if tenant:
            raise InvalidArgumentError("only a MySQL dump has tenants", field="tenant")
        return Archive(file, options)
    if options.layout == "apollo" or options.environment or options.folder:
        raise InvalidArgumentError(
            "this is not a zip file, so --from apollo, --env and --folder do not apply",
            field="FILE",
        )
    dump = Dump(file, options.encoding, tenant)
    show_form(name, dump.form)
    if dump.tenant not in (PUBLIC, namespace):
        asked = visible(dump.tenant)
        click.echo(
            f"importing into {namespace}; Nacos clients that ask for the namespace {asked} find"
            f" these items only with -n {asked}",
            err=True,
        )
    return dump


class _ImportPlan:
    """Checks the items of an archive, and collects their desired states or their faults."""

    def __init__(
        self,
        configuration: Configuration,
        archive: Archive | Dump | Repository,
        secrets: Sequence[str],
        *,
        invalid_as_text: bool,
    ) -> None:
        self.wanted: Wanted = {}
        self.faults: list[str] = []
        self.has_invalid_syntax = False
        self._configuration = configuration
        self._archive = archive
        self._secrets = secrets
        self._invalid_as_text = invalid_as_text
        self._present: dict[str, Mapping[str, ConfigVersion]] = {}
        """The versions of the existing items, by group and name."""

    async def add(self, group: str, item: Packed) -> None:
        """Plan an item for a group. Its content is read again when it is published."""
        secret = is_named(item.name, self._secrets)
        try:
            unpacked = self._archive.unpack(item, secret=bool(secret))
        except (InvalidArgumentError, LimitExceededError) as error:
            self.faults.append(error.message)
            return
        if unpacked is None:
            return
        show_form(item.path, unpacked.form)
        try:
            type_ = await self._checked_type(group, item, unpacked.content, secret=secret)
        except (InvalidArgumentError, LimitExceededError) as error:
            self.faults.append(f"{group}/{item.name}: {error.message}")
            return
        if item.name in self.wanted.setdefault(group, {}):
            self.faults.append(f"{group}/{item.name} appears twice")

        async def read() -> bytes:
            again = self._archive.unpack(item, secret=bool(secret))
            assert again is not None, "the same item was not left out before"
            return again.content

        checksum = hashlib.sha256(unpacked.content).hexdigest()
        labels, present = item.labels, self._present[group].get(item.name)
        if item.app and present and not labels:
            labels = present.labels
        self.wanted[group][item.name] = DesiredItem(
            checksum, read, type_, item.description, with_app(labels, item.app), secret
        )

    async def _checked_type(
        self, group: str, item: Packed, content: bytes, *, secret: bool | None
    ) -> str:
        """Return the type that an item will have. Raises if its name or its syntax is invalid."""
        check_name("group", group)
        check_name("item", item.name)
        if group not in self._present:
            listed = await self._configuration.items(group=group)
            self._present[group] = {config_item.name: config_item.version for config_item in listed}
        present = self._present[group].get(item.name)
        type_ = item.type or (present.type if present else "") or type_of(item.name)
        try:
            await check_file(self._configuration, group, item.name, content, type_, secret=secret)
        except InvalidArgumentError:
            if not self._invalid_as_text:
                self.has_invalid_syntax = True
                raise
            self._archive.listing.remarks.append(TransferNote(item.path, "as_text"))
            return "text"
        return type_
