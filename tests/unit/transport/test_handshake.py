"""The handshake between nodes: acceptance, rejection and error messages."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest
from support.peers import SECRET, identity_of

from ssgovern.errors import (
    InvalidArgumentError,
    PeerRefusedError,
    RemoteProtocolError,
    UnsupportedVersionError,
)
from ssgovern.model import NodeId
from ssgovern.transport import handshake
from ssgovern.transport.handshake import PeerHello, PeerIdentity
from ssgovern.wire.pb import peer_pb2

NONCE_1, NONCE_2 = b"1" * 32, b"2" * 32
A, B = b"A" * 16, b"B" * 16
THREE = ((NodeId(1), "n1:7420"), (NodeId(2), "n2:7420"), (NodeId(3), "n3:7420"))
MOVED = ((NodeId(1), "n1:7420"), (NodeId(2), "n2:7430"), (NodeId(3), "n3:7420"))


def shake(
    dialler: PeerIdentity,
    acceptor: PeerIdentity,
    target: int | None = None,
) -> tuple[PeerHello, PeerHello]:
    """Run a handshake and return both hellos."""
    target = acceptor.node_id if target is None else target
    request = handshake.hello_request(dialler, target, NONCE_1)
    heard, response = handshake.answer_hello(acceptor, request, NONCE_2)
    said = handshake.check_response(dialler, request, response)
    challenge = handshake.challenge_of(request, response)
    proof = handshake.dialler_proof(dialler, challenge)
    shown, answer = handshake.answer_proof(acceptor, challenge, proof, heard.node_id)
    proven = handshake.check_acceptor_proof(dialler, challenge, answer, said.node_id)
    assert shown == proven
    assert shown.holds(dialler)
    assert shown.holds(acceptor)
    return said, heard


def test_both_sides_receive_the_others_hello() -> None:
    """Each side receives the other's identity."""
    one = identity_of(1, cluster_id=A, candidates=THREE)
    two = replace(identity_of(2, candidates=THREE, boot_id=b"again"), single_node_cluster_id=B)
    said, heard = shake(one, two)
    assert said == PeerHello(NodeId(2), "node-2", b"again", b"", THREE, B, b"directory-2")
    assert heard == PeerHello(NodeId(1), "node-1", b"boot", A, THREE, b"", b"directory-1")


@pytest.mark.parametrize(
    ("one", "two"),
    [
        (identity_of(1), identity_of(2)),
        (identity_of(1, secret=b""), identity_of(2, secret=b"")),
        (identity_of(1, cluster_id=A), identity_of(2, cluster_id=A)),
        (identity_of(1, cluster_id=A), identity_of(2)),
        (identity_of(1, cluster_id=A, candidates=THREE), identity_of(4)),
        (identity_of(1, candidates=THREE), identity_of(2, candidates=THREE[::-1])),
        # Once the cluster is founded, the configured candidate lists may differ.
        (
            identity_of(1, cluster_id=A, candidates=THREE),
            identity_of(2, cluster_id=A, candidates=MOVED),
        ),
    ],
)
def test_nodes_of_one_cluster_are_let_in(one: PeerIdentity, two: PeerIdentity) -> None:
    """Compatible nodes connect in both directions, with or without a target id."""
    for dialler, acceptor in ((one, two), (two, one)):
        for target in (acceptor.node_id, 0):
            said, heard = shake(dialler, acceptor, target)
            assert (said.node_id, heard.node_id) == (acceptor.node_id, dialler.node_id)


