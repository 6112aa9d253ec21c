"""What topics hold, as this client understands it: instances, or documents of other capabilities.

Views compare documents and find them by `id`, and know no more of them: hence one type for all.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import NamedTuple, cast

from ssgovern.model import Instance, ServiceKey
from ssgovern.model.topics import is_service
from ssgovern.wire.codec import decode, encode, instance_from_wire, instance_to_wire
from ssgovern.wire.pb import model_pb2


class ReceivedDocument(NamedTuple):
    """What a capability tells of a topic, for its own part of the SDK to read."""

    id: str
    encoded: bytes


def read_documents(topic: ServiceKey, encoded: Iterable[bytes]) -> Iterator[Instance]:
    """Yield the documents of a topic. Raises InvalidArgumentError for bytes that are none."""
    if is_service(topic.group):
        return (instance_from_wire(decode(model_pb2.Instance, each)) for each in encoded)
    found = (ReceivedDocument(decode(model_pb2.Document, each).id, each) for each in encoded)
    return cast("Iterator[Instance]", found)


def write_document(document: Instance | ReceivedDocument) -> bytes:
    """Return the bytes that a document is read from."""
    if isinstance(document, ReceivedDocument):
        return document.encoded
    return encode(instance_to_wire(document))
