"""Generates the reference of a node's settings from their declarations."""

from __future__ import annotations

import json

from manual.tables import RepeatedRows, Row, plain
from ssgovern.server.node.config.keys import ConfigKey, config_keys

_OBVIOUS_VALUES = {
    "whole numbers from 0 to 65535",
    "the path of a file",
    "the path of a directory",
    "text",
    "a name",
}
"""The meaning of a setting already says that it is a port, a file or the like."""
_DEFAULTS_OF_THE_MACHINE = {"node.name": "The host name"}
_SECTION = "`SECTION."
"""Stands for a key's section, so that the keys which all ports have are equal rows."""


def pages() -> dict[str, str]:
    """Return the page, with a table for each section of the file."""
    sections: dict[str, list[Row]] = {}
    for key in config_keys():
        sections.setdefault(key.name.rpartition(".")[0], []).append(_row(key))
    repeated = RepeatedRows(sections.values(), ("Key", "Meaning", "Default"), "Common keys")
    parts = (
        f"## {name or 'Top level'}\n\n{repeated.table_of(rows).replace(_SECTION, f'`{name}.')}"
        for name, rows in sorted(sections.items())
    )
    return {"reference/settings.md": "".join(parts) + repeated.section()}


def _row(key: ConfigKey) -> Row:
    section, _, name = key.name.rpartition(".")
    meaning = f"{key.description[0].upper()}{key.description[1:]}."
    is_obvious = key.kind is bool or key.allowed in _OBVIOUS_VALUES
    allowed = "" if is_obvious else f" Allowed: {key.allowed}."
    default = _DEFAULTS_OF_THE_MACHINE.get(key.name, f"`{json.dumps(key.default, default=str)}`")
    return f"{_SECTION if section else '`'}{name}`", plain(meaning + allowed), default