REFUSED = {
    "another secret": (
        identity_of(1),
        identity_of(2, secret=b"x"),
        r"^node 1 has another cluster secret than node 2: set the same cluster.secret",
    ),
    "no secret here": (
        identity_of(1, secret=b""),
        identity_of(2),
        r"^node 1 has no cluster secret and node 2 has one: set the same",
    ),
    "no secret there": (
        identity_of(1),
        identity_of(2, secret=b""),
        r"^node 1 has a cluster secret and node 2 has none: set the same",
    ),
    "another cluster": (
        identity_of(1, cluster_id=A),
        identity_of(2, cluster_id=B),
        rf"^node 1 belongs to cluster {A.hex()} and node 2 to cluster {B.hex()}: correct",
    ),
    "another list": (
        identity_of(1, candidates=THREE),
        identity_of(2, candidates=THREE[:1]),
        (
            r"^node 1 is configured with candidates 1@n1:7420,2@n2:7420,3@n3:7420 and node 2 with "
            r"1@n1:7420: write the same cluster.candidates on every candidate"
        ),
    ),
    "another address in the list": (
        identity_of(1, candidates=THREE),
        identity_of(2, candidates=MOVED, cluster_id=A),
        r"2@n2:7420,3@n3:7420 and node 2 with 1@n1:7420,2@n2:7430,3@n3:7420: write the same",
    ),
    "an id that is taken": (
        identity_of(2, directory_id=b"another"),
        identity_of(2),
        r"^two nodes have the id 2 \(node-2 and node-2\): give one of them another node.id",
    ),
    "a copied directory": (
        identity_of(2, boot_id=b"another"),
        identity_of(2),
        r"^two nodes run as node 2 on copies of one data directory: stop one of them",
    ),
    "itself": (
        identity_of(2),
        identity_of(2),
        r"^node 2 was given its own address as that of another node",
    ),
}


@pytest.mark.parametrize("case", sorted(REFUSED))
def test_a_mismatched_peer_is_rejected_with_advice(case: str) -> None:
    """Each kind of mismatch has its own error message, which never contains the secret."""
    dialler, acceptor, message = REFUSED[case]
    with pytest.raises(PeerRefusedError, match=message) as refused:
        shake(dialler, acceptor)
    assert SECRET.decode() not in str(refused.value)


@pytest.mark.parametrize("case", sorted(REFUSED))
def test_it_does_not_matter_who_dials(case: str) -> None:
    """Mismatched nodes are also rejected when the other one dials."""
    acceptor, dialler, _ = REFUSED[case]
    with pytest.raises(PeerRefusedError):
        shake(dialler, acceptor)


def test_the_responder_must_be_the_dialled_node() -> None:
    """An address that leads to another node is refused by that node and by the dialler."""
    message = r"^node 2 was dialled and node 3 answered: correct the address of node 2"
    one, three = identity_of(1), identity_of(3)
    with pytest.raises(PeerRefusedError, match=message):
        shake(one, three, target=2)
    asked = handshake.hello_request(one, 2, NONCE_1)
    seen = handshake.hello_request(one, 3, NONCE_1)
    _, response = handshake.answer_hello(three, seen, NONCE_2)
    with pytest.raises(PeerRefusedError, match=message):
        handshake.check_response(one, asked, response)


def test_a_version_mismatch_names_both_ranges() -> None:
    """Without a common protocol version, the error states both nodes' version ranges."""
    request = handshake.hello_request(identity_of(1), 2, NONCE_1)
    request.version_min, request.version_max = 5, 7
    message = r"node 1 speaks protocol versions 5 to 7, node 2 speaks 1 to 1: upgrade the older"
    with pytest.raises(UnsupportedVersionError, match=message):
        handshake.answer_hello(identity_of(2), request, NONCE_2)
    request.version_min = 1
    _, response = handshake.answer_hello(identity_of(2), request, NONCE_2)
    assert response.version == 1


def test_a_proof_is_good_once_in_one_direction_for_two_nodes() -> None:
    """A proof depends on both nonces, both node ids, the role and the secret."""
    one, two = identity_of(1), identity_of(2)
    request = handshake.hello_request(one, 2, NONCE_1)
    _, response = handshake.answer_hello(two, request, NONCE_2)

    def proof_of(
        request: peer_pb2.PeerHelloRequest,
        response: peer_pb2.PeerHelloResponse,
        dialler: PeerIdentity = one,
    ) -> bytes:
        challenge = handshake.challenge_of(request, response)
        return handshake.dialler_proof(dialler, challenge).proof

    challenge = handshake.challenge_of(request, response)
    dialled = handshake.dialler_proof(one, challenge)
    _, answered = handshake.answer_proof(two, challenge, dialled, NodeId(1))
    proofs = [answered.proof, dialled.proof]
    for field, value in (("nonce", NONCE_2), ("node_id", 3)):
        other = peer_pb2.PeerHelloRequest.FromString(request.SerializeToString())
        setattr(other, field, value)
        proofs.append(proof_of(other, response))
    for field, value in (("nonce", NONCE_1), ("node_id", 4)):
        answer = peer_pb2.PeerHelloResponse.FromString(response.SerializeToString())
        setattr(answer, field, value)
        proofs.append(proof_of(request, answer))
    proofs.append(proof_of(request, response, identity_of(1, secret=b"x")))
    assert len(dict.fromkeys(proofs)) == len(proofs) == 7
    assert all(len(proof) == 32 for proof in proofs)


