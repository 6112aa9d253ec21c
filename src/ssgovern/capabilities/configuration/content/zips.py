"""Reads and writes zip archives of items. `layouts` and `apollo` know what the paths mean.

Reads one entry at a time and extracts nothing to disk. Invariants: declared sizes are not trusted;
`limits` are enforced before memory is allocated; path traversal and duplicate names are rejected.
"""

from __future__ import annotations

import io
import json
import stat
import zipfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import IO, NamedTuple
from zlib import error as DeflateError  # noqa: N812

from ssgovern.capabilities.configuration.content.apollo import (
    apollo_content,
    is_apollo,
    list_apollo,
)
from ssgovern.capabilities.configuration.content.layouts import (
    METADATA,
    ArchiveListing,
    Packed,
    is_blank,
    is_metadata,
    list_nacos,
    metadata_of,
    move_for_nacos,
    noise_in,
    top_folder,
)
from ssgovern.capabilities.configuration.content.left_out import TransferNote
from ssgovern.capabilities.configuration.content.saved_files import (
    SavedFile,
    codec_of,
    is_chinese,
    read_saved,
)
from ssgovern.errors import InvalidArgumentError, LimitExceededError
from ssgovern.sdk.configuration import limits
from ssgovern.sdk.configuration.content import check_size, type_of
from ssgovern.sdk.configuration.values import ConfigVersion

_IN_UTF8 = 1 << 11
_ENCRYPTED = 1
_MADE_ON_WINDOWS = 0
_END = b"PK\x05\x06"
_END_BYTES = 22
_END_WITH_COMMENT_BYTES = _END_BYTES + 0xFFFF


class ArchiveOptions(NamedTuple):
    """How to read an archive. Empty fields are detected or do not apply."""

    layout: str = ""
    """Either "nacos" or "apollo"."""
    environment: str = ""
    """The Apollo environment to read."""
    encoding: str = ""
    """The fallback for contents, as in `read_saved`, and for file names."""
    folder: str = ""
    """The folder to read; "." for the whole archive."""
    for_nacos: bool = False
    """Whether to put items into the groups in which Nacos's clients read them."""


class Unpacked(NamedTuple):
    """An item with its content. Where a field is None, an existing item keeps its value."""

    group: str
    name: str
    type: str | None
    description: str | None
    labels: Mapping[str, str] | None
    content: bytes
    form: str = ""
    """The file's original form if the content had to be converted, else empty. See `SavedFile`."""
    app: str = ""
    """Nacos's `appName`. See `with_app`."""


