"""Decodes the contents of topics: instances, or the documents of other capabilities.

Documents are cast to the type `Instance`. This is safe because a view only compares them and
indexes them by `id`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import NamedTuple, cast

from ssgovern.model import Instance, ServiceKey
from ssgovern.model.topics import is_service
from ssgovern.wire.codec import decode, encode, instance_from_wire, instance_to_wire
from ssgovern.wire.pb import model_pb2


class ReceivedDocument(NamedTuple):
    """An encoded document, which the capability's own SDK code decodes."""

    id: str
    encoded: bytes


def read_documents(topic: ServiceKey, encoded: Iterable[bytes]) -> Iterator[Instance]:
    """Decode the documents of a topic. Raises InvalidArgumentError if one is malformed."""
    if is_service(topic.group):
        return (instance_from_wire(decode(model_pb2.Instance, each)) for each in encoded)
    found = (ReceivedDocument(decode(model_pb2.Document, each).id, each) for each in encoded)
    return cast("Iterator[Instance]", found)


def write_document(document: Instance | ReceivedDocument) -> bytes:
    """Encode a document for `read_documents`."""
    if isinstance(document, ReceivedDocument):
        return document.encoded
    return encode(instance_to_wire(document))