def test_without_a_secret_nothing_is_proved() -> None:
    """Without a secret both proofs are empty, and a non-empty proof is rejected."""
    one, two = identity_of(1, secret=b""), identity_of(2, secret=b"")
    request = handshake.hello_request(one, 2, NONCE_1)
    _, response = handshake.answer_hello(two, request, NONCE_2)
    challenge = handshake.challenge_of(request, response)
    assert response.proof == handshake.dialler_proof(one, challenge).proof == b""
    with pytest.raises(PeerRefusedError):
        handshake.answer_proof(two, challenge, peer_pb2.PeerProofRequest(proof=b"x"), NodeId(1))


# --- order of proofs -------------------------------------------------------------------------


def test_a_stranger_that_dials_is_given_no_proof() -> None:
    """A dialler without the secret gets no proof that it could brute-force offline."""
    request = handshake.hello_request(identity_of(1, secret=b"guessed"), 2, NONCE_1)
    two = identity_of(2)
    _, response = handshake.answer_hello(two, request, NONCE_2)
    assert response.proof == b""
    challenge = handshake.challenge_of(request, response)
    guess = handshake.dialler_proof(identity_of(1, secret=b"guessed"), challenge)
    with pytest.raises(PeerRefusedError, match="another cluster secret"):
        handshake.answer_proof(two, challenge, guess, NodeId(1))


def test_an_impostor_that_answers_cannot_prove_itself() -> None:
    """An acceptor without the secret cannot pass by echoing the dialler's proof."""
    one = identity_of(1)
    request = handshake.hello_request(one, 2, NONCE_1)
    _, response = handshake.answer_hello(identity_of(2, secret=b"guessed"), request, NONCE_2)
    challenge = handshake.challenge_of(request, response)
    given = handshake.dialler_proof(one, challenge)
    for proof in (given.proof, b"", b"x" * 32):
        answer = peer_pb2.PeerProofResponse(proof=proof)
        with pytest.raises(PeerRefusedError, match="cluster secret"):
            handshake.check_acceptor_proof(one, challenge, answer, NodeId(2))


def test_a_recorded_handshake_is_refused_at_another_node_and_later() -> None:
    """A replayed proof is rejected by another node or with another nonce."""
    one = identity_of(1)
    request = handshake.hello_request(one, 0, NONCE_1)
    _, response = handshake.answer_hello(identity_of(2), request, NONCE_2)
    challenge = handshake.challenge_of(request, response)
    recorded = handshake.dialler_proof(one, challenge)
    handshake.answer_proof(identity_of(2), challenge, recorded, NodeId(1))
    for number, nonce in ((2, b"3" * 32), (3, b"3" * 32), (3, NONCE_2)):
        again = identity_of(number)
        _, response = handshake.answer_hello(again, request, nonce)
        challenge = handshake.challenge_of(request, response)
        with pytest.raises(PeerRefusedError, match="another cluster secret"):
            handshake.answer_proof(again, challenge, recorded, NodeId(1))


def test_a_dialler_that_will_not_prove_first_is_refused_as_too_old() -> None:
    """Regression: a node with a new directory gave it a proof, from which to guess the secret."""
    request = handshake.hello_request(identity_of(1), 2, NONCE_1)
    request.proves_first = False
    with pytest.raises(PeerRefusedError, match=r"^node 1 is older than .* stop them all"):
        handshake.answer_hello(identity_of(2), request, NONCE_2)


# --- secret rotation ----------------------------------------------------------------------------

OLD, NEW = (b"the-old-one",), (b"the-new-one",)
BOTH = OLD + NEW


