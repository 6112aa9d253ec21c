"""The node's side of cluster membership, tested against scripted links."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterator

import pytest

from ssgovern import limits
from ssgovern.core.controller.nodes import NodeRegistration
from ssgovern.errors import (
    DeadlineExceededError,
    FencedError,
    InvalidArgumentError,
    NotControllerError,
    OverloadedError,
    PeerRefusedError,
    SsGovernError,
    UnavailableError,
    UnsupportedVersionError,
)
from ssgovern.model import LogPosition, NodeId, ShardId
from ssgovern.server.node.membership.degraded import SlowNodeMonitor
from ssgovern.server.node.membership.member_driver import MemberDriver
from ssgovern.server.node.membership.metadata import Metadata
from ssgovern.transport.handshake import PeerHello
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import peer_pb2
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.world import World

ME = NodeId(9)
SEEDS = ("a:1", "b:1", "c:1")

Answer = Callable[[int, bytes], bytes]


def registered(session: int = 1) -> bytes:
    return peer_pb2.NodeRegisterResponse(session=session, cluster_id=b"cluster").SerializeToString()


def beaten(lease_ms: int = limits.NODE_LEASE_MS, index: int = 0) -> bytes:
    answer = peer_pb2.NodeHeartbeatResponse(lease_ms=lease_ms, index=index)
    return answer.SerializeToString()


class Stage:
    """A member in a simulated process; the test supplies a handler for each seed address."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.answers: dict[str, Answer] = {}
        self.mute: tuple[str, ...] = ()
        """Addresses that accept connections but never respond."""
        self.asked: list[tuple[str, int]] = []
        self.beats: list[peer_pb2.NodeHeartbeatRequest] = []
        self.sessions: list[int] = []
        self.leases: list[float] = []
        self.positions: dict[ShardId, LogPosition] = {}
        self.leader: NodeId | None = None
        self.is_able = True
        self.is_full = False
        self.member: MemberDriver
        self.process = world.process("member", self._main)
        self.process.start()

    async def _main(self, runtime: SimRuntime) -> None:
        asked = NodeRegistration(ME, "n9", "n9:1", "", b"directory", b"boot")
        self.member = MemberDriver(
            ME,
            Metadata(4),
            self,
            runtime,
            registration=lambda: asked,
            positions=lambda: dict(self.positions),
            on_session=self.sessions.append,
            on_lease=self.leases.append,
            seeds=SEEDS,
            leader=lambda: self.leader,
            is_able=lambda: self.is_able,
            is_full=lambda: self.is_full,
        )
        await self.member.run()

    def run(self, seconds: float) -> None:
        self.world.run(self.world.now + seconds)
        assert not self.world.errors
        assert not self.world.exits

    # The part of the links interface that the driver uses.

    def is_open(self, node: NodeId) -> bool:
        return False

    async def request(self, node: NodeId, type_: int, body: bytes, deadline: float) -> bytes:
        raise AssertionError("no link is open")

    async def ask(
        self, address: str, type_: int, body: bytes, deadline: float
    ) -> tuple[PeerHello, bytes]:
        self.asked.append((address, type_))
        if type_ == MessageType.NODE_HEARTBEAT:
            self.beats.append(peer_pb2.NodeHeartbeatRequest.FromString(body))
        if address in self.mute:
            await asyncio.sleep(deadline - asyncio.get_running_loop().time())
            raise UnavailableError(f"{address} does not answer the hello")
        if asyncio.get_running_loop().time() >= deadline:
            raise DeadlineExceededError(f"{address} was left no time")
        answer = self.answers.get(address)
        if answer is None:
            raise UnavailableError(f"nobody listens at {address}")
        return PeerHello(NodeId(0), "", b"", b"", (), b"", b""), answer(type_, body)

    def controller_is(self, address: str, *, session: int = 1) -> None:
        """Make `address` the only one that grants sessions and leases."""

        def answer(type_: int, body: bytes) -> bytes:
            return registered(session) if type_ == MessageType.NODE_REGISTER else beaten()

        self.answers = {address: answer}


@pytest.fixture
def stage() -> Iterator[Stage]:
    with World(1) as world:
        yield Stage(world)


def raising(error: SsGovernError) -> Answer:
    def answer(type_: int, body: bytes) -> bytes:
        raise error

    return answer


