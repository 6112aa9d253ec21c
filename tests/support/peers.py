"""Nodes that have only links: they record pushes and answer requests.

They listen on a real native port, so that links are set up as in a full node.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from ssgovern.errors import SsGovernError
from ssgovern.model import NodeId
from ssgovern.runtime import Runtime
from ssgovern.server.api.native.offloader import Offloader
from ssgovern.server.api.native.peer import PeerAcceptor
from ssgovern.server.api.native.server import NativeServer
from ssgovern.transport import handshake
from ssgovern.transport.connection import FrameConnection
from ssgovern.transport.handshake import Candidates, PeerHello, PeerIdentity
from ssgovern.transport.links import PeerLinks
from ssgovern.wire.codec import encode
from ssgovern.wire.frames import Frame, Kind, MessageType, encode_checked_frame, encode_frame
from ssgovern.wire.pb import native_pb2, peer_pb2
from support.node_cores import Rig

TELL = int(MessageType.RAFT)
ASK = int(MessageType.NODE_HEARTBEAT)
SECRET = b"a secret of 32 bytes or so, fixed"

Answer = Callable[[NodeId, int, bytes], Awaitable[bytes]]


def identity_of(
    number: int,
    *,
    address: str = "",
    secret: bytes = SECRET,
    cluster_id: bytes = b"",
    directory_id: bytes | None = None,
    boot_id: bytes = b"boot",
    candidates: Candidates = (),
) -> PeerIdentity:
    """Return the identity of node `number`."""
    return PeerIdentity(
        NodeId(number),
        f"node-{number}",
        address or f"n{number}:7420",
        b"directory-%d" % number if directory_id is None else directory_id,
        boot_id,
        candidates,
        (secret,) if secret else (),
        cluster_id,
    )


async def echo(source: NodeId, type_: int, body: bytes) -> bytes:
    """Echo a request."""
    return body


class Answering(FrameConnection):
    """A node that passes the handshake when it is dialled, and then does nothing."""

    me = identity_of(2)

    def on_frame(self, frame: Frame) -> None:
        _, _, type_, request_id, body = frame
        if type_ == MessageType.PEER_HELLO:
            request = peer_pb2.PeerHelloRequest.FromString(body)
            _, response = handshake.answer_hello(self.me, request, b"2" * handshake.NONCE_BYTES)
            self.dialler = NodeId(request.node_id)
            self.challenge = handshake.challenge_of(request, response)
            self.send(encode_frame(Kind.RESPONSE, type_, request_id, encode(response)))
            self.expect_checksums()
        elif type_ == MessageType.PEER_PROOF:
            proof = peer_pb2.PeerProofRequest.FromString(body)
            _, proven = handshake.answer_proof(self.me, self.challenge, proof, self.dialler)
            self.send(encode_checked_frame(Kind.RESPONSE, type_, request_id, encode(proven)))


class Post:
    """One node's links and the messages received on them."""

    def __init__(
        self,
        me: PeerIdentity,
        runtime: Runtime,
        *,
        answer: Answer = echo,
        check: Callable[[PeerHello], None] = lambda _: None,
        connections_max: int = 100,
        peers_max: int = 100,
    ) -> None:
        self.me = me
        self.answer = answer
        self.told: list[tuple[NodeId, int, bytes]] = []
        self.asked = 0
        self.reads = 0
        self.unheard: list[NodeId] = []
        """The nodes whose inbound link was lost."""
        self.hellos: list[tuple[PeerHello, str]] = []
        self.refuses: SsGovernError | None = None
        """If set, the error with which every push is rejected."""
        self.story: list[str] = []
        self.links = PeerLinks(
            me,
            runtime,
            on_link=self._on_link,
            on_lost=self._on_lost,
            check=check,
            has_link_from=lambda node: self.acceptor.has_link_from(node),
        )
        self.acceptor = PeerAcceptor(me, runtime, self, connections_max=peers_max)
        rig = Rig()
        self.server = NativeServer(
            rig.registry,
            rig.push,
            hello=native_pb2.HelloResponse(),
            status=lambda _request: native_pb2.StatusResponse(),
            end_refused=_Nobody(),
            wake_push=lambda: None,
            offloader=Offloader(runtime),
            connections_max=connections_max,
            peers=self.acceptor,
        )

    async def run(self, host: str, port: int) -> None:
        """Listen and dial the peers set in `links`, until cancelled."""
        await self.server.listen(host, port)
        await self.keep()

    async def keep(self) -> None:
        """Run the links without listening."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self.links.run())
            group.create_task(self.acceptor.run())
            while True:
                await asyncio.sleep(1.0)
                self.server.sweep()

    def _on_link(self, node: NodeId) -> None:
        assert self.links.is_open(node), "who hears of a link can use it"
        self.story.append(f"link {node}")

    def _on_lost(self, node: NodeId) -> None:
        self.story.append(f"lost {node}")

    # --- PeerHandler -----------------------------------------------------------------------

    def on_peer_push(self, source: NodeId, type_: int, body: bytes) -> None:
        if self.refuses is not None:
            raise self.refuses
        self.told.append((source, type_, body))

    async def on_peer_request(self, source: NodeId, type_: int, body: bytes) -> bytes:
        self.asked += 1
        return await self.answer(source, type_, body)

    def on_peer_read(self) -> None:
        self.reads += 1

    def on_peer_lost(self, source: NodeId) -> None:
        self.unheard.append(source)

    def on_peer_hello(self, hello: PeerHello, address: str) -> None:
        self.hellos.append((hello, address))


class _Nobody:
    """No session ends here."""

    def on_outcome(self, proposal: object, outcome: object) -> None:
        raise AssertionError("there are no sessions")
