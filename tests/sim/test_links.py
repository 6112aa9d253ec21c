"""The life cycle of links between nodes on a simulated network."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
from collections import Counter
from collections.abc import Callable

import pytest
from linked_nodes import ONE, PORT, THREE, TWO, Nodes
from support.marks import slow
from support.peers import ASK, TELL, Post, identity_of

from ssgovern import limits
from ssgovern.errors import (
    DeadlineExceededError,
    FencedError,
    OverloadedError,
    PeerRefusedError,
    SsGovernError,
    UnavailableError,
)
from ssgovern.model import NodeId
from ssgovern.transport.channel import Channel
from ssgovern.wire.frames import MessageType
from ssgovern_sim.taps import Taps
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.world import World


def test_two_nodes_that_dial_each_other_have_two_links() -> None:
    """Two linked nodes can send to each other and know each other's identity."""
    with World(1) as world:
        nodes = Nodes(world)
        one, two = nodes.pair()
        assert one.links.send(TWO, 120, b"hello")
        assert two.links.send(ONE, 121, b"you too")
        nodes.run(0.1)
        assert (one.told, two.told) == ([(TWO, 121, b"you too")], [(ONE, 120, b"hello")])
        hello = one.links.hello(TWO)
        assert hello is not None
        assert (hello.node_id, hello.name, hello.directory_id) == (TWO, "node-2", b"directory-2")
        assert one.story == ["link 2"]
        assert not world.errors


def test_a_dead_peer_is_logged_once_for_each_reason(caplog: pytest.LogCaptureFixture) -> None:
    """Regression: two error texts alternated, so a node wrote two lines a second."""
    texts = itertools.cycle(("n2 does not answer", "n2: No route to host"))

    async def dial(*_: object) -> Channel:
        raise UnavailableError(next(texts))

    caplog.set_level("INFO")
    with World(1) as world, Taps() as taps:
        nodes = Nodes(world)
        one, _ = nodes.pair()
        taps.replace(type(one.links), "_dial", lambda _: dial)
        caplog.clear()
        nodes.processes[2].kill()
        nodes.run(600.0)
    logged = [
        record.levelname for record in caplog.records if "link to node 2" in record.getMessage()
    ]
    assert logged == ["WARNING", "INFO", "INFO"]


def test_links_that_opened_at_different_times_ping_together() -> None:
    """An idle node wakes once per interval to ping, however many peers it has."""
    pinged_at: list[float] = []

    def recording(send: Callable[..., object]) -> Callable[..., object]:
        def send_request(channel: Channel, type_: int, body: bytes, deadline: float) -> object:
            if type_ == MessageType.PEER_PING:
                pinged_at.append(round(asyncio.get_running_loop().time(), 2))
            return send(channel, type_, body, deadline)

        return send_request

    with World(1) as world, Taps() as taps:
        taps.replace(Channel, "send_request", recording)
        nodes = Nodes(world)
        nodes.add(1, {number: f"n{number}:{PORT}" for number in (2, 3, 4)})
        for number in (2, 3, 4):
            nodes.add(number, {})
            nodes.run(0.7)
        pinged_at.clear()
        nodes.run(5.0)
        assert list(Counter(pinged_at).values()) == [3] * 10


def test_a_receiver_is_notified_when_an_inbound_link_ends() -> None:
    """When a link closes, its receiving node is notified of the lost sender."""
    with World(1) as world:
        nodes = Nodes(world)
        one, two = nodes.pair()
        address = {TWO: f"n2:{PORT}"}
        one.links.set_peers({})
        nodes.run(0.1)
        assert (one.unheard, two.unheard, two.story) == ([], [ONE], ["link 1"])
        one.links.set_peers(address)
        nodes.until(nodes.both_open, 3)
        assert two.unheard == [ONE]


# --- silence -------------------------------------------------------------------------------


@pytest.mark.parametrize("cut_s", [0.3, 1.0, 1.9, 2.5, 7.0, 60.0])
@pytest.mark.parametrize("both", [True, False])
@pytest.mark.parametrize("seed", [0, *slow(1, 2)])
def test_links_are_back_within_three_seconds_of_a_heal(cut_s: float, both: bool, seed: int) -> None:
    """Messages flow again within 3 s of healing a one-way or two-way partition of any length."""
    with World(seed) as world:
        nodes = Nodes(world)
        one, two = nodes.pair()
        world.network.cut("n1", "n2", both=both)
        nodes.run(cut_s)
        world.network.heal()
        healed = world.now
        told: list[bool] = []

        def tell() -> bool:
            """Send repeatedly, as real senders do, since earlier messages may be lost."""
            one.told.clear()
            two.told.clear()
            return True

        tell()
        while not (one.told and two.told):
            one.links.send(TWO, TELL, b"x")
            two.links.send(ONE, TELL, b"x")
            nodes.run(0.05)
            told.append(True)
            assert world.now < healed + 3.0, (one.links, two.links)
        assert not world.errors


