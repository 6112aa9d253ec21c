"""Rejections on a node's port: foreign nodes, impostors, non-nodes and excess connections."""

from __future__ import annotations

import asyncio
import logging
from typing import Any

import pytest
from linked_nodes import ONE, PORT, TWO, Nodes
from sim_actors import Line
from support.builders import secret_of, session_of
from support.peers import ASK, SECRET, TELL, identity_of

from ssgovern.errors import ErrorCode, FencedError, PeerRefusedError
from ssgovern.model import NodeId
from ssgovern.transport import handshake
from ssgovern.transport.connection import FrameConnection
from ssgovern.transport.handshake import PeerHello
from ssgovern.wire.codec import encode, error_to_wire
from ssgovern.wire.frames import (
    FLAG_MORE,
    HEADER,
    Frame,
    FrameReader,
    Kind,
    MessageType,
    encode_checked_frame,
    encode_frame,
)
from ssgovern.wire.pb import native_pb2, peer_pb2
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.world import World

# --- rejected nodes ------------------------------------------------------------------------


def test_a_rejection_is_reported_only_while_the_node_keeps_trying() -> None:
    """Regression: `doctor` named a rejected process for ever after it had been stopped."""
    with World(18) as world:
        nodes = Nodes(world)
        nodes.add(1, {})
        stranger = nodes.add(2, {1: f"n1:{PORT}"}, me=identity_of(2, secret=b"another"))
        nodes.run(60.0)
        assert list(nodes.posts[1].acceptor.refusals.recent()) == [2]
        stranger.kill(power=False)
        nodes.run(30.0)
        assert nodes.posts[1].acceptor.refusals.recent() == {}


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        ({"secret": b"another"}, "another cluster secret"),
        ({"secret": b""}, "a cluster secret and node 2 has none"),
        ({"cluster_id": b"B" * 16}, "belongs to cluster"),
        ({"candidates": ((ONE, "n1:1"),)}, "write the same cluster.candidates"),
        ({"number": 3}, "node 2 was dialled and node 3 answered"),
        ({"number": 1, "directory_id": b"copy"}, "two nodes have the id 1"),
    ],
)
def test_a_rejected_node_is_retried_slowly_and_logged_once(
    options: dict[str, Any], reason: str, caplog: pytest.LogCaptureFixture
) -> None:
    """A rejection is logged once, and the link comes up when its cause is fixed."""
    with World(18) as world, caplog.at_level(logging.INFO, "ssgovern.links"):
        nodes = Nodes(world)
        me = identity_of(1, cluster_id=b"A" * 16)
        if "candidates" in options:
            me = identity_of(1, candidates=((ONE, "n1:7420"), (TWO, "n2:7420")))
        nodes.add(1, {2: f"n2:{PORT}"}, me=me)
        wrong = nodes.add(2, {}, me=identity_of(**{"number": 2, **options}))
        nodes.run(20.0)
        one = nodes.posts[1]
        assert reason in one.links.refusal(TWO)
        assert reason in one.links.failure(TWO)
        assert not one.links.is_refused(TWO)
        assert one.story == []
        assert len(nodes.posts[2].acceptor) == 0
        named = [record for record in caplog.records if reason in record.getMessage()]
        # Only the accepting node can detect a wrong secret, so both nodes log it.
        both = ["WARNING", "ERROR"] if "secret" in options else ["ERROR"]
        assert [record.levelname for record in named] == both
        assert SECRET.decode() not in caplog.text
        world.network.isolate("n2")
        nodes.run(3.0)
        assert world.network.segments < 200, "it was asked again and again"
        world.network.heal()
        wrong.kill()
        nodes.add(2, {}, machine="right")
        one.links.set_peers({TWO: f"right:{PORT}"})
        nodes.until(lambda: one.links.is_open(TWO), 2.5)
        assert one.links.refusal(TWO) == ""


