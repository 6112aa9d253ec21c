"""The HTTP operations on rules: read, explain, list followers, publish, switches and consumers.

Rules are stored as configuration items, so the operations for items provide their history,
rollback, trials and deletion.
"""

from __future__ import annotations

from importlib import import_module

from ssgovern.capabilities.configuration import guards
from ssgovern.capabilities.configuration.http.parameters import AcceptQuery
from ssgovern.capabilities.rules.http import bodies
from ssgovern.errors import ErrorCode
from ssgovern.sdk.configuration import limits as config_limits
from ssgovern.server.api.http.answers import Answer, Stream, Upgrade
from ssgovern.server.api.http.context import ApiContext
from ssgovern.server.api.http.operation import (
    CHANGING,
    FORWARDED,
    PREFIX,
    SERVICE,
    Handle,
    Operation,
)
from ssgovern.server.api.http.request import ApiRequest


def _lazily(name: str) -> Handle:
    """Return a handler that imports the real one, `name`, at its first request.

    Nodes can then start without importing YAML and the checks of rules.
    """

    async def handle(context: ApiContext, request: ApiRequest) -> Answer | Stream | Upgrade:
        handler: Handle = getattr(import_module("ssgovern.capabilities.rules.http.handlers"), name)
        return await handler(context, request)

    return handle


OPERATIONS = (
    Operation(
        "getRules",
        f"{SERVICE}/rules",
        "The rule documents that apply to a service: its own, those for `*`, and the lanes",
        bodies.ServiceRules,
        _lazily("documents"),
        errors=FORWARDED,
        action="read",
    ),
    Operation(
        "explainCall",
        f"{SERVICE}/rules/explanation",
        "How a call of a service is decided: each step, its rule, and the instances that are left",
        bodies.CallExplained,
        _lazily("explain"),
        bodies.ExplainQuery,
        FORWARDED,
        action="read",
    ),
    Operation(
        "listRuleFollowers",
        f"{SERVICE}/rules/followers",
        "Whether each rule of a service is enforced, and which versions its clients have",
        bodies.RuleClients,
        _lazily("followers"),
        errors=FORWARDED,
        action="read",
    ),
    Operation(
        "publishRules",
        f"{PREFIX}/namespaces/{{namespace}}/rules/{{group}}",
        "Check and publish one rule document, and name the processes that will not enforce it",
        bodies.RulesPublished,
        _lazily("publish"),
        errors=(*CHANGING, ErrorCode.REVISION_CONFLICT),
        method="POST",
        guards=(guards.PUBLISH,),
        query=AcceptQuery,
        body=bodies.RulesRequest,
        body_bytes_max=config_limits.HTTP_CONFIG_BODY_BYTES_MAX,
        anywhere=True,
    ),
    Operation(
        "setSwitch",
        f"{PREFIX}/namespaces/{{namespace}}/switches/{{group}}",
        "Turn a service's switch on or off, keeping the rest of its document",
        bodies.RulesPublished,
        _lazily("switch"),
        errors=(*CHANGING, ErrorCode.NOT_FOUND, ErrorCode.REVISION_CONFLICT),
        method="POST",
        guards=(guards.PUBLISH,),
        body=bodies.SwitchRequest,
        anywhere=True,
    ),
    Operation(
        "listConsumers",
        f"{SERVICE}/consumers",
        "The consumers of a gateway, with the ids of their API keys",
        bodies.GatewayConsumers,
        _lazily("list_consumers"),
        errors=FORWARDED,
        action="read",
    ),
    Operation(
        "changeConsumer",
        f"{PREFIX}/namespaces/{{namespace}}/consumers/{{group}}",
        "Add or remove a consumer of a gateway, or one of its API keys",
        bodies.ConsumerChanged,
        _lazily("change_consumer"),
        errors=(*CHANGING, ErrorCode.NOT_FOUND, ErrorCode.REVISION_CONFLICT),
        method="POST",
        guards=(guards.PUBLISH,),
        query=AcceptQuery,
        body=bodies.ConsumerRequest,
        anywhere=True,
    ),
)
