"""Decides whether a served service believes what a request's headers claim, such as its lane."""

from __future__ import annotations

import logging

from ssgovern.sdk.calls.context import split_baggage

_logger = logging.getLogger("ssgovern.calls")


class ClaimPolicy:
    """The argument `edge` of `govern`. Except at an edge, governed callers bypass it."""

    def __init__(self, service: str, is_edge: bool | None) -> None:
        self.is_edge = is_edge
        """None until the program has stated it, or has been warned."""
        self._service = service

    def believed(self, carried: dict[str, str]) -> dict[str, str]:
        """Return the headers from which to build the request's context."""
        if self.is_edge is False:
            return carried
        lane, baggage = split_baggage(carried["baggage"]) if "baggage" in carried else ("", "")
        if self.is_edge:
            trace = {key: carried[key] for key in ("traceparent", "tracestate") if key in carried}
            return trace | {"baggage": baggage}
        if lane or "service-lane" in carried:
            self.is_edge = False
            _logger.warning(
                "a request to %s chose its lane by a header, and names no calling service. If "
                "outside users reach this service without ss-govern's gateway, pass edge=True to "
                "`govern`, which ignores such headers. Otherwise pass edge=False",
                self._service,
            )
        return carried
