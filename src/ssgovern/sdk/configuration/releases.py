"""SDK calls that publish, read and roll back releases. `ReleasePublisher` runs the protocol."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from ssgovern.errors import InvalidArgumentError, NotFoundError
from ssgovern.model import DEFAULT_GROUP
from ssgovern.sdk.client import arguments
from ssgovern.sdk.client.capability import CapabilityClient
from ssgovern.sdk.configuration.documents import release_from_wire
from ssgovern.sdk.configuration.drafts import new_version
from ssgovern.sdk.configuration.hazards import codes_in
from ssgovern.sdk.configuration.release_publisher import ReleasePublisher, ToRelease
from ssgovern.sdk.configuration.values import ConfigRelease
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.pb import configuration_pb2 as pb


def rolled_back(release: ConfigRelease, comment: str = "") -> dict[str, ToRelease]:
    """Return the versions that undo a release.

    Each version can be published only if its item has not changed since the release.
    """
    comment = comment or f"rolled back {release.name}"
    return {
        member.item: ToRelease(
            pb.ConfigVersion(restores=member.before, deleted=not member.before, comment=comment),
            0 if member.deleted else member.version,
        )
        for member in release.members
    }


class ReleaseCalls:
    """The release methods of `Configuration`."""

    _client: CapabilityClient

    async def release(
        self,
        name: str,
        contents: Mapping[str, str | bytes | None],
        *,
        group: str = DEFAULT_GROUP,
        comment: str = "",
        if_versions: Mapping[str, int] | None = None,
        accept: Iterable[str] = (),
        timeout: float | None = None,
    ) -> ConfigRelease:
        """Publish several items atomically: a program sees all of the changes or none.

        A content of None deletes the item. `name` must be unused, and appears in each item's
        history. `if_versions` maps items to an `if_version` as in `publish`; if any condition
        fails, nothing changes. Each item keeps its type, description and labels.
        """
        comment = arguments.text("comment", comment)
        conditions = if_versions or {}
        if unknown := conditions.keys() - contents.keys():
            raise InvalidArgumentError(
                f"if_versions: {min(unknown)} is not released", field="if_versions"
            )
        wanted = {
            item: ToRelease(
                pb.ConfigVersion(deleted=True, comment=comment)
                if content is None
                else new_version(item, content, comment=comment),
                conditions.get(item),
            )
            for item, content in contents.items()
        }
        return await self.release_versions(
            name, wanted, group=group, accept=accept, timeout=timeout
        )

    async def roll_back(
        self,
        release: str,
        name: str = "",
        *,
        group: str = DEFAULT_GROUP,
        comment: str = "",
        accept: Iterable[str] = (),
        timeout: float | None = None,
    ) -> ConfigRelease:
        """Restore a release's items to their previous versions, as a new release.

        `name` defaults to the release's name plus `-rolled-back`. Raises RevisionConflictError if
        an item has changed since.
        """
        before = await self.released(release, group=group, timeout=timeout)
        wanted = rolled_back(before, arguments.text("comment", comment))
        name = name or f"{release}-rolled-back"
        return await self.release_versions(
            name, wanted, group=group, accept=accept, timeout=timeout
        )

    async def released(
        self, name: str, *, group: str = DEFAULT_GROUP, timeout: float | None = None
    ) -> ConfigRelease:
        """Return a published release. Raises NotFoundError."""
        key = self._client.key(name, group)
        found = await self._client.ask(
            "read_release",
            pb.ReadConfigReleaseRequest(release=key_to_wire(key)),
            pb.ReadConfigReleaseResponse,
            key=key,
            repeatable=True,
            timeout=timeout,
        )
        if not found.HasField("released"):
            raise NotFoundError(f"no release {name} was published", name=name)
        return release_from_wire(pb.ConfigRelease(name=name, members=found.released.members))

    async def release_versions(
        self,
        name: str,
        wanted: Mapping[str, ToRelease],
        *,
        group: str = DEFAULT_GROUP,
        author: str = "",
        accept: Iterable[str] = (),
        timeout: float | None = None,
    ) -> ConfigRelease:
        """Like `release`, but takes versions that are already built instead of their contents.

        `author` is honoured only if the client is a node, which publishes on behalf of a user.
        """
        key, codes = self._client.key(name, group), codes_in(accept)
        for member in wanted.values():
            member.version.accepted[:] = codes
        return await ReleasePublisher(self._client, key, wanted, author).publish(timeout)
