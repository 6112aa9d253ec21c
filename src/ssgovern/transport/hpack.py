"""Decodes the header blocks of HTTP/2 requests, and remembers a block that repeats. Pure.

Errors are RemoteProtocolErrors, after which the decoder is out of step with the client and the
connection must be closed.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping

import hpack

from ssgovern.errors import RemoteProtocolError
from ssgovern.wire.handmade import varint

_REPEATED_BYTES_MAX = 256
"""The longest block that a decoder remembers."""

# The library's debug lines hold every header, and so tokens.
logging.getLogger("hpack").setLevel(logging.WARNING)


class HeaderDecoder:
    """The decoder of one connection. It must receive every block, in order."""

    __slots__ = ("_decoder", "_last")

    def __init__(self) -> None:
        self._decoder = hpack.Decoder()
        self._last: tuple[bytes, Mapping[bytes, bytes]] | None = None
        """The last block and its headers, unless it changed the table. Clients repeat one block."""

    def decode(self, block: bytes) -> Mapping[bytes, bytes]:
        """Return the last value of each header in a block."""
        if self._last is not None and self._last[0] == block:
            return self._last[1]
        table = self._decoder.header_table
        before = table.maxsize, [*table.dynamic_entries]
        try:
            headers = dict[bytes, bytes](self._decoder.decode(block, raw=True))
        except hpack.HPACKError as error:
            raise RemoteProtocolError(f"HPACK: {type(error).__name__}") from None
        is_repeatable = before == (table.maxsize, [*table.dynamic_entries])
        self._last = (
            (block, headers) if is_repeatable and len(block) <= _REPEATED_BYTES_MAX else None
        )
        return headers


def literal(name: bytes, value: bytes) -> bytes:
    """Encode a header with a short name, without the table that `hpack.Encoder` would keep."""
    assert len(name) < 0x7F, "this server sends only short names"
    size = b"%c" % len(value) if len(value) < 0x7F else b"\x7f" + varint(len(value) - 0x7F)
    return b"\0%c%b%b%b" % (len(name), name, size, value)
