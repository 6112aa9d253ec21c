"""The ZooKeeper port's parsers and conversions, fed with arbitrary input."""

from __future__ import annotations

import json
from contextlib import suppress

from hypothesis import given
from hypothesis import strategies as st

from ssgovern.errors import InvalidArgumentError, LimitExceededError, RemoteProtocolError
from ssgovern.protocols.zookeeper import wire
from ssgovern.protocols.zookeeper.documents import read_node, write_node
from ssgovern.protocols.zookeeper.paths import InstancePath, Layout, is_name
from ssgovern.protocols.zookeeper.settings import ZooKeeperSettings
from ssgovern.wire.pb import model_pb2

LAYOUT = Layout(ZooKeeperSettings())
PIECES = st.sampled_from(
    ["dubbo://", "h", ":", "20880", "[", "]", "/", "?", "&", "=", "%", "@", "weight=", "9" * 400]
)
URLS = st.lists(PIECES | st.text(max_size=2), max_size=10).map("".join)
VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.text(st.characters(), max_size=3),
    lambda inner: st.dictionaries(st.sampled_from(["metadata", "version", "\ud800"]), inner),
)
JSONS = st.fixed_dictionaries(
    {"address": st.just("h") | VALUES, "port": st.just(80) | VALUES, "payload": VALUES}
).map(json.dumps)


@given(st.lists(st.binary(max_size=20)), st.integers(1, 30))
def test_any_chunking_gives_the_same_frames(frames: list[bytes], size: int) -> None:
    """Frames survive being cut anywhere."""
    parser, stream, found = wire.FrameParser(), b"".join(map(wire.buffer, frames)), []
    for start in range(0, len(stream), size):
        parser.receive_data(stream[start : start + size])
        while (frame := parser.next_frame(20)) is not None:
            found.append(frame)
    assert found == frames


@given(st.lists(st.binary(max_size=6) | st.integers(-2, 5).map(wire.INT.pack)).map(b"".join))
def test_arbitrary_bytes_raise_only_protocol_errors(data: bytes) -> None:
    """No field is longer than its frame, whatever length it claims."""
    parser = wire.FrameParser()
    parser.receive_data(data)
    with suppress(RemoteProtocolError):
        assert len(parser.next_frame(16) or b"") <= 16
    with suppress(RemoteProtocolError):
        assert len(wire.read_handshake(data).password) < len(data)
    with suppress(RemoteProtocolError):
        reader = wire.RecordReader(data)
        reader.skip_acl()
        assert sum(map(len, reader.texts())) < len(data)


@given(
    st.lists(
        st.sampled_from(["dubbo", "services", "config", "mapping", "providers", "a:b", "%", ""])
        | st.text(max_size=3),
        max_size=6,
    )
)
def test_any_path_has_a_place_or_is_refused(parts: list[str]) -> None:
    """An instance's folder is the one that its service maps back to."""
    with suppress(wire.RequestRefusedError):
        place = LAYOUT.place("/" + "/".join(parts))
        if isinstance(place, InstancePath):
            service = f"{place.category}:{place.subject}::" if place.category else place.subject
            assert LAYOUT.folder_of(service) in (place.folder, None)


@given(st.sampled_from(["", "providers", "consumers"]), URLS | JSONS | st.text())
def test_any_node_is_read_or_rejected_and_any_document_is_shown(category: str, sent: str) -> None:
    """A client's bytes cause no other error, as a registration or as a foreign document."""
    place = InstancePath("/f", category, "a", sent if category else "id")
    with suppress(InvalidArgumentError, LimitExceededError):
        assert write_node(*read_node(place, sent.encode(), 5)) is not None
    instance = model_pb2.Instance(id="a/b", host="h", port=80, weight=1)
    instance.foreign.protocol, instance.foreign.document = "zookeeper", bytes(8) + sent.encode()
    written = write_node(f"{category}:a" if category else "a", instance)
    assert written is not None
    assert is_name(written[0])
