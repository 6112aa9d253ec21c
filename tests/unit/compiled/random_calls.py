"""Random input of gRPC clients: mostly usual, sometimes odd, and rarely invalid."""

from __future__ import annotations

import random

from random_requests import damaged, field

from ssgovern.transport.hpack import literal
from ssgovern.transport.http2 import DATA, HEADERS, SETTINGS, WINDOW, frame, framed

MESSAGE_BYTES_MAX = 16_000
_RESET, _PING, _CONTINUATION = 3, 6, 9
_GRPC = literal(b"content-type", b"application/grpc")
_PATH, _AGENT = literal(b":path", b"/Request/request"), literal(b"user-agent", b"grpc-go")
_BLOCKS = (
    *[b"\x83" + _PATH + _GRPC + _AGENT] * 4,
    _PATH + _GRPC,
    _AGENT + _GRPC,
    _PATH + _AGENT,
    _PATH + _AGENT + literal(b"content-type", b"application/json"),
    # The first changes the table, and so the meaning of the second.
    b"\x40" + literal(b":path", b"/other")[1:] + _GRPC + _AGENT,
    _PATH + _GRPC + _AGENT + b"\xbe",
)
_TEXTS = (b"", b"accessToken", b"ACCESSTOKEN", b"ak", b"10.0.0.1", b"\0", b"x" * 200)


def envelope(rng: random.Random) -> bytes:
    def text(number: int) -> bytes:
        return field(number, rng.choice(_TEXTS * 20 + ("İß".encode(), b"\xff")))

    def joined(*fields: bytes) -> bytes:
        is_odd = rng.random() < 0.1
        return b"".join(rng.choices((*fields, text(9)), k=rng.randrange(4)) if is_odd else fields)

    count = rng.choice((0, 1, 2, 3) * 5 + (64, 65))
    headers = field(7, joined(text(1), text(2))) * count + field(7, joined(text(1), text(2)))
    metadata = joined(text(3), *rng.sample((headers, text(8)), 2))
    return joined(field(2, metadata), field(3, joined(text(2))))


def health_check(rng: random.Random) -> bytes:
    id_ = rng.choice((b"", b"17", b"a" * 32, b"a" * 33, b'"', b"\\u0031", b'1","a":"'))
    members = b'"headers":{},', b'"requestId":"%b",' % id_
    body = b'{%b"module":"internal"}' % b"".join(member for member in members if rng.random() < 0.7)
    type_ = rng.choice((b"HealthCheckRequest",) * 9 + (b"ServerCheckRequest",))
    return field(2, field(3, type_)) + field(3, field(2, body))


class RandomClient:
    """The frames of one connection."""

    def __init__(self, rng: random.Random) -> None:
        self._rng, self._stream, self._block = rng, 1, _BLOCKS[0]
        self._oddness = rng.choice((0.0, 0.01, 0.1))
        self._sizes = rng.choice(((0, 1, 100), (MESSAGE_BYTES_MAX,)))

    def _is_odd(self) -> bool:
        return self._rng.random() < self._oddness

    def frames(self) -> bytes:
        rng = self._rng
        made = rng.choice((self._call, self._call, self._push_answer, self._control))()
        return damaged(rng, made) if self._is_odd() and self._is_odd() else made

    def first(self) -> bytes:
        """Open the stream 1, which stays open like that of pushes."""
        return frame(HEADERS, 4, 1, self._block)

    def _push_answer(self) -> bytes:
        return self._data(self._stream if self._is_odd() else 1, 0)

    def _call(self) -> bytes:
        rng = self._rng
        self._stream += rng.choice((0, 0, 0, 1, 4)) if self._is_odd() else 2
        self._block = rng.choice(_BLOCKS) if self._is_odd() else self._block
        stream, block = self._stream | self._is_odd() << 31, self._block
        heads = [frame(HEADERS, 4, stream, block), frame(HEADERS, 0x24, stream, bytes(5) + block)]
        if self._is_odd():
            heads = [
                frame(HEADERS, rng.choice((0, 5, 5, 0x24)), stream, block),
                frame(HEADERS, 0x0C, stream, b"\1%b\0" % block),
                frame(HEADERS, 0, stream, block[:3]) + frame(_CONTINUATION, 4, stream, block[3:]),
            ]
        return rng.choice(heads) + self._data(stream, rng.choice((0, 1, 1, 1)))

    def _data(self, stream: int, flags: int) -> bytes:
        rng = self._rng
        body = framed(rng.randbytes(rng.choice(self._sizes) + self._is_odd()))
        if self._is_odd():
            body = rng.choice((b"", body[:3], body[:-1], body + framed(b"2"), b"\1" + body[1:]))
        return frame(DATA, flags | 8 * self._is_odd(), stream, body)

    def _control(self) -> bytes:
        rng = self._rng
        size = rng.choice((0, 100, 20_000, 1 << 20)).to_bytes(4)
        return rng.choice(
            (
                frame(WINDOW, 0, rng.choice((0, 0, 1, self._stream)), size),
                frame(SETTINGS, 0, 0, b"\0\4" + size),
                frame(_RESET, 0, max(3, self._stream), bytes(4)),
                frame(_PING, 0, 0, bytes(8)),
            )
        )