@pytest.mark.parametrize("source", ["n1", "n2"])
def test_a_cut_of_one_direction_is_noticed_by_both_ends(source: str) -> None:
    """A one-way cut is detected within 2.6 s by the pinging end and 3.6 s by the other."""
    with World(2) as world:
        nodes = Nodes(world)
        one, two = nodes.pair()
        world.network.cut(source, "n1" if source == "n2" else "n2", both=False)
        nodes.until(lambda: not one.links.is_open(TWO) and not two.links.is_open(ONE), 2.6)
        nodes.until(
            lambda: not (one.acceptor.has_link_from(TWO) or two.acceptor.has_link_from(ONE)), 1.6
        )
        assert "pings unanswered" in one.links.failure(TWO) or "answer" in one.links.failure(TWO)
        assert one.story == ["link 2", "lost 2"]
        assert len(one.acceptor) == len(two.acceptor) == 0


def test_a_process_that_stops_is_noticed_although_its_system_answers() -> None:
    """A paused node is detected by missed pings, and its links reconnect when it resumes."""
    with World(3) as world:
        nodes = Nodes(world)
        one, two = nodes.pair()
        nodes.processes[2].pause()
        nodes.until(lambda: not one.links.is_open(TWO) and not one.acceptor.has_link_from(TWO), 3.6)
        nodes.run(20.0)
        nodes.processes[2].resume()
        nodes.until(lambda: nodes.both_open() and two.acceptor.has_link_from(ONE), 3.0)


@pytest.mark.parametrize("seed", range(5))
def test_a_local_stall_does_not_count_as_peer_silence(seed: int) -> None:
    """A node does not time out its links because of its own stall."""
    with World(seed) as world:
        nodes = Nodes(world)
        one, two = nodes.pair()
        nodes.run(1.0 + 0.1 * seed)
        nodes.processes[1].pause()
        # The peer aborts its outbound link, but allows its inbound link 3 s.
        nodes.run(2.4)
        nodes.processes[1].resume()
        nodes.run(5.0)
        assert one.story == ["link 2"]
        assert two.acceptor.has_link_from(ONE)


@pytest.mark.parametrize("latency", [0.1, 0.4, 0.9])
def test_a_far_node_is_not_silent(latency: float) -> None:
    """A reply counts as a sign of life even if it arrives after the next ping is due."""
    with World(4) as world:
        nodes = Nodes(world)
        one, _ = nodes.pair()
        world.network.set_link("n1", "n2", latency=latency, jitter=0.05)
        nodes.run(30.0)
        assert one.story == ["link 2"]


# --- processes and machines that are gone --------------------------------------------------


def test_a_node_with_an_inbound_link_is_not_down() -> None:
    """A node with a link to this one is not reported down, even if dialling it is refused.

    Otherwise the controller would keep removing it from in-sync sets, and primaries re-adding it.
    """
    with World(5) as world:
        nodes = Nodes(world)
        nodes.add(1, {2: "n2:1"})
        nodes.add(2, {1: f"n1:{PORT}"})
        nodes.until(lambda: len(nodes.posts) == 2 and nodes.posts[2].links.is_open(ONE), 3)
        one = nodes.posts[1]
        nodes.until(lambda: "refused" in one.links.failure(TWO), 0.5)
        assert not one.links.is_refused(TWO)
        nodes.processes[2].kill()
        nodes.until(lambda: one.links.is_refused(TWO), 0.5)


