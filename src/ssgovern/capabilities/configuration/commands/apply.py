"""`config apply`: synchronize a group's items with the files in a directory."""

from __future__ import annotations

import hashlib
from collections.abc import Awaitable, Callable, Mapping
from importlib.util import find_spec
from pathlib import Path

import click

from ssgovern.capabilities.configuration.commands.sync import DesiredItem, ItemSync
from ssgovern.capabilities.configuration.commands.text import checked_text, encoding_option
from ssgovern.capabilities.configuration.sdk.content import check_size, type_of
from ssgovern.capabilities.configuration.validating.validation import (
    WITH_SCHEMA,
    Text,
    Validation,
    validate,
)
from ssgovern.cli.connection import connected
from ssgovern.cli.exits import EXIT_FAILED
from ssgovern.cli.options import Target, client_command
from ssgovern.cli.output import visible
from ssgovern.cli.services.drain import missing
from ssgovern.errors import InvalidArgumentError, SsGovernError
from ssgovern.model import check_name
from ssgovern.model.topics import SCHEMA

_HELP = """\b
Examples:
  ss-govern config apply config/prod -n prod --dry-run    preview the changes
  ss-govern config apply config/prod -n prod --prune --wait 30
  ss-govern config apply config/prod -n prod --as-release 2026-12-21
Each item is named by its file's path below DIR: shop/limits.yaml. Files and folders whose names
begin with a dot are skipped, except .schema.json. All files are checked before anything is
published.
"""


def read_files(folder: Path, encoding: str = "") -> dict[str, str]:
    """Return the text of every file under a folder, by item name."""
    found: dict[str, str] = {}
    for path in sorted(folder.rglob("*")):
        parts = path.relative_to(folder).parts
        name = "/".join(parts)
        is_hidden = any(part.startswith(".") for part in parts) and name != SCHEMA
        if path.is_file() and not is_hidden:
            # Skip editor backup files.
            if name.endswith("~"):
                continue
            found[name] = checked_text(str(path), path.read_bytes(), type_of(name), encoding)
    _check_items(found)
    _check_schemas(found)
    return found


def _check_items(files: Mapping[str, str]) -> None:
    """Check every file's name and size before anything is published."""
    faults = []
    for name, text in files.items():
        try:
            check_name("item", name)
            check_size(text.encode())
        except SsGovernError as error:
            faults.append(f"{name}: {error.message}")
    if faults:
        raise InvalidArgumentError("\n".join(["nothing was published:", *faults]), field="DIR")


def _check_schemas(files: Mapping[str, str]) -> None:
    """Validate files against their schemas.

    Skipped if jsonschema is not installed; nodes validate every publish in any case.
    """
    if find_spec("jsonschema") is None:
        return
    for name, text in files.items():
        item = Text(name, type_of(name), text.encode())
        own = name + SCHEMA
        if own not in files and item.type in WITH_SCHEMA and not name.endswith(SCHEMA):
            # Fall back to the group's schema.
            own = SCHEMA
        schema = Text(own, "json", files[own].encode()) if own in files else None
        if schema is not None or name.endswith(SCHEMA):
            validate(Validation(item, schema))


def wanted_of(files: Mapping[str, str]) -> dict[str, DesiredItem]:
    """Return the desired state of the item for each file."""

    def reading(text: str) -> Callable[[], Awaitable[bytes]]:
        async def read() -> bytes:
            return text.encode()

        return read

    return {
        name: DesiredItem(hashlib.sha256(text.encode()).hexdigest(), reading(text))
        for name, text in files.items()
    }


@click.command(epilog=_HELP)
@click.argument("folder", metavar="DIR", type=click.Path(exists=True, file_okay=False))
@click.option("--dry-run", is_flag=True, help="Show what would change, and change nothing.")
@click.option("--prune", is_flag=True, help="Also delete items that have no file in DIR.")
@click.option(
    "--as-release", "release", metavar="NAME", help="Publish all changes as one atomic release."
)
@click.option("-c", "--comment", default="", help="Comment for the history.")
@click.option(
    "--wait",
    "wait_s",
    type=click.FloatRange(min=0.0),
    metavar="SECONDS",
    help="Wait this long per item for subscribers to apply it; exit code 1 on timeout.",
)
@encoding_option
@client_command
async def apply(
    target: Target,
    folder: str,
    dry_run: bool,
    prune: bool,
    release: str | None,
    comment: str,
    wait_s: float | None,
    encoding: str,
) -> int:
    """Synchronize a group's items with the files in DIR, for example from CI."""
    files = read_files(Path(folder), encoding)
    if not files:
        raise InvalidArgumentError(f"there are no files in {folder}", field="DIR")
    async with connected(target) as registry:
        configuration, group = registry.configuration, target.group_name
        sync = ItemSync(target, configuration, "file", dry_run=dry_run, comment=comment)
        await sync.make(group, wanted_of(files), prune=prune, release=release)
        code = sync.report()
        if dry_run or wait_s is None:
            return code
        published = [each.name for _, each in sync.done if each.wanted is not None]
        for name in published:
            if (group, name) in sync.proposed:
                continue
            delivery = await configuration.wait_applied(name, group=group, timeout=wait_s)
            if not delivery.complete:
                click.echo(f"{visible(name)}: {missing(delivery)}", err=True)
                code = EXIT_FAILED
        return code
