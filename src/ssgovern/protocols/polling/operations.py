"""The HTTP operations for polling programs."""

from __future__ import annotations

from importlib import import_module

from ssgovern.errors import ErrorCode
from ssgovern.protocols.polling import bodies
from ssgovern.protocols.polling.reporting import GET_REPORTING
from ssgovern.server.api.http.answers import Answer, Stream
from ssgovern.server.api.http.context import ApiContext
from ssgovern.server.api.http.operation import FOLLOWING, FORWARDED, Handle, Operation
from ssgovern.server.api.http.request import ApiRequest


async def _follow(context: ApiContext, request: ApiRequest) -> Answer | Stream:
    # Imported at the first request, so that a node starts without the SDK's rules.
    handle: Handle = import_module("ssgovern.protocols.polling.handler").follow
    return await handle(context, request)


async def _share(context: ApiContext, request: ApiRequest) -> Answer | Stream:
    handle: Handle = import_module("ssgovern.protocols.polling.sharing").share
    return await handle(context, request)


OPERATIONS = (
    Operation(
        "pollServices",
        FOLLOWING,
        "Wait for the instances and rules of some services, and acknowledge the applied ones",
        bodies.FollowedServices,
        _follow,
        bodies.FollowQuery,
        (ErrorCode.OVERLOADED,),
        method="POST",
        body=bodies.FollowAsk,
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
        _share,
        errors=FORWARDED,
        method="POST",
        body=bodies.SharingAsk,
        anywhere=True,
        other_action="register",
        action="read",
    ),
    GET_REPORTING,
)
