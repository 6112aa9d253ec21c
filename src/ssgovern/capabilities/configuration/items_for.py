"""Reads and changes configuration items on behalf of a caller of a node's ports.

The node's cluster client has all rights, so HTTP, the console and the protocols of other registries
reach items only through `ItemsFor`.

Invariants: each request is checked against the caller's present rights. A change names the caller
as its author, and is audited. Secret content crosses the network encrypted, and is returned only
when asked for, to a caller with `config-read-secret`, with an audit entry. A user from Nacos reads
and changes only the secrets that came from there.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Container, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Any, Protocol, TypeVar

from google.protobuf.message import Message
from starlette.datastructures import QueryParams
from starlette.types import Scope

from ssgovern.capabilities.configuration import guards
from ssgovern.capabilities.configuration.content.audit_diff import acceptance_changes, purge_changes
from ssgovern.capabilities.configuration.item import CONFIG, without_content
from ssgovern.capabilities.configuration.namespace_directory import NamespaceDirectory
from ssgovern.capabilities.configuration.review.changes import ReviewContext
from ssgovern.capabilities.configuration.review.warnings import review
from ssgovern.capabilities.configuration.secrets import Keys
from ssgovern.capabilities.configuration.validating.formats import claim_on
from ssgovern.capabilities.configuration.validating.validation import AS_TEXT
from ssgovern.errors import InvalidArgumentError, NotFoundError, UnavailableError
from ssgovern.model import Reach, ServiceKey
from ssgovern.model.authors import person_of
from ssgovern.model.copies import FROM_NACOS_LABEL
from ssgovern.model.namespaces import NAMESPACES_GROUP
from ssgovern.model.topics import SCHEMA, topic_of
from ssgovern.runtime import Runtime
from ssgovern.sdk.client.admin.subscribers import ServiceSubscribers
from ssgovern.sdk.client.capability import CapabilityClient
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.configuration.configuration import Configuration
from ssgovern.sdk.configuration.content import INVALID_AS, check_size
from ssgovern.sdk.configuration.hazards import codes_in
from ssgovern.sdk.configuration.limits import CONFIG_VERSIONS_PAGE_MAX
from ssgovern.sdk.configuration.release_publisher import ToRelease
from ssgovern.sdk.configuration.releases import rolled_back
from ssgovern.sdk.configuration.review import as_published
from ssgovern.sdk.configuration.values import ChangeWarning, ConfigRelease
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.server.api.http.context import HttpPort
from ssgovern.server.api.http.endpoints.listing import Primaries
from ssgovern.server.api.http.request import actor_of
from ssgovern.server.service.access import INTERNAL, has_by_role
from ssgovern.server.service.guards import Actor, Guard, Permit
from ssgovern.server.service.serving_status import ServingStatus
from ssgovern.transport.worker_queue import WorkerQueue
from ssgovern.wire.capability import request_to
from ssgovern.wire.codec import key_from_wire, key_to_wire, reach_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import configuration_pb2 as pb

if TYPE_CHECKING:
    from ssgovern.server.api.foreign.callers import Caller
    from ssgovern.server.api.foreign.context import ProtocolContext

M = TypeVar("M", bound=Message)
L = TypeVar("L")

READ, READ_SECRET = "config-read", guards.REVEAL.right
PUBLISH, APPROVE = guards.PUBLISH.right, guards.APPROVE.right
NEWEST = (1 << 64) - 1
"""A version number higher than any real one."""

_Paged = (
    pb.ListConfigRequest | pb.FindConfigRequest | pb.CountConfigRequest | pb.ConfigProposalsRequest
)
_Listing = _Paged | pb.ListConfigGroupsRequest


class ItemsNode(Protocol):
    """The parts of a node through which items are reached. See `Backend` for their meaning."""

    @property
    def services(self) -> Mapping[str, Any]:
        """The service of each capability."""

    @property
    def runtime(self) -> Runtime:
        """The source of time."""

    @property
    def cluster_client(self) -> ClusterClient:
        """The client for all requests."""


@dataclass(frozen=True, slots=True)
class ItemsFor:
    """The items as one caller may use them. Methods raise `SsGovernError`s."""

    _backend: ItemsNode
    _actor: Actor
    _on_written: Callable[[ServiceKey, int], None] | None = None
    _to_read: str | Guard = READ
    _serving_status: ServingStatus | None = None
    """Set for the clients of other registries, which do not wait for a primary as the SDK does."""
    _workers: WorkerQueue | None = None
    accepted: Sequence[str] = ()
    """The codes of the hazards that the caller accepts for its changes."""

    @classmethod
    def request(cls, port: HttpPort, scope: Scope) -> ItemsFor:
        """Act for the caller of the HTTP API or the console, with the URL's `accept`."""
        accepted = codes_in(QueryParams(scope.get("query_string", b"")).getlist("accept"))
        actor = actor_of(port.access, scope)
        return cls(port.backend, actor, _workers=port.worker_queue, accepted=accepted)

    @classmethod
    def client(cls, context: ProtocolContext, caller: Caller, operation: str = "") -> ItemsFor:
        """Act for a client of another registry. Reads of the node's cache include its writes.

        `operation` is audited instead, if an item only stores something of the protocol's own.
        """
        actor, backend = context.actor(caller, operation), context.backend
        return cls(backend, actor, context.item_cache.note_write, READ, backend.serving_status)

    def reading_with(self, action: str | Guard) -> ItemsFor:
        """Read with another right than `config-read`, such as a publisher's look at an item."""
        return replace(self, _to_read=action)

    def unrestricted(self) -> ItemsFor:
        """Act with the node's rights, for a result that callers share. Reads are not audited.

        Apply each caller's rights before showing it the result.
        """
        return replace(self, _actor=self._actor._replace(access=None))

    # --- rights ----------------------------------------------------------------------------

    def check(self, action: str | Guard, key: ServiceKey) -> None:
        """Raise unless the caller has a right to an item, or would pass a guard."""
        if isinstance(action, Guard):
            action.check(self._actor, key)
        else:
            self._actor.check(action, key)

    def check_read(self, key: ServiceKey) -> None:
        """Raise unless the caller may read an item."""
        self.check(self._to_read, key)

    def allows(self, action: str, key: ServiceKey) -> bool:
        """Whether the caller has a right to an item."""
        return self._actor.allows(action, key)

    def reach(self, namespace: str) -> Reach | None:
        """Return the items that the caller may list, or None for all. Raises if there are none."""
        if self._actor.access is None:
            return None
        return self._actor.access.reach(
            self._actor.principal, self._read_right, namespace=namespace
        )

    def check_secret(self, key: ServiceKey, labels: Container[str] = ()) -> Permit:
        """Raise unless the caller may read the content of a secret version with these labels."""
        is_own = FROM_NACOS_LABEL in labels and self._has_from_nacos(READ, key)
        return guards.REVEAL.admit(self._actor, key, right=READ if is_own else "")

    def admit_to_secret(self, key: ServiceKey, labels: Container[str] = ()) -> None:
        """Raise unless the caller may read a secret item's content, and audit that it does."""
        if self._actor.access is not None:
            permit = self.check_secret(key, labels)
            if self._serving_status is not None and self._actor.access.enforced:
                most_s = self._backend.services[CONFIG].secrets_unfit_s
                if self._serving_status.unfit_s > most_s:
                    raise UnavailableError(
                        f"this node may have missed revoked rights for over {most_s} s"
                        " (config.secrets_unfit_s), so it serves no secrets: ask another"
                    )
            permit.end()

    def restrict(self, request: _Listing) -> None:
        """Make the primaries leave out of a listing the items that the caller may not read."""
        if isinstance(request, pb.ListConfigRequest) and claim_on(request.prefix) is not None:
            # The right to a service can imply the right to such items, for example to its rules.
            first = ServiceKey(request.namespace, request.group, request.prefix)
            if self._actor.access is None or self._actor.access.implies(
                self._actor.principal, self._read_right, first
            ):
                return
        namespace = "" if isinstance(request, pb.CountConfigRequest) else request.namespace
        if (reach := self.reach(namespace)) is not None:
            topics = Reach(topic_of(CONFIG, pattern) for pattern in reach.patterns)
            del request.reach[:]
            request.reach.extend(reach_to_wire(topics))

    # --- reading ---------------------------------------------------------------------------

    async def read(
        self,
        key: ServiceKey,
        number: int = 0,
        *,
        before: int = 0,
        page_size: int = 0,
        reveal: bool = False,
    ) -> pb.ReadConfigResponse:
        """Read version `number`, by default the present one. Raises NotFoundError.

        With `before`, list the versions older than that instead, without their contents. Secret
        content is left out unless `reveal` is set.
        """
        request = pb.ReadConfigRequest(
            item=key_to_wire(key), version=number, before=before, page_size=page_size
        )
        self.check_read(key)
        response = await self._ask(key, "read", request, pb.ReadConfigResponse)
        for version in response.versions:
            if version.secret and reveal and not (version.deleted or before):
                self._reveal(key, version)
            elif version.secret:
                version.CopyFrom(without_content(version))
        return response

    def _reveal(self, key: ServiceKey, version: pb.ConfigVersion) -> None:
        self.check_secret(key, version.labels)
        self._keys.open(topic_of(CONFIG, key), version)
        if len(version.content) != version.size_bytes:
            raise UnavailableError(
                f"the primary withheld the content of {key.service} from this node: give all nodes"
                " the same cluster.secret"
            )
        self.admit_to_secret(key, version.labels)

    async def whole(self, key: ServiceKey, number: int, revision: int) -> pb.ConfigVersion:
        """Return a pushed version with its long or secret content, from this node if it has it."""
        self.check_read(key)
        service = self._backend.services[CONFIG]
        own: pb.ConfigVersion | None = service.own_version(topic_of(CONFIG, key), number, revision)
        if own is None:
            return await self.version(key, number, reveal=True)
        if own.secret:
            self._reveal(key, own)
        return own

    async def version(
        self, key: ServiceKey, number: int = 0, *, reveal: bool = False
    ) -> pb.ConfigVersion:
        """Like `read`, but return only the version."""
        [found] = (await self.read(key, number, reveal=reveal)).versions
        return found

    async def latest(self, key: ServiceKey, count: int = 1) -> pb.ReadConfigResponse:
        """Return an item's newest versions without contents; empty if it never existed."""
        try:
            return await self.read(key, before=NEWEST, page_size=count)
        except NotFoundError:
            return pb.ReadConfigResponse()

    async def proposals(self, request: pb.ConfigProposalsRequest) -> list[pb.ConfigProposal]:
        """Return the proposals that the caller may read, without content, sorted by item."""
        found: dict[tuple[ServiceKey, int], pb.ConfigProposal] = {}
        while True:
            pages = await self.pages("proposals", request, pb.ConfigProposalsResponse)
            for proposal in (
                config_proposal for page in pages for config_proposal in page.proposals
            ):
                found[key_from_wire(proposal.item), proposal.version.proposal] = proposal
            # A token is the shard at which a primary has stopped. The others repeat some lines.
            if not (tokens := [page.next_page_token for page in pages if page.next_page_token]):
                return [found[key] for key in sorted(found)]
            request.page_token = min(tokens, key=int)

    async def proposal(
        self, key: ServiceKey, number: int, *, closed: bool = False, reveal: bool = False
    ) -> pb.ConfigProposal:
        """Return a proposal, with secret content only if `reveal` is set. Raises NotFoundError."""
        request = pb.ReadConfigProposalRequest(
            item=key_to_wire(key), proposal=number, closed=closed
        )
        self.check_read(key)
        found = await self._ask(key, "proposal", request, pb.ConfigProposal)
        if found.version.secret and reveal:
            self._reveal(key, found.version)
        elif found.version.secret:
            found.version.CopyFrom(without_content(found.version))
        return found

    async def listeners(self, key: ServiceKey, timeout_s: float) -> ServiceSubscribers:
        """Return the applications that follow an item, through any protocol."""
        self.check_read(key)
        return await self._cluster.applications(topic_of(CONFIG, key), timeout_s)

    async def released(self, key: ServiceKey) -> ConfigRelease:
        """Return a release. Raises NotFoundError."""
        self.check_read(key)
        return await (await self._raw(key.namespace)).released(key.service, group=key.group)

    async def pages(self, operation: str, request: _Paged, answer: type[M]) -> list[M]:
        """Return one page of a listing from each primary."""
        self.restrict(request)

        def of_shards(shards: bytes) -> Message:
            request.shards = shards
            return request_to(CONFIG, operation, request)

        asking = Primaries(self._cluster, MessageType.CAPABILITY, answer)
        return await asking.pages(of_shards)

    async def configuration(self, namespace: str) -> Configuration:
        """Return the SDK's interface, with the caller's rights. It never returns secret content.

        It can list, read, check and publish items, and list their followers.
        """
        return Configuration(_CallerClient(self, await self._cluster.registry(namespace)))

    async def review(self, request: pb.ReviewConfigRequest) -> pb.ReviewConfigResponse:
        """Review changes for the caller."""
        assert self._workers is not None, "the other registries' protocols carry no warnings"
        registry, now_s = (
            await self._cluster.registry(request.namespace),
            self._backend.runtime.wall_ms() / 1000,
        )
        return await review(
            ReviewContext(registry, self.allows, self._actor.name, self._workers, now_s), request
        )

    async def warnings(
        self,
        key: ServiceKey,
        version: pb.ConfigVersion,
        made: pb.PublishConfigResponse | None = None,
    ) -> Sequence[ChangeWarning]:
        """Return the warnings about a version: before its publish, or after it with the result."""
        if made is not None and not made.may_warn:
            return ()
        sent = pb.PublishConfigRequest(item=key_to_wire(key), version=version)
        asked = [as_published(sent, made or pb.PublishConfigResponse())]
        items = await self.configuration(key.namespace)
        return await items.review_versions(asked, is_published=made is not None)

    # --- changing --------------------------------------------------------------------------

    async def publish(
        self,
        key: ServiceKey,
        version: pb.ConfigVersion,
        *,
        if_version: int | None = None,
        secret: bool | None = None,
        was_secret: bool | None = None,
        force: bool = False,
        repeatable: bool = True,
    ) -> pb.PublishConfigResponse:
        """Publish, restore or delete. If the item needs approval, the result has version 0.

        `secret` sets whether the item is secret; None leaves that unchanged. `was_secret` saves a
        read, if the calling code has just seen the newest version. Repeating a request is harmless,
        but its result then says `unchanged`; turn `repeatable` off if that must mean a lost race.
        """
        with guards.of_version(version).admit(self._actor, key) as permit:
            request = await self._request(key, version, secret, was_secret, force=force)
            if if_version is not None:
                request.if_version = if_version
            response = await self._ask(
                key, "publish", request, pb.PublishConfigResponse, repeatable=repeatable
            )
            guards.on_published(permit, response)
            return self._on_changed(permit, key, response)

    async def publish_or_text(
        self,
        key: ServiceKey,
        version: pb.ConfigVersion,
        *,
        if_version: int | None = None,
        was_secret: bool | None = None,
        repeatable: bool = True,
    ) -> pb.PublishConfigResponse:
        """Publish for a protocol whose original stores any value. This modifies `version`.

        Content that is not valid for its type is stored as text with the label `INVALID_AS`, unless
        a schema guards the item.
        """
        publish = partial(
            self.publish, key, if_version=if_version, was_secret=was_secret, repeatable=repeatable
        )
        return await or_text(publish, key, version)

    async def validate_or_text(self, key: ServiceKey, version: pb.ConfigVersion) -> None:
        """Modify `version` as `publish_or_text` would, without publishing it."""
        await or_text(partial(self.validate, key), key, version)

    async def validate(
        self,
        key: ServiceKey,
        version: pb.ConfigVersion,
        *,
        secret: bool | None = None,
        force: bool = False,
    ) -> pb.PublishConfigResponse:
        """Raise InvalidArgumentError if `publish` would reject a version."""
        self.check(guards.of_version(version), key)
        request = await self._request(key, version, secret, None, force=force)
        return await self._ask(key, "check", request, pb.PublishConfigResponse)

    async def decide(
        self, key: ServiceKey, number: int, *, approve: bool, comment: str = ""
    ) -> pb.PublishConfigResponse:
        """Approve or refuse another person's proposal, or withdraw the caller's own."""
        is_own = False
        if not approve and not self.allows(APPROVE, key):
            with suppress(NotFoundError):
                proposed = (await self.unrestricted().proposal(key, number)).version
                is_own = person_of(proposed.author) == person_of(self._actor.name)
        request = pb.DecideConfigRequest(
            item=key_to_wire(key),
            proposal=number,
            refused=not approve,
            comment=comment,
            author=self._actor.name,
        )
        with guards.admit_decision(self._actor, key, approve=approve, is_own=is_own) as permit:
            response = await self._ask(
                key, "decide", request, pb.PublishConfigResponse, repeatable=approve
            )
            return self._on_changed(permit, key, response)

    async def purge(self, key: ServiceKey, before: int) -> pb.PurgeConfigResponse:
        """Drop an item's old versions, as `Configuration.purge` does."""
        request = pb.ConfigPurged(item=key_to_wire(key), before=before)
        with guards.PURGE.admit(self._actor, key) as permit:
            response = await self._ask(key, "purge", request, pb.PurgeConfigResponse)
            permit.changes = purge_changes(response)
        return response

    async def release(self, key: ServiceKey, wanted: Mapping[str, ToRelease]) -> ConfigRelease:
        """Publish items atomically, as the release `key`. This seals the versions in `wanted`."""
        with guards.RELEASE.admit(self._actor, key) as permit:
            for name, released in wanted.items():
                item = key._replace(service=name)
                self.check(READ if released.is_condition else guards.RELEASE, item)
                self._check_naming(item)
                released.version.credential = self._credential
                await self._maybe_seal(item, released.version, None)
            raw = await self._raw(key.namespace)
            made = await raw.release_versions(
                key.service, wanted, group=key.group, author=self._actor.name, accept=self.accepted
            )
            members = (
                (member.item, str(member.before), str(member.version)) for member in made.members
            )
            permit.changes = [*acceptance_changes(self.accepted), *members]
        return made

    async def roll_back(self, key: ServiceKey, release: str, comment: str) -> ConfigRelease:
        """Undo a release, as the new release `key`."""
        self.check(guards.RELEASE, key)
        before = await self.unrestricted().released(key._replace(service=release))
        return await self.release(key, rolled_back(before, comment))

    async def _request(
        self,
        key: ServiceKey,
        version: pb.ConfigVersion,
        secret: bool | None,
        was_secret: bool | None,
        *,
        force: bool,
    ) -> pb.PublishConfigRequest:
        check_size(version.content)
        self._check_naming(key)
        request = pb.PublishConfigRequest(
            item=key_to_wire(key), version=version, secret=secret, force=force
        )
        request.version.author, request.version.credential = self._actor.name, self._credential
        request.version.accepted.extend(self.accepted)
        if self._has_from_nacos(PUBLISH, key):
            await self._keep_from_nacos(key, request.version)
            if (guarded := key.service.removesuffix(SCHEMA)) not in ("", key.service):
                # Whether a schema is accepted would reveal parts of the secret that it guards.
                await self._keep_from_nacos(key._replace(service=guarded), pb.ConfigVersion())
        await self._maybe_seal(key, request.version, was_secret if secret is None else secret)
        return request

    def _check_naming(self, key: ServiceKey) -> None:
        if key.group == NAMESPACES_GROUP and self.namespaces.is_record(key):
            guards.NAME_NAMESPACE.check(self._actor, subject=str(key))

    async def _keep_from_nacos(self, key: ServiceKey, version: pb.ConfigVersion) -> None:
        """Raise if an item is a secret that did not come from Nacos. If it did, keep its label."""
        versions = (await self.reading_with(PUBLISH).latest(key, CONFIG_VERSIONS_PAGE_MAX)).versions
        last = next(
            (config_version for config_version in versions if not config_version.deleted), None
        )
        if last is None or not last.secret:
            return
        if FROM_NACOS_LABEL not in last.labels:
            self.check(READ_SECRET, key)
        if not (version.deleted or version.restores):
            version.labels[FROM_NACOS_LABEL] = last.labels[FROM_NACOS_LABEL]

    async def _maybe_seal(
        self, key: ServiceKey, version: pb.ConfigVersion, secret: bool | None
    ) -> None:
        """Encrypt content that is secret. With None, it is if the item's newest version is."""
        if version.deleted or version.restores:
            return
        if secret is None:
            newest = (await self.unrestricted().latest(key)).versions
            secret = bool(newest) and newest[0].secret
        if secret:
            self._keys.seal(topic_of(CONFIG, key), version)

    def _on_changed(
        self, permit: Permit, key: ServiceKey, response: pb.PublishConfigResponse
    ) -> pb.PublishConfigResponse:
        permit.changes = [(field.name, field.before, field.after) for field in response.changes]
        self.namespaces.on_published(key)
        if self._on_written is not None and response.version.version and not response.unchanged:
            self._on_written(key, response.revision)
        return response

    # --- the node --------------------------------------------------------------------------

    @property
    def namespaces(self) -> NamespaceDirectory:
        """The names of all namespaces. Apply the caller's rights before showing them."""
        directory: NamespaceDirectory = self._backend.services[CONFIG].namespaces
        return directory

    @property
    def _cluster(self) -> ClusterClient:
        if self._serving_status is not None:
            self._serving_status.check_not_alone()
        return self._backend.cluster_client

    @property
    def _read_right(self) -> str:
        return self._to_read.right if isinstance(self._to_read, Guard) else self._to_read

    def _has_from_nacos(self, action: str, key: ServiceKey) -> bool:
        caller = None if self._actor.access is None else self._actor.principal
        return caller is not None and (
            caller.is_from_nacos or has_by_role(caller, action, key, of_nacos=True)
        )

    @property
    def _credential(self) -> str:
        caller = None if self._actor.access is None else self._actor.principal
        return "" if caller is None or caller.credential == INTERNAL else caller.credential

    @property
    def _keys(self) -> Keys:
        keys: Keys = self._backend.services[CONFIG].keys
        return keys

    async def _raw(self, namespace: str) -> Configuration:
        return (await self._cluster.registry(namespace)).configuration

    async def _ask(
        self,
        key: ServiceKey,
        operation: str,
        request: Message,
        answer: type[M],
        *,
        repeatable: bool = True,
    ) -> M:
        return await self._cluster.call(
            MessageType.CAPABILITY,
            request_to(CONFIG, operation, request),
            answer,
            repeatable=repeatable,
            key=topic_of(CONFIG, key),
        )


