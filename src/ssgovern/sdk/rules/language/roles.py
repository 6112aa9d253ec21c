"""The words with which a client states its part in enforcing rules (`Subscriber.roles`).

Features say what a client can do, and roles say where it does so. Names are sent as checksums,
because they may be long and may contain spaces.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import NamedTuple
from zlib import crc32

LATE_TIMEOUTS = "late-timeouts"
"""The program has a gRPC library whose time-outs the agent must pad."""
_LACKING = "lacks the key "


class StatedPlace(NamedTuple):
    """Where a client receives a service's requests."""

    host: str
    """The host's checksum; empty if the host is the one that the client connects from."""
    port: int
    """0 if another process registers the instance."""


def checksum(name: str) -> str:
    """Return a name as it appears in a role."""
    return f"{crc32(ascii(name).encode()):x}" if name else ""


def calling_as(service: str) -> str:
    """Return the role of a client whose calls carry this name, which may be empty."""
    return f"as:{checksum(service)}"


def having(fallback: str) -> str:
    """Return the role of a client that has registered a fallback."""
    return f"has:{checksum(fallback)}"


def lacking_keys(names: Collection[str]) -> str:
    """Return the warning with which a client reports a document whose keys it does not supply."""
    return _LACKING + ", ".join(names) if names else ""


def keys_lacked(warning: str) -> list[str]:
    """Return the names in a warning of `lacking_keys`."""
    return warning.removeprefix(_LACKING).split(", ") if warning.startswith(_LACKING) else []


def serving_at(service: str, host: str, port: int) -> str:
    """Return the role of a client that applies a service's limits to its incoming requests."""
    return f"serves:{checksum(service)}:{checksum(host)}:{port}"


def place_in(roles: Collection[str], service: str) -> StatedPlace | None:
    """Return where a client with these roles serves a service, or None if it does not."""
    for name, *values in (role.split(":") for role in roles):
        if name == "serves" and len(values) == 3 and values[0] == checksum(service):
            return StatedPlace(values[1], int(values[2]) if values[2].isdecimal() else 0)
    return None