def test_a_node_registers_and_sends_heartbeats(stage: Stage) -> None:
    """A node registers with the seed that responds, then renews its lease twice a second."""
    stage.controller_is("b:1")
    stage.run(10.0)
    assert stage.sessions == [1]
    assert 18 <= len(stage.leases) <= 21
    assert stage.leases == sorted(stage.leases)
    assert stage.member.controller_heard
    registrations = [
        address for address, type_ in stage.asked if type_ == MessageType.NODE_REGISTER
    ]
    assert registrations[-1] == "b:1"


def test_a_node_follows_a_controller_hint(stage: Stage) -> None:
    """After a `NotControllerError`, the node tries the hinted address next."""
    stage.controller_is("c:1")
    hint = NotControllerError("not me", controller=3, address="c:1")
    stage.answers["a:1"] = raising(hint)
    stage.run(1.0)
    assert [address for address, _ in stage.asked[:2]] == ["a:1", "c:1"]
    assert stage.sessions == [1]


def test_a_late_address_hint_is_followed(stage: Stage) -> None:
    """A hinted address is tried even if the controller was already known by its id alone."""
    stage.controller_is("d:1")
    hint = NotControllerError("not me", controller=3, address="d:1")
    stage.answers["a:1"] = raising(hint)
    stage.leader = NodeId(3)
    stage.run(1.0)
    assert stage.sessions == [1]


def test_a_node_finds_a_new_controller(stage: Stage) -> None:
    """When its controller disappears, a node finds the new one before its lease expires."""
    stage.controller_is("a:1")
    stage.run(5.0)
    stage.controller_is("c:1")
    for _ in range(20):
        stage.run(0.5)
        assert stage.member.controller_heard
    assert stage.sessions == [1]


def test_a_rejected_registration_is_logged_once_and_retried(
    stage: Stage, caplog: pytest.LogCaptureFixture
) -> None:
    """A rejected registration is retried until accepted, and each reason is logged once."""
    stage.answers = {"a:1": raising(InvalidArgumentError("the name is taken"))}
    with caplog.at_level(logging.ERROR):
        stage.run(20.0)
        assert stage.member.refusal == "the name is taken"
        assert len(caplog.records) == 1
        asked = [type_ for address, type_ in stage.asked if address == "a:1"]
        assert 9 <= len(asked) <= 11, "every two seconds"
        stage.answers = {"a:1": raising(InvalidArgumentError("the address is taken"))}
        stage.run(5.0)
        assert len(caplog.records) == 2
    stage.controller_is("a:1")
    stage.run(5.0)
    assert stage.member.refusal == ""
    assert stage.sessions == [1]


@pytest.mark.parametrize("refusal", [PeerRefusedError, UnsupportedVersionError])
def test_an_incompatible_seed_is_skipped(stage: Stage, refusal: type[SsGovernError]) -> None:
    """If a seed of another cluster or version refuses the link, the other seeds are tried."""
    stage.controller_is("c:1")
    stage.answers["a:1"] = raising(refusal("we do not understand each other"))
    stage.run(2.0)
    assert stage.sessions == [1]


def test_a_refusal_by_all_seeds_is_reported(stage: Stage) -> None:
    """If every seed refuses the link, the node reports their reason."""
    stage.answers = {
        address: raising(PeerRefusedError("the secret is another one")) for address in SEEDS
    }
    stage.run(5.0)
    assert stage.member.refusal == "the secret is another one"


def test_a_fenced_node_registers_again(stage: Stage) -> None:
    """A fenced node reports the loss of its session, then registers for a new one."""
    stage.controller_is("a:1")
    stage.run(2.0)

    def fences(type_: int, body: bytes) -> bytes:
        if type_ == MessageType.NODE_REGISTER:
            return registered(2)
        request = peer_pb2.NodeHeartbeatRequest.FromString(body)
        if request.session == 1:
            raise FencedError("session 1 is fenced")
        return beaten()

    stage.answers = {"a:1": fences}
    stage.run(2.0)
    assert stage.sessions == [1, 0, 2]
    assert stage.member.controller_heard


def test_a_zero_lease_extends_nothing(stage: Stage) -> None:
    """A heartbeat response with `lease_ms=0` grants no lease."""
    stage.answers = {
        "a:1": lambda type_, _body: (
            registered() if type_ == MessageType.NODE_REGISTER else beaten(lease_ms=0)
        )
    }
    stage.run(5.0)
    assert stage.sessions == [1]
    assert stage.leases == []
    assert not stage.member.controller_heard


