"""Atomic releases of several items, over HTTP."""

from __future__ import annotations

from ssgovern.capabilities.configuration.http import bodies, parameters
from ssgovern.capabilities.configuration.http.items import item_of
from ssgovern.capabilities.configuration.items_for import ItemsFor
from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.configuration.drafts import new_version
from ssgovern.sdk.configuration.release_publisher import ToRelease
from ssgovern.sdk.configuration.values import ConfigRelease
from ssgovern.server.api.http.answers import Answer
from ssgovern.server.api.http.context import ApiContext
from ssgovern.server.api.http.request import ApiRequest
from ssgovern.wire.pb import configuration_pb2 as pb


async def release(context: ApiContext, request: ApiRequest) -> Answer:
    """Return the items of a release."""
    return Answer(_body(await ItemsFor.request(context, request.scope).released(item_of(request))))


async def publish(context: ApiContext, request: ApiRequest) -> Answer:
    """Publish items atomically, or roll back an earlier release."""
    body = request.body
    assert isinstance(body, parameters.ConfigReleaseRequest), "parsed as the operation declares"
    if bool(body.items) == bool(body.roll_back):
        raise InvalidArgumentError("give either items or a release to roll back", field="items")
    key, stored = item_of(request), ItemsFor.request(context, request.scope)
    if body.roll_back:
        released = await stored.roll_back(key, body.roll_back, body.comment)
    else:
        wanted = {item.name: _wanted(item, body.comment) for item in body.items}
        if len(wanted) != len(body.items):
            raise InvalidArgumentError("an item is named twice", field="items")
        released = await stored.release(key, wanted)
    items = await stored.configuration(key.namespace)
    warnings = await items.review_release(released, group=key.group)
    review = [bodies.ReviewWarning(**warning._asdict()) for warning in warnings]
    return Answer(_body(released).model_copy(update={"review": review}), status=201)


def _wanted(item: parameters.ConfigReleaseItem, comment: str) -> ToRelease:
    if item.content is None:
        return ToRelease(pb.ConfigVersion(deleted=True, comment=comment), item.if_version)
    version = new_version(item.name, item.content, type_=item.type, comment=comment)
    return ToRelease(version, item.if_version)


def _body(found: ConfigRelease) -> bodies.ConfigRelease:
    items = [
        bodies.ConfigMember(
            name=member.item,
            version=member.version,
            before=member.before or None,
            deleted=member.deleted,
        )
        for member in found.members
    ]
    return bodies.ConfigRelease(name=found.name, items=items)
