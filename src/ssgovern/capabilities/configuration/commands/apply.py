"""`config apply`: synchronize a group's items with the files in a directory."""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from functools import partial
from importlib.util import find_spec
from operator import attrgetter
from pathlib import Path

import click

from ssgovern.capabilities.configuration.commands.sync import (
    DesiredItem,
    ItemSync,
    check_patterns,
    is_named,
    present_versions,
    secret_option,
)
from ssgovern.capabilities.configuration.commands.text import (
    encoding_option,
    hiding_secrets,
    read_text,
)
from ssgovern.capabilities.configuration.commands.waiting import (
    NotApprovedError,
    wait_for_approval,
    wait_for_programs,
)
from ssgovern.capabilities.configuration.commands.warnings import (
    strict_options,
)
from ssgovern.capabilities.configuration.validating.validation import (
    WITH_SCHEMA,
    Text,
    Validation,
    validate,
)
from ssgovern.cli.bulk import in_batches, reporting_stop
from ssgovern.cli.connection import connected
from ssgovern.cli.exits import EXIT_FAILED
from ssgovern.cli.options import Target, client_command
from ssgovern.cli.output import visible
from ssgovern.cli.services.drain import missing, warn_of_dead_nodes
from ssgovern.errors import InvalidArgumentError, SsGovernError
from ssgovern.model import check_name
from ssgovern.model.topics import SCHEMA
from ssgovern.sdk.configuration.content import type_of
from ssgovern.sdk.configuration.drafts import about_item
from ssgovern.sdk.configuration.values import ConfigVersion

_HELP = """\b
Examples:
  ss-govern config apply config/prod -n prod --dry-run    preview the changes
  ss-govern config apply config/prod -n prod --prune --wait 30
  ss-govern config apply config/prod -n prod --as-release 2026-12-21
  ss-govern config apply config/prod -n prod --secret 'db-*'
Each item is named by its file's path below DIR: shop/limits.yaml. Files and folders whose names
begin with a dot are skipped, except .schema.json. All files are checked before anything is
published. Items keep their type, description and labels, and secret items stay secret.
"""


def read_files(folder: Path, encoding: str = "") -> dict[str, str]:
    """Return the text of every file under a folder, by item name.

    Raises InvalidArgumentError with every file whose name, size or encoding fits no item.
    """
    found: dict[str, str] = {}
    faults = []
    # Comparing paths and `relative_to` would cost more than reading the files.
    for path in sorted(folder.rglob("*"), key=attrgetter("parts")):
        parts = path.parts[len(folder.parts) :]
        name = "/".join(parts)
        is_hidden = any(part.startswith(".") for part in parts) and name != SCHEMA
        is_editor_backup = name.endswith("~")
        if path.is_file() and not (is_hidden or is_editor_backup):
            try:
                check_name("item", name)
                found[name] = read_text(path, encoding)
            except SsGovernError as error:
                faults.append(error.message)
    if faults:
        raise InvalidArgumentError("\n".join(["nothing was published:", *faults]), field="DIR")
    return found


def validations(
    files: Mapping[str, str], present: Mapping[str, ConfigVersion]
) -> Iterator[Validation]:
    """Yield the check of each file's syntax and schema, with the type that its item will have.

    Schemas are skipped if jsonschema is not installed; nodes validate every publish in any case.
    """
    has_library = find_spec("jsonschema") is not None
    # Schemas come first, because a broken one would be blamed on the item that it describes.
    for name in sorted(files, key=lambda file: not file.endswith(SCHEMA)):
        version = present.get(name)
        type_ = type_of(name) if version is None else version.type
        own = name + SCHEMA
        if own not in files and type_ in WITH_SCHEMA and not name.endswith(SCHEMA):
            # Fall back to the group's schema.
            own = SCHEMA
        schema = Text(own, "json", files[own].encode()) if own in files and has_library else None
        is_stored = version is not None and version.checksum == _checksum(files[name])
        if has_library or not name.endswith(SCHEMA):
            yield Validation(Text(name, type_, files[name].encode()), schema, is_stored=is_stored)


def _checksum(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()


def wanted_of(files: Mapping[str, str], secrets: Sequence[str] = ()) -> dict[str, DesiredItem]:
    """Return the desired state of the item for each file."""

    def reading(text: str) -> Callable[[], Awaitable[bytes]]:
        async def read() -> bytes:
            return text.encode()

        return read

    return {
        name: DesiredItem(_checksum(text), reading(text), secret=is_named(name, secrets))
        for name, text in files.items()
    }


@click.command(epilog=_HELP)
@click.argument("folder", metavar="DIR", type=click.Path(exists=True, file_okay=False))
@click.option("--dry-run", is_flag=True, help="Show what would change, and change nothing.")
@click.option("--prune", is_flag=True, help="Also delete items that have no file in DIR.")
@click.option(
    "--as-release", "release", metavar="NAME", help="Publish all changes as one atomic release."
)
@secret_option
@click.option("-c", "--comment", default="", help="Comment for the history.")
@click.option(
    "--wait",
    "wait_s",
    type=click.FloatRange(min=0.0),
    metavar="SECONDS",
    help="Wait this long for approvals, and then this long per item until every program uses it."
    " Exit code 1 if a change is refused or rejected, or on timeout.",
)
@strict_options
@encoding_option
@client_command
async def apply(
    target: Target,
    folder: str,
    dry_run: bool,
    prune: bool,
    release: str | None,
    secrets: tuple[str, ...],
    comment: str,
    wait_s: float | None,
    strict: bool,
    accept: tuple[str, ...],
    encoding: str,
) -> int:
    """Synchronize a group's items with the files in DIR, for example from CI."""
    files = read_files(Path(folder), encoding)
    if not files:
        raise InvalidArgumentError(f"there are no files in {folder}", field="DIR")
    check_patterns(files, secrets)
    async with connected(target) as registry:
        configuration, group = registry.configuration, target.group_name
        present = await present_versions(configuration, group)
        for validation in validations(files, present):
            name = validation.text.name
            async with hiding_secrets(configuration, group, name, secret=is_named(name, secrets)):
                try:
                    validate(validation)
                except InvalidArgumentError as error:
                    raise about_item(name, error) from None
        sync = ItemSync(
            target, configuration, "file", dry_run=dry_run, comment=comment, accept=accept
        )
        with reporting_stop(sync.done):
            wanted = wanted_of(files, secrets)
            await sync.make(group, wanted, present, prune=prune, release=release, strict=strict)
        code = sync.report()
        if dry_run or wait_s is None:
            return code
        # Unchanged items count too, or a failed pipeline would pass when it is run again.
        awaited, deadline_s = dict.fromkeys(files), asyncio.get_running_loop().time() + wait_s
        for (_, name), proposal in sync.proposed.items():
            try:
                await wait_for_approval(configuration, name, group, proposal, deadline_s)
            except NotApprovedError as error:
                click.echo(error.message, err=True)
                awaited.pop(name, None)
                code = EXIT_FAILED
        wait = partial(wait_for_programs, registry, group=group, wait_s=wait_s)
        async for name, delivery in in_batches([*awaited], wait, "waiting"):
            if not delivery.complete:
                click.echo(f"{visible(name)}: {missing(delivery)}", err=True)
                code = EXIT_FAILED
        warn_of_dead_nodes(registry)
        return code
