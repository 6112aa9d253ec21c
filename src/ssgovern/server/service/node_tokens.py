"""Tokens with which one node connects to another as a client, for its cluster client.

Such a session has all rights, so a token is valid for one connection only: it is an HMAC over the
target's fresh challenge, both node ids and the session id, and cannot be replayed later or at
another node. The caller supplies the keys.
"""

from __future__ import annotations

import hmac
from collections.abc import Callable, Sequence
from typing import NamedTuple

BEGIN = "ssg_node_"
"""Prefix of all node tokens."""
NONCE_BYTES = 32
_PURPOSE = b"ss-govern node as client"


class VerifiedNode(NamedTuple):
    """The node that presented a valid token, and the key that verified it."""

    node_id: int
    key: bytes

    def __repr__(self) -> str:
        return f"<VerifiedNode {self.node_id}>"


class NodeTokens:
    """Creates this node's tokens and verifies those of other nodes."""

    def __init__(
        self,
        node_id: int,
        keys: Callable[[], Sequence[bytes]],
        random_bytes: Callable[[int], bytes],
    ) -> None:
        """`keys` returns the cluster's current keys.

        There are several keys during a rotation. A token is valid if it matches any of them.
        """
        self.node_id = node_id
        self.keys = keys
        self._random_bytes = random_bytes
        self.are_unprovable = False
        """Whether the cluster has no secret, so that any process may act as one of its nodes."""

    def challenge(self) -> bytes:
        """Return a fresh nonce for a new connection."""
        return self._random_bytes(NONCE_BYTES)

    def answer(self, session_id: bytes, nonce: bytes, node_id: int) -> str:
        """Return the token that answers another node's challenge."""
        covered = _covered(self.node_id, node_id, nonce, session_id)
        proofs = [hmac.digest(key, covered, "sha256").hex() for key in self.keys()]
        return BEGIN + "_".join([str(self.node_id), *proofs])

    def sign(self, text: bytes) -> list[str]:
        """Return one signature per key.

        Begin `text` with a label that is unique to its purpose, so that the signatures are not
        valid for any other use of the same keys.
        """
        return [hmac.digest(key, text, "sha256").hex() for key in self.keys()]

    def check(self, token: str, session_id: bytes, nonce: bytes) -> VerifiedNode | None:
        """Verify a token against the connection's challenge; return its node, or None."""
        if not (session_id and token.startswith(BEGIN)):
            return None
        number, _, rest = token.removeprefix(BEGIN).partition("_")
        if not nonce or not (number.isascii() and number.isdigit() and len(number) <= 10):
            return None
        covered = _covered(int(number), self.node_id, nonce, session_id)
        proofs = rest.encode().split(b"_")
        for key in reversed(self.keys()):
            expected = hmac.digest(key, covered, "sha256").hex().encode()
            if any(hmac.compare_digest(expected, proof) for proof in proofs):
                return VerifiedNode(int(number), key)
        return None

    def holds(self, verified: VerifiedNode) -> bool:
        """Whether a previously verified token is still acceptable."""
        return verified.key in self.keys()


def _covered(source: int, target: int, nonce: bytes, session_id: bytes) -> bytes:
    # All parts but the last have a fixed length, so the concatenation is unambiguous.
    ids = (source.to_bytes(8, "big"), target.to_bytes(8, "big"))
    return b"".join((_PURPOSE, *ids, nonce, session_id))
