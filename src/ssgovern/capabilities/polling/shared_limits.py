"""Handles `shareLimits`: passes a polling program's requests on to the primary of a service.

They name the program as the holder of its shares. So the primary sees it as it sees an SDK client,
and divides one limit among programs of both kinds. Every node computes the same holder, so a load
balancer may send each request to another node.
"""

from __future__ import annotations

import asyncio
from typing import TypeVar

from google.protobuf.message import Message

from ssgovern.capabilities.polling.programs import session_id_of
from ssgovern.capabilities.polling.services import bodies
from ssgovern.errors import SsGovernError
from ssgovern.model import valid_key
from ssgovern.sdk.calls.limiters.shared_limits import ask_primary
from ssgovern.sdk.rules.language.items import check_service
from ssgovern.server.api.http.answers import Answer
from ssgovern.server.api.http.context import ApiContext
from ssgovern.server.api.http.request import WHO, ApiRequest
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.pb import quota_pb2

M = TypeVar("M", bound=Message)

_RIGHTS = {"callee": "register", "caller": "read"}
"""As on the native port. The node's own client may do everything."""


async def share(context: ApiContext, request: ApiRequest) -> Answer:
    """Return the primary's grants and decisions. A request with neither checks that it answers."""
    asked, namespace, group = request.body, request.path["namespace"], request.path["group"]
    assert isinstance(asked, bodies.ShareLimitsRequest), "parsed as the operation declares"
    key = valid_key(namespace, group, asked.service)
    check_service(asked.service)
    if context.access is not None:
        context.access.check(request.scope.get(WHO), _RIGHTS[asked.side], *key)
    # Without a token, the caller is an address, which may be any of a load balancer's.
    caller = request.caller if request.scope.get(WHO) else ""
    holder = session_id_of(caller, namespace, group, asked.id)
    registry = await context.backend.cluster_client.registry(namespace)
    client, service = registry.capability("rules"), key_to_wire(key)

    async def ask(verb: str, message: Message, answer: type[M]) -> M:
        return await ask_primary(client, key, f"{verb}-at-{asked.side}", message, answer)

    shares = quota_pb2.SharesRequest(service=service, holder=holder)
    for report in asked.reports:
        shares.reports.add(**report.model_dump() | {"limit": bytes.fromhex(report.limit)})
    granted = quota_pb2.SharesResponse()
    decided: list[asyncio.Task[quota_pb2.TakeResponse]] = []
    failure: BaseException | None = None
    try:
        async with asyncio.TaskGroup() as tasks:
            for asked_take in asked.takes:
                fields = asked_take.model_dump()
                fields["counter"] = bytes.fromhex(asked_take.counter)
                take = quota_pb2.TakeRequest(service=service, **fields)
                decided.append(tasks.create_task(ask("take", take, quota_pb2.TakeResponse)))
            if asked.reports or not asked.takes:
                granted = await ask("share", shares, quota_pb2.SharesResponse)
    except* SsGovernError as errors:
        failure = errors.exceptions[0]
    if failure is not None:
        raise failure
    return Answer(
        bodies.SharedLimitsAnswer(
            grants=[*map(_grant, granted.grants)],
            decisions=[_decision(task.result()) for task in decided],
        )
    )


def _grant(grant: quota_pb2.ShareGrant) -> bodies.SharedGrant:
    fields = {name: getattr(grant, name) for name in bodies.SharedGrant.model_fields}
    return bodies.SharedGrant(**fields)


def _decision(answer: quota_pb2.TakeResponse) -> bodies.SharedDecision:
    return bodies.SharedDecision(admitted=answer.admitted, used=answer.used, asked=answer.asked)