class Archive:
    """An open zip file of items."""

    def __init__(self, file: IO[bytes], options: ArchiveOptions) -> None:
        _check_directory(file)
        try:
            self._zip = zipfile.ZipFile(file)
        except (zipfile.BadZipFile, NotImplementedError, ValueError) as error:
            raise InvalidArgumentError(f"this is not a readable zip file: {error}") from error
        self._counted: set[str] = set()
        self._total_bytes = 0
        self._encoding = options.encoding and codec_of(options.encoding)
        self.listing = ArchiveListing()
        self._entries = dict(self._files())
        self._list(options)

    # --- names -----------------------------------------------------------------------------

    def _files(self) -> Iterator[tuple[str, zipfile.ZipInfo]]:
        known: set[str] = set()
        entries = self._zip.infolist()
        for entry, name in zip(entries, _names_of(entries, self._encoding), strict=True):
            # Windows may write backslashes, and its `tar` starts names with `./`.
            name = name.replace("\\", "/")
            if name.endswith("/"):
                continue
            name = name.removeprefix("./")
            if not _is_safe(name):
                raise InvalidArgumentError(f"{name!r} is not a safe relative path")
            if name in known:
                raise InvalidArgumentError(f"{name!r} is in the zip file twice")
            known.add(name)
            if stat.S_ISLNK(entry.external_attr >> 16):
                self.listing.leave_out(name, "link")
            else:
                yield name, entry

    def _list(self, options: ArchiveOptions) -> None:
        found, every = self.listing, self._entries.keys()
        files = [path for path in every if noise_in(path) is None or is_metadata(path)]
        if files and all(path.lower().endswith(".zip") for path in files) and not options.folder:
            raise InvalidArgumentError(
                f"the archive only wraps another one: unpack it, and import {files[0]}"
            )
        folder = options.folder.replace("\\", "/").removeprefix("./").strip("/")
        top = "" if folder in ("", ".") else f"{folder}/"
        paths = dict.fromkeys(path for path in every if path.startswith(top))
        if top and not paths:
            raise InvalidArgumentError(f"the archive has no folder {folder}", field="folder")
        self._is_apollo = options.layout == "apollo" if options.layout else is_apollo(paths)
        if self._is_apollo:
            list_apollo(paths, options.environment, found)
        elif options.environment:
            raise InvalidArgumentError(
                "only files of Apollo have environments: this one has Nacos's layout", field="env"
            )
        else:
            if not options.folder and (top := top_folder(paths)):
                found.remarks.append(TransferNote(top, "folder"))
                paths = dict.fromkeys(path for path in every if path.startswith(top))
            list_nacos(paths, top, self._text, found)
            if options.for_nacos:
                move_for_nacos(found)
        for path in every:
            if path not in paths:
                found.leave_out(*(noise_in(path) or (path, "outside")))

    # --- contents --------------------------------------------------------------------------

    def unpack(self, item: Packed, *, secret: bool = False) -> Unpacked | None:
        """Read an item, or note it as left out and return None. Errors name the file."""
        if item.name.startswith("cipher-") and not (secret or self._is_apollo):
            self.listing.leave_out(item.path, "cipher")
            return None
        with naming(item.path):
            content, form = self._content(item)
            check_size(content)
        if is_blank(content) and not item.may_be_empty:
            self.listing.leave_out(item.path, "empty")
            return None
        return Unpacked(
            item.group, item.name, item.type, item.description, item.labels, content, form, item.app
        )

    def text_if_present(self, path: str) -> str:
        """Return the text of a file that is not an item; "" if there is no such file."""
        return self._text(path) if path in self._entries else ""

    def _content(self, item: Packed) -> tuple[bytes, str]:
        """Return an item's content, and the form that it was converted from.

        An item that the metadata lists keeps its bytes if it is UTF-8 or has the type `text`. Any
        other file is converted with `read_saved`. If that fails for an item of type `text`, the
        item may be binary, and keeps its bytes.
        """
        type_ = item.type or type_of(item.name)
        if self._is_apollo:
            # Apollo's list is many times larger than the content that it holds.
            text, form = self._saved(item.path)
            return apollo_content(text, type_), form
        # UTF-16 with CRLF needs up to four bytes for one of ours.
        raw = self._read(item.path, 4 * limits.CONFIG_CONTENT_BYTES_MAX)
        if item.is_exported and (type_ == "text" or _is_utf8(raw)):
            return raw, ""
        try:
            text, form = read_saved(raw, self._encoding)
        except InvalidArgumentError:
            if type_ != "text":
                raise
            return raw, ""
        return text.encode(), form

    def _text(self, path: str) -> str:
        with naming(path):
            return self._saved(path).text

    def _saved(self, path: str) -> SavedFile:
        content = self._read(path, limits.CONFIG_ZIP_DIRECTORY_BYTES_MAX, is_index=True)
        return read_saved(content, self._encoding)

    def _read(self, path: str, limit: int, *, is_index: bool = False) -> bytes:
        entry = self._entries[path]
        if entry.flag_bits & _ENCRYPTED:
            raise InvalidArgumentError("it is encrypted: make a zip file without a password")
        if entry.compress_type not in (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED):
            raise InvalidArgumentError("unsupported compression method: zip it with Deflate")
        content = b""
        if self._total_bytes <= limits.CONFIG_ZIP_BYTES_MAX:
            try:
                with self._zip.open(entry) as file:
                    content = file.read(limit + 1)
            except (zipfile.BadZipFile, DeflateError, EOFError) as error:
                raise InvalidArgumentError(f"it is damaged: {error}") from error
        if path not in self._counted:
            self._counted.add(path)
            self._total_bytes += len(content)
        if len(content) > limit:
            most = limit if is_index else limits.CONFIG_CONTENT_BYTES_MAX
            what = "an export's index" if is_index else "an item"
            raise LimitExceededError(
                f"it exceeds the size limit of {what}, {most >> 10} KiB ({most} bytes)", limit=most
            )
        if self._total_bytes > (most := limits.CONFIG_ZIP_BYTES_MAX):
            raise LimitExceededError(
                f"the archive exceeds {most >> 20} MiB when unpacked: split it", limit=most
            )
        return content


@contextmanager
def naming(path: str) -> Iterator[None]:
    """Put a path in front of the errors of a block."""
    try:
        yield
    except (InvalidArgumentError, LimitExceededError) as error:
        raise type(error)(f"{path}: {error.message}", **error.fields) from error


def _is_safe(path: str) -> bool:
    return not any(part in ("", ".", "..") for part in path.split("/"))


def _is_utf8(raw: bytes) -> bool:
    try:
        raw.decode()
    except UnicodeDecodeError:
        return False
    return True