def test_a_dead_process_is_distinguished_from_a_slow_one() -> None:
    """A dead process's host refuses connections; an unpowered or isolated host is silent."""
    with World(5) as world:
        nodes = Nodes(world)
        one, _ = nodes.pair()
        two = nodes.processes[2]
        assert not one.links.is_refused(TWO)
        two.kill()
        nodes.until(lambda: one.links.is_refused(TWO), 0.5)
        assert not one.links.is_open(TWO)
        assert "refused" in one.links.failure(TWO)
        two.start()
        nodes.until(lambda: one.links.is_open(TWO), 0.5)
        assert not one.links.is_refused(TWO)
        assert one.links.failure(TWO) == ""
        two.pause()
        nodes.run(20.0)
        assert not one.links.is_refused(TWO)
        two.resume()
        nodes.until(nodes.both_open, 3.0)
        two.machine.power_off()
        nodes.run(20.0)
        assert not one.links.is_refused(TWO)
        assert not one.links.is_open(TWO)
        assert "does not answer" in one.links.failure(TWO)
        two.start()
        nodes.until(lambda: one.links.is_open(TWO), 3.0)
        assert one.links.refusal(TWO) == ""


def test_an_answer_that_was_on_its_way_fails_with_its_link() -> None:
    """A request fails when its link closes, or immediately if there is no link."""
    with World(6) as world:
        nodes = Nodes(world)
        one, two = nodes.pair()

        async def never(source: NodeId, type_: int, body: bytes) -> bytes:
            return await asyncio.get_running_loop().create_future()

        two.answer = never
        asked = nodes.spawn(1, one.links.request(TWO, ASK, b"", nodes.now(1) + 30))
        nodes.run(0.5)
        nodes.processes[2].kill()
        nodes.run(0.1)
        assert isinstance(asked.exception(), UnavailableError)
        with pytest.raises(UnavailableError, match="no link to node 2"):
            nodes.result(1, one.links.request(TWO, ASK, b"", nodes.now(1) + 30), 0.01)
        assert not one.links.send(TWO, TELL, b"x")
        assert not nodes.result(1, one.links.send_paced(TWO, TELL, [b"x"]))
        assert one.links.pushes_dropped == 1


def test_a_stopped_node_gets_no_callbacks() -> None:
    """A stopping node gets no callbacks from the links it closes."""
    with World(27) as world:
        nodes = Nodes(world)
        stories: list[list[str]] = []

        async def main(runtime: SimRuntime) -> None:
            post = Post(identity_of(1), runtime)
            post.links.set_peers({TWO: f"n2:{PORT}"})
            stories.append(post.story)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(2.0):
                    await post.run("0.0.0.0", PORT)
            assert not post.links.is_open(TWO)
            assert len(post.acceptor) == 0

        nodes.add(2, {1: f"n1:{PORT}"})
        process = world.process("n1", main)
        process.start()
        nodes.until(lambda: not process.alive, 3.0)
        assert stories == [["link 2"]]
        nodes.until(lambda: nodes.posts[2].story == ["link 1", "lost 1"], 0.5)
        assert not world.errors


# --- requests ------------------------------------------------------------------------------


def test_a_request_ends_with_a_reply_an_error_or_a_timeout() -> None:
    """Replies of any length arrive intact, and errors keep their code and fields."""
    with World(7) as world:
        nodes = Nodes(world)
        one, two = nodes.pair()

        async def answer(source: NodeId, type_: int, body: bytes) -> bytes:
            assert (source, type_) == (ONE, ASK)
            if body == b"refuse":
                raise FencedError("you are of the past", epoch=7)
            if body == b"wait":
                await asyncio.sleep(10)
            return body * 1000

        two.answer = answer

        def ask(body: bytes, seconds: float = 5.0) -> object:
            return nodes.result(1, one.links.request(TWO, ASK, body, nodes.now(1) + seconds))

        assert ask(b"x") == b"x" * 1000
        assert ask(b"y" * 3000) == b"y" * 3_000_000
        with pytest.raises(FencedError, match="of the past") as refused:
            ask(b"refuse")
        assert refused.value.fields == {"epoch": "7"}
        with pytest.raises(DeadlineExceededError):
            ask(b"wait", 1.0)
        assert ask(b"z") == b"z" * 1000
        assert one.links.is_open(TWO)


