"""The operation `getReporting`: where a polling program sends its telemetry, and how much."""

from __future__ import annotations

from ssgovern.capabilities.polling.bodies import Reporting
from ssgovern.capabilities.polling.service import PollingService
from ssgovern.model import DEFAULT_GROUP, valid_key
from ssgovern.server.api.http.answers import Answer
from ssgovern.server.api.http.context import ApiContext
from ssgovern.server.api.http.operation import FORWARDED, PREFIX, Operation
from ssgovern.server.api.http.request import WHO, ApiRequest


async def _reporting(context: ApiContext, request: ApiRequest) -> Answer:
    key = valid_key(request.path["namespace"], DEFAULT_GROUP, request.path["service"])
    access, who = context.access, request.scope.get(WHO)
    if access is not None and not access.allows(who, "register", key):
        access.check(who, "telemetry-write", *key)
    polling: PollingService = context.backend.services["polling"]
    return Answer(await polling.programs(context.backend).reporting.read(key))


GET_REPORTING = Operation(
    "getReporting",
    f"{PREFIX}/namespaces/{{namespace}}/reporting/{{service}}",
    "The collectors to which a polling program reports, and its settings for that",
    Reporting,
    _reporting,
    errors=FORWARDED,
    anywhere=True,
    other_action="telemetry-write",
    action="register",
)