async def or_text(
    publish: Callable[[pb.ConfigVersion], Awaitable[pb.PublishConfigResponse]],
    key: ServiceKey,
    version: pb.ConfigVersion,
) -> pb.PublishConfigResponse:
    """Publish a version; if it is not valid for its type, change it to text and publish that."""
    try:
        return await publish(version)
    except InvalidArgumentError as error:
        if AS_TEXT not in error.fields:
            raise
        # The error's message may quote the content, so only its position is stored.
        where = f" (line {error.fields['line']})" if "line" in error.fields else ""
    meant = version.labels.get(INVALID_AS, "text") if version.type == "text" else version.type
    what = "JSON Schema" if key.service.endswith(SCHEMA) else meant
    version.comment = version.comment or f"stored as text: not accepted as {what}{where}"
    version.labels[INVALID_AS], version.type, version.keep.as_text = meant, "text", True
    return await publish(version)


class _CallerClient(CapabilityClient):
    """Passes the requests of a `Configuration` through `ItemsFor`."""

    def __init__(self, items: ItemsFor, registry: Registry) -> None:
        super().__init__(CONFIG, registry)
        self._raw = registry.capability(CONFIG)
        self._items = items

    async def ask(
        self,
        operation: str,
        request: Message,
        answer: type[M],
        *,
        key: ServiceKey | None = None,
        repeatable: bool = False,
        timeout: float | None = None,
    ) -> M:
        items = self._items
        response: Message
        if key is None:
            assert isinstance(request, pb.ReviewConfigRequest), "all other requests have a key"
            response = await items.review(request)
        elif isinstance(request, pb.ReadConfigRequest):
            response = await items.read(key, request.version, before=request.before)
        else:
            assert isinstance(request, pb.PublishConfigRequest), f"ask `ItemsFor` to {operation}"
            version, force = request.version, request.force
            secret = request.secret if request.HasField("secret") else None
            if_version = request.if_version if request.HasField("if_version") else None
            response = await (
                items.validate(key, version, secret=secret, force=force)
                if operation == "check"
                else items.publish(key, version, if_version=if_version, secret=secret, force=force)
            )
        assert isinstance(response, answer), "the operation determines the type"
        return response

    async def ask_for_all(
        self,
        operation: str,
        request: Callable[[str, bytes], Message],
        answer: type[M],
        lines: Callable[[M], Iterable[L]],
        key: Callable[[L], ServiceKey],
        *,
        timeout: float | None = None,
    ) -> list[L]:
        def restricted(token: str, shards: bytes) -> Message:
            listing = request(token, shards)
            assert isinstance(listing, _Listing), f"no caller may {operation} through a port"
            self._items.restrict(listing)
            return listing

        return await self._raw.ask_for_all(
            operation, restricted, answer, lines, key, timeout=timeout
        )

    async def followers(
        self, key: ServiceKey, *, timeout: float | None = None
    ) -> ServiceSubscribers:
        self._items.check_read(key)
        return await self._raw.followers(key, timeout=timeout)