def test_the_dialler_verifies_the_peer_identity() -> None:
    """The dialler sends nothing to a node that has a known id but a new, empty disk."""

    def check(said: PeerHello) -> None:
        if said.directory_id == b"empty":
            raise PeerRefusedError("node id 2 belongs to another data directory")

    with World(18) as world:
        nodes = Nodes(world)
        nodes.add(1, {2: f"n2:{PORT}"}, check=check)
        empty = nodes.add(2, {}, me=identity_of(2, directory_id=b"empty"))
        nodes.run(10.0)
        one, two = nodes.posts[1], nodes.posts[2]
        assert "another data directory" in one.links.refusal(TWO)
        assert one.story == two.story == []
        with pytest.raises(PeerRefusedError):
            nodes.result(1, one.links.ask(f"n2:{PORT}", 99, b"", nodes.now(1) + 2.0))
        empty.kill()
        nodes.add(2, {}, machine="right")
        one.links.set_peers({TWO: f"right:{PORT}"})
        nodes.until(lambda: one.links.is_open(TWO), 2.5)


def test_a_second_node_of_the_same_id_is_refused_while_the_first_is_there() -> None:
    """A node with a different data directory cannot displace a connected node of the same id."""
    with World(19) as world:
        nodes = Nodes(world)
        nodes.add(2, {})
        nodes.add(1, {2: f"n2:{PORT}"})
        nodes.run(1.0)
        two = nodes.posts[2]
        assert two.acceptor.has_link_from(ONE)
        first = nodes.processes[1]
        nodes.add(
            1, {2: f"n2:{PORT}"}, me=identity_of(1, directory_id=b"another"), machine="second"
        )
        nodes.run(5.0)
        second = nodes.posts[1]
        assert "node 1 is here already, from n1:7420" in second.links.refusal(TWO)
        assert len(two.hellos) == 1
        # A replaced disk is different, because the first process has exited.
        first.kill()
        nodes.until(lambda: second.links.is_open(TWO), 2.5)


def test_a_message_that_is_refused_ends_its_link_and_no_other() -> None:
    """A rejected message closes its link; the sender gets the reason and reconnects later."""
    with World(20) as world:
        nodes = Nodes(world)
        one, two = nodes.pair()
        nodes.add(3, {2: f"n2:{PORT}"})
        nodes.run(1.0)
        three = nodes.posts[3]
        two.refuses = FencedError("nobody may say this")
        two.refuses.retry = FencedError.retry
        one.links.send(TWO, TELL, b"x")
        nodes.run(0.05)
        two.refuses = None
        assert not one.links.is_open(TWO)
        assert "nobody may say this" in one.links.failure(TWO)
        assert three.links.is_open(TWO)
        assert two.links.is_open(ONE)
        nodes.until(lambda: one.links.is_open(TWO), 2.5)
        assert three.story == ["link 2"]


def test_a_node_full_of_clients_still_takes_links() -> None:
    """A node at its client limit rejects further clients but still accepts links."""
    lines: list[Line] = []

    async def client(runtime: SimRuntime) -> None:
        _, line = await asyncio.get_running_loop().create_connection(Line, "n2", PORT)
        lines.append(line)
        request = native_pb2.HelloRequest(
            version_min=1,
            version_max=1,
            role=native_pb2.ROLE_CLIENT,
            session_id=session_of("a"),
            session_secret=secret_of("a"),
        )
        line.transport.write(encode_frame(Kind.REQUEST, MessageType.HELLO, 1, encode(request)))
        await asyncio.get_running_loop().create_future()

    with World(21) as world:
        nodes = Nodes(world)
        nodes.add(2, {}, connections_max=0)
        nodes.add(1, {2: f"n2:{PORT}"})
        nodes.until(lambda: 1 in nodes.posts and nodes.posts[1].links.is_open(TWO), 1.0)
        assert len(nodes.posts[2].server) == 0
        world.process("client", client).start()
        nodes.until(lambda: bool(lines and lines[0].received), 1.0)
        reader = FrameReader()
        reader.receive_data(bytes(lines[0].received))
        frame = reader.next_frame()
        assert frame is not None
        error = native_pb2.Error.FromString(frame[4])
        assert (frame[0], error.code) == (Kind.ERROR, ErrorCode.OVERLOADED)
        nodes.until(lambda: lines[0].is_lost, 7.0)
        assert len(nodes.posts[2].server) == 0
        assert not world.errors


