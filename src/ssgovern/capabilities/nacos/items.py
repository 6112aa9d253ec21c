"""Reads and publishes items of the configuration centre on behalf of Nacos clients.

The gateway acts with a node's rights, so this module must authorize and audit callers itself.

Invariants: the caller's right is checked for every read and change. A new version names the caller
as its author, and every change is audited. Secret content is encrypted when it crosses the network.
A caller without `config-read-secret` gets neither secret content nor its MD5.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from typing import NamedTuple

from ssgovern import limits
from ssgovern.api.foreign.callers import Caller
from ssgovern.api.foreign.context import ProtocolContext
from ssgovern.capabilities.configuration.sdk.configuration import Configuration
from ssgovern.capabilities.configuration.sdk.content import check_size, type_of
from ssgovern.capabilities.configuration.sdk.documents import version_from_wire
from ssgovern.capabilities.configuration.sdk.values import ConfigVersion
from ssgovern.capabilities.nacos.fields import Fields
from ssgovern.client.capability import CapabilityClient
from ssgovern.errors import InvalidArgumentError, NotFoundError, RevisionConflictError
from ssgovern.model import ServiceKey
from ssgovern.model.topics import topic_of
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.pb import configuration_pb2 as pb

CONFIG = "config"
"""The name of the configuration capability."""
READ, READ_SECRET, PUBLISH = "config-read", "config-read-secret", "config-publish"
APP_LABEL, TAGS_LABEL, KEY_LABEL = "appName", "config_tags", "encryptedDataKey"
"""The names of the labels in which an item's Nacos-specific attributes are stored."""

_NEWEST = (1 << 64) - 1
_TIMEOUT_S = limits.HTTP_FORWARD_MS / 1000.0
_TEXT = "text"


def md5_of(content: bytes) -> str:
    """Return the digest by which Nacos clients compare contents."""
    # Clients decode the content before hashing it, so do the same. If the digests differed, a
    # client would reread the item forever.
    as_text = content if content.isascii() else content.decode(errors="replace").encode()
    return hashlib.md5(as_text, usedforsecurity=False).hexdigest()


class Publication(NamedTuple):
    """The version that a client wants to publish."""

    content: bytes
    type: str
    """The content type, in our terms.

    `text` may also mean "unspecified", because Java clients send `text` by default.
    """
    description: str
    labels: Mapping[str, str]
    addresses: list[str]
    """The client addresses of a beta release; empty for a release to all clients."""
    if_md5: str


def read_publication(fields: Fields) -> Publication:
    """Return the publication in a request's parameters. Raises InvalidArgumentError."""
    content = fields.required("content").encode()
    check_size(content)
    if fields.text("tag") or fields.text("grayName"):
        raise InvalidArgumentError(
            "releases by tag or gray rule are not supported: use betaIps, or "
            "`ss-govern config publish --to-label`",
            field="tag",
        )
    labels = {
        APP_LABEL: fields.text("appName"),
        TAGS_LABEL: fields.text("config_tags", "configTags"),
        KEY_LABEL: fields.text("encryptedDataKey"),
    }
    return Publication(
        content,
        type_of(fields.text("type")),
        fields.text("desc"),
        {name: value for name, value in labels.items() if value},
        [each.strip() for each in fields.text("betaIps").split(",") if each.strip()],
        fields.text("casMd5"),
    )


