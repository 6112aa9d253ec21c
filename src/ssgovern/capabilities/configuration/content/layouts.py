"""Maps the paths of an archive to items, in the layout of Nacos and ss-govern. Pure.

The layout is `GROUP/ITEM`. `.metadata.yml`, which older exports of Nacos lack, adds types,
descriptions and tags. Invariant: every path becomes an item, is metadata, or is noted as left out.
"""

from __future__ import annotations

import json
import re
import unicodedata
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from ssgovern.capabilities.configuration.content.left_out import TransferNote
from ssgovern.errors import InvalidArgumentError
from ssgovern.model import DEFAULT_GROUP
from ssgovern.model.topics import SCHEMA
from ssgovern.sdk.configuration.syntax import TYPES, parse_documents
from ssgovern.sdk.configuration.tree import Tagged, plain
from ssgovern.sdk.configuration.values import ConfigVersion

NACOS_GROUP = "DEFAULT_GROUP"
"""Nacos's clients that ask for this group read our default group."""
PUBLIC = "public"
"""Nacos's default namespace, which its tables also spell as an empty tenant."""
METADATA = ".metadata.yml"
METADATA_V1 = ".meta.yml"
"""Holds only the names of applications, which only the Nacos port imports."""
_SYSTEM = re.compile(r"__MACOSX|\.DS_Store|Thumbs\.db|desktop\.ini|\._.*", re.IGNORECASE)


class Packed(NamedTuple):
    """An item in an archive. Fields that the archive does not state are None."""

    path: str
    group: str
    """Empty if the archive does not state one."""
    name: str
    type: str | None = None
    description: str | None = None
    labels: Mapping[str, str] | None = None
    is_exported: bool = False
    """Whether the archive's metadata lists the file."""
    may_be_empty: bool = False
    app: str = ""
    """Nacos's `appName`."""


@dataclass(slots=True)
class ArchiveListing:
    """What the paths of an archive stand for."""

    items: list[Packed] = field(default_factory=list)
    left_out: dict[TransferNote, None] = field(default_factory=dict)
    """An ordered set, because many files of one folder share a note."""
    remarks: list[TransferNote] = field(default_factory=list)

    def leave_out(self, name: str, kind: str) -> None:
        """Note that a file or folder is not imported."""
        self.left_out[TransferNote(name, kind)] = None


def with_app(labels: Mapping[str, str] | None, app: str) -> Mapping[str, str] | None:
    """Add Nacos's `appName`, if there is one, as the label that the Nacos port reads."""
    return {**(labels or {}), "appName": app} if app else labels


def noise_in(path: str) -> TransferNote | None:
    """Return a note if a path is a system file, a hidden file or a backup, or lies in one."""
    parts = path.split("/")
    for count, part in enumerate(parts, 1):
        if _SYSTEM.fullmatch(part):
            return TransferNote(part, "system")
        if part.endswith("~") or (part.startswith(".") and part != SCHEMA):
            return TransferNote("/".join(parts[:count]), "hidden")
    return None


def is_metadata(path: str) -> bool:
    """Whether a path names a metadata file of this layout."""
    return path.rpartition("/")[2] in (METADATA, METADATA_V1)


def top_folder(paths: Collection[str]) -> str:
    """Return the folder that holds the groups, as a prefix. Raises if that is unclear.

    The prefix is not empty if an export was unpacked and its folder zipped again.
    """
    if marked := {path[: path.rfind("/") + 1] for path in paths if is_metadata(path)}:
        tops: list[str] = []
        for path in sorted(marked):
            # A metadata file below another one is an item.
            if not tops or not path.startswith(tops[-1]):
                tops.append(path)
        if len(tops) > 1:
            raise InvalidArgumentError(
                f"the archive holds several exports, in {', '.join(tops[:10])}: choose one with"
                " --folder",
                field="folder",
            )
        return tops[0]
    files = [path.split("/") for path in paths if noise_in(path) is None]
    top = ""
    while len({parts[0] for parts in files}) == 1 and len(files[0]) > 1:
        folder, below = files[0][0], [parts[1:] for parts in files]
        folders = {parts[0] for parts in below if len(parts) > 1}
        if not folder.startswith("nacos_config") and NACOS_GROUP not in folders:
            if any(len(parts) == 1 for parts in below):
                break
            raise InvalidArgumentError(
                f"there is no {METADATA}, so {folder} may be a group or a folder around the groups:"
                f" pass --folder {top}{folder} if it is a folder, or --folder {top or '.'} if it is"
                " a group",
                field="folder",
            )
        top, files = f"{top}{folder}/", below
    return top


def list_nacos(
    paths: Collection[str], top: str, text_of: Callable[[str], str], found: ArchiveListing
) -> None:
    """Add the items of `paths`, which all start with `top`, to a listing."""
    listed = _listed(text_of(top + METADATA)) if top + METADATA in paths else {}
    for path in paths:
        below = path.removeprefix(top)
        if about := listed.pop(_comparable(below), None):
            found.items.append(described(path, about))
        elif below in (METADATA, METADATA_V1):
            continue
        elif note := noise_in(below):
            found.leave_out(*note)
        else:
            group, slash, name = unicodedata.normalize("NFC", below).partition("/")
            found.items.append(Packed(path, group, name) if slash else Packed(path, "", group))
    for path in listed:
        found.leave_out(path, "no_file")


