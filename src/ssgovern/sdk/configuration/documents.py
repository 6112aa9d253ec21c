"""Converts between configuration wire messages and the SDK's values."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from types import MappingProxyType
from typing import Final

from ssgovern.model import LogPosition
from ssgovern.sdk.client.subscriptions.documents import ReceivedDocument
from ssgovern.sdk.configuration.values import (
    Audience,
    ConfigMember,
    ConfigProposal,
    ConfigRelease,
    ConfigVersion,
    ProposalCause,
)
from ssgovern.wire.codec import decode, encode
from ssgovern.wire.pb import configuration_pb2 as pb

_PREPARED = "prepared"


def prepared_in(documents: Iterable[ReceivedDocument]) -> str:
    """Return the name of the release that an item is prepared for, or an empty string."""
    for document in documents:
        if document.id == _PREPARED:
            return decode(pb.ConfigVersion, document.encoded).prepared_for
    return ""


def versions_in(
    documents: Iterable[ReceivedDocument],
) -> Iterator[tuple[ReceivedDocument, ConfigVersion]]:
    """Yield each pushed document that holds a version, with the decoded version."""
    for document in documents:
        if document.id != _PREPARED:
            yield document, read_version(document)


def read_version(document: ReceivedDocument) -> ConfigVersion:
    """Decode a pushed document. Raises InvalidArgumentError."""
    return version_from_wire(decode(pb.ConfigVersion, document.encoded))


def write_version(version: ConfigVersion) -> ReceivedDocument:
    """Encode a version as a document; the inverse of `read_version`."""
    return ReceivedDocument(version.id, encode(version_to_wire(version)))


# These two are in the order of the enums in `ConfigProposalStatus`.
_STATES: Final = ("open", "outdated", "approved", "refused", "withdrawn")
_CAUSES: Final = ("item_changed", "schema_changed", "author_left")
_REASONS = {
    "item_changed": "version {} was published since",
    "schema_changed": "the schema, or the item that it describes, has changed since",
    "author_left": "its author was removed or disabled",
    "replaced": "replaced by proposal {}",
}


def version_from_wire(message: pb.ConfigVersion) -> ConfigVersion:
    """Convert a protobuf message to a `ConfigVersion`."""
    labels = message.labels
    return ConfigVersion(
        version=message.version,
        type=message.type,
        content=message.content if len(message.content) == message.size_bytes else None,
        size_bytes=message.size_bytes,
        checksum=message.checksum.hex(),
        published_at_ms=message.published_at_ms,
        author=message.author,
        comment=message.comment,
        description=message.description,
        # Iterating over a protobuf map is slow, even over an empty one.
        labels=MappingProxyType(dict(sorted(labels.items())) if labels else {}),
        deleted=message.deleted,
        restores=message.restores,
        revision=message.revision,
        audience=_audience_from_wire(message.audience) if message.HasField("audience") else None,
        secret=message.secret,
        proposal=message.proposal,
        approved_by=message.approved_by,
        release=release_from_wire(message.release) if message.HasField("release") else None,
        id=message.id,
        compiled=message.compiled,
        service_revision=message.service_revision,
        accepted=tuple(message.accepted),
    )


def proposal_from_wire(message: pb.ConfigProposal) -> ConfigProposal:
    """Convert a protobuf message to a `ConfigProposal`."""
    version, item, status = version_from_wire(message.version), message.item, message.status
    cause: ProposalCause = ""
    if status.replaced_by:
        cause = "replaced"
    elif status.state == status.OUTDATED:
        cause = _CAUSES[status.cause]
    return ConfigProposal(
        item.service,
        version.proposal,
        message.base,
        version,
        item.namespace,
        item.group,
        _STATES[status.state],
        status.by,
        status.at_ms,
        status.version,
        _REASONS[cause].format(status.replaced_by or status.version) if cause else status.comment,
        cause,
        message.is_own,
        message.may_approve,
        message.makes_public,
    )


def release_from_wire(message: pb.ConfigRelease) -> ConfigRelease:
    """Convert a protobuf message to a `ConfigRelease`."""
    members = (
        ConfigMember(
            member.item,
            member.version,
            member.before,
            member.deleted,
            LogPosition(member.epoch, member.revision),
        )
        for member in message.members
    )
    return ConfigRelease(message.name, tuple(members))


def _release_to_wire(release: ConfigRelease) -> pb.ConfigRelease:
    message = pb.ConfigRelease(name=release.name)
    for member in release.members:
        epoch, revision = member.prepared_at
        message.members.add(
            item=member.item,
            version=member.version,
            before=member.before,
            deleted=member.deleted,
            epoch=epoch,
            revision=revision,
        )
    return message


def _audience_from_wire(message: pb.ConfigAudience) -> Audience:
    return Audience(
        tuple(message.names),
        tuple(message.zones),
        MappingProxyType(dict(sorted(message.labels.items()))),
        message.percent or 100,
    )


def audience_to_wire(audience: Audience) -> pb.ConfigAudience:
    """Convert an `Audience` to a protobuf message."""
    return pb.ConfigAudience(
        names=audience.names,
        zones=audience.zones,
        labels=audience.labels,
        percent=audience.percent,
    )


def version_to_wire(version: ConfigVersion) -> pb.ConfigVersion:
    """Convert a `ConfigVersion` to a protobuf message."""
    return pb.ConfigVersion(
        id=version.id,
        compiled=version.compiled,
        service_revision=version.service_revision,
        version=version.version,
        type=version.type,
        content=version.content,
        size_bytes=version.size_bytes,
        checksum=bytes.fromhex(version.checksum),
        published_at_ms=version.published_at_ms,
        author=version.author,
        comment=version.comment,
        description=version.description,
        labels=version.labels,
        deleted=version.deleted,
        restores=version.restores,
        revision=version.revision,
        audience=None if version.audience is None else audience_to_wire(version.audience),
        secret=version.secret,
        proposal=version.proposal,
        approved_by=version.approved_by,
        release=None if version.release is None else _release_to_wire(version.release),
    )
