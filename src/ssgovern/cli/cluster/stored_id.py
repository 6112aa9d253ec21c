"""Reads a node's id from its data directory, without loading the server."""

from __future__ import annotations

import json
from pathlib import Path

from ssgovern.errors import ConfigError

_IDENTITY_FILE = "node.json"


def id_in(data_dir: Path) -> int | None:
    """Return the node id stored in a data directory, or None."""
    try:
        text = (data_dir / _IDENTITY_FILE).read_text(encoding="utf-8")
        return int(json.loads(text)["node_id"])
    except FileNotFoundError:
        return None
    except (OSError, ValueError, KeyError, TypeError) as error:
        raise ConfigError(f"cannot read {data_dir / _IDENTITY_FILE}: {error}") from error
