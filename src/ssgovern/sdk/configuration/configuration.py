"""SDK calls that manage configuration items: publish, read, list, history, trials.

A program follows its own configuration with `Config`.
"""

from __future__ import annotations

import socket
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, TypeVar, cast, overload

from ssgovern.errors import InvalidArgumentError, NotFoundError, PermissionDeniedError
from ssgovern.model import DEFAULT_GROUP, LogPosition, Pattern, ServiceKey, check_name, check_prefix
from ssgovern.sdk.client import arguments
from ssgovern.sdk.client.admin.delivery import OnDelivery
from ssgovern.sdk.client.admin.subscribers import Delivery, ServiceSubscribers
from ssgovern.sdk.client.base import RegistryBase
from ssgovern.sdk.client.capability import CapabilityClient
from ssgovern.sdk.client.connections.client_metadata import name_for
from ssgovern.sdk.configuration.atomicity import ItemState
from ssgovern.sdk.configuration.audience import AudienceIdentity
from ssgovern.sdk.configuration.config import Config
from ssgovern.sdk.configuration.content import bytes_of
from ssgovern.sdk.configuration.documents import (
    audience_to_wire,
    version_from_wire,
)
from ssgovern.sdk.configuration.drafts import new_version
from ssgovern.sdk.configuration.hazards import codes_in
from ssgovern.sdk.configuration.item_follower import ItemSource
from ssgovern.sdk.configuration.layers import ConfigLayers, scoped_items
from ssgovern.sdk.configuration.limits import CONFIG_REVIEW_MS, CONFIG_REVIEW_MS_MAX
from ssgovern.sdk.configuration.prefix import ConfigPrefix
from ssgovern.sdk.configuration.proposals import Approving
from ssgovern.sdk.configuration.releases import ReleaseCalls
from ssgovern.sdk.configuration.review import as_published, ask_review, reviewed
from ssgovern.sdk.configuration.value_reader import Reader, Variables
from ssgovern.sdk.configuration.values import (
    Audience,
    ChangeWarning,
    ConfigItem,
    ConfigRelease,
    ConfigVersion,
)
from ssgovern.wire.codec import key_from_wire, key_to_wire
from ssgovern.wire.pb import configuration_pb2 as pb

T = TypeVar("T")

_CAPABILITY = "config"
_NEWEST = (1 << 64) - 1
_UNREADABLE = LogPosition(_NEWEST, _NEWEST)
"""The position assigned to an item that the client may not read.

A client applies a release only when all of its items have arrived. This position is later than any
real one, so an unreadable item counts as arrived and does not hold up the release.
"""


