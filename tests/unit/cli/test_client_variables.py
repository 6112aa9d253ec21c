"""A node shares its environment with commands and programs."""

from __future__ import annotations

import re
from pathlib import Path

import ssgovern
from ssgovern.server.node.config.load import load_config

_DECLARED = re.compile(r'(?:envvar=|^[A-Z_]+ = )"(SS_GOVERN_[A-Z_]*[A-Z])"', re.MULTILINE)


def test_no_variable_of_a_client_stops_a_node() -> None:
    """`SS_GOVERN_STATE_DIR` for a gateway, for example, is no misspelled key of the node."""
    sources = Path(ssgovern.__file__).parent.rglob("*.py")
    names = {name for path in sources for name in _DECLARED.findall(path.read_text("utf-8"))}
    assert "SS_GOVERN_STATE_DIR" in names
    # The variables that begin with TLS_ are the node's keys too.
    load_config(None, {name: "1" for name in names if "_TLS_" not in name}, {})
