"""Handles `pollServices`."""

from __future__ import annotations

import asyncio

from ssgovern import limits
from ssgovern.errors import InvalidArgumentError, PermissionDeniedError, UnavailableError
from ssgovern.model import check_name, valid_key
from ssgovern.protocols.polling import bodies
from ssgovern.protocols.polling.rendering import service_body
from ssgovern.protocols.polling.service import PollerKey, PollingService
from ssgovern.protocols.polling.stand_in import StandIn
from ssgovern.sdk.rules.language.items import check_service
from ssgovern.server.api.http.answers import Answer
from ssgovern.server.api.http.context import ApiContext
from ssgovern.server.api.http.endpoints.watching import seconds_of
from ssgovern.server.api.http.request import WHO, ApiRequest, address_of
from ssgovern.server.service.fitness import Dismissals


async def follow(context: ApiContext, request: ApiRequest) -> Answer:
    """Acknowledge the tags that a program has applied, and wait for its services to change."""
    program, query = request.body, request.query
    assert isinstance(program, bodies.FollowAsk), "parsed as the operation declares"
    assert isinstance(query, bodies.FollowQuery), "parsed as the operation declares"
    key = PollerKey(request.caller, request.path["namespace"], request.path["group"], program.id)
    check_name("namespace", key.namespace)
    check_name("group", key.group)
    wait_s = seconds_of(query.wait or "0")
    request.give_time(int(wait_s * 1000) + limits.HTTP_REQUEST_MS)
    service: PollingService = context.backend.services["polling"]
    fitness = context.backend.fitness
    dismissals = service.dismissals = service.dismissals or Dismissals(fitness)
    if not fitness.sends_away and (why := context.backend.not_ready()):
        raise UnavailableError(f"this node is not ready: {why}")
    if dismissals.is_due(key):
        raise fitness.error()

    def refusals() -> dict[int, bodies.FollowedService]:
        return {
            index: service_body(each.service, own=each.own, problem=problem)
            for index, each in enumerate(program.services)
            if (problem := _problem(context, request, key, each))
        }

    def create() -> StandIn:
        name = program.name.encode()[: limits.CLIENT_NAME_BYTES_MAX].decode(errors="ignore")
        address = address_of(request.scope, program.host)
        registry = context.backend.cluster_client.separate(key.namespace, name, address)
        return StandIn(registry, key.group, program, context.backend.registry.has_unclaimed)

    earlier = service.stand_ins.get(key)
    # A subscription carries its features, so new features need a new stand-in.
    if earlier is not None and (not program.services or earlier.features != program.features):
        earlier.end()
    if not program.services:
        return Answer(bodies.FollowedServices(services=[]))
    refused = refusals()
    allowed = [each for index, each in enumerate(program.services) if index not in refused]
    unsent = [each for at, each in refused.items() if each.tag != program.services[at].applied]
    wakeup = asyncio.Event()
    with context.watches.one_more(wakeup, request.caller):
        changed = await service.stand_in(key, create).poll(
            allowed, wakeup, wait_s, lambda: bool(unsent) or context.watches.stopping
        )
    if changed and refusals().keys() != refused.keys():
        # The caller's rights changed during the wait; its next poll is judged by the new ones.
        changed = []
    return Answer(bodies.FollowedServices(services=[*unsent, *changed]))


def _problem(
    context: ApiContext, request: ApiRequest, poller: PollerKey, asked: bodies.FollowedAsk
) -> str:
    """Return why one service cannot be followed, which must not stop the others."""
    access, principal = context.access, request.scope.get(WHO)
    try:
        key = valid_key(poller.namespace, poller.group, asked.service)
        check_service(asked.service)
        if access is not None and not (asked.own and access.allows(principal, "register", key)):
            access.check(principal, "read", *key)
    except (InvalidArgumentError, PermissionDeniedError) as error:
        return error.message
    return ""
