"""Items of the configuration over HTTP.

Requests go to the primary of the item's shard, and listings are merged from all primaries.
Invariants: a publication records the original caller as its author, whichever node received it;
content never enters the audit log, because it may hold a secret.
"""

from __future__ import annotations

from typing import NamedTuple, cast

from google.protobuf.message import Message
from starlette.types import Scope

from ssgovern import limits
from ssgovern.api.gateway import Gateway
from ssgovern.api.http.answers import Answer
from ssgovern.api.http.backend import Backend
from ssgovern.api.http.context import ApiContext
from ssgovern.api.http.endpoints.listing import Primaries
from ssgovern.api.http.problems import RefusedError
from ssgovern.api.http.request import WHO, ApiRequest, note_changed, wanted_revision, wants_absent
from ssgovern.capabilities.configuration import limits as config_limits
from ssgovern.capabilities.configuration.content.audit_diff import purge_changes
from ssgovern.capabilities.configuration.http import bodies, parameters
from ssgovern.capabilities.configuration.item import CONFIG, without_content
from ssgovern.capabilities.configuration.sdk.content import check_size
from ssgovern.capabilities.configuration.sdk.drafts import new_version
from ssgovern.capabilities.configuration.secrets import Keys
from ssgovern.client.operating.pages import merge_pages
from ssgovern.errors import InvalidArgumentError, NotFoundError, RevisionConflictError
from ssgovern.model import Reach, ServiceKey, valid_key
from ssgovern.model.topics import topic_of
from ssgovern.service.access import Principal
from ssgovern.wire.capability import request_to
from ssgovern.wire.codec import key_to_wire, reach_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import configuration_pb2 as pb

_ANY = (1 << 64) - 1
"""A version number higher than any real one.

A request that uses it as `if_version` always fails, and the error reports the actual version.
"""


def item_of(request: ApiRequest) -> ServiceKey:
    """Return the item that a path names. Raises InvalidArgumentError."""
    path = request.path
    return valid_key(path["namespace"], path["group"], path["item"])


# --- reading ------------------------------------------------------------------------------


async def items(context: ApiContext, request: ApiRequest) -> Answer:
    """Return a page of the items of a group."""
    query = request.query
    assert isinstance(query, parameters.ConfigItemsQuery), "parsed as the operation declares"
    listing = pb.ListConfigRequest(
        namespace=request.path["namespace"],
        group=request.path["group"],
        prefix=query.prefix,
        search=query.search,
        page_size=query.page_size,
        page_token=query.page_token,
    )
    return Answer(await page_of_items(context.backend.gateway, listing, request.reach))


async def page_of_items(
    gateway: Gateway, request: pb.ListConfigRequest, reach: Reach | None
) -> bodies.ConfigItems:
    """Return a page of the items that the caller may see (`reach`), from all shards.

    A search can produce pages without a match. These are skipped, until
    `limits.HTTP_SCAN_PAGES_MAX` pages have been read.
    """
    if reach is not None:
        reach = Reach(topic_of(CONFIG, pattern) for pattern in reach.patterns)
    left_out: list[bodies.ConfigLeftOut] = []
    for _ in range(limits.HTTP_SCAN_PAGES_MAX):
        page = await _next_page(gateway, request, reach)
        left_out += page.left_out
        if page.items or page.next_page_token is None:
            break
        request.page_token = page.next_page_token
    return page.model_copy(update={"left_out": left_out})


async def _next_page(
    gateway: Gateway, request: pb.ListConfigRequest, reach: Reach | None
) -> bodies.ConfigItems:

    def of_shards(shards: bytes) -> Message:
        wanted = pb.ListConfigRequest(shards=shards, reach=reach_to_wire(reach), with_left_out=True)
        wanted.MergeFrom(request)
        return request_to(CONFIG, "list", wanted)

    asking = Primaries(gateway, MessageType.CAPABILITY, pb.ListConfigResponse)
    pages = await asking.pages(of_shards)
    found, end = merge_pages(
        (each for page in pages for each in page.items),
        (page.next_page_token for page in pages if page.next_page_token),
        lambda each: each.item.service,
        request.page_size,
    )
    return bodies.ConfigItems(
        namespace=request.namespace,
        group=request.group,
        items=[_item_body(each) for each in found if not each.left_out],
        left_out=[
            bodies.ConfigLeftOut(name=each.item.service, reason=each.left_out)
            for each in found
            if each.left_out
        ],
        next_page_token=end,
    )


