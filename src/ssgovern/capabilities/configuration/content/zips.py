"""Reads and writes zip archives of items, in the export layouts of ss-govern, Nacos and Apollo.

Reads one entry at a time and extracts nothing to disk. Invariants: declared sizes are not trusted;
`limits` are enforced before memory is allocated; path traversal and duplicate names are rejected.

Nacos and ss-govern use `GROUP/ITEM`, with types and descriptions in `.metadata.yml`. Apollo uses
`OWNER/APP/ENVIRONMENT/APP+CLUSTER+NAMESPACE`, each a list of key-value pairs.
"""

from __future__ import annotations

import io
import json
import re
import zipfile
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import IO, Any, NamedTuple
from zlib import error as DeflateError  # noqa: N812

from ssgovern import limits
from ssgovern.capabilities.configuration.content.saved_files import SavedFile, codec_of, read_saved
from ssgovern.capabilities.configuration.sdk.content import type_of
from ssgovern.capabilities.configuration.sdk.syntax import TYPES, plain_value
from ssgovern.capabilities.configuration.sdk.values import ConfigVersion
from ssgovern.errors import InvalidArgumentError, LimitExceededError
from ssgovern.model.topics import SCHEMA
from ssgovern.text import decode_text

METADATA = ".metadata.yml"
"""The item metadata file of Nacos 2 and later."""
_METADATA_V1 = ".meta.yml"
_IN_UTF8 = 1 << 11
_ENCRYPTED = 1
_END = b"PK\x05\x06"
_END_BYTES = 22
_END_WITH_COMMENT_BYTES = _END_BYTES + 0xFFFF
_JAVA_CLASS = re.compile(r"!![\w.$]+")


class Packed(NamedTuple):
    """An item in a zip file."""

    group: str
    """The item's group, or an empty string if the archive does not specify one."""
    name: str
    type: str
    description: str
    labels: Mapping[str, str]
    entry: zipfile.ZipInfo
    is_exported: bool = True
    """False for a file that the archive's metadata does not list."""


class PackedContent(NamedTuple):
    """The content of an item in a zip file."""

    content: bytes
    form: str = ""
    """The file's original form if the content had to be converted, else empty. See `SavedFile`."""