class Configuration(Approving, ReleaseCalls):
    """Publishes, reads and lists a namespace's items. Get it from `Registry.configuration`."""

    __module__ = "ssgovern"

    def __init__(
        self, client: CapabilityClient, unreviewed: list[pb.ReviewedItem] | None = None
    ) -> None:
        self._client = client
        self._unreviewed = unreviewed

    async def publish(
        self,
        name: str,
        content: str | bytes,
        *,
        group: str = DEFAULT_GROUP,
        type: str | None = None,  # noqa: A002 - what everybody calls it
        comment: str = "",
        description: str | None = None,
        labels: Mapping[str, str] | None = None,
        if_version: int | None = None,
        audience: Audience | None = None,
        secret: bool | None = None,
        force: bool = False,
        accept: Iterable[str] = (),
        timeout: float | None = None,
    ) -> ConfigVersion:
        """Publish a new version of an item and return it, without its content.

        The item keeps its `type`, `description` and `labels` unless you pass them; "" and {} clear
        the last two. A new item has the type of its name's extension, such as `.yaml`.

        `if_version` must be the newest version, or 0 if the item must not exist; otherwise
        RevisionConflictError is raised. Publishing the present version unchanged creates no new
        one.

        With an `audience`, only matching programs receive the version, until you call `promote` or
        `abandon`, or publish without an audience. With `secret`, nodes store the content encrypted
        and reading it requires the right `config-read-secret`; None keeps the item's setting.

        `NAME.schema.json` is the JSON Schema of NAME. It is rejected if NAME's present version
        violates it, unless `force` is set.

        A harmful change of traffic rules raises InvalidArgumentError, unless `accept` has the codes
        in that error's field `hazards`. If the item requires approval, the result has `proposal`
        set and `version` 0. Both hold for every other call that changes an item.
        """
        version = new_version(
            name, content, type_=type, description=description, labels=labels, comment=comment
        )
        if audience is not None:
            version.audience.CopyFrom(audience_to_wire(audience))
        version.accepted.extend(codes_in(accept))
        return await self._publish(
            name, group, version, if_version, timeout, secret=secret, force=force
        )

    async def check(
        self,
        name: str,
        content: str | bytes,
        *,
        group: str = DEFAULT_GROUP,
        type: str | None = None,  # noqa: A002 - what everybody calls it
        secret: bool | None = None,
        force: bool = False,
        timeout: float | None = None,
    ) -> None:
        """Validate content as `publish` does, without publishing. Raises InvalidArgumentError."""
        key = self._client.key(name, group)
        version = new_version(name, content, type_=type)
        request = pb.PublishConfigRequest(
            item=key_to_wire(key), version=version, secret=secret, force=force
        )
        await self._client.ask(
            "check", request, pb.PublishConfigResponse, key=key, repeatable=True, timeout=timeout
        )

    async def delete(
        self,
        name: str,
        *,
        group: str = DEFAULT_GROUP,
        comment: str = "",
        if_version: int | None = None,
        accept: Iterable[str] = (),
        timeout: float | None = None,
    ) -> ConfigVersion:
        """Delete an item. The deletion is a new version; `restore` brings an earlier one back."""
        version = pb.ConfigVersion(
            deleted=True, comment=arguments.text("comment", comment), accepted=codes_in(accept)
        )
        return await self._publish(name, group, version, if_version, timeout)

    async def restore(
        self,
        name: str,
        version: int,
        *,
        group: str = DEFAULT_GROUP,
        comment: str = "",
        if_version: int | None = None,
        audience: Audience | None = None,
        accept: Iterable[str] = (),
        timeout: float | None = None,
    ) -> ConfigVersion:
        """Publish an earlier version again, as a new one."""
        wanted = pb.ConfigVersion(
            restores=int(arguments.number("version", version)),
            comment=arguments.text("comment", comment),
            audience=None if audience is None else audience_to_wire(audience),
            accepted=codes_in(accept),
        )
        return await self._publish(name, group, wanted, if_version, timeout)

    async def purge(
        self,
        name: str,
        *,
        before: int = 0,
        group: str = DEFAULT_GROUP,
        timeout: float | None = None,
    ) -> int:
        """Drop the versions older than `before` for good, and return how many there were.

        The default keeps only the present version and newer trials; of a deleted item, only the
        deletion. Outdated and closed proposals are dropped too. Requires the right `admin`. The
        bytes stay on the nodes' disks for a while, and in audit logs and older backups.
        """
        key = self._client.key(name, group)
        number = int(arguments.number("before", before))
        request = pb.ConfigPurged(item=key_to_wire(key), before=number)
        response = await self._client.ask(
            "purge", request, pb.PurgeConfigResponse, key=key, repeatable=True, timeout=timeout
        )
        return response.versions

    async def trial(
        self, name: str, *, group: str = DEFAULT_GROUP, timeout: float | None = None
    ) -> ConfigVersion | None:
        """Return the metadata of the version on trial, or None if there is no trial."""
        key = self._client.key(name, group)
        request = pb.ReadConfigRequest(item=key_to_wire(key), before=_NEWEST)
        newest = version_from_wire((await self._read(key, request, timeout)).versions[0])
        return None if newest.audience is None else newest

    async def promote(
        self,
        name: str,
        *,
        group: str = DEFAULT_GROUP,
        comment: str = "",
        if_version: int | None = None,
        audience: Audience | None = None,
        timeout: float | None = None,
    ) -> ConfigVersion:
        """Publish the trial version to all programs, or to another audience.

        With `if_version`, the trial must be that version. Raises NotFoundError if there is none.
        """
        trial = await self._on_trial(name, group, timeout)
        return await self.restore(
            name,
            trial.version,
            group=group,
            comment=comment or f"promoted version {trial.version}",
            if_version=trial.version if if_version is None else if_version,
            audience=audience,
            timeout=timeout,
        )

    async def abandon(
        self,
        name: str,
        *,
        group: str = DEFAULT_GROUP,
        comment: str = "",
        timeout: float | None = None,
    ) -> ConfigVersion:
        """End a trial, so that the programs in it switch back to the present version."""
        trial = await self._on_trial(name, group, timeout)
        present = await self.get(name, group=group, masked=True, timeout=timeout)
        return await self.restore(
            name,
            present.version,
            group=group,
            comment=comment or f"abandoned version {trial.version}",
            if_version=trial.version,
            timeout=timeout,
        )

    async def _on_trial(self, name: str, group: str, timeout: float | None) -> ConfigVersion:
        trial = await self.trial(name, group=group, timeout=timeout)
        if trial is None:
            raise NotFoundError(f"no version of {name} is on trial", name=name)
        return trial

    async def get(
        self,
        name: str,
        version: int = 0,
        *,
        group: str = DEFAULT_GROUP,
        masked: bool = False,
        timeout: float | None = None,
    ) -> ConfigVersion:
        """Read a version with its content; by default the present one. Raises NotFoundError.

        With `masked`, secret content is omitted and `config-read-secret` is not required.
        """
        key = self._client.key(name, group)
        request = pb.ReadConfigRequest(item=key_to_wire(key), version=version, secret=not masked)
        [found] = (await self._read(key, request, timeout)).versions
        return version_from_wire(found)

    async def history(
        self, name: str, *, group: str = DEFAULT_GROUP, timeout: float | None = None
    ) -> list[ConfigVersion]:
        """Return the metadata of all kept versions, newest first."""
        key = self._client.key(name, group)
        found: list[ConfigVersion] = []
        before = _NEWEST
        while True:
            request = pb.ReadConfigRequest(item=key_to_wire(key), before=before)
            response = await self._read(key, request, timeout)
            found += map(version_from_wire, response.versions)
            if not response.versions or found[-1].version <= response.oldest:
                return found
            before = found[-1].version

    async def items(
        self,
        prefix: str = "",
        *,
        search: str = "",
        left_out: bool = False,
        group: str = DEFAULT_GROUP,
        timeout: float | None = None,
    ) -> list[ConfigItem]:
        """List the items whose names start with a prefix, with their present versions.

        With `search`, list only items whose content contains that text, ignoring case. With
        `left_out`, also list those that could not be searched; see `ConfigItem.left_out`.
        """
        arguments.text("search", search)
        check_prefix("prefix", arguments.text("prefix", prefix))
        check_name("group", arguments.text("group", group))
        namespace = self._client.namespace

        def request(token: str, shards: bytes) -> pb.ListConfigRequest:
            return pb.ListConfigRequest(
                namespace=namespace,
                group=group,
                prefix=prefix,
                page_token=token,
                shards=shards,
                search=search,
                with_left_out=left_out,
            )

        def lines(page: pb.ListConfigResponse) -> Iterator[ConfigItem]:
            for item in page.items:
                version = version_from_wire(item.version)
                found = item.found_line, item.found_text, item.left_out
                yield ConfigItem(item.item.service, version, item.trial, *found)

        return await self._client.ask_for_all(
            "list",
            request,
            pb.ListConfigResponse,
            lines,
            lambda line: ServiceKey(namespace, group, line.name),
            timeout=timeout,
        )

    async def groups(self, *, timeout: float | None = None) -> list[str]:
        """List the groups that have items."""
        namespace = self._client.namespace
        found = await self._client.ask_for_all(
            "groups",
            lambda _token, _shards: pb.ListConfigGroupsRequest(namespace=namespace),
            pb.ListConfigGroupsResponse,
            lambda page: page.groups,
            lambda group: ServiceKey(namespace, group, ""),
            timeout=timeout,
        )
        return sorted(dict.fromkeys(found))

    async def rotate_key(
        self,
        *,
        on_progress: Callable[[int], object] | None = None,
        timeout: float | None = None,
    ) -> int:
        """Re-encrypt the secret versions of all namespaces with the first key in the nodes' list.

        Returns the number of re-encrypted versions; `on_progress` receives the running count.
        Idempotent. Requires the right `admin`. Each node uses its own first key, so success does
        not show that other keys are unneeded: `ss-govern config rotate-key` verifies that.
        """
        done = 0

        def request(token: str, shards: bytes) -> pb.RotateConfigKeyRequest:
            return pb.RotateConfigKeyRequest(page_token=token, shards=shards)

        def lines(page: pb.RotateConfigKeyResponse) -> Iterator[pb.RotateConfigKeyResponse]:
            nonlocal done
            done += page.versions
            if on_progress is not None and page.versions:
                on_progress(done)
            yield page

        await self._client.ask_for_all(
            "rotate_key",
            request,
            pb.RotateConfigKeyResponse,
            lines,
            lambda line: key_from_wire(line.item),
            timeout=timeout,
        )
        return done

    async def followers(
        self, name: str, *, group: str = DEFAULT_GROUP, timeout: float | None = None
    ) -> ServiceSubscribers:
        """Ask all nodes which programs follow an item, and which revision each has applied.

        Programs report this in heartbeats, so the result may be a second old.
        """
        return await self._client.followers(self._client.key(name, group), timeout=timeout)

    async def wait_applied(
        self,
        name: str,
        *,
        group: str = DEFAULT_GROUP,
        timeout: float | None = None,
        on_progress: OnDelivery | None = None,
        deleted_too: bool = False,
    ) -> Delivery:
        """Wait until every live follower of an item has applied its present version.

        On timeout, the result lists the lagging followers and `complete` is false. `on_progress` is
        called about once a second. A deleted item raises NotFoundError, unless `deleted_too`.
        """
        key = self._client.key(name, group)
        request = pb.ReadConfigRequest(item=key_to_wire(key), before=int(deleted_too))
        response = await self._read(key, request, timeout)
        position = LogPosition(response.epoch, response.revision)
        return await self._client.wait_applied(
            key, position, timeout=timeout, on_progress=on_progress
        )

    async def _read(
        self, key: ServiceKey, request: pb.ReadConfigRequest, timeout: float | None
    ) -> pb.ReadConfigResponse:
        return await self._client.ask(
            "read", request, pb.ReadConfigResponse, key=key, repeatable=True, timeout=timeout
        )

    async def review(
        self, name: str, content: str | bytes, *, group: str = DEFAULT_GROUP
    ) -> tuple[ChangeWarning, ...]:
        """Return the `warnings` that publishing this content would give, without publishing it."""
        return await self.review_versions([reviewed(group, name, bytes_of(content))])

    async def review_release(
        self, release: ConfigRelease, *, group: str = DEFAULT_GROUP
    ) -> tuple[ChangeWarning, ...]:
        """Return the warnings about the changes that a release has made."""
        changed = (member for member in release.members if member.version != member.before)
        return await self.review_versions(
            reviewed(group, member.item, member.version) for member in changed
        )

    async def review_versions(
        self, items: Iterable[pb.ReviewedItem], *, is_published: bool = False
    ) -> tuple[ChangeWarning, ...]:
        """Return the warnings about changes that are given as protobuf messages."""
        patience_ms = CONFIG_REVIEW_MS if is_published else CONFIG_REVIEW_MS_MAX
        return await ask_review(self._client, items, patience_ms)

    def deferring_reviews(self, unreviewed: list[pb.ReviewedItem]) -> Configuration:
        """Return a client that lists its changes for `review_versions`, instead of warning."""
        return Configuration(self._client, unreviewed)

    async def publish_version(
        self,
        name: str,
        version: pb.ConfigVersion,
        *,
        group: str,
        if_version: int | None,
        force: bool,
    ) -> ConfigVersion:
        """Publish a version that is given as a protobuf message.

        A node that publishes on a user's behalf names that user in the version's `author` field.
        The item keeps its description and labels unless the version has its own. For the
        warnings, call `review_versions`.
        """
        version.keep.description, version.keep.labels = not version.description, not version.labels
        return await self._publish(
            name, group, version, if_version, None, force=force, is_reviewed=False
        )

    async def publish_edit(
        self,
        name: str,
        content: str | bytes,
        *,
        group: str,
        comment: str,
        if_version: int,
        accept: Iterable[str] = (),
    ) -> ConfigVersion:
        """Publish content that was made by editing the version `if_version`.

        Unlike `publish`, this raises RevisionConflictError instead of replacing the caller's
        pending proposal, whose changes the content lacks.
        """
        version = new_version(name, content, comment=comment)
        version.keep.proposal = True
        version.accepted.extend(codes_in(accept))
        return await self._publish(name, group, version, if_version, None)

    async def _publish(
        self,
        name: str,
        group: str,
        version: pb.ConfigVersion,
        if_version: int | None,
        timeout: float | None,
        *,
        secret: bool | None = None,
        force: bool = False,
        is_reviewed: bool = True,
    ) -> ConfigVersion:
        key = self._client.key(name, group)
        request = pb.PublishConfigRequest(
            item=key_to_wire(key),
            version=version,
            if_version=if_version,
            secret=secret,
            force=force,
        )
        response = await self._client.ask(
            "publish",
            request,
            pb.PublishConfigResponse,
            key=key,
            # Safe to retry: publishing the same version again is a no-op.
            repeatable=True,
            timeout=timeout,
        )
        self._client.note_written(key, response.epoch, response.revision)
        made = version_from_wire(response.version)
        if not (response.may_warn and is_reviewed):
            return made
        asked = [as_published(request, response)]
        if self._unreviewed is not None:
            self._unreviewed += asked
            return made
        return replace(made, warnings=await self.review_versions(asked, is_published=True))


