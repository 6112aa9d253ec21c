"""The handshake between nodes: identity checks and mutual proof of the cluster secret.

Pure and stateless; the caller supplies nonces. Both sides exchange identities and challenges. The
dialler proves first that it knows the secret, so an unauthenticated caller never receives a proof
from which it could guess the secret offline. Each proof covers both nonces, both node ids and the
prover's role, so it cannot be replayed, reflected or used for another node.

While the secret is being rotated, a node uses two secrets. Two nodes can connect if they have at
least one secret in common.

The secret itself never appears in a message, a log line or a `repr`.
"""

from __future__ import annotations

import hmac
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from ssgovern import limits
from ssgovern.errors import (
    Cause,
    InvalidArgumentError,
    PeerRefusedError,
    RemoteProtocolError,
    UnsupportedVersionError,
)
from ssgovern.model import NodeId
from ssgovern.version import TOO_OLD
from ssgovern.wire.frames import PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN
from ssgovern.wire.pb import peer_pb2

NONCE_BYTES = 32
SECRETS_MAX = 2
"""The number of secrets accepted during a rotation."""
DEFAULT_PORT = 7420
_DIALLER = b"ss-govern peer dialler"
_ACCEPTOR = b"ss-govern peer acceptor"

Candidates = tuple[tuple[NodeId, str], ...]
"""The configured id and address of each controller candidate, sorted by id."""


@dataclass(slots=True)
class PeerIdentity:
    """This node's identity and secrets, shared by all its links."""

    node_id: NodeId
    name: str
    address: str
    """Where other nodes can dial this one."""
    directory_id: bytes
    boot_id: bytes
    candidates: Candidates
    """The configured controller candidates. Empty if the node learns them from its seed nodes."""
    secrets: tuple[bytes, ...] = field(repr=False)
    """The accepted cluster secrets, oldest first. They may change at any time. An empty tuple
    disables authentication, which the configuration allows only on loopback.
    """
    cluster_id: bytes = b""
    """The cluster's id. It is empty until the node joins a cluster, and never changes
    afterwards.
    """
    single_node_cluster_id: bytes = b""


class PeerHello(NamedTuple):
    """A peer's identity from its hello; not updated if the peer joins a cluster later."""

    node_id: NodeId
    name: str
    boot_id: bytes
    cluster_id: bytes
    candidates: Candidates
    single_node_cluster_id: bytes
    directory_id: bytes


class Proven(NamedTuple):
    """The secret that a peer authenticated with."""

    secret: bytes

    def holds(self, me: PeerIdentity) -> bool:
        """Whether this node still accepts the secret."""
        return self.secret in (me.secrets or (b"",))

    def __repr__(self) -> str:
        return "<Proven>"


class Challenge(NamedTuple):
    """The bytes that both proofs of a handshake authenticate."""

    covered: bytes
    """Both nonces followed by both node ids. Their lengths are fixed, so the concatenation is
    unambiguous.
    """

    def proof(self, role: bytes, secret: bytes) -> bytes:
        """Return the HMAC for a role and secret, or empty bytes if there is no secret."""
        return hmac.digest(secret, self.covered + role, "sha256") if secret else b""


def challenge_of(
    request: peer_pb2.PeerHelloRequest, response: peer_pb2.PeerHelloResponse
) -> Challenge:
    """Build the challenge from a hello request and its response."""
    ids = (request.node_id.to_bytes(8, "big"), response.node_id.to_bytes(8, "big"))
    return Challenge(b"".join((request.nonce, response.nonce, *ids)))


# --- the dialler ---------------------------------------------------------------------------


def hello_request(me: PeerIdentity, target: int, nonce: bytes) -> peer_pb2.PeerHelloRequest:
    """Build the dialler's hello. `target` is the expected node id, or 0 for any."""
    return peer_pb2.PeerHelloRequest(
        version_min=PROTOCOL_VERSION_MIN,
        version_max=PROTOCOL_VERSION_MAX,
        node_id=me.node_id,
        node_name=me.name,
        target_id=target,
        cluster_id=me.cluster_id,
        directory_id=me.directory_id,
        boot_id=me.boot_id,
        candidates=_candidates_to_wire(me.candidates),
        single_node_cluster_id=me.single_node_cluster_id,
        nonce=nonce,
        address=me.address,
        proves_first=True,
    )


