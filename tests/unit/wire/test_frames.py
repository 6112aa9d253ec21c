"""Frames at their limits."""

from __future__ import annotations

from contextlib import suppress

import pytest

from ssgovern import limits
from ssgovern.errors import RemoteProtocolError, Retry
from ssgovern.wire.frames import (
    FLAG_MORE,
    HEADER,
    CheckedFrameReader,
    FrameReader,
    Kind,
    MessageAssembler,
    encode_checked_frame,
    encode_frame,
    encode_message,
)


def test_the_longest_frame_passes_and_one_byte_more_does_not() -> None:
    """An oversized frame is rejected from its header, before its body is buffered."""
    reader = FrameReader()
    reader.receive_data(encode_frame(1, 2, 3, b"x" * limits.FRAME_BODY_BYTES_MAX))
    assert reader.next_frame() is not None
    reader.receive_data(encode_frame(1, 2, 3, b"x" * (limits.FRAME_BODY_BYTES_MAX + 1))[:12])
    with pytest.raises(RemoteProtocolError):
        reader.next_frame()


@pytest.mark.parametrize(
    "header",
    [
        HEADER.pack(7, 1, 0, 1, 1),
        HEADER.pack(8, 0, 0, 1, 1),
        HEADER.pack(8, 5, 0, 1, 1),
        HEADER.pack(8, 1, 2, 1, 1),
        HEADER.pack(0xFFFFFFFF, 1, 0, 1, 1),
        b"GET / HTTP/1.1\r\n",
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03\x00",
    ],
)
def test_invalid_headers_are_rejected(header: bytes) -> None:
    """An invalid length, kind or flag, or another protocol's bytes, is a protocol error."""
    reader = FrameReader()
    reader.receive_data(header)
    with pytest.raises(RemoteProtocolError):
        reader.next_frame()


def test_single_bytes_cost_no_more_than_the_frame() -> None:
    """A peer that sends a long frame byte by byte does not make the reader copy it each time."""
    reader = FrameReader()
    frame = encode_frame(1, 2, 3, b"x" * 5000)
    buffers = {id(reader._buffer)}
    for position in range(len(frame) - 1):
        reader.receive_data(frame[position : position + 1])
        assert reader.next_frame() is None
        buffers.add(id(reader._buffer))
    assert len(buffers) <= 4
    reader.receive_data(frame[-1:])
    assert reader.next_frame() == (1, 0, 2, 3, b"x" * 5000)


@pytest.mark.parametrize("extra", [-1, 0, 1])
def test_messages_are_cut_at_the_chunk(extra: int) -> None:
    """A body of exactly one chunk is one frame; none is empty."""
    frames = encode_message(4, 40, 0, b"x" * (limits.FRAME_CHUNK_BYTES + extra))
    assert len(frames) == (2 if extra == 1 else 1)
    assert all(len(frame) > HEADER.size for frame in frames)


def test_a_message_beyond_the_limit() -> None:
    """The assembler rejects partial messages beyond its byte limit."""
    assembler = MessageAssembler(bytes_max=100)
    assert assembler.add((4, FLAG_MORE, 40, 1, b"x" * 60)) is None
    with pytest.raises(RemoteProtocolError):
        assembler.add((4, FLAG_MORE, 40, 2, b"x" * 60))


@pytest.mark.parametrize("record", [b"\x16\x03\x01\x02\x00", b"\x15\x03\x03\x00\x02"])
def test_records_of_tls_are_recognised(record: bytes) -> None:
    """A TLS record on a plain connection is reported as TLS, not as an oversized frame."""
    reader = FrameReader()
    reader.receive_data(record + b"\x00" * 20)
    with pytest.raises(RemoteProtocolError, match="records of TLS"):
        reader.next_frame()


def test_an_answer_of_http_is_recognised() -> None:
    """An HTTP response on a native connection is reported as HTTP."""
    reader = FrameReader()
    reader.receive_data(b"HTTP/1.1 400 Bad Request\r\n")
    with pytest.raises(RemoteProtocolError, match="speaks HTTP"):
        reader.next_frame()


def test_no_flipped_bit_passes_a_checked_frame() -> None:
    """A checksummed frame with any bit flipped is never delivered."""
    sealed = encode_checked_frame(Kind.PUSH, 121, 7, b"register orders-1")
    reader = CheckedFrameReader()
    reader.receive_data(sealed)
    assert reader.next_frame() == (Kind.PUSH, 0, 121, 7, b"register orders-1")
    for bit in range(8 * len(sealed)):
        damaged = bytearray(sealed)
        damaged[bit // 8] ^= 1 << bit % 8
        reader = CheckedFrameReader()
        reader.receive_data(bytes(damaged))
        with suppress(RemoteProtocolError):
            assert reader.next_frame() is None
    reader = CheckedFrameReader()
    reader.receive_data(sealed[:-1] + b"x")
    with pytest.raises(RemoteProtocolError, match="checksum") as refused:
        reader.next_frame()
    assert refused.value.retry is Retry.SAME_NODE


def test_an_empty_part_of_a_message_is_rejected() -> None:
    """Empty parts would use memory without counting towards the limit."""
    with pytest.raises(RemoteProtocolError, match="empty"):
        MessageAssembler().add((Kind.PUSH, FLAG_MORE, 1, 0, b""))