# --- unauthenticated peers -----------------------------------------------------------------


def hello(target: int = 2, **fields: object) -> bytes:
    """Return the frame of a hello of node 9."""
    request = handshake.hello_request(identity_of(9), target, b"9" * 32)
    for name, value in fields.items():
        setattr(request, name, value)
    return encode_frame(Kind.REQUEST, MessageType.PEER_HELLO, 1, encode(request))


def proof(body: bytes) -> bytes:
    return encode_checked_frame(
        Kind.REQUEST, MessageType.PEER_PROOF, 2, encode(peer_pb2.PeerProofRequest(proof=body))
    )


PING = encode_checked_frame(Kind.REQUEST, MessageType.PEER_PING, 3, b"")
PUSH = encode_checked_frame(Kind.PUSH, TELL, 0, b"do this")
QUESTION = encode_checked_frame(Kind.REQUEST, ASK, 4, b"do that")

STRANGERS: dict[str, tuple[list[bytes], float]] = {
    "a hello and nothing more": ([hello()], 6.0),
    "a hello and pings for ever": ([hello(), *[PING] * 100], 6.0),
    "a push before the proof": ([hello(), PUSH], 0.4),
    "a question before the proof": ([hello(), QUESTION], 6.0),
    "a wrong proof": ([hello(), proof(b"x" * 32)], 0.4),
    "an empty proof": ([hello(), proof(b"")], 0.4),
    "no wait for the challenge": ([hello() + proof(b"x" * 32)], 0.4),
    "garbage after the hello": ([hello(), b"GET / HTTP/1.1\r\n\r\n"], 0.4),
    "a huge frame": ([hello(), HEADER.pack(1 << 30, Kind.PUSH, 0, TELL, 0)], 0.4),
    "a message in parts without a proof": (
        [hello(), encode_checked_frame(Kind.REQUEST, ASK, 1, b"", FLAG_MORE)],
        0.4,
    ),
    "an answer nobody asked for": (
        [hello(), encode_checked_frame(Kind.RESPONSE, ASK, 1, b"")],
        0.4,
    ),
    "no challenge": ([hello(nonce=b"")], 0.4),
    "no body": ([encode_frame(Kind.REQUEST, MessageType.PEER_HELLO, 1, b"")], 0.4),
    "no message": ([encode_frame(Kind.REQUEST, MessageType.PEER_HELLO, 1, b"\xff")], 7.0),
    "a client that becomes a node": (
        [encode_frame(Kind.REQUEST, MessageType.GET, 1, b""), hello()],
        6.0,
    ),
    "half a hello": ([hello()[:-5]], 7.0),
}


@pytest.mark.parametrize("case", sorted(STRANGERS))
def test_a_stranger_is_closed_and_changes_nothing(case: str) -> None:
    """An unauthenticated peer's data never reaches the node or affects other links."""
    frames, seconds = STRANGERS[case]
    lines: list[Line] = []

    async def intrude(runtime: SimRuntime) -> None:
        loop = asyncio.get_running_loop()
        _, line = await loop.create_connection(Line, "n2", PORT)
        lines.append(line)
        for frame in frames:
            if line.is_lost:
                break
            line.transport.write(frame)
            await asyncio.sleep(0.1)
        await loop.create_future()

    with World(22) as world:
        nodes = Nodes(world)
        one, two = nodes.pair()
        world.process("stranger", intrude).start()
        nodes.until(lambda: bool(lines), 1.0)
        nodes.until(lambda: lines[0].is_lost, seconds)
        nodes.run(0.1)
        assert (two.told, two.asked, len(two.acceptor), len(two.server)) == ([], 0, 1, 0)
        assert [said.node_id for said, _ in two.hellos] == [ONE]
        assert one.story == ["link 2"]
        assert not world.errors