def check_response(
    me: PeerIdentity,
    request: peer_pb2.PeerHelloRequest,
    response: peer_pb2.PeerHelloResponse,
) -> PeerHello:
    """Validate a hello response, and return the identity that the peer claims.

    Then send it the result of `dialler_proof`, and pass its reply to `check_acceptor_proof`. Raises
    PeerRefusedError if the peer is rejected, and RemoteProtocolError if the response is malformed.
    """
    if len(response.nonce) != NONCE_BYTES:
        raise RemoteProtocolError(f"a challenge of {len(response.nonce)} bytes")
    peer = PeerHello(
        NodeId(response.node_id),
        response.node_name,
        response.boot_id,
        response.cluster_id,
        _candidates_from_wire(response.candidates),
        response.single_node_cluster_id,
        response.directory_id,
    )
    _check_shape(peer)
    if not PROTOCOL_VERSION_MIN <= response.version <= PROTOCOL_VERSION_MAX:
        raise RemoteProtocolError(f"the answer chose protocol version {response.version}")
    if not response.accepts_runs:
        raise _too_old(peer)
    _check_not_me(me, peer)
    _check_target(request.target_id, peer.node_id)
    _check_belongs(me, peer)
    return peer


def dialler_proof(me: PeerIdentity, challenge: Challenge) -> peer_pb2.PeerProofRequest:
    """Build the request in which the dialler proves each cluster secret that it accepts."""
    proofs = [challenge.proof(_DIALLER, secret) for secret in me.secrets] or [b""]
    return peer_pb2.PeerProofRequest(proof=proofs[0], others=proofs[1:])


def check_acceptor_proof(
    me: PeerIdentity, challenge: Challenge, response: peer_pb2.PeerProofResponse, node_id: NodeId
) -> Proven:
    """Verify the acceptor's proof and return the secret it used. Raises PeerRefusedError."""
    return _check_proofs(me, challenge, _ACCEPTOR, [response.proof], node_id)


# --- the acceptor --------------------------------------------------------------------------


def answer_hello(
    me: PeerIdentity, request: peer_pb2.PeerHelloRequest, nonce: bytes
) -> tuple[PeerHello, peer_pb2.PeerHelloResponse]:
    """Validate a hello; return the identity that the dialler claims, and the response to send.

    Raises PeerRefusedError or UnsupportedVersionError if the peer is rejected, and
    RemoteProtocolError if the hello is malformed.
    """
    if len(request.nonce) != NONCE_BYTES:
        raise RemoteProtocolError(f"a challenge of {len(request.nonce)} bytes")
    if len(request.address) > limits.PEER_TEXT_BYTES_MAX:
        raise RemoteProtocolError("the address in the hello is too long")
    version = min(request.version_max, PROTOCOL_VERSION_MAX)
    if version < max(request.version_min, PROTOCOL_VERSION_MIN):
        raise UnsupportedVersionError(
            f"node {request.node_id} speaks protocol versions {request.version_min} to "
            f"{request.version_max}, node {me.node_id} speaks {PROTOCOL_VERSION_MIN} to "
            f"{PROTOCOL_VERSION_MAX}: upgrade the older of them",
            version_min=PROTOCOL_VERSION_MIN,
            version_max=PROTOCOL_VERSION_MAX,
        )
    peer = PeerHello(
        NodeId(request.node_id),
        request.node_name,
        request.boot_id,
        request.cluster_id,
        _candidates_from_wire(request.candidates),
        request.single_node_cluster_id,
        request.directory_id,
    )
    _check_shape(peer)
    _check_not_me(me, peer)
    _check_target(request.target_id, me.node_id)
    _check_belongs(me, peer)
    if not request.proves_first:
        raise _too_old(peer)
    response = peer_pb2.PeerHelloResponse(
        version=version,
        node_id=me.node_id,
        node_name=me.name,
        cluster_id=me.cluster_id,
        boot_id=me.boot_id,
        candidates=_candidates_to_wire(me.candidates),
        single_node_cluster_id=me.single_node_cluster_id,
        nonce=nonce,
        directory_id=me.directory_id,
        accepts_runs=True,
    )
    return peer, response


def answer_proof(
    me: PeerIdentity, challenge: Challenge, request: peer_pb2.PeerProofRequest, node_id: NodeId
) -> tuple[Proven, peer_pb2.PeerProofResponse]:
    """Verify the dialler's proof; return the secret it used and our proof of the same secret.

    Raises PeerRefusedError.
    """
    if len(request.others) >= SECRETS_MAX:
        raise RemoteProtocolError(f"too many proofs: {len(request.others)} extra")
    proofs = [request.proof, *request.others]
    proven = _check_proofs(me, challenge, _DIALLER, proofs, node_id)
    return proven, peer_pb2.PeerProofResponse(proof=challenge.proof(_ACCEPTOR, proven.secret))


# --- rules ---------------------------------------------------------------------------------