def _item_body(item: pb.ConfigItem) -> bodies.ConfigItem:
    return bodies.ConfigItem(
        **version_body(item.item.service, item.version).model_dump(),
        trial=item.trial or None,
        line=item.found_line or None,
        found=item.found_text if item.found_line else None,
    )


async def item(context: ApiContext, request: ApiRequest) -> Answer:
    """Return a version of an item with its content.

    The ETag, for use in If-Match, is the number of the returned version. But if the request names
    no version and a trial is running, the ETag is the number of the trial version, because the next
    publish must match that number.
    """
    query = request.query
    assert isinstance(query, parameters.ConfigQuery), "parsed as the operation declares"
    key = item_of(request)
    response = await read_version(context.backend.gateway, key, query.version)
    [found] = response.versions
    trial = 0 if query.version else response.trial
    tag = str(trial or found.version)
    text = None if found.secret else text_of(found)
    if query.raw and found.secret:
        raise InvalidArgumentError(
            f"{key.service} is secret: read it with readConfigSecret", field="raw"
        )
    if query.raw:
        if found.deleted:
            raise NotFoundError(
                f"{key.service} was deleted with version {found.version}", name=key.service
            )
        # Never use a media type that a browser would execute.
        media_type = "application/octet-stream" if text is None else "text/plain; charset=utf-8"
        return Answer(found.content, tag, media_type=media_type)
    fields = version_body(key.service, found).model_dump()
    return Answer(bodies.ConfigContent(**fields, content=text, trial=trial or None), tag)


async def secret(context: ApiContext, request: ApiRequest) -> Answer:
    """Return a version of a secret item with its content."""
    body = request.body
    assert isinstance(body, parameters.ConfigSecretAsk), "parsed as the operation declares"
    key = item_of(request)
    found = await secret_of(context.backend, key, body.version)
    fields = version_body(key.service, found).model_dump()
    return Answer(bodies.ConfigContent(**fields, content=text_of(found), trial=None))


async def secret_of(backend: Backend, key: ServiceKey, number: int = 0) -> pb.ConfigVersion:
    """Return a version with its decrypted content. The caller must have checked access."""
    request = pb.ReadConfigRequest(item=key_to_wire(key), version=number)
    [found] = (await _read(backend.gateway, key, request)).versions
    keys: Keys = backend.services[CONFIG].keys
    keys.open(topic_of(CONFIG, key), found)
    return found


async def version_of(gateway: Gateway, key: ServiceKey, number: int = 0) -> pb.ConfigVersion:
    """Return version `number` of an item, or the current version if `number` is 0.

    The content is included unless it is secret. Raises NotFoundError.
    """
    [found] = (await read_version(gateway, key, number)).versions
    return found


async def read_version(gateway: Gateway, key: ServiceKey, number: int = 0) -> pb.ReadConfigResponse:
    """Like `version_of`, but return the whole response. Raises NotFoundError."""
    request = pb.ReadConfigRequest(item=key_to_wire(key), version=number)
    response = await _read(gateway, key, request)
    [found] = response.versions
    if found.secret:
        found.CopyFrom(without_content(found))
    return response


def text_of(version: pb.ConfigVersion) -> str | None:
    """Return a version's content as text, or None if it is not UTF-8."""
    try:
        return version.content.decode()
    except UnicodeDecodeError:
        return None


async def versions(context: ApiContext, request: ApiRequest) -> Answer:
    """Return a page of the versions of an item, without their contents."""
    query = request.query
    assert isinstance(query, parameters.ConfigVersionsQuery), "parsed as the operation declares"
    key = item_of(request)
    before = int(query.page_token or _ANY)
    found = await versions_of(context.backend.gateway, key, before, query.page_size)
    page = bodies.ConfigVersions(
        versions=[version_body(key.service, each) for each in found.versions],
        next_page_token=str(found.versions[-1].version) if found.more else None,
    )
    return Answer(page)


class History(NamedTuple):
    """A page of an item's version metadata, newest first."""

    versions: list[pb.ConfigVersion]
    more: bool
    """Whether older versions exist."""
    present: int
    """The version published to all programs; 0 if the item is deleted."""
    trial: int
    """Number of the version on trial, or 0 if there is no trial."""
    oldest: int
    """The oldest version that is kept."""