class Archive:
    """An open zip file of items. The caller must `close` it."""

    def __init__(
        self, file: IO[bytes], layout: str = "", environment: str = "", encoding: str = ""
    ) -> None:
        """Open an archive.

        `layout` is "nacos" or "apollo"; if empty, it is detected. `environment` applies only to
        Apollo archives. `encoding` has the same meaning as in `read_saved`.
        """
        _check_directory(file)
        try:
            self._zip = zipfile.ZipFile(file)
        except (zipfile.BadZipFile, NotImplementedError, ValueError) as error:
            raise InvalidArgumentError(f"this is not a readable zip file: {error}") from error
        self._read_bytes = 0
        self._encoding = encoding and codec_of(encoding)
        entries = dict(self._entries())
        if not layout and any(map(_is_apollo_path, entries)):
            layout = "apollo"
        self._is_apollo = layout == "apollo"
        if environment and not self._is_apollo:
            raise InvalidArgumentError(
                "only files of Apollo have environments: this one has Nacos's layout",
                field="env",
            )
        self.items = list(
            self._of_apollo(entries, environment) if self._is_apollo else self._of_nacos(entries)
        )

    def close(self) -> None:
        """Close the archive."""
        self._zip.close()

    # --- names -----------------------------------------------------------------------------

    def _entries(self) -> Iterator[tuple[str, zipfile.ZipInfo]]:
        known: set[str] = set()
        for entry in self._zip.infolist():
            # Archives made on Windows may use backslashes.
            name = _name_of(entry).replace("\\", "/")
            if name.endswith("/"):
                continue
            if any(part in ("", ".", "..") for part in name.split("/")):
                raise InvalidArgumentError(f"{name!r} is not a safe relative path")
            if name in known:
                raise InvalidArgumentError(f"{name!r} is in the zip file twice")
            known.add(name)
            yield name, entry

    def _of_nacos(self, entries: Mapping[str, zipfile.ZipInfo]) -> Iterator[Packed]:
        metadata: dict[str, dict[str, Any]] = {}
        if METADATA in entries:
            # Nacos may write Java class tags, which the safe YAML loader rejects.
            text = _JAVA_CLASS.sub("", self._text(entries[METADATA]))
            found = plain_value(text, "yaml")
            lines = found.get("metadata") if isinstance(found, dict) else None
            for each in filter(lambda line: isinstance(line, dict), lines or ()):
                metadata[f"{each.get('group')}/{each.get('dataId')}"] = each
        for path, entry in entries.items():
            about = metadata.get(path, {})
            is_hidden = any(part.startswith((".", "__MACOSX")) for part in path.split("/"))
            if path in (METADATA, _METADATA_V1) or (
                is_hidden and not about and path.rpartition("/")[2] != SCHEMA
            ):
                continue
            group, slash, name = path.partition("/")
            if about:
                group, name = str(about["group"]), str(about["dataId"])
            elif not slash:
                group, name = "", path
            type_ = str(about.get("type") or "").lower()
            yield Packed(
                group,
                name,
                type_ if type_ in TYPES else type_of(name),
                str(about.get("desc") or ""),
                _labels_of(str(about.get("configTags") or "")),
                entry,
                is_exported=bool(about),
            )

    def _of_apollo(
        self, entries: Mapping[str, zipfile.ZipInfo], environment: str
    ) -> Iterator[Packed]:
        found = [
            (path.split("/")[-2:], entry)
            for path, entry in entries.items()
            if not path.endswith(".metadata") and path.rpartition("/")[2].count("+") >= 2
        ]
        environments = sorted({"" if len(path) < 2 else path[0] for path, _ in found})
        if environment and environment not in environments:
            raise InvalidArgumentError(
                f"there is no environment {environment}: there are {', '.join(environments)}"
            )
        if len(environments) > 1 and not environment:
            raise InvalidArgumentError(
                f"the file has the environments {', '.join(environments)}: choose one with --env"
            )
        for path, entry in found:
            if environment in ("", path[0]):
                app, cluster, name = path[-1].split("+", 2)
                group = app if cluster == "default" else f"{app}+{cluster}"
                yield Packed(group, name, type_of(name), "", {}, entry)

    # --- contents --------------------------------------------------------------------------

    def content(self, item: Packed) -> PackedContent:
        """Return an item's content.

        In an Apollo archive, the list of keys and values is converted to content.

        In other archives, an item that the metadata lists is returned unchanged if it is UTF-8 or
        has the type `text`. Any other file is converted with `read_saved`. If that fails for an
        item of type `text`, the item may be binary, and is returned unchanged.
        """
        raw = self._read(item.entry)
        if self._is_apollo:
            return PackedContent(_from_apollo(raw, item.type))
        if item.is_exported and (item.type == "text" or _is_utf8(raw)):
            return PackedContent(raw)
        try:
            text, form = self._decoded(item.entry.filename, raw)
        except InvalidArgumentError:
            if item.type != "text":
                raise
            return PackedContent(raw)
        return PackedContent(text.encode(), form)

    def _text(self, entry: zipfile.ZipInfo) -> str:
        raw = self._read(entry, limits.CONFIG_ZIP_DIRECTORY_BYTES_MAX)
        return self._decoded(entry.filename, raw).text

    def _decoded(self, name: str, raw: bytes) -> SavedFile:
        try:
            return read_saved(raw, self._encoding)
        except InvalidArgumentError as error:
            raise InvalidArgumentError(f"{name}: {error.message}", field="content") from error

    def _read(
        self, entry: zipfile.ZipInfo, limit: int = 2 * limits.CONFIG_CONTENT_BYTES_MAX
    ) -> bytes:
        name = entry.filename
        if entry.flag_bits & _ENCRYPTED:
            raise InvalidArgumentError(f"{name!r} is encrypted: make a zip file without a password")
        if entry.compress_type not in (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED):
            raise InvalidArgumentError(f"{name!r} uses an unsupported compression method")
        try:
            with self._zip.open(entry) as file:
                content = file.read(limit + 1)
        except (zipfile.BadZipFile, DeflateError, EOFError) as error:
            raise InvalidArgumentError(f"{name!r} is damaged: {error}") from error
        self._read_bytes += len(content)
        if len(content) > limit or self._read_bytes > limits.CONFIG_ZIP_BYTES_MAX:
            raise LimitExceededError(
                f"{name!r} exceeds the size limit of an item or of the archive", limit=limit
            )
        return content


def _is_utf8(raw: bytes) -> bool:
    try:
        raw.decode()
    except UnicodeDecodeError:
        return False
    return True


def _is_apollo_path(path: str) -> bool:
    """Whether a path is specific to Apollo: `*.metadata` or `APP+CLUSTER+NAMESPACE`."""
    folders, _, name = path.rpartition("/")
    return name.endswith(".metadata") or (folders.count("/") >= 1 and name.count("+") == 2)