def _check_proofs(
    me: PeerIdentity, challenge: Challenge, role: bytes, proofs: Sequence[bytes], node_id: NodeId
) -> Proven:
    """Return the newest secret that matches one of the proofs. Raises PeerRefusedError."""
    for secret in reversed(me.secrets or (b"",)):
        expected = challenge.proof(role, secret)
        if any(hmac.compare_digest(expected, proof) for proof in proofs):
            return Proven(secret)
    if not any(proofs):
        reason = f"node {node_id} has no cluster secret and node {me.node_id} has one"
    elif not me.secrets:
        reason = f"node {node_id} has a cluster secret and node {me.node_id} has none"
    else:
        reason = f"node {node_id} has another cluster secret than node {me.node_id}"
    message = f"{reason}: set the same cluster.secret on every node"
    raise PeerRefusedError(message, cause=Cause.SECRET)


def _too_old(peer: PeerHello) -> PeerRefusedError:
    return PeerRefusedError(f"node {peer.node_id} {TOO_OLD}")


def _check_belongs(me: PeerIdentity, peer: PeerHello) -> None:
    """Raise PeerRefusedError if two nodes cannot belong to the same cluster.

    The check is symmetric, so both sides reach the same result.
    """
    if me.cluster_id and peer.cluster_id and me.cluster_id != peer.cluster_id:
        raise PeerRefusedError(
            f"node {peer.node_id} belongs to cluster {peer.cluster_id.hex()} and node "
            f"{me.node_id} to cluster {me.cluster_id.hex()}: correct the addresses, or give the "
            "node that is to join an empty data directory, and a new id if its id has been used",
            cause=Cause.STRANGER,
        )
    if me.cluster_id and peer.cluster_id:
        # Do not compare the configured candidates, which may be stale. Once the cluster is founded,
        # the metadata log defines them.
        return
    mine = tuple(sorted(me.candidates))
    if mine and peer.candidates and mine != peer.candidates:
        raise PeerRefusedError(
            f"node {peer.node_id} is configured with candidates {show_candidates(peer.candidates)}"
            f" and node {me.node_id} with {show_candidates(mine)}: write the same "
            "cluster.candidates on every candidate, in the same words"
        )


def _check_target(target: int, answered: int) -> None:
    if target not in (0, answered):
        raise PeerRefusedError(
            f"node {target} was dialled and node {answered} answered: "
            f"correct the address of node {target}"
        )


def _check_not_me(me: PeerIdentity, peer: PeerHello) -> None:
    if peer.node_id != me.node_id:
        return
    if peer.directory_id != me.directory_id:
        reason = (
            f"two nodes have the id {me.node_id} ({me.name or 'no name'} and "
            f"{peer.name or 'no name'}): give one of them another node.id"
        )
    elif peer.boot_id != me.boot_id:
        reason = (
            f"two nodes run as node {me.node_id} on copies of one data directory: stop one of "
            "them, and start it again with another node.id and an empty data directory"
        )
    else:
        reason = f"node {me.node_id} was given its own address as that of another node"
    raise PeerRefusedError(reason)


def _check_shape(peer: PeerHello) -> None:
    if peer.node_id < 1:
        raise RemoteProtocolError("a hello of a node without an id")
    texts = [peer.name, *(address for _, address in peer.candidates)]
    ids = (peer.boot_id, peer.cluster_id, peer.single_node_cluster_id, peer.directory_id)
    if (
        len(peer.candidates) > limits.PEER_CANDIDATES_MAX
        or any(len(text) > limits.PEER_TEXT_BYTES_MAX for text in texts)
        or any(len(id_) > NONCE_BYTES for id_ in ids)
    ):
        raise RemoteProtocolError("a name, id or list in the hello is too long")


def show_candidates(candidates: Candidates) -> str:
    """Format candidates in configuration syntax."""
    return ",".join(f"{node_id}@{address}" for node_id, address in candidates) or "none"


def _candidates_to_wire(candidates: Candidates) -> list[peer_pb2.Candidate]:
    return [
        peer_pb2.Candidate(node_id=node_id, address=address)
        for node_id, address in sorted(candidates)
    ]


def _candidates_from_wire(candidates: Sequence[peer_pb2.Candidate]) -> Candidates:
    return tuple(sorted((NodeId(item.node_id), item.address) for item in candidates))


def split_address(address: str) -> tuple[str, int]:
    """Return host and port of `host`, `host:port` or `[IPv6]:port`.

    Raises InvalidArgumentError.
    """
    host, colon, port = address.rpartition(":")
    if not colon or port.endswith("]"):
        host, port = address, str(DEFAULT_PORT)
    if host.startswith("[") and host.endswith("]"):
        host = host[1:-1]
    elif ":" in host:
        host = ""
    number = int(port) if len(port) <= 5 and port.isascii() and port.isdigit() else 0
    if not host or not 0 < number < 65536:
        raise InvalidArgumentError(
            f"address {address!r}: expected host:port or [IPv6]:port", field="address"
        )
    return host, number
