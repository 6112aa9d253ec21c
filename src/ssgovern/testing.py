"""Runs an application's tests without a node.

# conftest.py
import ssgovern.testing

ssgovern.testing.supply("tests/items")
"""

from __future__ import annotations

import itertools
import json
import os
from collections.abc import Mapping
from contextlib import AbstractContextManager, ExitStack
from hashlib import sha256
from pathlib import Path

from ssgovern.model import DEFAULT_GROUP, check_name
from ssgovern.sdk.configuration.content import bytes_of, check_size, type_of
from ssgovern.sdk.configuration.supplied import SUPPLIED
from ssgovern.sdk.configuration.values import ConfigVersion

__all__ = ["supply"]

_numbers = itertools.count(1)


def supply(
    items: str | os.PathLike[str] | Mapping[str, object] | None = None,
    *,
    group: str = DEFAULT_GROUP,
) -> AbstractContextManager[object]:
    """Give this process configuration items, and keep it from connecting to any node.

    `items` is a folder, a file, or a mapping from names to contents. A content is a text, bytes,
    the `Path` of a file, or values such as a dict. Each item replaces the one of its name.

    It takes effect at once, also on open live values, and raises InvalidArgumentError if one of
    those rejects its item. At the end of a `with` block, the earlier items return. Call it before
    the application is imported: a client that is already open stays connected.
    """
    check_name("group", group)
    contents = items if isinstance(items, Mapping) else {} if items is None else _files(Path(items))
    versions = {(group, name): _version_of(name, content) for name, content in contents.items()}
    before = SUPPLIED.items
    with ExitStack() as undo:
        undo.callback(SUPPLIED.replace, before)
        SUPPLIED.replace({**(before or {}), **versions})
        return undo.pop_all()


def _files(path: Path) -> dict[str, Path]:
    """Name files as `config apply` does: by their path in the folder, without hidden ones."""
    if not path.is_dir():
        return {path.name: path}
    files = {file.relative_to(path).as_posix(): file for file in path.rglob("*") if file.is_file()}
    return {name: file for name, file in files.items() if "/." not in f"/{name}"}


def _version_of(name: str, content: object) -> ConfigVersion:
    type_ = type_of(name)
    if isinstance(content, os.PathLike):
        encoded = Path(content).read_bytes()
    elif isinstance(content, str | bytes):
        encoded = bytes_of(content)
    else:
        type_, encoded = "json", json.dumps(content).encode()
    check_size(encoded)
    number = next(_numbers)
    return ConfigVersion(
        version=number,
        type=type_,
        content=encoded,
        size_bytes=len(encoded),
        checksum=sha256(encoded).hexdigest(),
        published_at_ms=0,
        author="",
        comment="",
        description="",
        labels={},
        deleted=False,
        restores=0,
        revision=number,
    )