async def versions_of(
    gateway: Gateway,
    key: ServiceKey,
    before: int = _ANY,
    size: int = config_limits.CONFIG_VERSIONS_PAGE_MAX,
) -> History:
    """Return the metadata of the versions older than `before`."""
    request = pb.ReadConfigRequest(item=key_to_wire(key), before=before)
    response = await _read(gateway, key, request)
    found = list(response.versions)[:size]
    more = bool(found) and found[-1].version > response.oldest
    return History(found, more, response.present, response.trial, response.oldest)


async def _read(
    gateway: Gateway, key: ServiceKey, request: pb.ReadConfigRequest
) -> pb.ReadConfigResponse:
    return await gateway.call(
        MessageType.CAPABILITY,
        request_to(CONFIG, "read", request),
        pb.ReadConfigResponse,
        repeatable=True,
        key=topic_of(CONFIG, key),
    )


def version_body(name: str, version: pb.ConfigVersion) -> bodies.ConfigVersion:
    """Convert a version's metadata to its response body."""
    return bodies.ConfigVersion(
        name=name,
        version=version.version,
        type=cast("bodies.ConfigType", version.type),
        size_bytes=version.size_bytes,
        checksum=version.checksum.hex(),
        published_at_ms=version.published_at_ms,
        author=version.author,
        comment=version.comment,
        description=version.description,
        labels=dict(sorted(version.labels.items())),
        secret=version.secret,
        proposal=version.proposal or None,
        approved_by=version.approved_by,
        deleted=version.deleted,
        restores=version.restores or None,
        audience=_audience_body(version.audience) if version.HasField("audience") else None,
        release=version.release.name or None,
    )


def _audience_body(audience: pb.ConfigAudience) -> bodies.ConfigAudience:
    return bodies.ConfigAudience(
        names=list(audience.names),
        zones=list(audience.zones),
        labels=dict(sorted(audience.labels.items())),
        percent=audience.percent or 100,
    )


def _audience_of(body: bodies.ConfigAudience | None) -> pb.ConfigAudience | None:
    return None if body is None else pb.ConfigAudience(**body.model_dump())


# --- changing -----------------------------------------------------------------------------


class Condition(NamedTuple):
    """The precondition of a change."""

    version: int | None = None
    """The version that the item must be at, or 0 if the item must not exist.

    If None, the version is not checked.
    """
    any: bool = False
    """Whether the item must exist."""


async def publish(context: ApiContext, request: ApiRequest) -> Answer:
    """Publish a version of an item."""
    body = request.body
    assert isinstance(body, parameters.ConfigAsk), "parsed as the operation declares"
    key = item_of(request)
    version = new_version(
        key.service,
        body.content,
        type_=body.type,
        description=body.description,
        labels=body.labels,
        comment=body.comment,
    )
    if (audience := _audience_of(body.audience)) is not None:
        version.audience.CopyFrom(audience)
    return await _changed(context, request, key, version, secret=body.secret, force=body.force)


async def restore(context: ApiContext, request: ApiRequest) -> Answer:
    """Publish an earlier version of an item again."""
    body = request.body
    assert isinstance(body, parameters.ConfigRestoreAsk), "parsed as the operation declares"
    version = pb.ConfigVersion(
        restores=body.version, comment=body.comment, audience=_audience_of(body.audience)
    )
    return await _changed(context, request, item_of(request), version)


async def delete(context: ApiContext, request: ApiRequest) -> Answer:
    """Delete an item. The deletion is recorded as a version."""
    query = request.query
    assert isinstance(query, parameters.ConfigDeletionQuery), "parsed as the operation declares"
    version = pb.ConfigVersion(deleted=True, comment=query.comment)
    return await _changed(context, request, item_of(request), version)


async def purge(context: ApiContext, request: ApiRequest) -> Answer:
    """Drop the old versions of an item."""
    body = request.body
    assert isinstance(body, parameters.ConfigPurgeAsk), "parsed as the operation declares"
    key = item_of(request)
    found = await context.backend.gateway.call(
        MessageType.CAPABILITY,
        request_to(CONFIG, "purge", pb.ConfigPurged(item=key_to_wire(key), before=body.before)),
        pb.PurgeConfigResponse,
        repeatable=True,
        key=topic_of(CONFIG, key),
    )
    note_changed(request.scope, purge_changes(found))
    return Answer(bodies.ConfigPurged(purged=found.versions, oldest=found.oldest))


