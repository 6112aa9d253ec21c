"""Decodes the contents of topics: instances, or the documents of other capabilities."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from ssgovern.model import Instance
from ssgovern.wire.codec import decode, encode, instance_from_wire, instance_to_wire
from ssgovern.wire.pb import model_pb2


class ReceivedDocument(NamedTuple):
    """An encoded document, which the capability's own SDK code decodes."""

    id: str
    encoded: bytes


def read_instances(encoded: Iterable[bytes]) -> Iterator[Instance]:
    """Decode instances. Raises InvalidArgumentError if one is malformed."""
    return (instance_from_wire(decode(model_pb2.Instance, document)) for document in encoded)


def read_documents(encoded: Iterable[bytes]) -> Iterator[ReceivedDocument]:
    """Decode only the id of each document or instance: all keep it in the same protobuf field."""
    return (
        ReceivedDocument(decode(model_pb2.Document, document).id, document) for document in encoded
    )


def write_document(document: Instance | ReceivedDocument) -> bytes:
    """Encode a document for `read_instances` or `read_documents`."""
    if isinstance(document, ReceivedDocument):
        return document.encoded
    return encode(instance_to_wire(document))