class ConfigCalls(RegistryBase):
    """The configuration methods of `Registry`."""

    @property
    def configuration(self) -> Configuration:
        """Publishes, reads and lists items of the configuration."""
        return Configuration(CapabilityClient(_CAPABILITY, self))

    @overload
    async def config(
        self,
        name: str,
        model: type[T],
        *,
        group: str = ...,
        default: T | None = ...,
        labels: Mapping[str, str] | None = ...,
        key: str = ...,
        variables: Variables = ...,
        profiles: Sequence[str] | None = ...,
        timeout: float | None = ...,
    ) -> Config[T]: ...

    @overload
    async def config(
        self,
        name: str,
        model: None = ...,
        *,
        group: str = ...,
        default: Any = ...,
        labels: Mapping[str, str] | None = ...,
        key: str = ...,
        variables: Variables = ...,
        profiles: Sequence[str] | None = ...,
        timeout: float | None = ...,
    ) -> Config[Any]: ...

    async def config(
        self,
        name: str,
        model: type[Any] | None = None,
        *,
        group: str = DEFAULT_GROUP,
        default: Any = None,
        labels: Mapping[str, str] | None = None,
        key: str = "",
        variables: Variables = None,
        profiles: Sequence[str] | None = None,
        timeout: float | None = None,
    ) -> Config[Any]:
        """Return the live value of an item, updated on every publish.

        `model` is a dataclass, a pydantic model or a msgspec struct. Without one, json, yaml, toml
        and properties are parsed into plain values and anything else is text. `default` applies
        until the item exists. With a `cache_dir`, the last value is available without a server.
        A secret is not cached: for an item that the cache lists as one, the call waits for a node
        until `timeout`, or else indefinitely.

        `labels` and `key` are matched against the audience of a trial. `key` identifies the program
        across restarts and defaults to the host name.

        With `variables`, such as `os.environ`, `${NAME:default}` in values is resolved; without
        them it is a fault, and with False it stays text. `profiles` selects among an item's
        documents, in place of `spring.profiles.active`.
        """
        client = CapabilityClient(_CAPABILITY, self)
        source = item_source(client, group, labels, key, timeout)
        topic = client.topic(client.key(name, group))
        config = Config(source, topic, Reader(model, variables, profiles), cast("Any", default))
        await config.open(client.seconds(timeout), awaits_secrets=timeout is None)
        return config

    async def config_layers(
        self,
        names: Sequence[str],
        model: type[T] | None = None,
        *,
        service: str = "",
        group: str = DEFAULT_GROUP,
        labels: Mapping[str, str] | None = None,
        key: str = "",
        variables: Variables = None,
        profiles: Sequence[str] | None = None,
        timeout: float | None = None,
    ) -> ConfigLayers[T]:
        """Return several items merged into one live value; later items override earlier ones.

        Example: `["common.yaml", "orders.yaml"]`. An item that does not exist yet counts as empty.
        With `service`, each name stands for four layers: NAME in the default group, NAME in
        `group`, `@SERVICE/NAME`, and `@SERVICE/KEY@NAME` for this instance.
        The other arguments are as in `config`.
        """
        if isinstance(names, str):
            raise InvalidArgumentError("names: a list of items is needed", field="names")
        client = CapabilityClient(_CAPABILITY, self)

        def source_of(in_group: str) -> ItemSource:
            return item_source(client, in_group, labels, key, timeout)

        items = [("", group, arguments.text("name", name)) for name in names]
        if arguments.text("service", service):
            items = list(scoped_items(names, group, service, source_of(group).identity.key))
        scopes: dict[ServiceKey, str] = {}
        for scope, of, name in items:
            topic = client.topic(client.key(name, of))
            # If an item is named twice, keep only its last position: later items take precedence.
            scopes.pop(topic, None)
            scopes[topic] = scope
        layers = ConfigLayers(source_of, scopes, Reader(model, variables, profiles))
        await layers.open(client.seconds(timeout), awaits_secrets=timeout is None)
        return layers

    @overload
    async def config_prefix(
        self,
        prefix: str,
        model: type[T],
        *,
        group: str = ...,
        labels: Mapping[str, str] | None = ...,
        key: str = ...,
        variables: Variables = ...,
        profiles: Sequence[str] | None = ...,
        timeout: float | None = ...,
    ) -> ConfigPrefix[T]: ...

    @overload
    async def config_prefix(
        self,
        prefix: str,
        model: None = ...,
        *,
        group: str = ...,
        labels: Mapping[str, str] | None = ...,
        key: str = ...,
        variables: Variables = ...,
        profiles: Sequence[str] | None = ...,
        timeout: float | None = ...,
    ) -> ConfigPrefix[Any]: ...

    async def config_prefix(
        self,
        prefix: str,
        model: type[Any] | None = None,
        *,
        group: str = DEFAULT_GROUP,
        labels: Mapping[str, str] | None = None,
        key: str = "",
        variables: Variables = None,
        profiles: Sequence[str] | None = None,
        timeout: float | None = None,
    ) -> ConfigPrefix[Any]:
        """Return the live values of all items whose names start with a prefix, such as `shop/`.

        Items added or deleted later are tracked too. The other arguments are as in `config`.
        """
        check_prefix("prefix", arguments.text("prefix", prefix))
        check_name("group", arguments.text("group", group))
        client = CapabilityClient(_CAPABILITY, self)
        source = item_source(client, group, labels, key, timeout)
        pattern = Pattern(*client.topic(ServiceKey(client.namespace, group, prefix)))
        found = ConfigPrefix(source, pattern, Reader(model, variables, profiles))
        await found.open(client.seconds(timeout), awaits_secrets=timeout is None)
        return found


