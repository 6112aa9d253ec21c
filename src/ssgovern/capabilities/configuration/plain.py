"""Decodes, encodes and answers the simplest publish: non-secret text without options. Pure.

These steps are separate functions so that they can have compiled twins. Tests compare the result
with that of `ConfigService.draft`.
"""

from __future__ import annotations

from hashlib import sha256

from ssgovern.compiled import twin
from ssgovern.model import Outcome, ServiceKey
from ssgovern.replication.primary import Proposal
from ssgovern.wire.codec import decode
from ssgovern.wire.handmade import varint
from ssgovern.wire.pb import configuration_pb2 as pb

_TEXT_THEN_CONTENT = b"\x1a\x04text\x22"
"""A byte sequence that marks an encoded request as a possible plain text publish.

It is the field `type` with the value "text", followed by the tag of the field `content`.
"""

PlainText = tuple[str, str, str, bytes]
"""An item's namespace, group and name, and its content."""


@twin()
def plain_text_of(body: bytes) -> PlainText | None:
    """Decode a `PublishConfigRequest` if it sets text and nothing else; otherwise return None."""
    if _TEXT_THEN_CONTENT not in body:
        return None
    request = decode(pb.PublishConfigRequest, body)
    item, version = request.item, request.version
    if version.type != "text" or request.HasField("secret") or request.HasField("if_version"):
        return None
    content = version.content
    if not content or len(version.ListFields()) != 2:
        return None
    return item.namespace, item.group, item.service, content


@twin(sha256=sha256)
def plain_entry(
    name: ServiceKey, content: bytes, author: str, versions_kept: int, kept_after_ms: int
) -> bytes:
    """Return the encoded `ConfigEntry` that publishes text."""
    entry = pb.ConfigEntry()
    published = entry.published
    item, version = published.item, published.version
    item.namespace, item.group, item.service = name
    version.type = "text"
    version.content = content
    version.size_bytes = len(content)
    version.checksum = sha256(content).digest()
    version.author = author
    published.versions_kept = versions_kept
    published.kept_after_ms = kept_after_ms
    return entry.SerializeToString()


@twin(Outcome, Proposal)
def published(proposal: Proposal, outcome: Outcome) -> bytes:
    """Return the PublishConfigResponse for an accepted publish, without decoding its version."""
    version = outcome.encoded
    return b"\x08%b\x10%b\x1a%b%b%b" % (
        varint(proposal.epoch),
        varint(proposal.revision),
        varint(len(version)),
        version,
        b"\x20\x01" if outcome.instance_revision else b"",
    )
