"""Reads and writes our items in the terms that they share with Nacos's."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import NamedTuple

from ssgovern.bridges.migrate.item_steps import comment_for
from ssgovern.bridges.migrate.nacos import records
from ssgovern.bridges.migrate.nacos.agreement import regular
from ssgovern.bridges.migrate.nacos.left_behind import is_reserved
from ssgovern.bridges.migrate.nacos.translation import sorted_list
from ssgovern.bridges.migrate.nacos.values import GreyRelease, ItemState
from ssgovern.bridges.migrate.sides.side import for_each
from ssgovern.capabilities.configuration.items_for import or_text
from ssgovern.errors import NotFoundError
from ssgovern.model import ServiceKey
from ssgovern.model.copies import FROM_NACOS_LABEL
from ssgovern.protocols.nacos.items import APP_LABEL, KEY_LABEL, TAGS_LABEL, type_shown
from ssgovern.protocols.nacos.names import NacosNames
from ssgovern.protocols.nacos.service_settings import service_of
from ssgovern.sdk.configuration.configuration import Configuration
from ssgovern.sdk.configuration.content import INVALID_AS, type_of
from ssgovern.sdk.configuration.documents import version_from_wire
from ssgovern.sdk.configuration.drafts import new_version
from ssgovern.sdk.configuration.syntax import TYPES
from ssgovern.sdk.configuration.values import Audience, ConfigVersion
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.pb import configuration_pb2 as pb


class OurItem(NamedTuple):
    """One of our items, with the metadata of its versions, newest first."""

    key: ServiceKey
    state: ItemState | None
    history: Sequence[ConfigVersion]

    @property
    def newest(self) -> int:
        """The number of the newest version, which may be a trial or a deletion; 0 if none."""
        return self.history[0].version if self.history else 0

    @property
    def has_own_trial(self) -> bool:
        """Whether a version is on trial with an audience that Nacos cannot express."""
        audience = self.history[0].audience if self.history else None
        return audience is not None and not _addresses(audience)


class OurItems:
    """The items of ss-govern that have a counterpart in Nacos. Methods raise `SsGovernError`s."""

    def __init__(self, client: ClusterClient, names: NacosNames, origin: str) -> None:
        self._client, self._names = client, names
        self._comment = comment_for(origin)

    async def listing(self, namespaces: Iterable[str]) -> dict[ServiceKey, int]:
        """Return the number of each item's newest version."""

        async def groups(namespace: str) -> list[tuple[str, str]]:
            return [(namespace, group) for group in await (await self._of(namespace)).groups()]

        async def items(place: tuple[str, str]) -> dict[ServiceKey, int]:
            listed = await (await self._of(place[0])).items(group=place[1])
            return {
                ServiceKey(*place, item.name): max(item.version.version, item.trial)
                for item in listed
            }

        places = [group_key for found in await for_each(namespaces, groups) for group_key in found]
        return {
            key: newest
            for found in await for_each(places, items)
            for key, newest in found.items()
            if not is_reserved(key, is_item=True)
            or records.is_namespace_record(key, self._names)
            or service_of(key) is not None
        }

    async def read(self, key: ServiceKey) -> OurItem:
        """Read an item, also one that is deleted or has never existed."""
        try:
            history = await (await self._of(key.namespace)).history(key.service, group=key.group)
        except NotFoundError:
            return OurItem(key, None, ())
        item = OurItem(key, None, history)
        return item._replace(state=await self.state_at(item, item.newest))

    def last_copied(self, item: OurItem) -> int:
        """Return the number of the newest version that the bridge has published; 0 if none."""
        return next(
            (version.version for version in item.history if version.comment == self._comment), 0
        )

    async def state_at(self, item: OurItem, number: int) -> ItemState | None:
        """Return an item as it was when a version was its newest; None if that is not known."""
        key, versions = item.key, [version for version in item.history if version.version <= number]
        present = next((version for version in versions if version.audience is None), None)
        if present is None or present.deleted:
            return None
        items = await self._of(key.namespace)

        async def content_of(version: ConfigVersion) -> bytes:
            return (await items.get(key.service, version.version, group=key.group)).content or b""

        newest, grey, labels = versions[0], None, present.labels
        if newest.audience is not None and (addresses := _addresses(newest.audience)):
            data_key = newest.labels.get(KEY_LABEL, "")
            grey = GreyRelease(await content_of(newest), addresses, data_key)
        state = ItemState(
            await content_of(present),
            type_shown(present),
            present.description,
            labels.get(APP_LABEL, ""),
            ",".join(sorted_list(labels.get(TAGS_LABEL, ""))),
            labels.get(KEY_LABEL, ""),
            grey,
            present.secret or newest.secret,
        )
        return records.normalized(key, state, self._names)

    async def write(self, item: OurItem, new: ItemState | None) -> ConfigVersion:
        """Replace an item's state; return the last version made, which may await approval.

        Raises RevisionConflictError if the item has changed since it was read.
        """
        old = item.state
        if new is None:
            deletion = pb.ConfigVersion(deleted=True, comment=self._comment)
            return await self._publish(item.key, deletion, item.newest, secret=None)
        secret = new.is_secret or (old is not None and old.is_secret)
        wanted = []
        # A version for everybody ends a trial, so a beta release is then published again.
        if old is None or regular(old) != regular(new) or not new.grey or secret > old.is_secret:
            wanted.append(self._version(item, new, secret=secret))
        if new.grey is not None:
            trial = replace(new, content=new.grey.content, data_key=new.grey.data_key)
            wanted.append(self._version(item, trial, secret=secret))
            wanted[-1].audience.names.extend(new.grey.addresses)
        # As a condition, 0 stands for an item that is deleted or has never existed.
        newest = 0 if item.history and item.history[0].deleted else item.newest
        for version in wanted:
            made = await self._publish(item.key, version, newest, secret=secret)
            if not (newest := made.version):
                break
        return made

    def _version(self, item: OurItem, state: ItemState, *, secret: bool) -> pb.ConfigVersion:
        before = item.history[0] if item.state is not None else None
        labels = {
            **({} if before is None else before.labels),
            APP_LABEL: state.app,
            TAGS_LABEL: state.tags,
            KEY_LABEL: state.data_key,
            FROM_NACOS_LABEL: "true" if secret else "",
            INVALID_AS: "",
        }
        kind = state.type
        if kind == "text" or kind not in TYPES:
            # Nacos's clients send `text` by default, so it counts as no type, as on our port.
            kind = type_of(item.key.service) if before is None else type_shown(before)
        return new_version(
            item.key.service,
            state.content,
            type_=kind,
            description=state.description,
            labels={name: text for name, text in labels.items() if text},
            comment=self._comment,
        )

    async def _publish(
        self, key: ServiceKey, version: pb.ConfigVersion, newest: int, *, secret: bool | None
    ) -> ConfigVersion:
        nodes = (await self._client.registry(key.namespace)).capability("config")

        async def send(version: pb.ConfigVersion) -> pb.PublishConfigResponse:
            request = pb.PublishConfigRequest(
                item=key_to_wire(key), version=version, if_version=newest, secret=secret
            )
            # Nacos may have a name that is the id of another namespace, and the move must go on.
            request.force = records.is_namespace_record(key, self._names)
            answer = pb.PublishConfigResponse
            return await nodes.ask("publish", request, answer, key=key, repeatable=True)

        return version_from_wire((await or_text(send, key, version)).version)

    async def _of(self, namespace: str) -> Configuration:
        return (await self._client.registry(namespace)).configuration


def _addresses(audience: Audience) -> tuple[str, ...]:
    """Return an audience as the addresses of a beta release; nothing if it has other criteria."""
    if audience.zones or audience.labels or audience.percent != 100:
        return ()
    try:
        for name in audience.names:
            ipaddress.ip_address(name)
    except ValueError:
        return ()
    return tuple(sorted(set(audience.names)))
