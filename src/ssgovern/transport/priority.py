"""The order in which an overloaded process admits connections (ADR 79). Pure.

A priority is claimed before any authentication, so it grants no right, and no freedom from the
rate of admission.
"""

from __future__ import annotations

import ssl
from collections import OrderedDict
from enum import Enum, auto

URGENT_PROTOCOL = b"ss-govern/urgent"
"""Nodes and commands offer this ALPN protocol, which a port can read before the handshake."""
_FOLLOW_UPS = 4
_FOLLOW_UPS_S = 30.0
_ADDRESSES_MAX = 8_192


class Priority(Enum):
    """The classes of waiting connections, in the order of their admission."""

    URGENT = auto()
    """Other nodes, health checks and operators."""
    AHEAD = auto()
    """Single requests, and the further connections of a client that has just been admitted."""
    NEW = auto()


def mark_as_urgent(context: ssl.SSLContext) -> ssl.SSLContext:
    """Make a client's context claim `Priority.URGENT`, and return it."""
    # A proxy that ends TLS may reject a client that offers none of its own protocols.
    context.set_alpn_protocols([URGENT_PROTOCOL.decode(), "http/1.1"])
    return context


class FollowUps:
    """Lets an admitted client open its next few connections ahead of new clients.

    Most clients need several. If each were a new draw, many clients would be half served, and
    their retries would use up the time that the others need.
    """

    def __init__(self) -> None:
        self._grants: OrderedDict[str, tuple[int, float]] = OrderedDict()
        """For each address, the connections that are left, and until when."""

    def has_any(self, host: str, now_s: float) -> bool:
        """Whether an address's next connection goes ahead."""
        left, until_s = self._grants.get(host, (0, 0.0))
        return left > 0 and now_s <= until_s

    def on_admitted(self, host: str, now_s: float) -> None:
        """Count a follow-up, or else grant some to a new client."""
        if self.has_any(host, now_s):
            left, until_s = self._grants[host]
            self._grants[host] = left - 1, until_s
        elif host:
            self._grants[host] = _FOLLOW_UPS, now_s + _FOLLOW_UPS_S
            self._grants.move_to_end(host)
            if len(self._grants) > _ADDRESSES_MAX:
                self._grants.popitem(last=False)