def test_strangers_that_wait_make_room_for_nodes() -> None:
    """Only unauthenticated connections are evicted to make room for nodes."""
    lines: list[Line] = []

    async def intrude(runtime: SimRuntime) -> None:
        loop = asyncio.get_running_loop()
        for _ in range(5):
            _, line = await loop.create_connection(Line, "n2", PORT)
            line.transport.write(hello())
            lines.append(line)
        await loop.create_future()

    with World(23) as world:
        nodes = Nodes(world)
        nodes.add(2, {}, peers_max=3)
        nodes.run(0.5)
        world.process("stranger", intrude).start()
        nodes.run(0.5)
        assert [line.is_lost for line in lines] == [True, True, False, False, False]
        for number in (1, 3, 4):
            nodes.add(number, {2: f"n2:{PORT}"})
        nodes.run(1.0)
        assert all(nodes.posts[number].links.is_open(TWO) for number in (1, 3, 4))
        assert all(line.is_lost for line in lines)
        nodes.add(5, {2: f"n2:{PORT}"})
        nodes.run(3.0)
        five = nodes.posts[5]
        assert "at its limit of peer connections" in five.links.failure(TWO)
        assert five.links.refusal(TWO) == ""
        nodes.processes[4].kill()
        nodes.until(lambda: five.links.is_open(TWO), 0.5)


def test_a_node_that_never_reads_its_answers_is_closed() -> None:
    """Unread replies are queued only up to a size limit and a time limit."""
    lines: list[Line] = []

    async def ask(runtime: SimRuntime) -> None:
        loop = asyncio.get_running_loop()
        _, line = await loop.create_connection(Line, "n2", PORT)
        lines.append(line)
        request = handshake.hello_request(identity_of(9), 2, b"9" * 32)
        line.transport.write(hello())
        await asyncio.sleep(0.1)
        response = peer_pb2.PeerHelloResponse.FromString(bytes(line.received[HEADER.size :]))
        challenge = handshake.challenge_of(request, response)
        line.transport.write(proof(handshake.dialler_proof(identity_of(9), challenge).proof))
        await asyncio.sleep(0.1)
        line.transport.pause_reading()
        line.transport.write(QUESTION * 3)
        while not line.is_lost:
            line.transport.write(PING)
            await asyncio.sleep(0.5)
        await loop.create_future()

    async def long(source: NodeId, type_: int, body: bytes) -> bytes:
        return b"x" * 1_000_000

    with World(24) as world:
        nodes = Nodes(world)
        nodes.add(2, {}, answer=long)
        nodes.run(0.5)
        two = nodes.posts[2]
        world.process("deaf", ask).start()
        nodes.until(lambda: two.acceptor.has_link_from(NodeId(9)), 1.0)
        nodes.run(20.0)
        assert two.acceptor.has_link_from(NodeId(9))
        nodes.until(lambda: not two.acceptor.has_link_from(NodeId(9)), 15.0)
        nodes.run(0.1)
        assert len(two.acceptor) == 0