def unpack_all(
    raw: bytes, options: ArchiveOptions, bytes_max: int
) -> tuple[list[Unpacked], list[TransferNote], list[TransferNote]]:
    """Read a small archive into memory. Return its items, what is left out, and remarks."""
    archive = Archive(io.BytesIO(raw), options)
    found: list[Unpacked] = []
    size = 0
    for item in filter(None, map(archive.unpack, archive.listing.items)):
        size += len(item.content)
        if size > bytes_max or len(found) == limits.CONFIG_CONSOLE_ZIP_FILES_MAX:
            raise LimitExceededError(
                f"more than {limits.CONFIG_CONSOLE_ZIP_FILES_MAX} items or {bytes_max >> 20} MiB:"
                " use ss-govern config import",
                limit=bytes_max,
                items_max=limits.CONFIG_CONSOLE_ZIP_FILES_MAX,
            )
        found.append(item)
    return found, list(archive.listing.left_out), archive.listing.remarks


def _check_directory(file: IO[bytes]) -> None:
    """Reject an oversized central directory before `zipfile` loads all of it."""
    size = file.seek(0, 2)
    file.seek(max(0, size - _END_WITH_COMMENT_BYTES))
    tail = file.read(_END_WITH_COMMENT_BYTES)
    # Locate the end record the same way as `zipfile`.
    last = tail[-_END_BYTES:]
    at = len(tail) - _END_BYTES
    if not (last.startswith(_END) and last.endswith(b"\0\0")):
        at = tail.rfind(_END)
    if at < 0 or len(tail) - at < _END_BYTES:
        raise InvalidArgumentError("this is not a zip file, or it is truncated")
    count = int.from_bytes(tail[at + 10 : at + 12], "little")
    directory_bytes = int.from_bytes(tail[at + 12 : at + 16], "little")
    if (
        count > limits.CONFIG_ZIP_FILES_MAX
        or directory_bytes > limits.CONFIG_ZIP_DIRECTORY_BYTES_MAX
    ):
        limit = limits.CONFIG_ZIP_FILES_MAX
        raise LimitExceededError(
            f"the zip file has more than {limit} files, or too long names: split it", limit=limit
        )


def _names_of(entries: Sequence[zipfile.ZipInfo], stated: str) -> list[str]:
    """Decode the names of all entries.

    Unless an entry is flagged as UTF-8, its name is in the local encoding of the computer that
    created the archive. One name may be too short to show that encoding, so all are judged at once.
    """
    local = {
        member: member.filename.encode("cp437")
        for member in entries
        # `zipfile` replaces `filename` if the entry has a second name in Unicode.
        if not member.flag_bits & _IN_UTF8
        and member.filename == member.orig_filename
        and not member.filename.isascii()
    }
    joined = b"/".join(local.values())
    codec = stated or ("gb18030" if is_chinese(joined) else "")
    if _is_utf8(joined):
        # Some names in GBK, such as that for "system", are also valid two-byte UTF-8.
        may_be_gbk = all(member.create_system == _MADE_ON_WINDOWS for member in local) and codec
        if not may_be_gbk or max(joined.decode(), default="") >= "\u0800":
            codec = "utf-8"
    try:
        names = {member: raw.decode(codec or "ascii") for member, raw in local.items()}
    except UnicodeDecodeError:
        raise InvalidArgumentError(
            f"the name {next(iter(local)).filename!r} is in an unknown encoding: pass --encoding,"
            " such as gbk or cp850, or create the zip file with names in UTF-8"
        ) from None
    return [names.get(member, member.filename) for member in entries]


# --- writing ------------------------------------------------------------------------------


class ExportChoice:
    """Decides which items an archive can hold, and notes the others."""

    def __init__(self) -> None:
        self.left_out: list[TransferNote] = []
        self._paths: set[str] = set()

    def accept(self, group: str, name: str, *, secret: bool, trial: int) -> bool:
        """Return whether to export an item. `trial` is its version on trial, or 0."""
        path = f"{group}/{name}"
        unpacked = path.replace("\\", "/")
        if secret or not _is_safe(unpacked) or unpacked in self._paths:
            self.left_out.append(TransferNote(path, "secret" if secret else "name"))
            return False
        if trial:
            self.left_out.append(TransferNote(path, "trial"))
        self._paths.add(unpacked)
        return True


@contextmanager
def write_archive(file: IO[bytes]) -> Iterator[Callable[[str, str, ConfigVersion], None]]:
    """Yield a function `add(group, name, version)` for items that `ExportChoice` accepted."""
    metadata: list[dict[str, str]] = []

    def add(group: str, name: str, version: ConfigVersion) -> None:
        assert version.content is not None, "it is not secret, and was read with its content"
        archive.writestr(f"{group}/{name}", version.content)
        metadata.append(metadata_of(group, name, version))

    with zipfile.ZipFile(file, "w", zipfile.ZIP_DEFLATED) as archive:
        yield add
        # Write the YAML metadata file as JSON, which YAML parsers also accept.
        text = json.dumps({"metadata": metadata}, ensure_ascii=False, indent=1)
        archive.writestr(METADATA, text.encode())