def item_source(
    client: CapabilityClient,
    group: str,
    labels: Mapping[str, str] | None,
    key: str = "",
    timeout: float | None = None,
) -> ItemSource:
    """Build the `ItemSource` for a group.

    `labels` and `key` describe this program, and decide whether it receives a trial version.
    """
    host = socket.gethostname()
    identity = AudienceIdentity(
        arguments.text("key", key) or host,
        (host, client.client_name),
        client.zone,
        arguments.pairs("labels", labels),
    )

    async def fetch(name: str, version: int) -> ConfigVersion:
        return await Configuration(client).get(name, version, group=group, timeout=timeout)

    async def find(name: str) -> ItemState | None:
        return await _find_absent(client, client.key(name, group), timeout)

    def is_own(name: str) -> bool:
        # A program without a name is listed under that of its service, once that is known.
        service = client.program_name
        return name in (service, name_for(service, "Python")) or client.is_own_address(name)

    return ItemSource(client.watches, identity, fetch, find, is_own)


async def _find_absent(
    client: CapabilityClient, key: ServiceKey, timeout: float | None
) -> ItemState | None:
    """Ask the primary whether an item is deleted, or whether this client may not read it.

    If either is the case, return an `ItemState` without a version. Otherwise return None.
    """
    request = pb.ReadConfigRequest(item=key_to_wire(key), before=1)
    try:
        found = await client.ask(
            "read", request, pb.ReadConfigResponse, key=key, repeatable=True, timeout=timeout
        )
    except PermissionDeniedError:
        return ItemState(None, _UNREADABLE)
    except NotFoundError:
        return None
    if found.present or found.prepared:
        return None
    return ItemState(None, LogPosition(found.epoch, found.revision))
