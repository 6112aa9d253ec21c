"""Mirrors configuration items to local files.

Invariants: a file is written only if its content changes, and keeps its owner, mode and links; the
existing file stays while no node is reachable; a version is confirmed only once its file has it.
"""

from __future__ import annotations

import asyncio
import errno
import logging
import os
import stat
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import IO, NamedTuple, Self

import click

from ssgovern.capabilities.configuration.commands.confirmations import Confirmations
from ssgovern.errors import NotFoundError, SsGovernError, UnavailableError
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.configuration.config import Config

_AGAIN_S = 2.0
_NOT_REPLACEABLE = (errno.EACCES, errno.EPERM, errno.EROFS, errno.EBUSY, errno.EINVAL)
"""The folder is read-only, the owner cannot be set, or the file is a mount point."""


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


def write_file(path: Path, content: bytes, *, secret: bool = False) -> bool:
    """Write a file if its content differs; return whether it was written. Raises OSError.

    The file is replaced atomically where a new file can take its place, and is overwritten
    otherwise. A new file with a secret is readable only by its owner.
    """
    try:
        old = path.stat()
    except FileNotFoundError:
        with replacing(path, 0o600 if secret else 0o644) as file:
            file.write(content)
        return True
    if not stat.S_ISREG(old.st_mode):
        # A device or a pipe, such as /dev/stdout, must not be replaced.
        path.write_bytes(content)
        return True
    if path.read_bytes() == content:
        return False
    if old.st_nlink == 1:
        try:
            with replacing(path, stat.S_IMODE(old.st_mode)) as file:
                _copy_access(path, old, file.fileno())
                file.write(content)
        except OSError as error:
            if error.errno not in _NOT_REPLACEABLE:
                raise
        else:
            return True
    with path.open("r+b") as file:
        file.write(content)
        file.truncate()
        os.fsync(file.fileno())
    return True


@contextmanager
def replacing(path: Path, mode: int) -> Iterator[IO[bytes]]:
    """Yield a new file that replaces `path`, or the file that it links to, on success."""
    path = Path(os.path.realpath(path))
    handle, aside = tempfile.mkstemp(dir=path.parent, prefix=f".{path.name}.")
    try:
        with os.fdopen(handle, "w+b") as file:
            yield file
            file.flush()
            os.fchmod(handle, mode)
            os.fsync(handle)
        Path(aside).replace(path)
    except BaseException:
        Path(aside).unlink(missing_ok=True)
        raise


def _copy_access(path: Path, old: os.stat_result, handle: int) -> None:
    """Give a new file the owner, the ACL and the SELinux label of `path`."""
    new = os.fstat(handle)
    if (new.st_uid, new.st_gid) != (old.st_uid, old.st_gid):
        os.fchown(handle, old.st_uid, old.st_gid)
    try:
        for name in os.listxattr(path) if hasattr(os, "listxattr") else ():
            if name in ("system.posix_acl_access", "security.selinux"):
                os.setxattr(handle, name, os.getxattr(path, name))
    except OSError as error:
        if error.errno != errno.ENOTSUP:
            raise


@contextmanager
def item_warnings(tell: Callable[[str], None]) -> Iterator[None]:
    """Report why the SDK keeps an item's last value, for example because the item was deleted."""

    class Telling(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            tell(record.getMessage())

    logger, handler = logging.getLogger("ssgovern.config"), Telling(logging.WARNING)
    logger.addHandler(handler)
    try:
        yield
    finally:
        logger.removeHandler(handler)


class ConfigFiles:
    """An async context manager that writes items to their files and keeps them updated."""

    def __init__(
        self,
        registry: Registry,
        group: str,
        files: Sequence[ConfigFile],
        tell: Callable[[str], None],
        on_written: Callable[[], None] | None,
    ) -> None:
        """Set up the files that mirror the items.

        `on_written` signals the program after an update of a file, but not after its first write.
        """
        self._registry = registry
        self._group = group
        self._files = files
        self._tell = tell
        self._on_written = on_written
        self._stack = ExitStack()

    async def __aenter__(self) -> Self:
        with ExitStack() as stack:
            stack.enter_context(item_warnings(self._tell))
            for file in self._files:
                config = await self._first_write(file)
                stack.callback(asyncio.create_task(self._follow(file, config)).cancel)
            self._stack = stack.pop_all()
        return self

    async def __aexit__(self, *_error: object) -> None:
        self._stack.close()

    async def _first_write(self, file: ConfigFile) -> Config[bytes] | None:
        """Write a file before the program starts. Raises if the program would find no file."""
        config = None
        try:
            config = await self._open(file)
            self._write(file, config)
        except (NotFoundError, UnavailableError) as error:
            if not file.path.exists():
                raise
            self._tell(f"{error.message}: the program starts with the existing {file.path}")
        except OSError as error:
            # If the file exists, `_follow` reports the error and retries.
            if not os.path.isfile(file.path):
                raise click.ClickException(unwritable(file.path, error)) from error
        return config

    async def _open(self, file: ConfigFile) -> Config[bytes]:
        # Without a stated timeout a secret would wait for a node, although its file may exist.
        timeout_s = self._registry.capability("config").seconds(None)
        return await self._registry.config(file.name, bytes, group=self._group, timeout=timeout_s)

    async def _follow(self, file: ConfigFile, config: Config[bytes] | None) -> None:
        while config is None:
            await asyncio.sleep(_AGAIN_S)
            with suppress(SsGovernError):
                config = await self._open(file)
        lacking = "" if self._on_written else "--config-signal"
        confirmations = Confirmations(self._registry, self._group, lacking)
        confirmations.add_item(config)
        reported = ""
        while True:
            try:
                if self._write(file, config) and self._on_written:
                    self._on_written()
            except OSError as error:
                fault = unwritable(file.path, error)
                if fault != reported:
                    self._tell(f"{fault}; retrying")
                reported = fault
                confirmations.settle(confirmations.contents(), fault)
                await asyncio.sleep(_AGAIN_S)
            else:
                reported = ""
                confirmations.settle(confirmations.contents())
                await config.changed()

    def _write(self, file: ConfigFile, config: Config[bytes]) -> bool:
        version = config.version
        changed = write_file(file.path, config.value, secret=version is not None and version.secret)
        if changed:
            self._tell(f"wrote {file.path}")
        return changed


def unwritable(path: Path, error: OSError) -> str:
    """Describe a failed write."""
    reason = "its folder does not exist" if error.errno == errno.ENOENT else error.strerror
    return f"{path} cannot be written: {reason}"