class Unpacked(NamedTuple):
    """An item of a zip file with its content."""

    group: str
    name: str
    type: str
    description: str
    labels: tuple[tuple[str, str], ...]
    content: bytes
    form: str = ""


def unpack(raw: bytes, environment: str, bytes_max: int) -> list[Unpacked]:
    """Read all items of a small archive into memory."""
    archive = Archive(io.BytesIO(raw), environment=environment)
    found: list[Unpacked] = []
    size = 0
    for item in archive.items:
        content, form = archive.content(item)
        size += len(content)
        if size > bytes_max or len(found) == limits.CONFIG_CONSOLE_ZIP_FILES_MAX:
            raise LimitExceededError(
                f"more than {limits.CONFIG_CONSOLE_ZIP_FILES_MAX} items or {bytes_max >> 20} MiB:"
                " use ss-govern config import",
                limit=bytes_max,
            )
        labels = tuple(sorted(item.labels.items()))
        found.append(
            Unpacked(item.group, item.name, item.type, item.description, labels, content, form)
        )
    return found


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


def _name_of(entry: zipfile.ZipInfo) -> str:
    """Decode an entry's name.

    Unless the entry is flagged as UTF-8, its name is in the local encoding of the computer that
    created the archive.
    """
    name = entry.filename
    if entry.flag_bits & _IN_UTF8 or name.isascii():
        return name
    raw = name.encode("cp437")
    for encoding in ("utf-8", "gb18030"):
        try:
            return raw.decode(encoding)
        except UnicodeDecodeError:
            continue
    raise InvalidArgumentError(
        f"the name {name!r} is in an unknown encoding: create the zip file with names in UTF-8"
    )


def _labels_of(tags: str) -> dict[str, str]:
    """Convert Nacos's comma-separated tags to labels."""
    found = {}
    for tag in filter(None, map(str.strip, tags.split(","))):
        name, _, value = tag.partition("=")
        found[name] = value
    return found


# --- Apollo -------------------------------------------------------------------------------


def _from_apollo(raw: bytes, type_: str) -> bytes:
    """Convert Apollo's exported list of keys and values into an item's content.

    A file from an older Apollo export already holds the content instead of such a list.
    """
    text = decode_text(raw)
    try:
        lines = json.loads(text)
    except ValueError:
        return text.encode()
    if not isinstance(lines, list) or not all(isinstance(each, dict) for each in lines):
        return text.encode()
    if type_ != "properties":
        return "".join(str(each.get("value") or "") for each in lines).encode()
    lines.sort(key=lambda each: int(each.get("lineNum") or 0))
    return "".join(map(_property, lines)).encode()


def _property(entry: Mapping[str, Any]) -> str:
    """Format an Apollo entry as a properties line, preceded by its comment."""
    comment = "".join(
        f"{line if line.lstrip()[:1] in ('#', '!') else f'# {line}'}\n"
        for line in str(entry.get("comment") or "").splitlines()
    )
    key = str(entry.get("key") or "")
    if not key:
        return comment or "\n"
    name = re.sub(r"([\\\s=:#!])", _escaped, key)
    value = re.sub(r"([\\\n\r\t\f]|^ )", _escaped, str(entry.get("value") or ""))
    return f"{comment}{name} = {value}\n"


def _escaped(found: re.Match[str]) -> str:
    return "\\" + {"\n": "n", "\r": "r", "\t": "t", "\f": "f"}.get(found[0], found[0])


# --- writing ------------------------------------------------------------------------------


@contextmanager
def write_archive(file: IO[bytes], group: str) -> Iterator[Callable[[str, ConfigVersion], None]]:
    """Yield a function `add(name, version)` that writes one item of the group."""
    metadata: list[dict[str, str]] = []

    def add(name: str, version: ConfigVersion) -> None:
        path = f"{group}/{name}"
        if any(part in ("", ".", "..") for part in path.replace("\\", "/").split("/")):
            raise InvalidArgumentError(
                f"{name} has a name that would lead out of the zip file: give it another one"
            )
        assert version.content is not None, "it was read with its content"
        archive.writestr(path, version.content)
        metadata.append(
            {
                "appName": "",
                "configTags": ",".join(f"{each}={value}" for each, value in version.labels.items()),
                "dataId": name,
                "desc": version.description,
                "group": group,
                "type": version.type,
            }
        )

    with zipfile.ZipFile(file, "w", zipfile.ZIP_DEFLATED) as archive:
        yield add
        # Write the YAML metadata file as JSON, which YAML parsers also accept.
        text = json.dumps({"metadata": metadata}, ensure_ascii=False, indent=1)
        archive.writestr(METADATA, text.encode())