@pytest.mark.parametrize(
    ("one", "two"), [(OLD, BOTH), (BOTH, NEW), (BOTH, BOTH), (NEW, NEW), (BOTH, NEW + OLD)]
)
def test_one_secret_in_common_is_enough(one: tuple[bytes, ...], two: tuple[bytes, ...]) -> None:
    """Nodes that share one secret connect in both directions."""
    for mine, others in ((one, two), (two, one)):
        shake(replace(identity_of(1), secrets=mine), replace(identity_of(2), secrets=others))


def test_a_removed_secret_is_rejected() -> None:
    """A removed secret is valid for neither new nor existing connections."""
    old, new = replace(identity_of(1), secrets=OLD), replace(identity_of(2), secrets=NEW)
    with pytest.raises(PeerRefusedError, match="another cluster secret"):
        shake(old, new)
    assert not handshake.Proven(OLD[0]).holds(new)
    assert "old" not in repr(handshake.Proven(OLD[0]))


def test_too_many_proofs_are_rejected() -> None:
    """A request with more than two proofs is a protocol error."""
    two = identity_of(2)
    request = handshake.hello_request(identity_of(1), 2, NONCE_1)
    _, response = handshake.answer_hello(two, request, NONCE_2)
    guesses = peer_pb2.PeerProofRequest(proof=b"x", others=[b"x"] * 2)
    with pytest.raises(RemoteProtocolError):
        handshake.answer_proof(two, handshake.challenge_of(request, response), guesses, NodeId(1))


def test_the_secret_is_not_shown() -> None:
    """An identity's repr omits the secret."""
    assert "secret" not in repr(identity_of(1))


BROKEN: dict[str, dict[str, Any]] = {
    "no nonce": {"nonce": b""},
    "a short nonce": {"nonce": b"1" * 31},
    "no id": {"node_id": 0},
    "a long name": {"node_name": "x" * 513},
    "a long address": {"address": "x" * 513},
    "a long id of a directory": {"directory_id": b"x" * 33},
    "a long id of a cluster": {"cluster_id": b"x" * 33},
    "a long candidate": {"candidates": [peer_pb2.Candidate(node_id=1, address="x" * 513)]},
    "many candidates": {"candidates": [peer_pb2.Candidate(node_id=n) for n in range(17)]},
}


@pytest.mark.parametrize("case", sorted(BROKEN))
def test_an_invalid_hello_is_rejected(case: str) -> None:
    """A hello with a missing or oversized field is a protocol error."""
    fields = {"version_min": 1, "version_max": 1, "node_id": 1, "nonce": NONCE_1, **BROKEN[case]}
    request = peer_pb2.PeerHelloRequest(**fields)
    with pytest.raises(RemoteProtocolError):
        handshake.answer_hello(identity_of(2), request, NONCE_2)


@pytest.mark.parametrize("fields", [{"nonce": b""}, {"version": 0}, {"version": 2}, {"node_id": 0}])
def test_an_invalid_hello_response_is_rejected(fields: dict[str, object]) -> None:
    """A hello response with an invalid field is a protocol error."""
    one = identity_of(1)
    request = handshake.hello_request(one, 0, NONCE_1)
    _, response = handshake.answer_hello(identity_of(2), request, NONCE_2)
    for name, value in fields.items():
        setattr(response, name, value)
    with pytest.raises(RemoteProtocolError):
        handshake.check_response(one, request, response)


@pytest.mark.parametrize(
    ("address", "parts"),
    [
        ("n1:7421", ("n1", 7421)),
        ("n1", ("n1", 7420)),
        ("[::1]:7421", ("::1", 7421)),
        ("[::1]", ("::1", 7420)),
    ],
)
def test_addresses_are_split(address: str, parts: tuple[str, int]) -> None:
    """An address splits into host and port, and the port defaults to 7420."""
    assert handshake.split_address(address) == parts


@pytest.mark.parametrize("address", ["", ":1", "n1:", "n1:0", "n1:65536", "n1:x", "::1:7420", "[]"])
def test_an_invalid_address_is_rejected(address: str) -> None:
    """An invalid address is rejected with the expected format."""
    with pytest.raises(InvalidArgumentError, match="expected host:port"):
        handshake.split_address(address)
