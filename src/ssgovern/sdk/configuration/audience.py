"""Decides whether a program is in the audience of a trial. Pure."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from typing import NamedTuple

from ssgovern.sdk.configuration.values import Audience


class AudienceIdentity(NamedTuple):
    """The attributes of a program that audiences select on."""

    key: str
    """Identifies the program across restarts.

    If an audience is a percentage of all programs, a hash of this key decides who belongs to it.
    """
    names: tuple[str, ...]
    zone: str
    labels: Mapping[str, str]


def is_in(audience: Audience, identity: AudienceIdentity, item: str) -> bool:
    """Whether a program is in an audience."""
    # A program that lists show as `orders (run)` is also one of the service `orders`.
    services = (name.partition(" (")[0] for name in identity.names)
    if audience.names and {identity.key, *identity.names, *services}.isdisjoint(audience.names):
        return False
    if audience.zones and identity.zone not in audience.zones:
        return False
    if any(identity.labels.get(name) != value for name, value in audience.labels.items()):
        return False
    # Include the item's name in the hash. Otherwise the trials of all items would go to the same
    # few programs.
    digest = hashlib.sha256(f"{item}\0{identity.key}".encode()).digest()
    return int.from_bytes(digest[:8], "big") % 100 < audience.percent
