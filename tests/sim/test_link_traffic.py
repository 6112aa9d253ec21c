"""Heavy traffic on links between nodes: ordering, limits, corruption and slow peers."""

from __future__ import annotations

import pytest
from linked_nodes import ONE, PORT, TWO, Nodes
from support.marks import sampled
from support.peers import ASK, TELL, Answering

from ssgovern import limits
from ssgovern.errors import OverloadedError
from ssgovern_sim.world.world import World


def test_a_node_that_does_not_read_costs_a_bounded_memory() -> None:
    """If a peer does not read, excess messages are dropped and its link is reconnected."""
    with World(10) as world:
        nodes = Nodes(world)
        one, two = nodes.pair()
        nodes.processes[2].pause()
        body = b"x" * (1 << 20)
        taken = 0
        while one.links.send(TWO, TELL, body):
            taken += len(body)
            assert taken <= limits.PEER_OUTBOUND_BYTES_MAX + (1 << 20)
        assert taken > limits.PEER_OUTBOUND_BYTES_MAX // 2
        assert one.links.pushes_dropped == 1
        with pytest.raises(OverloadedError):
            nodes.result(1, one.links.request(TWO, ASK, body[:-100], nodes.now(1) + 5))
        nodes.until(lambda: not one.links.is_open(TWO), 2.6)
        nodes.processes[2].resume()
        nodes.until(lambda: one.links.is_open(TWO), 3.0)
        assert one.links.send(TWO, TELL, b"again")
        nodes.until(lambda: two.told[-1:] == [(ONE, TELL, b"again")], 1.0)


def test_a_busy_slow_link_is_not_a_silent_one() -> None:
    """A link stays up even if its pings are queued behind seconds of data."""
    with World(11) as world:
        nodes = Nodes(world)
        one, two = nodes.pair()
        world.network.set_link("n1", "n2", bytes_per_second=500_000)
        count = 12
        for number in range(count):
            assert one.links.send(TWO, TELL, b"%d" % number + b"x" * 500_000)
        nodes.until(lambda: len(two.told) == count, 30)
        nodes.run(5.0)
        assert one.story == ["link 2"]
        assert [int(body[:2].rstrip(b"x")) for _, _, body in two.told] == list(range(count))


def test_a_bulk_transfer_lets_other_messages_pass() -> None:
    """On a slow link, a message waits for only one message of a bulk transfer."""
    with World(12) as world:
        nodes = Nodes(world)
        one, two = nodes.pair()
        world.network.set_link("n1", "n2", bytes_per_second=1_000_000)
        piece = b"x" * limits.SNAPSHOT_CHUNK_BYTES
        row = nodes.spawn(1, one.links.send_paced(TWO, TELL, [piece] * 40))
        waits = []
        while not row.done():
            two.told.clear()
            assert one.links.send(TWO, TELL, b"urgent")
            waits.append(nodes.until(lambda: (ONE, TELL, b"urgent") in two.told, 2.0))
            nodes.run(0.3)
        assert row.result() is True
        assert len(waits) > 10
        assert max(waits) < 0.35
        assert one.story == ["link 2"]


def test_a_bulk_transfer_arrives_in_order_or_is_reported_lost() -> None:
    """A bulk transfer is quick on a fast link and fails promptly without a link."""
    with World(13) as world:
        nodes = Nodes(world)
        one, two = nodes.pair()
        bodies = [b"%d" % number for number in range(200)]
        began = world.now
        assert nodes.result(1, one.links.send_paced(TWO, TELL, bodies)) is True
        assert world.now - began < 1.0
        assert [body for _, _, body in two.told] == bodies
        world.network.cut("n1", "n2")
        row = nodes.spawn(1, one.links.send_paced(TWO, TELL, bodies))
        nodes.until(row.done, 3.0)
        assert row.result() is False


def test_a_message_longer_than_a_frame_arrives_whole() -> None:
    """A message that spans several frames arrives intact, before or after other messages."""
    with World(14) as world:
        nodes = Nodes(world)
        one, two = nodes.pair()
        long = bytes(range(256)) * 20_000
        for body in (b"before", long, b"after"):
            assert one.links.send(TWO, TELL, body)
        nodes.until(lambda: len(two.told) == 3, 3.0)
        assert [body for _, _, body in two.told] == [b"before", long, b"after"]


def test_the_end_of_a_read_is_signalled_after_its_messages() -> None:
    """The handler is notified after each read's messages, unless they were only pings."""
    with World(15) as world:
        nodes = Nodes(world)
        one, two = nodes.pair()
        nodes.run(5.0)
        assert two.reads == 0
        for _ in range(100):
            one.links.send(TWO, TELL, b"x" * 100)
        nodes.run(0.5)
        assert len(two.told) == 100
        reads = two.reads
        assert 1 <= reads < 50
        nodes.run(5.0)
        assert two.reads == reads


@pytest.mark.parametrize("seed", range(sampled(8)))
def test_corrupted_data_is_not_delivered(seed: int) -> None:
    """A flipped bit closes the link without delivering bad data, and the link reconnects."""
    with World(seed) as world:
        nodes = Nodes(world)
        one, two = nodes.pair()
        said = []
        for number in range(200):
            said.append(b"register orders-%d at 10.0.0.1:80" % number)
            one.links.send(TWO, TELL, said[-1])
            if number % 10 == 5:
                world.network.damage_connections("n2", "n1")
            nodes.run(0.1)
        told = [body for _, _, body in two.told]
        assert one.story.count("lost 2") > 5
        assert len(told) > 100
        assert told == [body for body in said if body in told]
        nodes.until(lambda: one.links.is_open(TWO), 7.0)


def test_a_node_that_reads_but_never_replies_times_out() -> None:
    """TCP acknowledgements keep a link alive only for a limited time."""
    with World(26) as world:
        nodes = Nodes(world)
        nodes.listen("n2", Answering)
        nodes.add(1, {2: f"n2:{PORT}"})
        nodes.until(lambda: 1 in nodes.posts and nodes.posts[1].links.is_open(TWO), 1.0)
        one = nodes.posts[1]
        world.network.set_link("n1", "n2", bytes_per_second=200_000)
        for _ in range(20):
            assert one.links.send(TWO, TELL, b"x" * 1_000_000)
        nodes.run(25.0)
        assert one.story == ["link 2"]
        nodes.until(lambda: one.story == ["link 2", "lost 2"], 10.0)