class NacosItems:
    """Reads and changes configuration items for Nacos clients, by asking each item's primary.

    Methods raise `SsGovernError`s.
    """

    def __init__(self, context: ProtocolContext) -> None:
        self._context = context
        self._access = context.access

    async def configuration(self, namespace: str) -> Configuration:
        """Return the configuration API, which has the node's own rights.

        The calling code must therefore check the client's rights itself.
        """
        return (await self._context.backend.gateway.registry(namespace)).configuration

    # --- reading ---------------------------------------------------------------------------

    async def read(self, caller: Caller, key: ServiceKey, number: int = 0) -> ConfigVersion:
        """Return version `number` of an item with its content. 0 means the present version."""
        self._access.check(caller.principal, READ, *key)
        [found] = (await self._read(key, version=number)).versions
        if found.secret and not found.deleted:
            self._access.check(caller.principal, READ_SECRET, *key)
            self._context.backend.services[CONFIG].keys.open(topic_of(CONFIG, key), found)
            self._note(caller, "read-secret", key, [])
        return version_from_wire(found)

    async def history(self, caller: Caller, key: ServiceKey) -> list[ConfigVersion]:
        """Return the kept versions without their contents, newest first."""
        self._access.check(caller.principal, READ, *key)
        configuration = await self.configuration(key.namespace)
        try:
            return await configuration.history(key.service, group=key.group, timeout=_TIMEOUT_S)
        except NotFoundError:
            return []

    async def trial(self, caller: Caller, key: ServiceKey) -> ConfigVersion | None:
        """Return the version on trial with its content, if there is one."""
        self._access.check(caller.principal, READ, *key)
        number = (await self._latest(key)).trial
        return await self.read(caller, key, number) if number else None

    # --- changing --------------------------------------------------------------------------

    async def publish(self, caller: Caller, key: ServiceKey, wanted: Publication) -> int:
        """Publish a version; return its revision, or 0 if nothing changed."""
        self._access.check(caller.principal, PUBLISH, *key)
        latest = await self._latest(key)
        before = latest.versions[0] if latest.present else pb.ConfigVersion()
        request = pb.PublishConfigRequest(item=key_to_wire(key))
        if wanted.if_md5:
            request.if_version = before.version
            if latest.present:
                # `casMd5` is the hash of the content that the client expects to replace. For a beta
                # release, compare it with the newest version, even one on trial. For other
                # releases, compare it with the version that is published to all clients.
                number = before.version if wanted.addresses else latest.present
                await self._compare(caller, key, number, wanted.if_md5)
        version = request.version
        version.content = wanted.content
        version.type = wanted.type if wanted.type != _TEXT else before.type or type_of(key.service)
        version.description = wanted.description or before.description
        # Drop the old encryption data key, which is valid only for the old content.
        kept = {name: value for name, value in before.labels.items() if name != KEY_LABEL}
        version.labels.update({**kept, **wanted.labels})
        if wanted.addresses:
            version.audience.names.extend(wanted.addresses)
        if latest.versions and latest.versions[0].secret:
            self._context.backend.services[CONFIG].keys.seal(topic_of(CONFIG, key), version)
        try:
            return await self._change(caller, key, request)
        except InvalidArgumentError as error:
            if not error.message.startswith(f"not valid {version.type}"):
                raise
            if wanted.type != _TEXT or latest.present:
                raise _invalid_syntax(key, error, exists=latest.present > 0) from None
        # The content is invalid for the type that was guessed from the name, so publish it as text.
        version.type = _TEXT
        return await self._change(caller, key, request)

    async def delete(self, caller: Caller, key: ServiceKey) -> int:
        """Delete an item; return the revision, or 0 if there is no such item."""
        self._access.check(caller.principal, PUBLISH, *key)
        version = pb.ConfigVersion(deleted=True)
        try:
            request = pb.PublishConfigRequest(item=key_to_wire(key), version=version)
            return await self._change(caller, key, request)
        except NotFoundError:
            return 0

    async def abandon_trial(self, caller: Caller, key: ServiceKey) -> int:
        """End an item's trial; return the revision, or 0 if there is no trial."""
        self._access.check(caller.principal, PUBLISH, *key)
        latest = await self._latest(key)
        if not latest.trial:
            return 0
        comment = f"abandoned version {latest.trial}"
        version = pb.ConfigVersion(restores=latest.present, comment=comment)
        request = pb.PublishConfigRequest(
            item=key_to_wire(key), version=version, if_version=latest.trial
        )
        return await self._change(caller, key, request)

    async def _compare(self, caller: Caller, key: ServiceKey, number: int, md5: str) -> None:
        if md5_of((await self.read(caller, key, number)).content or b"") != md5:
            raise RevisionConflictError(
                f"{key.service} no longer has the content of casMd5: read it again", version=number
            )

    async def _change(
        self, caller: Caller, key: ServiceKey, request: pb.PublishConfigRequest
    ) -> int:
        request.version.author = "" if caller.principal is None else caller.principal.name
        client = await self._client()
        # Safe to retry: publishing the same content creates no new version.
        response = await client.ask(
            "publish",
            request,
            pb.PublishConfigResponse,
            key=key,
            repeatable=True,
            timeout=_TIMEOUT_S,
        )
        is_proposal = not response.version.version
        if not response.unchanged:
            action = "delete" if request.version.deleted else "publish"
            changes = [(each.name, each.before, each.after) for each in response.changes]
            self._note(caller, "propose" if is_proposal else action, key, changes)
        if is_proposal:
            # If the version was only proposed for approval, report an error. Success would make the
            # client believe that the version is live.
            number = response.version.proposal
            raise RevisionConflictError(
                f"{key.service} requires approval: the change waits as proposal {number}, until "
                f"another person runs `ss-govern config approve {key.service} {number}`",
                proposal=number,
            )
        return 0 if response.unchanged else response.revision

    async def _latest(self, key: ServiceKey) -> pb.ReadConfigResponse:
        """Return an item's newest versions without contents; empty if it never existed."""
        try:
            return await self._read(key, before=_NEWEST)
        except NotFoundError:
            return pb.ReadConfigResponse()

    async def _read(
        self, key: ServiceKey, *, version: int = 0, before: int = 0
    ) -> pb.ReadConfigResponse:
        request = pb.ReadConfigRequest(item=key_to_wire(key), version=version, before=before)
        client = await self._client()
        return await client.ask(
            "read", request, pb.ReadConfigResponse, key=key, repeatable=True, timeout=_TIMEOUT_S
        )

    async def _client(self) -> CapabilityClient:
        return CapabilityClient(CONFIG, await self._context.backend.gateway.registry())

    def _note(
        self, caller: Caller, action: str, key: ServiceKey, changes: list[tuple[str, str, str]]
    ) -> None:
        way = self._context.name
        self._context.audit.note(
            caller.principal, caller.address, way, action, str(key), changes=changes
        )


def _invalid_syntax(
    key: ServiceKey, error: InvalidArgumentError, *, exists: bool
) -> InvalidArgumentError:
    way_out = (
        "change the item's type with `ss-govern config publish --type text`"
        if exists
        else "publish it with the type text"
    )
    return InvalidArgumentError(
        f"{key.service}: {error.message}. Unlike Nacos, ss-govern checks the syntax: correct the "
        f"content, or {way_out}",
        **error.fields,
    )
