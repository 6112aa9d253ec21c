"""Handles `pollItems`.

Invariant: an item that exists is never shown as absent. If the caller may not have its content, it
comes with a problem.
"""

from __future__ import annotations

import asyncio
import posixpath

from ssgovern import limits
from ssgovern.capabilities.configuration.items_for import READ, READ_SECRET, ItemsFor
from ssgovern.errors import PermissionDeniedError, UnavailableError
from ssgovern.model import ServiceKey, valid_key
from ssgovern.protocols.polling.bodies import FollowQuery
from ssgovern.protocols.polling.items.operation import ItemsPollAsk, PolledItem, PolledItems
from ssgovern.protocols.polling.items.stand_in import Asked, ItemStandIn, tag_of
from ssgovern.protocols.polling.service import PollerKey, PollingService
from ssgovern.sdk.configuration.values import ConfigVersion
from ssgovern.server.api.http.answers import Answer
from ssgovern.server.api.http.context import ApiContext
from ssgovern.server.api.http.endpoints.watching import seconds_of
from ssgovern.server.api.http.request import ApiRequest, address_of
from ssgovern.server.service.fitness import Dismissals


async def follow(context: ApiContext, request: ApiRequest) -> Answer:
    """Note the versions that a program uses, and wait for its items to change."""
    program, query = request.body, request.query
    assert isinstance(program, ItemsPollAsk), "parsed as the operation declares"
    assert isinstance(query, FollowQuery), "parsed as the operation declares"
    key = PollerKey(request.caller, request.path["namespace"], request.path["group"], program.id)
    asked = {valid_key(key.namespace, e.group or key.group, e.name): e for e in program.items}
    items = ItemsFor.request(context, request.scope)
    _check_names(items, asked)
    service: PollingService = context.backend.services["polling"]
    pollers, fitness = service.of_items, context.backend.fitness
    earlier = pollers.stand_ins.get(key)
    if earlier is not None and earlier.asked.keys() != asked.keys():
        earlier.end()
    if not asked:
        return Answer(PolledItems(items=[]))
    dismissals = pollers.dismissals = pollers.dismissals or Dismissals(fitness)
    if not fitness.sends_away and (why := context.backend.not_ready()):
        raise UnavailableError(f"this node is not ready: {why}")
    if dismissals.is_due(key):
        raise fitness.error()

    def create() -> ItemStandIn:
        name = program.name.encode()[: limits.CLIENT_NAME_BYTES_MAX].decode(errors="ignore")
        address = address_of(request.scope, program.host)
        registry = context.backend.cluster_client.separate(key.namespace, name, address)
        return ItemStandIn(registry, program, asked)

    wait_s, wakeup = seconds_of(query.wait or "0"), asyncio.Event()
    request.give_time(int(wait_s * 1000) + limits.HTTP_REQUEST_MS)
    with context.item_polls.one_more(wakeup, request.caller):
        versions = await pollers.stand_in(key, create).poll(program, asked, wakeup, wait_s)
    # The caller's rights may have changed during the wait.
    _check_names(items, asked)
    found = {each: _without_content(items, each, version) for each, version in versions.items()}
    changed = [
        await _completed(items, each, body, versions[each])
        for each, body in found.items()
        if body.tag != asked[each].received
    ]
    return Answer(PolledItems(items=changed))


def _check_names(items: ItemsFor, asked: Asked) -> None:
    """Raise unless each item is readable, or is a readable one's variant for a profile.

    A role need not cover `cart-prod.yaml` beside `cart.yaml`, as long as no such item exists.
    """
    general = [(e.group, *posixpath.splitext(e.service)) for e in asked if items.allows(READ, e)]
    for key in asked:
        if not any(
            key.group == group and key.service.startswith(f"{stem}-") and key.service.endswith(end)
            for group, stem, end in general
        ):
            items.check_read(key)


def _without_content(items: ItemsFor, key: ServiceKey, version: ConfigVersion | None) -> PolledItem:
    body = PolledItem(name=key.service, group=key.group, tag=tag_of(version))
    if version is None:
        return body
    try:
        items.check_read(key)
        if version.secret:
            items.check(READ_SECRET, key)
    except PermissionDeniedError as error:
        # With a tag of its own, the item is sent again once the right has been granted.
        return body.model_copy(update={"tag": f"{body.tag} denied", "problem": error.message})
    known = {"version": version.version, "type": version.type, "secret": version.secret}
    return body.model_copy(update=known)


async def _completed(
    items: ItemsFor, key: ServiceKey, body: PolledItem, version: ConfigVersion | None
) -> PolledItem:
    if version is None or body.problem:
        return body
    content = version.content
    if content is None or version.secret:
        content = (await items.whole(key, version.version, version.revision)).content
    try:
        return body.model_copy(update={"content": content.decode()})
    except UnicodeDecodeError:
        return body.model_copy(update={"problem": "its content is not UTF-8"})
