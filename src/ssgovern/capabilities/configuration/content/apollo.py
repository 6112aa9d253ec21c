"""Maps the files of an Apollo export to items. Pure.

The layout is `OWNER/APP/ENVIRONMENT/APP+CLUSTER+NAMESPACE`. Each file is a JSON list of keys and
values; in older exports, it is the content itself.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Mapping
from typing import Any

from ssgovern.capabilities.configuration.content.layouts import (
    ArchiveListing,
    Packed,
    is_metadata,
    noise_in,
)
from ssgovern.capabilities.configuration.content.left_out import TransferNote
from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.configuration.content import type_of

_DEFINITION = ".appnamespace.metadata"
"""The suffix of `APP+NAMESPACE`, a file that names the application which owns a namespace."""
_METADATA = ("/app.metadata", ".cluster.metadata", _DEFINITION)


def is_apollo(paths: Collection[str]) -> bool:
    """Whether the paths are those of an Apollo export, or of one of its folders."""
    if any(map(is_metadata, paths)):
        return False
    files = [path for path in paths if noise_in(path) is None]
    named = [path for path in files if path.rpartition("/")[2].count("+") == 2]
    return (
        any(path.endswith(_METADATA) for path in files)
        or any(path.count("/") >= 2 for path in named)
        or 0 < len(named) == len(files)
    )


def list_apollo(paths: Collection[str], environment: str, found: ArchiveListing) -> None:
    """Add the items of one environment to a listing."""
    files: dict[str, list[str]] = {}
    owners: dict[str, set[str]] = {}
    for path in paths:
        *_, folder, name = f"/{path}".split("/")
        if note := noise_in(path):
            found.leave_out(*note)
        elif name.endswith(_DEFINITION):
            app, _, namespace = name.removesuffix(_DEFINITION).partition("+")
            owners.setdefault(namespace, set()).add(app)
        elif name.count("+") >= 2:
            files.setdefault(folder, []).append(path)
        elif not f"/{name}".endswith(_METADATA):
            found.leave_out(path, "not_apollo")
    names = ", ".join(sorted(files))
    if len(files) > 1 and not environment:
        raise InvalidArgumentError(f"the file has the environments {names}: choose one with --env")
    chosen = environment if environment in files else environment.upper()
    if environment and chosen not in files:
        raise InvalidArgumentError(f"there is no environment {environment}: there are {names}")
    for folder, there in sorted(files.items()):
        if environment and folder != chosen:
            found.leave_out(folder, "environment")
            continue
        for path in there:
            app, cluster, name = path.rpartition("/")[2].split("+", 2)
            group = app if cluster == "default" else f"{app}+{cluster}"
            found.items.append(Packed(path, group, name, type_of(name)))
            if app not in owners.get(name.removesuffix(".properties"), {app}):
                found.remarks.append(TransferNote(f"{group}/{name}", "linked"))


def apollo_content(text: str, type_: str) -> bytes:
    """Convert an exported file into an item's content."""
    try:
        lines = json.loads(text)
    except (RecursionError, ValueError) as error:
        if type_ == "properties" and re.match(r'\s*\[\s*\{\s*"', text):
            raise InvalidArgumentError(
                "Apollo's list of keys is damaged: export it again"
            ) from error
        return text.encode()
    if not isinstance(lines, list) or not all(isinstance(line, dict) for line in lines):
        return text.encode()
    if type_ == "properties":
        lines.sort(key=lambda line: at if isinstance(at := line.get("lineNum"), int) else 0)
        text = "".join(map(_property, lines))
    elif [line.get("key") for line in lines] == ["content"]:
        text = str(lines[0].get("value") or "")
    try:
        return text.encode()
    except UnicodeEncodeError:
        raise InvalidArgumentError("a value holds half of a surrogate pair") from None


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
