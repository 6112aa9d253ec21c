"""The receivers that admins add in the console. Each collector keeps them in a file of its own.

Invariants: the operator's file is never written, and its names win. The file is readable only by
the collector's user, and no error contains a URL, a password or a key.
"""

from __future__ import annotations

import json
import os
import tomllib
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from ssgovern.capabilities.telemetry.alarms.bodies import ReceiverChange
from ssgovern.capabilities.telemetry.alarms.delivery.receiver_file import parse_receivers
from ssgovern.errors import InvalidArgumentError, UnavailableError

FILE_NAME = "added-receivers.toml"


def check_receiver(change: ReceiverChange) -> None:
    """Raise InvalidArgumentError, with the key at fault as its field, unless a table is usable."""
    _checked({change.name: change.table} if change.table else {})


def change_receiver(path: Path, change: ReceiverChange) -> None:
    """Add, replace or remove one receiver, durably. Raises SsGovernError."""
    try:
        tables = tomllib.loads(path.read_text("utf-8")) if path.exists() else {}
        tables.pop(change.name, None)
        content = _checked(tables | ({change.name: change.table} if change.table else {}))
        draft = path.with_suffix(f".new{os.getpid()}")  # A collector's processes share the file.
        with open(os.open(draft, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as file:
            file.write(content)
            file.flush()
            os.fsync(file.fileno())
        draft.replace(path)
        folder = os.open(path.parent, os.O_RDONLY)
        try:
            os.fsync(folder)
        finally:
            os.close(folder)
    except (OSError, tomllib.TOMLDecodeError) as error:
        why = getattr(error, "strerror", None) or error
        raise UnavailableError(f"cannot change {path}: {why}") from None


def _checked(tables: Mapping[str, Mapping[Any, str]]) -> bytes:
    def quoted(text: str) -> str:
        # JSON's string syntax is also valid in TOML.
        return json.dumps(text, ensure_ascii=False)

    lines = ["# The console writes this file. Define your own in telemetry.receivers_file."]
    for name, table in tables.items():
        lines += [
            "",
            f"[{quoted(name)}]",
            *(f"{key} = {quoted(value)}" for key, value in table.items()),
        ]
    content = "\n".join([*lines, ""]).encode(errors="replace")
    try:
        problems = parse_receivers(content).problems
    except ValueError as error:
        raise InvalidArgumentError(f"the list of receivers would be unusable: {error}") from None
    if problems:
        problem = problems[0].partition("': ")[2]
        raise InvalidArgumentError(problem, field=problem.partition(" ")[0])
    return content
