"""Decides whether a service believes the lane and the caller that a request claims (ADR 112).

The proxy's `claims.lua` and the starter's `HeaderTrustPolicy` decide in the same way.
"""

from __future__ import annotations

import logging
import os
import re
from collections.abc import Callable, Mapping
from hmac import compare_digest
from urllib.parse import unquote_plus

from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.calls.context import XID_HEADERS
from ssgovern.sdk.calls.guard import ServiceGuard
from ssgovern.sdk.calls.membership import MEMBER_HEADER, member_key

_logger = logging.getLogger("ssgovern.calls")

EDGE_VARIABLE = "SS_GOVERN_EDGE"
_EDGE_VALUES = {"": None, "true": True, "1": True, "false": False, "0": False}
_CLAIMS = ("service-lane", "ssg-caller", "ssg-labels")
_IGNORED_AT_EDGE = (*_CLAIMS, "ssg-timeout", "ssg-attempt", *XID_HEADERS)
_FORWARDING = ("x-forwarded-for", "x-real-ip", "forwarded")
"""`X-Forwarded-Proto` is left out, because Envoy adds it to calls within a mesh."""
_is_private = re.compile(
    r"(::ffff:)?(10|127|192\.168|169\.254|172\.(1[6-9]|2\d|3[01])|100\.(6[4-9]|[7-9]\d|1[01]\d|12[0-7]))\."
    r"|::1\Z|f[cd]\w\w:|fe80:"
    r"|[^.:]*\Z"  # a Unix socket, or the name of a test client
).match


def edge_in_environment() -> bool | None:
    """Return what `SS_GOVERN_EDGE` states. Raises InvalidArgumentError."""
    text = os.environ.get(EDGE_VARIABLE, "").strip().lower()
    if text not in _EDGE_VALUES:
        raise InvalidArgumentError(f"{EDGE_VARIABLE} must be true or false, not {text!r}")
    return _EDGE_VALUES[text]


class HeaderTrustPolicy:
    """The argument `edge`: True believes only members, and False believes every request."""

    def __init__(self, is_edge: bool | None = None) -> None:
        """Raises InvalidArgumentError."""
        if not isinstance(is_edge, bool | None):
            raise TypeError(f"edge must be True or False, not {is_edge!r}")
        self._is_edge = edge_in_environment() if is_edge is None else is_edge
        self._has_warned = False

    def is_member(self, guard: ServiceGuard, carried: Mapping[str, str]) -> bool:
        """Whether a request's headers need no further check. This is the fast, common case."""
        if (sent := carried.get(MEMBER_HEADER)) and sent.isascii():
            key = member_key(guard.runtime.cluster_id(), guard.name)
            return compare_digest(sent, key) or self._is_edge is False
        return self._is_edge is False

    def trusted(
        self, carried: dict[str, str], peer: str, header: Callable[[str], str | None], version: str
    ) -> dict[str, str]:
        """Return the believed headers of a request that is no member's; `carried` itself if all.

        `version` is that of HTTP, such as "1.1".
        """
        # Without further settings, nginx adds no header, but it speaks HTTP/1.0.
        is_direct = _is_private(peer) and version != "1.0" and not any(map(header, _FORWARDING))
        if is_direct and not self._is_edge:
            return carried
        ignored = _IGNORED_AT_EDGE if self._is_edge else _CLAIMS
        kept = {name: value for name, value in carried.items() if name not in ignored}
        if baggage := _without_lane(kept.pop("baggage", "")):
            kept["baggage"] = baggage
        if kept == carried:
            return carried
        if not (self._is_edge or self._has_warned):
            self._has_warned = True
            _logger.warning(
                "ignoring the lane and caller of a request from %s, which came through a proxy or "
                "from a public address. If that is your own program, upgrade its SDK, starter or "
                "gateway. If no outside user reaches this service, set %s=false",
                peer,
                EDGE_VARIABLE,
            )
        return kept


def _without_lane(baggage: str) -> str:
    """Remove the lane in any spelling, because a tracing library may decode or lower its key."""
    return ",".join(
        member
        for member in baggage.split(",")
        if unquote_plus(member.partition("=")[0]).strip().lower() != "ssg.lane"
    )
