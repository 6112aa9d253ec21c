"""`telemetry backup` and `restore`. A backup is a ZIP file, so each database in it has a CRC-32."""

from __future__ import annotations

import asyncio
import json
import os
import zlib
from pathlib import Path
from tempfile import NamedTemporaryFile, TemporaryDirectory
from typing import IO
from zipfile import ZIP_DEFLATED, BadZipFile, ZipFile

import click

from ssgovern.capabilities.telemetry.exchange import BACKUP_FILES
from ssgovern.capabilities.telemetry.settings import process_directory
from ssgovern.cli.connection import connected
from ssgovern.cli.options import Target, client_command
from ssgovern.errors import ConfigError
from ssgovern.sdk.client.capability import CapabilityClient
from ssgovern.sdk.telemetry.collectors import find_collectors
from ssgovern.wire.pb import telemetry_pb2 as pb

_collector = click.option("--collector", metavar="ID", help="Only this one, with its processes.")


def _chosen(ids: list[str], collector: str | None) -> list[str]:
    if chosen := [
        collector_id for collector_id in ids if collector in (None, collector_id.partition(".")[0])
    ]:
        return chosen
    raise ConfigError(f"found no such collector; there are: {', '.join(ids) or 'none'}")


@click.command()
@click.argument("file", type=Path)
@_collector
@client_command
async def backup(target: Target, /, file: Path, collector: str | None) -> None:
    """Save the running collectors' counts, samples and metrics to FILE."""
    if os.path.lexists(file):
        raise ConfigError(f"{file} exists: name another file")
    async with connected(target) as registry:
        client = registry.capability("telemetry")
        ids = _chosen([address.id for address in await find_collectors(client)], collector)
        try:
            with NamedTemporaryFile(dir=file.parent) as draft:
                with ZipFile(draft, "w", ZIP_DEFLATED, compresslevel=1) as archive:
                    archive.writestr("collectors.json", json.dumps(ids))
                    for id_, name in ((id_, name) for id_ in ids for name in BACKUP_FILES):
                        with archive.open(f"{id_}/{name}", "w", force_zip64=True) as member:
                            await _download(client, id_, name, member)
                os.fsync(draft.fileno())
                os.link(draft.name, file)
        except OSError as error:
            raise ConfigError(f"cannot write {file}: {error.strerror}") from error
    click.echo(f"saved the counts of {', '.join(ids)} to {file}, without spans and logs")


async def _download(client: CapabilityClient, id_: str, name: str, out: IO[bytes]) -> None:
    ticket, offset, size = os.urandom(8).hex(), 0, 1
    while offset < size:
        query = json.dumps([ticket, name, offset]).encode()
        request = pb.TelemetryQueryRequest(kind=id_, query_json=query)
        answer = await client.ask("backup", request, pb.TelemetryQueryResponse, repeatable=True)
        if piece := answer.answer_json:
            size, offset = int.from_bytes(piece[:8]), offset + out.write(piece[8:])
        else:
            await asyncio.sleep(0.2)


@click.command()
@click.argument("file", type=Path)
@click.option("--dir", "directory", required=True, type=Path, help="The collector's directory.")
@_collector
def restore(file: Path, directory: Path, collector: str | None) -> None:
    """Put the counts from FILE into a directory that has none."""
    if found := [path for service in BACKUP_FILES for path in directory.rglob(f"{service}*")]:
        raise ConfigError(f"{found[0]} exists: stop the collector, and move its counts away")
    try:
        directory.mkdir(0o750, parents=True, exist_ok=True)
        with ZipFile(file) as archive, TemporaryDirectory(dir=directory) as drafts:
            ids = _chosen(json.loads(archive.read("collectors.json")), collector)
            places: dict[str, Path] = {}
            if len(firsts := sorted({collector_id.partition(".")[0] for collector_id in ids})) > 1:
                raise ConfigError(f"choose one of {', '.join(firsts)} with --collector")
            for id_, name in ((id_, name) for id_ in ids for name in BACKUP_FILES):
                place = process_directory(directory, int(id_.partition(".")[2] or 1)) / name
                with open(archive.extract(f"{id_}/{name}", drafts), "rb") as draft:
                    os.fsync(draft.fileno())
                    places |= {draft.name: place} if draft.read(1) else {}
            for path, place in places.items():
                place.parent.mkdir(0o750, exist_ok=True)
                os.rename(path, place)
    except (BadZipFile, zlib.error, EOFError, KeyError, ValueError, RuntimeError) as error:
        raise ConfigError(f"{file} is damaged, or is no backup of counts: {error}") from error
    except OSError as error:
        raise ConfigError(f"cannot restore {file}: {error}") from error
    click.echo(f"restored the counts of {', '.join(ids)}: start a collector on {directory}")
