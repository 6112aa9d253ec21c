"""The Seata port's parsers, fed with arbitrary input."""

from __future__ import annotations

from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ssgovern.errors import LimitExceededError, RemoteProtocolError
from ssgovern.protocols.seata import wire

FRAMES = st.tuples(
    st.sampled_from(wire.FrameKind), st.integers(-(2**31), 2**31 - 1), st.binary(max_size=20)
)
PIECES = (
    st.binary(max_size=4)
    | st.sampled_from([-1, 0, 0, 1, 4, 6, *wire.Type]).map(lambda number: wire.pack("h", number))
    | st.sampled_from([b"\xda\xda\x01", wire.pack("ih", 20, 16), b"\0\1\0"])
)
NAMES = st.text("ab1_", min_size=1, max_size=3)


@given(st.lists(FRAMES), st.integers(1, 40))
def test_any_chunking_gives_the_same_frames(
    frames: list[tuple[wire.FrameKind, int, bytes]], size: int
) -> None:
    """Frames survive being cut anywhere."""
    parser, stream, found = (
        wire.FrameParser(),
        b"".join(wire.frame(*fields) for fields in frames),
        [],
    )
    for start in range(0, len(stream), size):
        parser.receive_data(stream[start : start + size])
        while (frame := parser.next_frame()) is not None:
            found.append(frame)
    assert found == frames


@given(st.lists(PIECES).map(b"".join))
def test_arbitrary_bytes_raise_only_protocol_errors(data: bytes) -> None:
    """No field is longer than its frame, whatever length it claims."""
    parser = wire.FrameParser()
    parser.receive_data(data)
    with suppress(RemoteProtocolError):
        frame = parser.next_frame()
        assert frame is None or len(frame.body) < len(data)
    with suppress(RemoteProtocolError):
        read = wire.read_request(data)
        requests = read.requests if isinstance(read, wire.Merged) else [read]
        assert all(
            len(request.fields) == len(wire.REQUEST_SHAPES[request.type]) for request in requests
        )
    with suppress(RemoteProtocolError):
        assert len(wire.read_answer(data).message) < len(data)
    assert all(":" in row for row in wire.rows_of(data))


@given(st.dictionaries(NAMES, st.lists(st.text("a:1", max_size=3), min_size=1)))
def test_every_key_of_every_table_is_a_row(tables: dict[str, list[str]]) -> None:
    """Keys may be empty or contain colons, as times do."""
    locks = ";".join(f"{table}:{','.join(keys)}" for table, keys in tables.items())
    wanted = {f"{table}:{key}" for table, keys in tables.items() for key in keys}
    assert {*wire.rows_of(locks.encode())} == wanted


def test_limits_apply_before_memory_is_spent() -> None:
    """A frame is refused by its head, and a long table name is not copied for each key."""
    for head, cause in (
        (b"\xda\xda\x01" + wire.pack("ihbbbi", 9 << 20, 16, 0, 1, 0, 1), "bytes"),
        (b"\xda\xda\x01" + wire.pack("ihbbbi", 99, 16, 0, 2, 0, 1), "serialization=seata"),
        (b"\xda\xda\x01" + wire.pack("ihbbbi", 99, 16, 0, 1, 1, 1), "compressor=none"),
        (b"\xda\xda" + bytes(14), "version 0"),
        (b"GET / HTTP/1.1\r\n", "transport.type=TCP"),
    ):
        parser = wire.FrameParser()
        parser.receive_data(head)
        with pytest.raises(RemoteProtocolError, match=cause):
            parser.next_frame()
    with pytest.raises(LimitExceededError):
        wire.rows_of(b"t" * 400_000 + b":" + b"," * 400_000)