def told(stage: Stage) -> list[list[int]]:
    return [[position.shard for position in beat.positions] for beat in stage.beats]


def test_log_positions_are_sent_until_acknowledged(stage: Stage) -> None:
    """Log positions are resent until acknowledged, and after that only when they change."""
    stage.positions = {ShardId(0): LogPosition(1, 5), ShardId(1): LogPosition(1, 7)}
    lost = UnavailableError("lost")

    def first(type_: int, body: bytes) -> bytes:
        if type_ == MessageType.NODE_REGISTER:
            return registered()
        raise lost

    stage.answers = {"a:1": first}
    stage.run(1.2)
    assert all(shards == [0, 1] for shards in told(stage))
    stage.controller_is("a:1")
    stage.run(2.0)
    stage.beats.clear()
    stage.run(2.0)
    assert all(shards == [] for shards in told(stage))
    stage.positions[ShardId(1)] = LogPosition(2, 8)
    stage.beats.clear()
    stage.run(2.0)
    assert [shards for shards in told(stage) if shards] == [[1]]


def test_a_new_controller_receives_all_log_positions(stage: Stage) -> None:
    """A new controller receives every log position, even of idle shards.

    It needs them to promote the replica with the longest log.
    """
    stage.positions = {ShardId(0): LogPosition(1, 5), ShardId(1): LogPosition(1, 7)}
    stage.controller_is("a:1")
    stage.run(3.0)
    stage.beats.clear()
    stage.controller_is("b:1")
    push = peer_pb2.Metadata(controller_id=2, term=2).SerializeToString()
    stage.member.on_metadata(NodeId(2), push)
    stage.run(3.0)
    assert [shards for shards in told(stage) if shards][-1] == [0, 1]
    assert told(stage)[-1] == []


def test_a_request_is_retried_until_its_deadline(stage: Stage) -> None:
    """Without a controller, a request is retried until its deadline and then fails."""
    stage.run(0.1)
    ended: list[float] = []

    async def ask() -> None:
        loop = stage.process.loop
        assert loop is not None
        began = loop.time()
        with pytest.raises(UnavailableError, match="no controller was found"):
            await stage.member.ask_controller(MessageType.IN_SYNC_CHANGE, b"", began + 3.0)
        ended.append(loop.time() - began)

    loop = stage.process.loop
    assert loop is not None
    loop.call_soon(lambda: loop.create_task(ask()))
    stage.run(5.0)
    assert len(ended) == 1
    assert 2.5 < ended[0] <= 3.1


def test_unresponsive_seeds_do_not_hide_the_controller(stage: Stage) -> None:
    """A node reaches the controller even if other seeds use up a request's whole timeout."""
    stage.controller_is("c:1")
    stage.mute = ("a:1", "b:1")
    stage.run(6.0)
    assert stage.sessions == [1]
    stage.controller_is("b:1")
    stage.mute = ("a:1", "c:1")
    stage.run(2 * limits.NODE_LEASE_MS / 1000.0)
    assert stage.member.controller_heard


@pytest.mark.parametrize(("leader", "fetches"), [(None, True), (0, True), (3, False)])
def test_missing_metadata_is_fetched_without_a_leader(
    stage: Stage, leader: int | None, fetches: bool
) -> None:
    """A node fetches missing metadata unless it has a Raft leader that replicates it."""

    def answer(type_: int, body: bytes) -> bytes:
        if type_ == MessageType.METADATA_FETCH:
            return peer_pb2.Metadata(
                entries=[peer_pb2.MetadataItem(index=number) for number in (1, 2)]
            ).SerializeToString()
        return registered() if type_ == MessageType.NODE_REGISTER else beaten(index=2)

    stage.leader = None if leader is None else NodeId(leader)
    stage.answers = {"a:1": answer}
    stage.run(3.0)
    assert stage.member.controller_heard
    asked = [type_ for _, type_ in stage.asked if type_ == MessageType.METADATA_FETCH]
    assert bool(asked) == fetches


def test_a_stopping_node_does_not_register_again(stage: Stage) -> None:
    """A stopping node sends no more heartbeats or registrations."""
    stage.controller_is("a:1")
    stage.run(2.0)
    stage.member.leave()
    stage.answers = {"a:1": raising(FencedError("it stops"))}
    stage.asked.clear()
    stage.run(5.0)
    assert stage.asked == []
    assert stage.sessions == [1]