def move_for_nacos(found: ArchiveListing) -> None:
    """Move the items of Nacos's default group to ours. Raises if two items would become one."""
    theirs, ours = (
        {item.name for item in found.items if item.group == group}
        for group in (NACOS_GROUP, DEFAULT_GROUP)
    )
    if both := sorted(theirs & ours):
        names = ", ".join(both[:10]) + ", …" * (len(both) > 10)
        raise InvalidArgumentError(
            f"nothing was imported: the groups {NACOS_GROUP} and {DEFAULT_GROUP} become one, and"
            f" both have {names}. Remove one of each from the archive",
            field="FILE",
            twice=names,
        )
    if theirs:
        found.remarks.append(TransferNote(NACOS_GROUP, "nacos_group"))
    if theirs and ours:
        found.remarks.append(TransferNote(DEFAULT_GROUP, "nacos_merged"))
    found.items = [
        item._replace(group=DEFAULT_GROUP) if item.group == NACOS_GROUP else item
        for item in found.items
    ]


def _comparable(path: str) -> str:
    # macOS decomposes accented letters in file names.
    return unicodedata.normalize("NFC", path).replace("\\", "/")


def _listed(text: str) -> dict[str, dict[str, str]]:
    """Return the entries of a metadata file by path, each without its empty fields."""
    try:
        found = _untagged(next(iter(parse_documents(text, "yaml", lambda _fault: None)), None))
    except InvalidArgumentError as error:
        raise InvalidArgumentError(f"{METADATA}: {error.message}", field="content") from error
    lines = found.get("metadata") if isinstance(found, dict) else None
    entries = [_fields_of(line) for line in lines] if isinstance(lines, list) else [{}]
    if not all({"group", "dataId"} <= entry.keys() for entry in entries):
        raise InvalidArgumentError(
            f"{METADATA} has no list `metadata` of entries with `group` and `dataId`: repair or"
            " remove it",
            field="content",
        )
    return {_comparable(f"{entry['group']}/{entry['dataId']}"): entry for entry in entries}


def _untagged(tree: Any) -> Any:
    # Nacos may tag mappings with their Java classes.
    return tree.value if isinstance(tree, Tagged) else tree


def _fields_of(tree: Any) -> dict[str, str]:
    entry = _untagged(tree)
    return {
        # Nacos writes text with unusual characters as `!!binary`.
        str(name): value.decode("utf-8", "replace") if isinstance(value, bytes) else str(value)
        for name, value in (entry.items() if isinstance(entry, dict) else ())
        if plain(value) not in (None, "")
    }


def described(path: str, about: Mapping[str, str]) -> Packed:
    """Return an item with the fields of a metadata entry."""
    type_ = about.get("type", "").lower().replace("html", "text").replace("yml", "yaml")
    # Nodes reject tabs and other unprintable characters, which Nacos accepts.
    text = about.get("desc", "").replace("\r\n", "\n")
    description = "".join(
        character if character.isprintable() or character == "\n" else " " for character in text
    )
    return Packed(
        path,
        about["group"],
        about["dataId"],
        type_ if type_ in TYPES else None,
        description or None,
        _labels_of(about) or None,
        is_exported=True,
        may_be_empty="empty" in about,
        app=about.get("appName", ""),
    )


def _labels_of(about: Mapping[str, str]) -> dict[str, str]:
    """Return an entry's labels: Nacos's comma-separated tags, unless it has `labels`."""
    if "labels" in about:
        try:
            return {name: str(value) for name, value in json.loads(about["labels"]).items()}
        except AttributeError, RecursionError, ValueError:
            raise InvalidArgumentError(
                f"{METADATA}: `labels` of {about['dataId']} is not a JSON object in a string"
            ) from None
    tags = filter(None, map(str.strip, about.get("configTags", "").split(",")))
    return {name: value for name, _, value in (tag.partition("=") for tag in tags)}


def metadata_of(group: str, name: str, version: ConfigVersion) -> dict[str, str]:
    """Return an item's entry for the metadata file. Nacos reads only strings there."""
    about = {
        "appName": "",
        "configTags": ",".join(f"{label}={value}" for label, value in version.labels.items()),
        "dataId": name,
        "desc": version.description,
        "group": group,
        "type": version.type,
    }
    if _labels_of(about) != version.labels:
        about["labels"] = json.dumps(dict(version.labels), ensure_ascii=False)
    if is_blank(version.content or b""):
        about["empty"] = "true"
    return about


def is_blank(content: bytes) -> bool:
    """Whether content is empty, apart from white space and a byte order mark."""
    return not content.removeprefix(b"\xef\xbb\xbf").strip()
