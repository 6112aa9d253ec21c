"""Decodes the header blocks of HTTP/2 requests (HPACK, RFC 7541). Pure.

The caller limits the size of a block. Errors are RemoteProtocolErrors, after which the decoder is
out of step with the client and the connection must be closed.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Mapping

from ssgovern.errors import RemoteProtocolError
from ssgovern.wire.handmade import varint

Header = tuple[bytes, bytes]

_TABLE_BYTES_MAX = 4096
"""The default of SETTINGS_HEADER_TABLE_SIZE, which this server does not change."""
_ENTRY_OVERHEAD_BYTES = 32
_REPEATED_BYTES_MAX = 256
"""The longest block that a decoder remembers."""

_STATIC_TEXT = b"""
    :authority :method=GET :method=POST :path=/ :path=/index.html :scheme=http :scheme=https
    :status=200 :status=204 :status=206 :status=304 :status=400 :status=404 :status=500
    accept-charset accept-encoding=gzip,+deflate accept-language accept-ranges accept
    access-control-allow-origin age allow authorization cache-control content-disposition
    content-encoding content-language content-length content-location content-range content-type
    cookie date etag expect expires from host if-match if-modified-since if-none-match if-range
    if-unmodified-since last-modified link location max-forwards proxy-authenticate
    proxy-authorization range referer refresh retry-after server set-cookie
    strict-transport-security transfer-encoding user-agent vary via www-authenticate
"""
_STATIC: list[Header] = [
    (name, value.replace(b"+", b" "))
    for name, _, value in (each.partition(b"=") for each in _STATIC_TEXT.split())
]
"""The static table (RFC 7541, Appendix A)."""

_SYMBOLS_BY_BITS = {
    5: b"012aceiost",
    6: b" %-./3456789=A_bdfghlmnpru",
    7: b":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz",
    8: b"&*,;XZ",
    10: b'!"()?',
    11: b"'+|",
    12: b"#>",
    13: b"\0$@[]~",
    14: b"^}",
    15: b"<`{",
    19: bytes.fromhex("5cc3d0"),
    20: bytes.fromhex("808283a2b8c2e0e2"),
    21: bytes.fromhex("99a1a7acb0b1b3d1d8d9e3e5e6"),
    22: bytes.fromhex("8184858688929a9ca0a3a4a9aaadb2b5b9babbbdbec4c6e4e8e9"),
    23: bytes.fromhex("0187898a8b8c8d8f93959697989b9d9ea5a6a8aeafb4b6b7bcbfc5e7ef"),
    24: bytes.fromhex("098e9091949fabced7e1eced"),
    25: bytes.fromhex("c7cfeaeb"),
    26: bytes.fromhex("c0c1c8c9cacdd2d5dadbeef0f2f3ff"),
    27: bytes.fromhex("cbccd3d4d6dddedff1f4f5f6f7f8fafbfcfdfe"),
    28: bytes.fromhex("020304050607080b0c0e0f1011121314151718191a1b1c1d1e1f7fdcf9"),
    30: bytes.fromhex("0a0d16"),
}
"""The symbols of the Huffman code by code length (RFC 7541, Appendix B).

The code is canonical, so the lengths fully define it.
"""


def _symbols_by_code() -> dict[str, int]:
    symbols: dict[str, int] = {}
    code = previous_bits = 0
    for bits, each_of_length in _SYMBOLS_BY_BITS.items():
        code <<= bits - previous_bits
        previous_bits = bits
        for symbol in each_of_length:
            symbols[f"{code:0{bits}b}"] = symbol
            code += 1
    return symbols


_SYMBOLS = _symbols_by_code()
_CODE = re.compile("|".join(_SYMBOLS))


def _expanded(packed: bytes) -> bytes:
    bits = bin(int.from_bytes(b"\x01" + packed))[3:]
    codes: list[str] = _CODE.findall(bits)
    used = "".join(codes)
    padding_bits = len(bits) - len(used)
    if padding_bits > 7 or bits != used + "1" * padding_bits:
        raise RemoteProtocolError("HPACK: invalid Huffman code")
    return bytes(map(_SYMBOLS.__getitem__, codes))


def _integer(block: bytes, at: int, mask: int) -> tuple[int, int]:
    """Return the integer at an offset, and the offset after it (section 5.1)."""
    value = block[at] & mask
    if value < mask:
        return value, at + 1
    for count in range(4):
        byte = block[at + 1 + count]
        value += (byte & 0x7F) << 7 * count
        if byte < 0x80:
            return value, at + 2 + count
    raise RemoteProtocolError("HPACK: integer too large")


def _string(block: bytes, at: int) -> tuple[bytes, int]:
    size, start = _integer(block, at, 0x7F)
    if start + size > len(block):
        raise RemoteProtocolError("HPACK: truncated string")
    raw = block[start : start + size]
    return _expanded(raw) if block[at] & 0x80 else raw, start + size


class HeaderDecoder:
    """The decoder of one connection. It must receive every block, in order."""

    __slots__ = ("_last", "_room_bytes", "_table", "_used_bytes")

    def __init__(self) -> None:
        self._table: deque[Header] = deque()
        self._used_bytes = 0
        self._room_bytes = _TABLE_BYTES_MAX
        self._last: tuple[bytes, Mapping[bytes, bytes]] | None = None
        """The last block and its headers, unless it changed the table. Clients repeat one block."""

    def decode(self, block: bytes) -> Mapping[bytes, bytes]:
        """Return the last value of each header in a block."""
        if self._last is not None and self._last[0] == block:
            return self._last[1]
        try:
            return self._decode(block)
        except IndexError:
            raise RemoteProtocolError("HPACK: truncated block or unknown index") from None

    def _decode(self, block: bytes) -> dict[bytes, bytes]:
        headers: dict[bytes, bytes] = {}
        self._last = (block, headers) if len(block) <= _REPEATED_BYTES_MAX else None
        at = 0
        while at < len(block):
            first = block[at]
            if first & 0x80:
                index, at = _integer(block, at, 0x7F)
                name, value = self._entry(index)
            elif first & 0xE0 == 0x20:
                self._room_bytes, at = _integer(block, at, 0x1F)
                if self._room_bytes > _TABLE_BYTES_MAX:
                    raise RemoteProtocolError("HPACK: table too large")
                self._on_table_changed()
                continue
            else:
                index, at = _integer(block, at, 0x3F if first & 0x40 else 0x0F)
                name, at = (self._entry(index)[0], at) if index else _string(block, at)
                value, at = _string(block, at)
                if first & 0x40:
                    self._table.appendleft((name, value))
                    self._used_bytes += len(name) + len(value) + _ENTRY_OVERHEAD_BYTES
                    self._on_table_changed()
            headers[name] = value
        return headers

    def _entry(self, index: int) -> Header:
        if not index:
            raise RemoteProtocolError("HPACK: index 0")
        is_static = index <= len(_STATIC)
        return _STATIC[index - 1] if is_static else self._table[index - len(_STATIC) - 1]

    def _on_table_changed(self) -> None:
        self._last = None
        while self._used_bytes > self._room_bytes:
            name, value = self._table.pop()
            self._used_bytes -= len(name) + len(value) + _ENTRY_OVERHEAD_BYTES


def literal(name: bytes, value: bytes) -> bytes:
    """Encode a header with a short name, without using any table."""
    assert len(name) < 0x7F, "this server sends only short names"
    size = b"%c" % len(value) if len(value) < 0x7F else b"\x7f" + varint(len(value) - 0x7F)
    return b"\0%c%b%b%b" % (len(name), name, size, value)
