"""Mirrors configuration items to local files.

Invariants: a file is replaced atomically, and only if its content changes; the existing file stays
while no node is reachable.
"""

from __future__ import annotations

import asyncio
import os
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NamedTuple, Self

import click

from ssgovern.capabilities.configuration.sdk.config import Config
from ssgovern.client.registry import Registry
from ssgovern.errors import NotFoundError, SsGovernError, UnavailableError

_AGAIN_S = 2.0


class ConfigFile(NamedTuple):
    """An item and the path it is written to."""

    name: str
    path: Path


def config_files(
    ctx: click.Context, param: click.Parameter, values: tuple[str, ...]
) -> list[ConfigFile]:
    """Parse repeated `ITEM:FILE` options."""
    found = []
    for value in values:
        name, colon, path = value.partition(":")
        if not (name and colon and path):
            raise click.BadParameter(
                f"{value!r} is not ITEM:FILE, such as orders.yaml:/etc/orders.yaml", ctx, param
            )
        found.append(ConfigFile(name, Path(path)))
    return found


def write_file(path: Path, text: str, *, secret: bool = False) -> bool:
    """Replace a file atomically if its content differs; return whether it was replaced.

    A new file with a secret is readable only by its owner.
    """
    if path.exists() and path.read_bytes() == text.encode():
        return False
    mode = path.stat().st_mode & 0o777 if path.exists() else 0o600 if secret else 0o644
    handle, aside = tempfile.mkstemp(dir=path.parent, prefix=f".{path.name}.")
    try:
        with os.fdopen(handle, "wb") as file:
            file.write(text.encode())
        Path(aside).chmod(mode)
        Path(aside).replace(path)
    except BaseException:
        Path(aside).unlink(missing_ok=True)
        raise
    return True


class ConfigFiles:
    """An async context manager that writes items to their files and keeps them updated."""

    def __init__(
        self,
        registry: Registry,
        group: str,
        files: Sequence[ConfigFile],
        tell: Callable[[str], None],
        on_written: Callable[[], None],
    ) -> None:
        """Set up the files that mirror the items.

        `on_written` is called when files are updated, but not when they are first written.
        """
        self._registry = registry
        self._group = group
        self._files = files
        self._tell = tell
        self._on_written = on_written
        self._later: list[asyncio.Task[None]] = []

    async def __aenter__(self) -> Self:
        for each in self._files:
            try:
                self._write(each, await self._follow(each))
            except (NotFoundError, UnavailableError) as error:
                if not each.path.exists():
                    raise
                self._tell(f"{error.message}: the program starts with the existing {each.path}")
                self._later.append(asyncio.create_task(self._follow_later(each)))
        return self

    async def __aexit__(self, *_error: object) -> None:
        for task in self._later:
            task.cancel()

    async def _follow(self, file: ConfigFile) -> Config[str]:
        config = await self._registry.config(file.name, str, group=self._group)
        config.on_change(lambda _old, _text: self._on_change(file, config))
        return config

    async def _follow_later(self, file: ConfigFile) -> None:
        while True:
            await asyncio.sleep(_AGAIN_S)
            try:
                config = await self._follow(file)
            except SsGovernError:
                continue
            self._on_change(file, config)
            return

    def _on_change(self, file: ConfigFile, config: Config[str]) -> None:
        if self._write(file, config):
            self._on_written()

    def _write(self, file: ConfigFile, config: Config[str]) -> bool:
        version = config.version
        try:
            changed = write_file(
                file.path, config.value, secret=version is not None and version.secret
            )
        except OSError as error:
            self._tell(f"{file.path} cannot be written: {error.strerror}")
            return False
        if changed:
            self._tell(f"wrote {file.path}")
        return changed