def test_an_impostor_learns_nothing_by_answering() -> None:
    """An impostor learns only the dialler's identity and a proof valid for that connection."""

    class Impostor(FrameConnection):
        def on_frame(self, frame: Frame) -> None:
            heard.append(frame)
            if frame[2] != MessageType.PEER_HELLO:
                guess = encode(peer_pb2.PeerProofResponse(proof=b"x" * 32))
                self.send(encode_checked_frame(Kind.RESPONSE, frame[2], frame[3], guess))
                return
            _, response = handshake.answer_hello(
                identity_of(2, secret=b"guessed"),
                peer_pb2.PeerHelloRequest.FromString(frame[4]),
                b"2" * 32,
            )
            self.send(encode_frame(Kind.RESPONSE, frame[2], frame[3], encode(response)))
            self.expect_checksums()

    heard: list[Frame] = []

    with World(25) as world:
        nodes = Nodes(world)
        nodes.listen("n2", Impostor)
        nodes.add(1, {2: f"n2:{PORT}"})
        nodes.run(5.0)
        one = nodes.posts[1]
        assert "another cluster secret" in one.links.refusal(TWO)
        assert 4 <= len(heard) <= 12
        asked = [frame[2] for frame in heard]
        assert asked == [MessageType.PEER_HELLO, MessageType.PEER_PROOF] * (len(heard) // 2)
        assert not any(SECRET in frame[4] for frame in heard)


def test_the_secret_is_changed_while_nodes_talk() -> None:
    """Links stay up at each step of a secret rotation, and a node with only the old secret is then
    disconnected and rejected."""
    old, new = b"the old secret", b"the new secret"
    with World(26) as world:
        nodes = Nodes(world)
        numbers = (1, 2, 3)
        for number in numbers:
            others = {other: f"n{other}:{PORT}" for other in numbers if other != number}
            nodes.add(number, others, me=identity_of(number, secret=old))

        def linked(*among: int) -> bool:
            pairs = [(first, NodeId(two)) for first in among for two in among if first != two]
            return all(nodes.posts[first].links.is_open(two) for first, two in pairs)

        nodes.run(1.0)
        nodes.until(lambda: linked(*numbers), 3.0)
        for number in numbers:
            nodes.posts[number].me.secrets = (old, new)
            nodes.run(2.0)
            assert linked(*numbers)
        for number in (1, 2):
            nodes.posts[number].me.secrets = (new,)
            nodes.run(2.0)
            assert linked(*numbers)
        nodes.posts[3].me.secrets = (old,)
        nodes.run(2.0)
        for _ in range(2):
            assert linked(1, 2)
            for number in (1, 2):
                assert not nodes.posts[number].links.is_open(NodeId(3))
                assert not nodes.posts[number].acceptor.has_link_from(NodeId(3))
                assert "another cluster secret" in nodes.posts[number].links.refusal(NodeId(3))
            nodes.run(10.0)
        nodes.posts[3].me.secrets = (new,)
        nodes.until(lambda: linked(*numbers), 10.0)


def test_a_rejection_is_reported_although_the_connection_closes() -> None:
    """The reason for a rejection takes precedence over the close that follows it."""

    class Curt(FrameConnection):
        def on_frame(self, frame: Frame) -> None:
            error = encode(error_to_wire(PeerRefusedError("go away")))
            self.send(encode_frame(Kind.ERROR, frame[2], frame[3], error))
            self.close()

    with World(28) as world:
        nodes = Nodes(world)
        nodes.listen("n2", Curt)
        nodes.add(1, {2: f"n2:{PORT}"})
        nodes.run(1.0)
        assert nodes.posts[1].links.refusal(TWO) == "go away"


@pytest.mark.parametrize("seed", range(3))
def test_a_server_with_another_protocol_is_not_a_node(seed: int) -> None:
    """A server with another protocol is dropped after one reply and retried occasionally."""
    answers = (b"HTTP/1.1 400 Bad Request\r\n\r\n", PUSH, encode_frame(Kind.RESPONSE, 1, 1, b""))

    class Other(asyncio.Protocol):
        def connection_made(self, transport: asyncio.BaseTransport) -> None:
            made.append(world.now)
            assert isinstance(transport, asyncio.Transport)
            transport.write(answers[seed])

    made: list[float] = []

    with World(seed) as world:
        nodes = Nodes(world)
        nodes.listen("n2", Other)
        nodes.add(1, {2: f"n2:{PORT}"})
        nodes.run(9.0)
        assert 5 <= len(made) <= 10
        assert nodes.posts[1].links.refusal(TWO) != ""
        assert nodes.posts[1].story == []
