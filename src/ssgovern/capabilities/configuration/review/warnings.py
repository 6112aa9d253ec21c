"""Reviews changes, before or after they are published.

Invariants: a review is a request of its own, so it never delays or fails a publish; `refusal.py`
does that. Nothing is stored: the warnings are computed for each reader, with that reader's rights.
No secret is read.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import suppress
from dataclasses import replace
from hashlib import sha256

from ssgovern.capabilities.configuration.content.layouts import NACOS_GROUP, PUBLIC
from ssgovern.capabilities.configuration.review import dubbo
from ssgovern.capabilities.configuration.review.changes import ItemChange, ReviewContext
from ssgovern.capabilities.configuration.validating.formats import claim_on
from ssgovern.capability import capabilities
from ssgovern.errors import LimitExceededError, NotFoundError, SsGovernError
from ssgovern.model import ServiceKey
from ssgovern.model.names import SYSTEM_NAMESPACE
from ssgovern.sdk.configuration import limits
from ssgovern.sdk.configuration.content import INVALID_AS
from ssgovern.sdk.configuration.documents import version_from_wire
from ssgovern.sdk.configuration.review import incomplete
from ssgovern.sdk.configuration.values import ChangeWarning, ConfigVersion
from ssgovern.wire.pb import configuration_pb2 as pb

_NAMED_MAX = 3


def may_warn(key: ServiceKey, version: pb.ConfigVersion | ConfigVersion) -> bool:
    """Whether a review could find anything. Most publishes are spared the request."""
    is_known = claim_on(key.service) is not None or dubbo.is_its_name(key.service)
    has_names = version.audience is not None and bool(version.audience.names)
    is_misplaced = key.group == NACOS_GROUP or key.namespace == PUBLIC
    is_deletion = version.deleted and key.namespace != SYSTEM_NAMESPACE
    return is_known or has_names or is_misplaced or is_deletion or INVALID_AS in version.labels


async def review(
    context: ReviewContext, request: pb.ReviewConfigRequest
) -> pb.ReviewConfigResponse:
    """Return the warnings that can be found in time. A failed look-up is a warning too."""
    if len(request.items) > (most := limits.CONFIG_REVIEWED_MAX):
        raise LimitExceededError(f"one review covers at most {most} items", limit=most)
    warnings = await _in_time(context, request)
    return pb.ReviewConfigResponse(warnings=[warning._asdict() for warning in warnings])


async def _in_time(context: ReviewContext, request: pb.ReviewConfigRequest) -> list[ChangeWarning]:
    warnings: dict[ChangeWarning, None] = {}
    try:
        async with asyncio.timeout(min(request.patience_ms, limits.CONFIG_REVIEW_MS_MAX) / 1000):
            changes = [await _change(context, item) for item in request.items]
            async for warning in warnings_of(context, [*filter(None, changes)]):
                warnings[
                    warning._replace(message=warning.message[: limits.CONFIG_WARNING_CHARS_MAX])
                ] = None
                if len(warnings) == limits.CONFIG_WARNINGS_MAX:
                    return [*warnings, incomplete("there are too many warnings")]
    except TimeoutError:
        return [*warnings, incomplete("the nodes are too slow")]
    except SsGovernError as error:
        return [*warnings, incomplete(error.message)]
    return [*warnings]


async def warnings_of(
    context: ReviewContext, changes: Sequence[ItemChange]
) -> AsyncIterator[ChangeWarning]:
    """Yield the warnings about changes that are made together."""
    for key, _, after, trial, _ in changes:
        if after is not None:
            if trial is not None and _drops(after, trial):
                message = (
                    f"this ends the trial of version {trial.version} of {key.service}, and drops it"
                )
                yield ChangeWarning("trial-dropped", message, key.service)
            async for code, message in _of_any_item(context, key, after):
                yield ChangeWarning(code, message, key.service)
    for capability in capabilities().values():
        own = [
            change
            for change in changes
            if claim_on(change.key.service) and capability.item_mark in change.key.service
        ]
        if own and capability.item_review:
            async for warning in capability.item_review()(context, own):
                yield warning
    for key, before, after, *_ in changes:
        if before is not None and after is None and (message := await _in_use(context, key)):
            yield ChangeWarning("deleted-in-use", message, key.service)


async def _in_use(context: ReviewContext, key: ServiceKey) -> str:
    """Warn of deleting an item that programs follow, since they notice only at their next start."""
    if claim_on(key.service) or not context.allows("config-read", key):
        return ""
    found = await context.registry.configuration.followers(key.service, group=key.group)
    # Nodes, bridges and commands follow items only for other programs.
    names = {
        subscriber.client_name
        for subscriber in found.subscribers
        if not subscriber.client_name.startswith("ss-govern ")
    }
    named = ", ".join(sorted(names)[:_NAMED_MAX])
    return named and (
        f"running programs follow {key.service}, such as {named}. They may keep its values for now,"
        " but will lack them after a restart"
    )


async def _change(context: ReviewContext, asked: pb.ReviewedItem) -> ItemChange | None:
    """Read the versions around a change; return None if there is nothing to tell this reader."""
    key = ServiceKey(context.registry.namespace, asked.group, asked.name)
    sent, may_read = asked.version, context.allows("config-read", key)
    if not (may_read or context.allows("config-publish", key)):
        return None

    async def read(number: int) -> ConfigVersion | None:
        with suppress(NotFoundError):
            items = context.registry.configuration
            return await items.get(key.service, number, group=key.group, masked=True)
        return None

    before = None if sent.version == 1 else await read(sent.version and sent.version - 1)
    trial = before if before is not None and before.audience is not None else None
    if before is not None and not sent.version:
        trial = await context.registry.configuration.trial(key.service, group=key.group)
    while before is not None and before.audience is not None:
        before = await read(before.version - 1)
    if number := sent.version or sent.restores:
        after = await read(number)
        if after is None or not (may_read or after.author == context.reader):
            return None
        if not sent.version:
            after = replace(after, version=0, restores=sent.restores, accepted=())
    else:
        is_secret = sent.secret or (before is not None and before.secret)
        content, compiled = None if is_secret else sent.content, b""
        if before is not None and before.content == content:
            compiled = before.compiled
        elif content and (claim := claim_on(key.service)):
            compile_ = claim.format().compile
            if claim.format().is_long(content, ()):
                compiled = await context.workers.do(context.reader, compile_, key, content, ())
            else:
                compiled = compile_(key, content, ())
        after = replace(version_from_wire(sent), content=content, compiled=compiled)
    before, after = (
        None if version is None or version.deleted else version for version in (before, after)
    )
    return ItemChange(key, before, after, trial, is_published=bool(sent.version))


def _drops(after: ConfigVersion, trial: ConfigVersion) -> bool:
    """Whether a version ends a trial by the way. Promoting and abandoning restore a version."""
    is_same = sha256(after.content).hexdigest() == trial.checksum if after.content else True
    return not (after.audience or after.restores or is_same)


async def _of_any_item(
    context: ReviewContext, key: ServiceKey, after: ConfigVersion
) -> AsyncIterator[tuple[str, str]]:
    name = key.service
    if key.group == NACOS_GROUP:
        yield "nacos-group", f"Nacos clients read {NACOS_GROUP} from the group default"
    if key.namespace == PUBLIC:
        unless = "unless the nodes set nacos.namespace"
        yield "nacos-namespace", f"Nacos clients read {PUBLIC} from the namespace default, {unless}"
    if after.version and (meant := after.labels.get(INVALID_AS)):
        yield "stored-as-text", f"{name} is not valid {meant}, so it is text until you correct it"
    if dubbo.is_its_name(name) and after.content is not None:
        for mistake in await context.workers.do(context.reader, dubbo.mistakes, key, after.content):
            yield mistake
    names = after.audience.names if after.audience else ()
    if any(":" in candidate for candidate in names) and context.allows("config-read", key):
        followers = await context.registry.configuration.followers(name, group=key.group)
        hosts = {
            subscriber.address for subscriber in followers.subscribers if subscriber.port == "nacos"
        } - {*names}
        for address in names:
            if (host := address.rpartition(":")[0].strip("[]")) in hosts:
                yield (
                    "trial-misses-nacos",
                    (
                        f"{address} selects no Nacos client, because they report no port. To select"
                        f" those on that machine, name {host}"
                    ),
                )