def test_a_stopping_node_ignores_a_fenced_heartbeat(stage: Stage) -> None:
    """A stopping node keeps its session for the hand-over, even if a heartbeat is fenced."""
    stage.controller_is("a:1")
    stage.run(2.0)

    def fenced(type_: int, body: bytes) -> bytes:
        stage.member.leave()
        raise FencedError("it stops")

    stage.answers = {"a:1": fenced}
    stage.run(5.0)
    assert stage.sessions == [1]
    assert stage.member.session == 1


def test_a_metadata_fetch_failure_is_logged_once(
    stage: Stage, caplog: pytest.LogCaptureFixture
) -> None:
    """Repeated failures to fetch metadata are logged only once."""
    stage.controller_is("a:1")
    stage.run(2.0)
    stage.member.on_metadata(NodeId(1), peer_pb2.Metadata(after=9, term=1).SerializeToString())
    stage.answers.clear()
    stage.run(30.0)
    complaints = [said for said in caplog.messages if "cannot fetch" in said]
    assert len(complaints) == 1


def test_a_node_that_cannot_serve_sends_no_heartbeats(stage: Stage) -> None:
    """A node that cannot serve lets its lease expire, and renews it after recovering."""
    stage.controller_is("a:1")
    stage.run(3.0)
    stage.is_able = False
    stage.run(limits.NODE_LEASE_MS / 1000.0 + 0.1)
    assert not stage.member.controller_heard
    stage.is_able = True
    stage.run(1.0)
    assert stage.member.controller_heard


def demote(stage: Stage) -> asyncio.Task[None]:
    assert stage.process.loop is not None
    return stage.process.loop.create_task(stage.member.demote("its disk is slow"))


def test_a_withdrawn_node_only_fetches_metadata(stage: Stage) -> None:
    """After `demote`, a node only fetches metadata; `come_back` starts a new session."""
    stage.controller_is("a:1")
    stage.run(2.0)
    asked = demote(stage)
    stage.run(0.1)
    assert asked.done()
    assert asked.exception() is None
    assert not stage.member.controller_heard
    stage.asked.clear()
    stage.run(5.0)
    assert stage.sessions == [1, 0]
    assert {type_ for _, type_ in stage.asked} == {MessageType.METADATA_FETCH}
    stage.controller_is("a:1", session=2)
    stage.member.come_back()
    stage.run(1.0)
    assert stage.sessions == [1, 0, 2]
    assert stage.member.controller_heard


def test_a_rejected_withdrawal_starts_a_new_session(stage: Stage) -> None:
    """After a rejected `demote`, the node continues in a new session.

    The old session is unsafe, because a delayed request could still fence it.
    """
    stage.controller_is("a:1")
    stage.run(2.0)

    def answer(type_: int, body: bytes) -> bytes:
        if type_ == MessageType.NODE_STOPPING:
            raise OverloadedError("the cluster cannot do without it")
        return registered(2) if type_ == MessageType.NODE_REGISTER else beaten()

    stage.answers = {"a:1": answer}
    asked = demote(stage)
    stage.run(1.0)
    assert isinstance(asked.exception(), OverloadedError)
    assert stage.sessions == [1, 0, 2]
    assert stage.member.controller_heard


def test_heartbeats_report_a_full_disk(stage: Stage) -> None:
    """Heartbeats report a full disk, so the controller does not promote the node."""
    stage.controller_is("a:1")
    stage.run(2.0)
    assert not any(beat.disk_full for beat in stage.beats)
    stage.is_full = True
    stage.run(1.0)
    assert stage.beats[-1].disk_full


@pytest.mark.parametrize("leaves", [False, True])
def test_a_slow_node_does_not_withdraw_while_stopping(stage: Stage, leaves: bool) -> None:
    """A slow node does not withdraw while it is stopping, since it may still use its lease."""
    stage.controller_is("a:1")
    stage.run(2.0)
    assert stage.process.loop is not None
    slow = SlowNodeMonitor(ME, Metadata(4), stage.member, lambda: 1.0, lambda: asyncio.sleep(0, ""))
    stage.process.loop.create_task(slow.run(lambda: None))
    if leaves:
        stage.member.leave()
    stage.run(8.0)
    asked = [type_ for _, type_ in stage.asked if type_ == MessageType.NODE_STOPPING]
    assert len(asked) == (not leaves)
