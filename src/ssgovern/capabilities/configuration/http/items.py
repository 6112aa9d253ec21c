"""Items of the configuration over HTTP.

Requests go to the primary of the item's shard, and listings are merged from all primaries.
Invariant: content never enters the audit log, because it may hold a secret.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple, cast

from ssgovern import limits
from ssgovern.capabilities.configuration import guards
from ssgovern.capabilities.configuration.http import bodies, parameters
from ssgovern.capabilities.configuration.items_for import NEWEST, ItemsFor
from ssgovern.errors import InvalidArgumentError, NotFoundError, RevisionConflictError
from ssgovern.model import ServiceKey, valid_key
from ssgovern.sdk.client.admin.pages import merge_pages
from ssgovern.sdk.configuration import limits as config_limits
from ssgovern.sdk.configuration.drafts import new_version
from ssgovern.sdk.configuration.values import ChangeWarning
from ssgovern.server.api.http.answers import Answer
from ssgovern.server.api.http.context import ApiContext
from ssgovern.server.api.http.problems import RefusedError
from ssgovern.server.api.http.request import ApiRequest, wanted_revision, wants_absent
from ssgovern.wire.pb import configuration_pb2 as pb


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
    return Answer(await page_of_items(ItemsFor.request(context, request.scope), listing))


async def page_of_items(stored: ItemsFor, request: pb.ListConfigRequest) -> bodies.ConfigItems:
    """Return a page of the items that the caller may see, from all shards.

    A search can produce pages without a match. These are skipped, until
    `limits.HTTP_SCAN_PAGES_MAX` pages have been read.
    """
    left_out: list[bodies.ConfigLeftOut] = []
    for _ in range(limits.HTTP_SCAN_PAGES_MAX):
        page = await _next_page(stored, request)
        left_out += page.left_out
        if page.items or page.next_page_token is None:
            break
        request.page_token = page.next_page_token
    return page.model_copy(update={"left_out": left_out})


async def _next_page(stored: ItemsFor, request: pb.ListConfigRequest) -> bodies.ConfigItems:
    wanted = pb.ListConfigRequest(with_left_out=True)
    wanted.MergeFrom(request)
    pages = await stored.pages("list", wanted, pb.ListConfigResponse)
    found, end = merge_pages(
        (config_item for page in pages for config_item in page.items),
        (page.next_page_token for page in pages if page.next_page_token),
        lambda config_item: config_item.item.service,
        request.page_size,
    )
    return bodies.ConfigItems(
        namespace=request.namespace,
        group=request.group,
        items=[_item_body(config_item) for config_item in found if not config_item.left_out],
        left_out=[
            bodies.ConfigLeftOut(name=config_item.item.service, reason=config_item.left_out)
            for config_item in found
            if config_item.left_out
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
    response = await ItemsFor.request(context, request.scope).read(key, query.version)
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
    assert isinstance(body, parameters.ConfigSecretRequest), "parsed as the operation declares"
    key = item_of(request)
    stored = ItemsFor.request(context, request.scope)
    stored.check(guards.REVEAL, key)
    found = await stored.version(key, body.version, reveal=True)
    fields = version_body(key.service, found).model_dump()
    return Answer(bodies.ConfigContent(**fields, content=text_of(found), trial=None))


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
    before = int(query.page_token or NEWEST)
    found = await versions_of(
        ItemsFor.request(context, request.scope), key, before, query.page_size
    )
    page = bodies.ConfigVersions(
        versions=[version_body(key.service, version) for version in found.versions],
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
    stored: ItemsFor,
    key: ServiceKey,
    before: int = NEWEST,
    size: int = config_limits.CONFIG_VERSIONS_PAGE_MAX,
) -> History:
    """Return the metadata of the versions older than `before`."""
    response = await stored.read(key, before=before)
    found = list(response.versions)[:size]
    more = bool(found) and found[-1].version > response.oldest
    return History(found, more, response.present, response.trial, response.oldest)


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


class _Condition(NamedTuple):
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
    assert isinstance(body, parameters.ConfigPublishRequest), "parsed as the operation declares"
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
    if body.dry_run:
        stored = ItemsFor.request(context, request.scope)
        await stored.validate(key, version, secret=body.secret, force=body.force)
        return Answer(_published(pb.PublishConfigResponse(), await stored.warnings(key, version)))
    return await _changed(context, request, key, version, secret=body.secret, force=body.force)


async def restore(context: ApiContext, request: ApiRequest) -> Answer:
    """Publish an earlier version of an item again."""
    body = request.body
    assert isinstance(body, parameters.ConfigRestoreRequest), "parsed as the operation declares"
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
    assert isinstance(body, parameters.ConfigPurgeRequest), "parsed as the operation declares"
    found = await ItemsFor.request(context, request.scope).purge(item_of(request), body.before)
    return Answer(bodies.ConfigPurged(purged=found.versions, oldest=found.oldest))


def _published(
    made: pb.PublishConfigResponse, warnings: Sequence[ChangeWarning]
) -> bodies.ConfigPublished:
    return bodies.ConfigPublished(
        version=made.version.version,
        proposal=None if made.version.version else made.version.proposal or None,
        changed=made.version.version > 0 and not made.unchanged,
        review=[bodies.ReviewWarning(**warning._asdict()) for warning in warnings],
        epoch=made.epoch,
        revision=made.revision,
    )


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
    stored = ItemsFor.request(context, request.scope)
    # No item is at version NEWEST, so that request fails and reports the actual version.
    if_version = NEWEST if condition.any else condition.version
    while True:
        try:
            found = await stored.publish(
                key, version, if_version=if_version, secret=secret, force=force
            )
            break
        except RevisionConflictError as error:
            if not condition.any:
                raise RefusedError(error, 412) from None
            # The caller only requires that the item exists, so retry with its current version.
            if_version = int(error.fields.get("version", 0))
            if not if_version:
                missing = NotFoundError(f"there is no {key.service}", name=key.service)
                raise RefusedError(missing, 412) from None
    body = _published(found, await stored.warnings(key, version, found))
    if version.deleted or body.proposal:
        return Answer(body)
    made = body.changed and (body.version == 1 or condition.version == 0)
    return Answer(body, str(body.version), status=201 if made else 200)


def _condition(request: ApiRequest) -> _Condition:
    absent = wants_absent(request.headers)
    if "if-match" not in request.headers:
        return _Condition(0 if absent else None)
    if absent:
        raise InvalidArgumentError(
            "If-Match and If-None-Match contradict each other: send only one",
            field="if-none-match",
        )
    number = wanted_revision(request.headers)
    return _Condition(number) if number else _Condition(any=True)
