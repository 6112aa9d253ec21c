"""The operation `getReporting`: where a polling program sends its telemetry, and how much."""

from __future__ import annotations

from pydantic import Field

from ssgovern.capabilities.polling.service import PollingService
from ssgovern.errors import InvalidArgumentError
from ssgovern.model import DEFAULT_GROUP, valid_key
from ssgovern.server.api.http.answers import Answer
from ssgovern.server.api.http.bodies import Body
from ssgovern.server.api.http.context import ApiContext
from ssgovern.server.api.http.operation import FORWARDED, PREFIX, Operation
from ssgovern.server.api.http.request import WHO, ApiRequest


class ReportTarget(Body):
    """A collector that the nodes have admitted. No other may receive a program's token."""

    id: str
    host: str
    port: int
    mapped_port: int = Field(description="try this port first, if it is not 0")
    is_at_node: bool = Field(description="use the host at which the program reaches the node")
    is_available: bool


class Reporting(Body):
    """The collectors, and the report settings of one service."""

    collectors: list[ReportTarget]
    tls: bool = Field(description="whether the collectors speak TLS")
    settings: dict[str, str] = Field(description="those that the configuration centre has")
    problem: str = Field(description="why an item with settings is ignored; empty if none is")


async def _reporting(context: ApiContext, request: ApiRequest) -> Answer:
    # Imported at the first request, so that a node starts without the SDK.
    from ssgovern.sdk.telemetry import collector_discovery, settings

    key = valid_key(request.path["namespace"], DEFAULT_GROUP, request.path["service"])
    access, who, services = context.access, request.scope.get(WHO), context.backend.services
    if access is not None and not access.allows(who, "register", key):
        access.check(who, "telemetry-write", *key)
    polling: PollingService = services["polling"]
    programs, telemetry = polling.programs(context.backend), services.get("telemetry")
    found = [] if telemetry is None else await telemetry.recent_collectors(programs.cluster)
    changes: dict[str, object] = {}
    problem = ""
    for name in (settings.NAMESPACE_ITEM, settings.item_of(key.service)):
        version = await programs.copies.read_item(key._replace(service=name))
        try:
            changes |= {} if version is None else collector_discovery.read_item(name, version)
        except InvalidArgumentError as error:
            problem = f"{name} is ignored: {error.message}"
    body = Reporting(
        collectors=[
            ReportTarget(**{name: getattr(each, name) for name in ReportTarget.model_fields})
            for each in found
        ],
        tls=telemetry is not None and telemetry.tls is not None,
        settings={name: str(value) for name, value in changes.items()},
        problem=problem,
    )
    return Answer(body)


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
