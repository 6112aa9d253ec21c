"""Parses the cluster addresses in a configuration. Raises ValueError for invalid ones.

Pure: it resolves no names and opens no connections.
"""

from __future__ import annotations

from typing import NamedTuple

from ssgovern.model import NodeId, hosts
from ssgovern.model.hosts import Address, is_any, is_loopback

__all__ = ["Address", "is_any", "is_loopback"]

CANDIDATE_COUNTS = (1, 3, 5)
"""The allowed numbers of voters. All are odd: 4 voters tolerate no more failures than 3."""


class CandidateAddress(NamedTuple):
    """The id and address of a voting node, as given in the configuration."""

    node_id: NodeId
    address: Address


def parse_address(text: str) -> Address:
    """Parse `host`, `host:port` or `[IPv6]:port`."""
    if not text.isascii():
        # The likely cause is that the user typed a full-width comma or a typographic quote.
        raise ValueError("only letters, digits and signs of ASCII are allowed")
    if text.count(":") > 1 and "[" not in text and "://" not in text:
        raise ValueError("an IPv6 address has brackets: [IPv6]:port")
    return hosts.parse_address(text)


def parse_seeds(text: str) -> tuple[Address, ...]:
    """Parse comma-separated addresses, dropping duplicates. The text may be empty."""
    parts = [part for part in text.split(",") if part.strip()]
    return tuple({address.folded: address for address in map(parse_address, parts)}.values())


def parse_candidates(text: str) -> tuple[CandidateAddress, ...]:
    """Parse `1@host:port,2@host:port` into candidates sorted by id. The text may be empty."""
    parts = [part.strip() for part in text.split(",") if part.strip()]
    return tuple(sorted(_candidate(part) for part in parts))


def _candidate(text: str) -> CandidateAddress:
    number, at, address = text.partition("@")
    if not (at and number.isascii() and number.isdigit() and len(number) <= 10):
        raise ValueError
    if not 1 <= int(number) <= 2**31 - 1:
        raise ValueError
    return CandidateAddress(NodeId(int(number)), parse_address(address))
