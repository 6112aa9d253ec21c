"""Atomic releases of several items, over HTTP.

The node's own SDK client publishes them. That client has all rights, so this module checks the
caller's right to every item.
"""

from __future__ import annotations

from starlette.types import Scope

from ssgovern.api.http.answers import Answer
from ssgovern.api.http.context import ApiContext
from ssgovern.api.http.request import WHO, ApiRequest, note_changed
from ssgovern.capabilities.configuration.http import bodies, parameters
from ssgovern.capabilities.configuration.http.items import item_of, seal_if_secret
from ssgovern.capabilities.configuration.sdk.drafts import new_version
from ssgovern.capabilities.configuration.sdk.release_publisher import ToRelease
from ssgovern.capabilities.configuration.sdk.releases import rolled_back
from ssgovern.capabilities.configuration.sdk.values import ConfigRelease
from ssgovern.errors import InvalidArgumentError, PermissionDeniedError
from ssgovern.service.access import Principal
from ssgovern.wire.pb import configuration_pb2 as pb


async def release(context: ApiContext, request: ApiRequest) -> Answer:
    """Return the items of a release."""
    key = item_of(request)
    registry = await context.backend.gateway.registry(key.namespace)
    return Answer(_body(await registry.configuration.released(key.service, group=key.group)))


async def publish(context: ApiContext, request: ApiRequest) -> Answer:
    """Publish items atomically, or roll back an earlier release."""
    body = request.body
    assert isinstance(body, parameters.ConfigReleaseAsk), "parsed as the operation declares"
    if bool(body.items) == bool(body.roll_back):
        raise InvalidArgumentError("give either items or a release to roll back", field="items")
    key = item_of(request)
    configuration = (await context.backend.gateway.registry(key.namespace)).configuration
    if body.roll_back:
        before = await configuration.released(body.roll_back, group=key.group)
        wanted = rolled_back(before, body.comment)
    else:
        wanted = {each.name: _wanted(each, body.comment) for each in body.items}
        if len(wanted) != len(body.items):
            raise InvalidArgumentError("an item is named twice", field="items")
    for name in wanted:
        if request.reach is not None and not request.reach.matches(key._replace(service=name)):
            raise PermissionDeniedError(f"the right to publish {name} is missing", service=name)
    for name, each in wanted.items():
        await seal_if_secret(context.backend, key._replace(service=name), each.version)
    released = await configuration.release_versions(
        key.service, wanted, group=key.group, author=_author(request.scope)
    )
    note_changed(
        request.scope,
        [(each.item, str(each.before), str(each.version)) for each in released.members],
    )
    return Answer(_body(released), status=201)


def _wanted(item: parameters.ConfigReleaseItem, comment: str) -> ToRelease:
    if item.content is None:
        return ToRelease(pb.ConfigVersion(deleted=True, comment=comment), item.if_version)
    version = new_version(item.name, item.content, type_=item.type, comment=comment)
    return ToRelease(version, item.if_version)


def _author(scope: Scope) -> str:
    principal: Principal | None = scope.get(WHO)
    return "" if principal is None else principal.name


def _body(found: ConfigRelease) -> bodies.ConfigRelease:
    items = [
        bodies.ConfigMember(
            name=each.item, version=each.version, before=each.before or None, deleted=each.deleted
        )
        for each in found.members
    ]
    return bodies.ConfigRelease(name=found.name, items=items)
