"""Generates the reference of a node's settings from their declarations."""

from __future__ import annotations

import json

from manual.tables import plain, table
from ssgovern.server.node.config.keys import ConfigKey, config_keys

_DEFAULTS_OF_THE_MACHINE = {"node.name": "The host name"}


def pages() -> dict[str, str]:
    """Return the page, with a table for each section of the file."""
    sections: dict[str, list[ConfigKey]] = {}
    for key in config_keys():
        sections.setdefault(key.name.rpartition(".")[0], []).append(key)
    parts = (
        f"## {name or 'Top level'}\n\n{table(('Key', 'Meaning', 'Default'), map(_row, keys))}"
        for name, keys in sorted(sections.items())
    )
    return {"reference/settings.md": "".join(parts)}


def _row(key: ConfigKey) -> tuple[str, str, str]:
    meaning = f"{key.description[0].upper()}{key.description[1:]}."
    allowed = f" Allowed: {key.allowed}." if key.kind is not bool else ""
    default = _DEFAULTS_OF_THE_MACHINE.get(key.name, f"`{json.dumps(key.default, default=str)}`")
    return f"`{key.name}`", plain(meaning + allowed), default
