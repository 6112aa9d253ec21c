"""Reads and publishes items of the configuration centre on behalf of Nacos clients.

Invariant: a caller who may not read a secret gets neither its content nor its MD5.
"""

from __future__ import annotations

import hashlib
import logging
import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import NamedTuple

from ssgovern import limits
from ssgovern.capabilities.configuration import guards
from ssgovern.capabilities.configuration.cached_items import CachedItem, CachedItems
from ssgovern.capabilities.configuration.items_for import READ, ItemsFor
from ssgovern.errors import (
    InvalidArgumentError,
    NotFoundError,
    RevisionConflictError,
    SsGovernError,
    UnavailableError,
)
from ssgovern.model import DEFAULT_GROUP, ServiceKey, shard_of
from ssgovern.model.names import place_options
from ssgovern.protocols.nacos.fields import Fields
from ssgovern.protocols.nacos.followers import DUBBO_OWN_GROUP, ListeningClient, NacosFollowers
from ssgovern.protocols.nacos.names import NacosNames, SpelledKey
from ssgovern.protocols.nacos.refusals import RefusedReaders
from ssgovern.sdk.configuration.audience import AudienceIdentity
from ssgovern.sdk.configuration.content import INVALID_AS, check_size, type_of
from ssgovern.sdk.configuration.documents import version_from_wire
from ssgovern.sdk.configuration.syntax import TYPES
from ssgovern.sdk.configuration.values import ConfigVersion
from ssgovern.server.api.foreign.callers import Caller
from ssgovern.server.api.foreign.context import ProtocolContext
from ssgovern.server.api.foreign.port_clients import ClientFaultKind
from ssgovern.server.service.guards import Guard
from ssgovern.wire.pb import configuration_pb2 as pb
from ssgovern.wire.pb import model_pb2

_logger = logging.getLogger("ssgovern.nacos")

APP_LABEL, TAGS_LABEL, KEY_LABEL = "appName", "config_tags", "encryptedDataKey"
"""The names of the labels in which an item's Nacos-specific attributes are stored."""

_TEXT = "text"


def identity_of(
    address: str, claimed_ip: str = "", app: str = "", labels: Mapping[str, str] | None = None
) -> AudienceIdentity:
    """Return the client attributes that are matched against a trial's audience."""
    return AudienceIdentity(claimed_ip or address, (address, app), "", labels or {})


def md5_of(content: bytes) -> str:
    """Return the digest by which Nacos clients compare contents."""
    # Clients decode the content before hashing it, so do the same. If the digests differed, a
    # client would reread the item forever.
    as_text = content if content.isascii() else content.decode(errors="replace").encode()
    return hashlib.md5(as_text, usedforsecurity=False).hexdigest()


def type_shown(version: ConfigVersion) -> str:
    """Return the type that a client published, even if the content is stored as text."""
    meant = version.labels.get(INVALID_AS, "")
    return meant if version.type == _TEXT and meant in TYPES else version.type


class Publication(NamedTuple):
    """The version that a client wants to publish."""

    content: bytes
    type: str
    """The content type, in our terms.

    `text` may also mean "unspecified", because Java clients send `text` by default.
    """
    description: str | None
    """None keeps the item's description."""
    labels: Mapping[str, str]
    """An empty value removes its label."""
    addresses: list[str]
    """The client addresses of a beta release; empty for a release to all clients."""
    if_md5: str


def read_publication(fields: Fields) -> Publication:
    """Return the publication in a request's parameters. Raises InvalidArgumentError."""
    content = fields.required("content").encode()
    check_size(content)
    if content.isspace():
        raise InvalidArgumentError(
            "the content is blank: send some text, or delete the item", field="content"
        )
    if fields.text("tag") or fields.text("grayName"):
        raise InvalidArgumentError(
            "releases by tag or gray rule are not supported: use betaIps, or "
            "`ss-govern config publish --to-label`",
            field="tag",
        )
    labels = {
        APP_LABEL: _given(fields, "appName"),
        TAGS_LABEL: _given(fields, "config_tags", "configTags"),
        # The old data key is never kept, because it is valid only for the old content.
        KEY_LABEL: fields.text("encryptedDataKey"),
    }
    return Publication(
        content,
        type_of(fields.text("type")),
        _given(fields, "desc"),
        {name: value for name, value in labels.items() if value is not None},
        [part.strip() for part in fields.text("betaIps").split(",") if part.strip()],
        fields.text("casMd5"),
    )


def _given(fields: Fields, *names: str) -> str | None:
    """Return a parameter even if it is empty; None if it is absent."""
    is_given = any(fields.values.get(name) is not None for name in names)
    return fields.text(*names) if is_given else None