async def _changed(
    context: ApiContext,
    request: ApiRequest,
    key: ServiceKey,
    version: pb.ConfigVersion,
    *,
    secret: bool | None = None,
    force: bool = False,
) -> Answer:
    condition = _condition(request)
    found = await change(
        context.backend, request.scope, key, version, condition, secret=secret, force=force
    )
    body = bodies.ConfigPublished(
        version=found.version.version,
        proposal=None if found.version.version else found.version.proposal,
        changed=found.version.version > 0 and not found.unchanged,
        epoch=found.epoch,
        revision=found.revision,
    )
    if version.deleted or body.proposal:
        return Answer(body)
    made = body.changed and (body.version == 1 or condition.version == 0)
    return Answer(body, str(body.version), status=201 if made else 200)


def _condition(request: ApiRequest) -> Condition:
    absent = wants_absent(request.headers)
    if "if-match" not in request.headers:
        return Condition(0 if absent else None)
    if absent:
        raise InvalidArgumentError(
            "If-Match and If-None-Match contradict each other: send only one",
            field="if-none-match",
        )
    number = wanted_revision(request.headers)
    return Condition(number) if number else Condition(any=True)


async def check(
    backend: Backend, key: ServiceKey, version: pb.ConfigVersion, secret: bool | None = None
) -> None:
    """Validate a version without publishing it. Raises InvalidArgumentError.

    `secret` has the same meaning as in `change`.
    """
    check_size(version.content)
    request = pb.PublishConfigRequest(item=key_to_wire(key), version=version, secret=secret)
    await seal_if_secret(backend, key, request.version, secret)
    await backend.gateway.call(
        MessageType.CAPABILITY,
        request_to(CONFIG, "check", request),
        pb.PublishConfigResponse,
        repeatable=True,
        key=topic_of(CONFIG, key),
    )


async def change(
    backend: Backend,
    scope: Scope,
    key: ServiceKey,
    version: pb.ConfigVersion,
    condition: Condition,
    *,
    secret: bool | None = None,
    force: bool = False,
) -> pb.PublishConfigResponse:
    """Publish a version on the caller's behalf, and record it for the audit log.

    `secret` sets whether the item is secret; None leaves that unchanged.
    """
    check_size(version.content)
    gateway = backend.gateway
    await seal_if_secret(backend, key, version, secret)
    principal: Principal | None = scope.get(WHO)
    version.author = "" if principal is None else principal.name
    request = pb.PublishConfigRequest(
        item=key_to_wire(key),
        version=version,
        if_version=_ANY if condition.any else condition.version,
        secret=secret,
        force=force,
    )
    while True:
        try:
            answer = await gateway.call(
                MessageType.CAPABILITY,
                request_to(CONFIG, "publish", request),
                pb.PublishConfigResponse,
                # Safe to retry: publishing the same content creates no new version.
                repeatable=True,
                key=topic_of(CONFIG, key),
            )
            break
        except RevisionConflictError as error:
            current = int(error.fields.get("version", 0))
            if not condition.any:
                raise RefusedError(error, 412) from None
            if not current:
                missing = NotFoundError(f"there is no {key.service}", name=key.service)
                raise RefusedError(missing, 412) from None
            # The caller only requires that the item exists, so retry with its current version.
            request.if_version = current
    if not answer.unchanged:
        note_changed(scope, [(each.name, each.before, each.after) for each in answer.changes])
    return answer


async def seal_if_secret(
    backend: Backend, key: ServiceKey, version: pb.ConfigVersion, secret: bool | None = None
) -> None:
    """Encrypt secret content before it crosses the network to the primary."""
    if secret or (secret is None and version.type and await _is_secret(backend.gateway, key)):
        keys: Keys = backend.services[CONFIG].keys
        keys.seal(topic_of(CONFIG, key), version)


async def _is_secret(gateway: Gateway, key: ServiceKey) -> bool:
    """Whether an item's newest version is secret. If so, the next one is secret by default."""
    try:
        found = await versions_of(gateway, key, size=1)
    except NotFoundError:
        return False
    return found.versions[0].secret
