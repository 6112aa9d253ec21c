"""The HTTP operations for polling programs."""

from __future__ import annotations

from functools import cache
from importlib import import_module

from ssgovern import limits
from ssgovern.capabilities.polling.bodies import (
    PolledChanges,
    PollRequest,
    StreamQuery,
    StreamResponse,
)
from ssgovern.capabilities.polling.items.bodies import ItemsPollRequest, PolledItems
from ssgovern.capabilities.polling.reporting import GET_REPORTING
from ssgovern.capabilities.polling.services import bodies
from ssgovern.errors import ErrorCode
from ssgovern.server.api.http.operation import FOLLOWING, FORWARDED, Handle, Operation


def _lazily(module: str, name: str) -> Handle:
    """Import a handler at its first request, so that a node starts without the SDK's rules."""

    @cache
    def handler() -> Handle:
        found: Handle = getattr(import_module(f"{__package__}.{module}"), name)
        return found

    return lambda context, request: handler()(context, request)


OPERATIONS = (
    Operation(
        "openStream",
        f"{FOLLOWING}/stream",
        "Open a WebSocket that carries pollAll, heartbeats and a program's other requests",
        StreamResponse,
        _lazily("stream", "open_stream"),
        StreamQuery,
        anywhere=True,
        other_action="register",
        action="read",
    ),
    Operation(
        "pollAll",
        f"{FOLLOWING}/all",
        "Renew a lease, and wait for the changes of some services and configuration items",
        PolledChanges,
        _lazily("handler", "poll_all"),
        bodies.FollowQuery,
        (ErrorCode.OVERLOADED,),
        method="POST",
        body=PollRequest,
        body_bytes_max=2 * limits.HTTP_BODY_BYTES_MAX,
        anywhere=True,
        other_action="register",
        action="read",
    ),
    Operation(
        "pollServices",
        FOLLOWING,
        "Wait for the instances and rules of some services, and acknowledge the applied ones",
        bodies.FollowedServices,
        _lazily("handler", "poll_services"),
        bodies.FollowQuery,
        (ErrorCode.OVERLOADED,),
        method="POST",
        body=bodies.ServicesPollRequest,
        anywhere=True,
        # A program that calls nobody still follows its own rules.
        other_action="register",
        action="read",
    ),
    Operation(
        "shareLimits",
        f"{FOLLOWING}/limits",
        "Count a polling program's calls against the limits that it shares with other processes",
        bodies.SharedLimitsAnswer,
        _lazily("shared_limits", "share"),
        errors=FORWARDED,
        method="POST",
        body=bodies.ShareLimitsRequest,
        anywhere=True,
        other_action="register",
        action="read",
    ),
    GET_REPORTING,
    Operation(
        "pollItems",
        f"{FOLLOWING}/items",
        "Wait for some configuration items to change, and report the versions in use",
        PolledItems,
        _lazily("handler", "poll_items"),
        bodies.FollowQuery,
        (*FORWARDED, ErrorCode.NOT_FOUND),
        method="POST",
        body=ItemsPollRequest,
        anywhere=True,
        action="config-read",
    ),
)