class NacosItems:
    """Reads and changes configuration items for Nacos clients. Methods raise `SsGovernError`s."""

    def __init__(self, context: ProtocolContext, names: NacosNames) -> None:
        self._context = context
        self._names = names
        self._warned: set[str] = set()
        self.cached = CachedItems(context)
        self.followers = NacosFollowers(context.item_cache.clock, self._app_of)
        self.refused = RefusedReaders()

    def _app_of(self, client: ListeningClient, items: Iterable[ServiceKey]) -> str:
        """Infer a client's application from the items that it listens to.

        Sentinel's and Dubbo's name it. Spring's, such as `orders-dev.yml`, begin with its name,
        which counts only if that service has an instance on the client's machine.
        """
        registry, hosts = self._context.backend.registry, (client.address, client.identity.key)
        for item in items:
            if item.group == DUBBO_OWN_GROUP:
                return item.service.removesuffix(".migration")
            if app := self.cached.reader_of(item):
                return app
            for end in reversed([*re.finditer(r"[-.]|$", item.service)]):
                key = ServiceKey(item.namespace, DEFAULT_GROUP, item.service[: end.start()])
                is_held = registry.placement.holds(shard_of(*key))
                service = registry.state_of(key).services.get(key) if is_held else None
                for instance in () if service is None else service.instances.values():
                    # Searching the bytes first saves decoding every instance of a large service.
                    may_fit = any(host.encode() in instance.encoded for host in hosts)
                    if may_fit and model_pb2.Instance.FromString(instance.encoded).host in hosts:
                        return key.service
        return ""

    def on_refused(self, client: ListeningClient, key: ServiceKey, error: SsGovernError) -> None:
        """Report a client that may not read an item, if the item holds rules."""
        if (app := self.cached.reader_of(key)) is not None:
            self.refused.add(client.named(app), key, error)

    def _for(self, caller: Caller) -> ItemsFor:
        return ItemsFor.client(self._context, caller)

    # --- reading from the node's cache -----------------------------------------------------

    async def used(
        self, caller: Caller, key: ServiceKey, identity: AudienceIdentity
    ) -> tuple[ConfigVersion, bytes]:
        """Return the version that a client uses, and its content. Raises NotFoundError."""
        version = await self.cached.read(caller, key, identity)
        if version is None:
            raise NotFoundError("config data not exist", name=key.service)
        if version.secret:
            client = f"{caller.address}, {key.service}"
            self._context.clients.note_fault(ClientFaultKind.STORES_SECRET, client)
        return version, version.content or b""

    async def md5(self, caller: Caller, item: CachedItem, identity: AudienceIdentity) -> str:
        """Return the MD5 of the version that a client uses; "" if the item does not exist."""
        version = await self.cached.stored(item, identity)
        if version is None:
            derived = None if item.derived is None else await item.derived.read()
            return "" if derived is None else md5_of(derived.content)
        if version.secret:
            self._for(caller).check_secret(item.key, version.labels)
        cache_key = "md5", version.version
        if cache_key not in item.rendered:
            async with item.fetching:
                if cache_key not in item.rendered:
                    if (content := version.content) is None:
                        at = version.version, version.revision
                        content = (await self._for(caller).whole(item.key, *at)).content
                    item.rendered[cache_key] = md5_of(content)
        md5: str = item.rendered[cache_key]
        return md5

    # --- reading from the primary ----------------------------------------------------------

    async def read(self, caller: Caller, key: ServiceKey, number: int = 0) -> ConfigVersion:
        """Return version `number` of an item with its content. 0 means the present version."""
        return version_from_wire(await self._for(caller).version(key, number, reveal=True))

    async def history(self, caller: Caller, key: ServiceKey) -> list[ConfigVersion]:
        """Return the kept versions without their contents, newest first."""
        configuration = await self._for(caller).configuration(key.namespace)
        try:
            return await configuration.history(key.service, group=key.group)
        except NotFoundError:
            return []

    async def trial(self, caller: Caller, key: ServiceKey) -> ConfigVersion | None:
        """Return the version on trial with its content, if there is one."""
        number = (await self._for(caller).latest(key)).trial
        return await self.read(caller, key, number) if number else None

    async def listeners(self, caller: Caller, key: ServiceKey) -> dict[str, str]:
        """Return the MD5 that each listening address has; "" if it has no version that is kept.

        Of several clients at one address, the one with the oldest version counts.
        """
        self._context.access.check(caller.principal, READ, *key)
        centre = await self._for(caller).configuration(key.namespace)
        timeout_s = limits.HTTP_FORWARD_MS / 1000.0
        found = await centre.followers(key.service, group=key.group, timeout=timeout_s)
        if found.unanswered:
            raise UnavailableError(f"node {found.unanswered[0]} did not list its listeners")
        clients = [
            subscriber
            for subscriber in found.subscribers
            if subscriber.port == "nacos" and subscriber.says
        ]
        md5s = {}
        for number in sorted({subscriber.version for subscriber in clients} - {0}):
            with suppress(NotFoundError):
                md5s[number] = md5_of((await self.read(caller, key, number)).content or b"")
        clients.sort(key=lambda subscriber: -subscriber.version)
        return {
            subscriber.stated_address or subscriber.address: md5s.get(subscriber.version, "")
            for subscriber in clients
        }

    # --- changing --------------------------------------------------------------------------

    async def publish(self, caller: Caller, item: SpelledKey, wanted: Publication) -> None:
        """Publish a version."""
        key = item.key
        latest = await self._for(caller).reading_with(guards.PUBLISH).latest(key)
        before = latest.versions[0] if latest.present else pb.ConfigVersion()
        if_version = None
        if wanted.if_md5:
            if_version = before.version
            if latest.present:
                # `casMd5` is the hash of the content that the client expects to replace. For a beta
                # release, compare it with the newest version, even one on trial. For other
                # releases, compare it with the version that is published to all clients.
                number = before.version if wanted.addresses else latest.present
                await self._compare(caller, key, number, wanted.if_md5)
        version = pb.ConfigVersion(content=wanted.content)
        version.type = wanted.type if wanted.type != _TEXT else before.type or type_of(key.service)
        version.description = (
            before.description if wanted.description is None else wanted.description
        )
        kept = {name: value for name, value in before.labels.items() if name not in wanted.labels}
        version.labels.update(kept | {name: text for name, text in wanted.labels.items() if text})
        if wanted.addresses:
            version.audience.names.extend(wanted.addresses)
        was_secret = bool(latest.versions) and latest.versions[0].secret
        await _change(self._for(caller), key, version, if_version, was_secret=was_secret)
        for merged in self._names.merged_in(item):
            if merged not in self._warned:
                self._warned.add(merged)
                _logger.warning(
                    "the Nacos client %s published %s: %s here, so their items overwrite each "
                    "other. If Nacos kept them apart, rename one",
                    caller.address,
                    key.service,
                    merged,
                )

    async def delete(self, caller: Caller, key: ServiceKey) -> None:
        """Delete an item, if it exists."""
        with suppress(NotFoundError):
            await _change(self._for(caller), key, pb.ConfigVersion(deleted=True), None)

    async def store_for(
        self, caller: Caller, guard: Guard, key: ServiceKey, content: bytes | None
    ) -> None:
        """Publish an item of the port's own, or delete it. The caller has passed `guard`."""
        version = pb.ConfigVersion(deleted=True)
        if content is not None:
            version = pb.ConfigVersion(type="json", content=content)
        items = ItemsFor.client(self._context, caller, guard.operation)
        await _change(items.unrestricted(), key, version, None)

    async def abandon_trial(self, caller: Caller, key: ServiceKey) -> None:
        """End an item's trial, if there is one."""
        latest = await self._for(caller).reading_with(guards.PUBLISH).latest(key)
        if latest.trial:
            comment = f"abandoned version {latest.trial}"
            version = pb.ConfigVersion(restores=latest.present, comment=comment)
            await _change(self._for(caller), key, version, latest.trial)

    async def _compare(self, caller: Caller, key: ServiceKey, number: int, md5: str) -> None:
        if md5_of((await self.read(caller, key, number)).content or b"") != md5:
            raise RevisionConflictError(
                f"{key.service} no longer has the content of casMd5: read it again", version=number
            )


async def _change(
    items: ItemsFor,
    key: ServiceKey,
    version: pb.ConfigVersion,
    if_version: int | None,
    *,
    was_secret: bool | None = None,
) -> None:
    response = await items.publish_or_text(
        key, version, if_version=if_version, was_secret=was_secret
    )
    if not response.version.version:
        # If the version was only proposed for approval, report an error. Success would make the
        # client believe that the version is live.
        number = response.version.proposal
        raise RevisionConflictError(
            f"{key.service} requires approval: the change waits as proposal {number}, until "
            f"another person runs `ss-govern config approve {key.service} {number}"
            f"{place_options(key.namespace, key.group)}`",
            proposal=number,
        )
