"""Reads DNS queries and packs responses (RFC 1035, 2782, 3596 and 6891). Pure.

A general DNS library answers about 2,000 SRV queries a second; joining pre-packed records is ten
times faster. Invariant: a response never exceeds the size that its query allows.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Sequence
from enum import IntEnum
from typing import NamedTuple

A, CNAME, SOA, AAAA, SRV, OPT, ANY = 1, 5, 6, 28, 33, 41, 255
INTERNET = 1
TCP_BYTES_MAX = 65_535
UDP_BYTES_MAX = 4_096
"""The largest datagram that we send, even if the client accepts more."""
THE_QUESTION = b"\xc0\x0c"
"""A compression pointer to the name in the question section."""
STALE_ANSWER = struct.pack(">3H", 15, 2, 3)
"""The EDNS option for an answer that may be outdated (RFC 8914, 4.4)."""

_UDP_BYTES_MIN = 512
_NAME_BYTES_MAX, _LABEL_BYTES_MAX = 255, 63
_HEADER = struct.Struct(">6H")
_QUESTION = struct.Struct(">HH")
_RECORD = struct.Struct(">HHIH")
_RESPONSE, _OPCODE, _AUTHORITATIVE, _TRUNCATED, _RECURSION_DESIRED = (
    *(0x8000, 0x7800, 0x0400, 0x0200, 0x0100),
)


class Rcode(IntEnum):
    """Response codes."""

    NOERROR = 0
    FORMERR = 1
    SERVFAIL = 2
    NXDOMAIN = 3
    NOTIMP = 4
    REFUSED = 5
    BADVERS = 16


class DnsQuery(NamedTuple):
    """A parsed DNS query.

    If the query cannot be served, `fault` holds the error code to answer with, and `name` may be
    empty. Otherwise `fault` is NOERROR.
    """

    id: int
    flags: int
    question: bytes = b""
    """The query's question section, exactly as it was received.

    Resolvers randomize the letter case of the name, and check that the response repeats it.
    """
    name: bytes = b""
    """In wire form and lower case."""
    type: int = 0
    udp_bytes: int = 0
    """The datagram size that the client accepts; 0 if it does not use EDNS."""
    fault: Rcode = Rcode.NOERROR
    options: bytes = b""
    """The EDNS options to add to the response."""


def read_query(packet: bytes) -> DnsQuery | None:
    """Parse a query; return None for a packet that must not be answered."""
    if len(packet) < _HEADER.size:
        return None
    id_, flags, questions, answers, authorities, additional = _HEADER.unpack_from(packet)
    if flags & _RESPONSE:
        # Answering a response would let one forged packet start a loop between two servers.
        return None
    if flags & _OPCODE:
        return DnsQuery(id_, flags, fault=Rcode.NOTIMP)
    try:
        if questions != 1 or answers or authorities:
            raise ValueError("not one question")
        name_end = _name_end(packet, _HEADER.size)
        type_, class_ = _QUESTION.unpack_from(packet, name_end)
        end = name_end + _QUESTION.size
        udp_bytes, version = _edns(packet, end) if additional else (0, 0)
    except ValueError, IndexError, struct.error:
        return DnsQuery(id_, flags, fault=Rcode.FORMERR)
    fault = Rcode.NOERROR
    if version:
        fault = Rcode.BADVERS
    elif class_ not in (INTERNET, ANY):
        fault = Rcode.REFUSED
    # Lower-casing the wire form is safe: length bytes are at most 63, which is below every ASCII
    # letter.
    name = packet[_HEADER.size : name_end].lower()
    return DnsQuery(id_, flags, packet[_HEADER.size : end], name, type_, udp_bytes, fault)


def _name_end(packet: bytes, start: int) -> int:
    at = start
    while length := packet[at]:
        at += 1 + length
        if length > _LABEL_BYTES_MAX or at - start >= _NAME_BYTES_MAX:
            raise ValueError("a pointer, or a name that is too long")
    return at + 1


def _edns(packet: bytes, start: int) -> tuple[int, int]:
    """Read the datagram size and the EDNS version from the OPT record at offset `start`.

    Return (0, 0) if the record there is of another type.
    """
    if packet[start]:
        return 0, 0
    type_, udp_bytes, ttl, _ = _RECORD.unpack_from(packet, start + 1)
    return (max(udp_bytes, _UDP_BYTES_MIN), ttl >> 16 & 0xFF) if type_ == OPT else (0, 0)


def labels_of(name: bytes) -> list[str]:
    """Split a name in wire form."""
    labels, at = [], 0
    while length := name[at]:
        labels.append(name[at + 1 : at + 1 + length].decode(errors="replace"))
        at += 1 + length
    return labels


def wire_name(text: str) -> bytes | None:
    """Return a name in wire form, or None if DNS cannot express it."""
    try:
        labels = text.removesuffix(".").encode("idna").split(b".")
    except UnicodeError:
        return None
    name = b"".join(bytes([len(label)]) + label for label in labels) + b"\0"
    return name if all(labels) and len(name) <= _NAME_BYTES_MAX else None


def record(name: bytes, type_: int, ttl_s: int, content: bytes) -> bytes:
    """Pack one record."""
    return name + _RECORD.pack(type_, INTERNET, ttl_s, len(content)) + content


def response(
    query: DnsQuery,
    rcode: Rcode,
    *,
    over_tcp: bool,
    answers: Sequence[bytes] = (),
    authority: bytes = b"",
    additional: Iterable[bytes] = (),
) -> bytes:
    """Pack a response with as many records as fit; set the TC flag if answers were left out."""
    flags = _RESPONSE | query.flags & (_OPCODE | _RECURSION_DESIRED) | rcode & 0xF
    if rcode in (Rcode.NOERROR, Rcode.NXDOMAIN):
        flags |= _AUTHORITATIVE
    opt = b""
    if query.udp_bytes:
        head = _RECORD.pack(OPT, UDP_BYTES_MAX, rcode >> 4 << 24, len(query.options))
        opt = b"\0" + head + query.options
    room = TCP_BYTES_MAX if over_tcp else min(query.udp_bytes or _UDP_BYTES_MIN, UDP_BYTES_MAX)
    room -= _HEADER.size + len(query.question) + len(authority) + len(opt)
    sent, room = _fitting(answers, room)
    if len(sent) < len(answers):
        flags |= _TRUNCATED
    extra, _ = _fitting(additional, room)
    header = _HEADER.pack(
        query.id, flags, bool(query.question), len(sent), bool(authority), len(extra) + bool(opt)
    )
    return b"".join((header, query.question, *sent, authority, *extra, opt))


def _fitting(records: Iterable[bytes], room: int) -> tuple[list[bytes], int]:
    taken = []
    for encoded in records:
        if len(encoded) > room:
            break
        room -= len(encoded)
        taken.append(encoded)
    return taken, room