def test_pending_requests_are_limited() -> None:
    """Both the sender and the receiver reject requests over the in-flight limit."""
    with World(8) as world:
        nodes = Nodes(world)
        one, two = nodes.pair()

        async def never(source: NodeId, type_: int, body: bytes) -> bytes:
            return await asyncio.get_running_loop().create_future()

        two.answer = never
        waiting = [
            nodes.spawn(1, one.links.request(TWO, ASK, b"", nodes.now(1) + 5))
            for _ in range(limits.PEER_IN_FLIGHT_MAX + 10)
        ]
        nodes.run(1.0)
        assert 0 < two.asked <= limits.PEER_IN_FLIGHT_MAX
        assert sum(task.done() for task in waiting) >= 10
        for task in waiting:
            if task.done():
                assert isinstance(task.exception(), OverloadedError)
        assert one.links.is_open(TWO)
        nodes.run(6.0)
        assert all(isinstance(task.exception(), SsGovernError) for task in waiting)
        # Requests abandoned here still occupy the peer, which reports that it is busy.
        for _ in range(limits.PEER_IN_FLIGHT_MAX - two.asked):
            nodes.spawn(1, one.links.request(TWO, ASK, b"", nodes.now(1) + 5))
        nodes.run(1.0)
        with pytest.raises(OverloadedError, match="node 2 already has 256 peer requests"):
            nodes.result(1, one.links.request(TWO, ASK, b"", nodes.now(1) + 5))


def test_a_single_request_needs_no_link() -> None:
    """`ask` identifies both nodes to each other without creating a link."""
    with World(9) as world:
        nodes = Nodes(world)
        nodes.add(1, {})
        nodes.add(2, {})
        nodes.run(0.5)
        one, two = nodes.posts[1], nodes.posts[2]
        hello, answer = nodes.result(1, one.links.ask(f"n2:{PORT}", ASK, b"who?", nodes.now(1) + 3))
        assert (hello.node_id, answer) == (TWO, b"who?")
        assert [(hello.node_id, address) for hello, address in two.hellos] == [(ONE, "n1:7420")]
        nodes.run(0.1)
        assert len(two.acceptor) == 0
        assert not two.acceptor.has_link_from(ONE)
        with pytest.raises(PeerRefusedError, match="its own address"):
            nodes.result(1, one.links.ask(f"n1:{PORT}", ASK, b"", nodes.now(1) + 3))
        with pytest.raises(UnavailableError, match="refused"):
            nodes.result(1, one.links.ask("n2:1", ASK, b"", nodes.now(1) + 3))
        with pytest.raises(UnavailableError, match="expected host:port"):
            nodes.result(1, one.links.ask("n2:x", ASK, b"", nodes.now(1) + 3))
        world.network.cut("n1", "n2")
        with pytest.raises(UnavailableError, match="does not answer"):
            nodes.result(1, one.links.ask(f"n2:{PORT}", ASK, b"", nodes.now(1) + 30), 1.1)


# --- the set of peers ----------------------------------------------------------------------


def test_only_the_current_peers_are_dialled() -> None:
    """A removed peer loses its link, and a moved peer is dialled at its new address."""
    with World(16) as world:
        nodes = Nodes(world)
        nodes.add(1, {1: f"n1:{PORT}", 2: f"n2:{PORT}"})
        nodes.add(2, {})
        nodes.add(3, {})
        nodes.run(1.0)
        one = nodes.posts[1]
        assert one.story == ["link 2"]
        assert one.links.failure(ONE) == "not one of the nodes that are dialled"
        one.links.set_peers({TWO: f"n2:{PORT}", THREE: f"n3:{PORT}"})
        nodes.run(1.0)
        assert one.story == ["link 2", "link 3"]
        one.links.set_peers({THREE: f"n3:{PORT}"})
        assert not one.links.is_open(TWO)
        nodes.run(1.0)
        assert one.story == ["link 2", "link 3", "lost 2"]
        assert len(nodes.posts[2].acceptor) == 0
        # Node 3 has moved to another machine.
        nodes.processes[3].kill()
        nodes.add(3, {}, machine="elsewhere")
        nodes.run(1.0)
        assert one.links.is_refused(THREE)
        one.links.set_peers({THREE: f"elsewhere:{PORT}"})
        assert not one.links.is_refused(THREE)
        nodes.until(lambda: one.links.is_open(THREE), 0.5)
        one.links.set_peers({})
        nodes.run(0.5)
        assert one.story[3:] == ["lost 3", "link 3", "lost 3"]


def test_a_newer_link_of_a_node_ends_the_one_before() -> None:
    """A restarted node's new link replaces the one from its previous process."""
    with World(17) as world:
        nodes = Nodes(world)
        _, two = nodes.pair()
        first = nodes.processes[1]
        world.network.cut("n1", "n2")
        first.kill()
        nodes.run(0.5)
        world.network.heal()
        first.start()
        nodes.until(lambda: len(two.acceptor) == 2, 1.0)
        nodes.until(lambda: len(two.acceptor) == 1 and two.acceptor.has_link_from(ONE), 0.1)
