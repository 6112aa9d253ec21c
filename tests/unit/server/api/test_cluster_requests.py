"""Client requests to a cluster node: shard map, remote shards, sessions and cluster commands."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from support.builders import BILLING, ORDERS, secret_of, session_of
from support.logless_nodes import Lites, simulate_lites
from support.nodes import Raw, RefusedError, Stage, simulate

from ssgovern import limits
from ssgovern.errors import ErrorCode, NotFoundError, Retry, UnavailableError
from ssgovern.model import SHARDS, shard_of
from ssgovern.server.service.placement import mask_of, mask_to_wire
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.frames import Kind, MessageType, encode_frame
from ssgovern.wire.pb import native_pb2


async def map_of(raw: Raw, known: int = 0, *, follow: bool = False) -> native_pb2.ShardMapUpdate:
    request = native_pb2.ShardMapRequest(known_version=known, follow=follow)
    return native_pb2.ShardMapUpdate.FromString(await raw.ask(MessageType.SHARD_MAP, request))


async def map_version(raw: Raw) -> int:
    answer = await raw.ask(MessageType.HEARTBEAT)
    return native_pb2.HeartbeatResponse.FromString(answer).map_version


async def pushed_map(raw: Raw) -> native_pb2.ShardMapUpdate:
    update = await raw.push()
    assert isinstance(update, native_pb2.ShardMapUpdate)
    return update


async def refused(raw: Raw, type_: int, request: Any) -> RefusedError:
    with pytest.raises(RefusedError) as error:
        await raw.ask(type_, request)
    return error.value


async def claimed(raw: Raw, *ids: str) -> list[str]:
    """Claim instances of ORDERS; return which are missing."""
    request = native_pb2.ClaimRequest()
    request.claimed.add(service=key_to_wire(ORDERS), instance_ids=ids)
    answer = native_pb2.ClaimResponse.FromString(await raw.ask(MessageType.CLAIM, request))
    return [instance_id for item in answer.missing for instance_id in item.instance_ids]


# --- standalone node ----------------------------------------------------------------------


def test_a_single_node_has_a_map() -> None:
    """A standalone node's map names it as primary of every shard, with an empty address."""

    async def body(stage: Stage) -> None:
        raw = await stage.client("a")
        update = await map_of(raw)
        assert [(node.address, node.live) for node in update.nodes] == [("", True)]
        assert [row.shard for row in update.rows] == list(range(SHARDS))
        assert {row.primary for row in update.rows} == {update.nodes[0].node_id}
        assert update.version == await map_version(raw)
        again = await map_of(raw, update.version)
        assert (list(again.rows), again.version) == ([], update.version)

    simulate(body)


@pytest.mark.parametrize("type_", [MessageType.CLUSTER_STATUS, MessageType.CLUSTER_COMMAND])
def test_a_single_node_is_no_cluster(type_: MessageType) -> None:
    """A standalone node rejects cluster-only requests with advice."""

    async def body(stage: Stage) -> None:
        raw = await stage.client("a")
        error = await refused(raw, type_, native_pb2.ClusterCommandRequest(leave=2))
        assert error.code == ErrorCode.INVALID_ARGUMENT
        assert "not part of a cluster" in str(error)

    simulate(body)


# --- the map ------------------------------------------------------------------------------


def test_following_the_map() -> None:
    """Map changes are pushed to subscribers; other clients learn of them by the next heartbeat."""

    async def body(lites: Lites) -> None:
        follower = await lites.nodes[1].client("a")
        other = await lites.nodes[1].client("b")
        known = await map_of(follower, follow=True)
        shard = lites.place(ORDERS, 2)
        update = await pushed_map(follower)
        assert update.since == known.version
        assert [(row.shard, row.primary) for row in update.rows] == [(shard, 2)]
        assert await map_version(other) == update.version
        assert other.pushes == []

    simulate_lites(2, body)


def test_a_follower_that_reads_nothing_gets_one_update_for_many() -> None:
    """A slow map subscriber gets one merged update, based on the last version it received."""

    async def body(lites: Lites) -> None:
        node = lites.nodes[1]
        raw = await node.client("a")
        known = await map_of(raw, follow=True)
        (connection,) = node.server._connections
        connection._write_paused = True
        shards = []
        for key in (ORDERS, BILLING):
            shards.append(lites.place(key, 2))
            await asyncio.sleep(1)
        connection.resume_writing()
        update = await pushed_map(raw)
        assert (update.since, update.version) == (known.version, lites.version)
        assert sorted(row.shard for row in update.rows) == sorted(shards)

    simulate_lites(2, body)


def test_map_requests_share_one_encoding() -> None:
    """Map requests from the same version share one encoding of the newest map."""

    async def body(lites: Lites) -> None:
        node = lites.nodes[1]
        clients = [await node.client(f"c{number}") for number in range(5)]
        known = (await map_of(clients[0])).version
        placement, asked = node.server.registry.placement, []
        make = placement.map_update
        placement.map_update = lambda since: asked.append(since) or make(since)  # type: ignore[method-assign]
        for key in (ORDERS, BILLING):
            shard = lites.place(key, 2)
            asked.clear()
            for raw in clients:
                update = await map_of(raw, known)
                assert update.version == lites.version
                assert shard in [row.shard for row in update.rows]
            assert asked == [known]

    simulate_lites(2, body)


def test_an_isolated_node_disconnects_subscribers() -> None:
    """An isolated node disconnects subscribers and clients with pending requests, but no others."""

    async def body(lites: Lites) -> None:
        node = lites.nodes[1]
        follower = await node.client("a")
        asker = await node.client("b")
        await map_of(follower, follow=True)
        assert node.server.send_away(UnavailableError("cut off")) == 1
        await asyncio.sleep(1)
        assert len(node.server) == 1
        await map_version(asker)
        [left] = node.server._connections
        left.in_flight = 1
        assert node.server.send_away(UnavailableError("cut off")) == 1

    simulate_lites(1, body)


def test_a_follower_that_is_gone_is_forgotten() -> None:
    """Closing a connection removes its map subscription."""

    async def body(lites: Lites) -> None:
        node = lites.nodes[1]
        raw = await node.client("a")
        await map_of(raw, follow=True)
        raw.close()
        await asyncio.sleep(1)
        lites.place(ORDERS, 2)
        await asyncio.sleep(1)
        assert len(node.server._map_followers) == 0

    simulate_lites(2, body)


# --- remote shards ------------------------------------------------------------------------


def test_requests_for_remote_shards_are_rejected() -> None:
    """Requests for a remote shard fail with an error that names the shard and the map version."""

    async def body(lites: Lites) -> None:
        raw = await lites.nodes[1].client("a")
        await raw.register("a")
        shard = lites.place(ORDERS, 2)
        service = key_to_wire(ORDERS)
        both = native_pb2.RegisterRequest()
        for key in (BILLING, ORDERS):
            both.registrations.add(service=key_to_wire(key), instance={"host": "h", "port": 1})
        for type_, request in [
            (MessageType.REGISTER, both),
            (
                MessageType.DEREGISTER,
                native_pb2.DeregisterRequest(service=service, instance_id="a"),
            ),
            (MessageType.UPDATE, native_pb2.UpdateRequest(service=service, instance_id="a")),
            (MessageType.GET, native_pb2.GetRequest(service=service)),
            (MessageType.GET, native_pb2.GetRequest(service=service, replica_too=True)),
            (MessageType.LIST_SERVICES, native_pb2.ListServicesRequest(namespace="prod")),
            (MessageType.SUBSCRIBE, native_pb2.SubscribeRequest(service=service)),
            (
                MessageType.SUBSCRIBE,
                native_pb2.SubscribeRequest(
                    pattern=native_pb2.Pattern(namespace="prod", group="default")
                ),
            ),
            (
                MessageType.CLAIM,
                native_pb2.ClaimRequest(
                    claimed=[native_pb2.Claimed(service=service, instance_ids=["a"])]
                ),
            ),
        ]:
            error = await refused(raw, type_, request)
            assert (error.code, error.retry) == (ErrorCode.SHARD_MOVED, Retry.AFTER_REFRESH), type_
            assert error.fields["shard"] == str(shard)
            assert error.fields["map_version"] == str(lites.version)
        assert lites.nodes[1].ids(BILLING) == []
        assert raw.pushes == []

    simulate_lites(2, body)


def test_a_replica_serves_reads_that_allow_it() -> None:
    """A replica serves subscriptions, listings and reads that allow it, but no writes."""

    async def body(lites: Lites) -> None:
        owner = await lites.nodes[1].client("owner")
        await owner.register("a")
        lites.place(ORDERS, 2, 1)
        raw = await lites.nodes[1].client("a")
        request = native_pb2.GetRequest(service=key_to_wire(ORDERS))
        assert (await refused(raw, MessageType.GET, request)).code == ErrorCode.SHARD_MOVED
        request.replica_too = True
        answer = native_pb2.GetResponse.FromString(await raw.ask(MessageType.GET, request))
        assert [found.id for found in answer.instances] == ["a"]
        await raw.subscribe()
        snapshot = await raw.push()
        assert isinstance(snapshot, native_pb2.Snapshot)
        assert [found.id for found in snapshot.instances] == ["a"]
        with pytest.raises(RefusedError) as error:
            await raw.register("b")
        assert error.value.code == ErrorCode.SHARD_MOVED

    simulate_lites(2, body)


def test_a_primary_without_a_lease_rejects_requests() -> None:
    """A primary without its lease rejects a request as retryable after a map refresh."""

    async def body(lites: Lites) -> None:
        raw = await lites.nodes[1].client("a")
        lites.rows[shard_of(*ORDERS)].is_idle = True
        with pytest.raises(RefusedError) as error:
            await raw.register("a")
        assert (error.value.code, error.value.retry) == (
            ErrorCode.SHARD_UNAVAILABLE,
            Retry.AFTER_REFRESH,
        )
        lites.rows[shard_of(*ORDERS)].is_idle = False
        assert await raw.ids() == []

    simulate_lites(1, body)


def test_masks_in_requests() -> None:
    """A shard mask restricts listings and patterns, and a mask that selects no shard is
    rejected."""

    async def body(lites: Lites) -> None:
        raw = await lites.nodes[1].client("a")
        await raw.register("a")
        await raw.register("b", key=BILLING)
        lites.place(BILLING, 2)
        mine = mask_to_wire(mask_of([shard_of(*ORDERS)]))
        listing = native_pb2.ListServicesRequest(namespace="prod", shards=mine)
        answer = native_pb2.ListServicesResponse.FromString(
            await raw.ask(MessageType.LIST_SERVICES, listing)
        )
        assert [service.service.service for service in answer.services] == ["orders"]
        pattern = native_pb2.Pattern(namespace="prod", group="default")
        request = native_pb2.SubscribeRequest(pattern=pattern, shards=mine)
        request.known.add(service=key_to_wire(BILLING), epoch=1, revision=2)
        error = await refused(raw, MessageType.SUBSCRIBE, request)
        assert (error.code, error.fields["field"]) == (ErrorCode.INVALID_ARGUMENT, "known")
        del request.known[:]
        await raw.ask(MessageType.SUBSCRIBE, request)
        snapshot = await raw.push()
        assert isinstance(snapshot, native_pb2.Snapshot)
        assert snapshot.service.service == "orders"
        for bad in (bytes(SHARDS // 8), b"\1" * (SHARDS // 8 + 1)):
            listing.shards = request.shards = bad
            for type_, wrong in ((MessageType.LIST_SERVICES, listing), (30, request)):
                assert (await refused(raw, type_, wrong)).code == ErrorCode.INVALID_ARGUMENT

    simulate_lites(2, body)


def test_a_list_of_shards_that_are_elsewhere() -> None:
    """A node that lacks some shards rejects an unmasked listing instead of truncating it."""

    async def body(lites: Lites) -> None:
        raw = await lites.nodes[1].client("a")
        lites.place(BILLING, 2)
        error = await refused(
            raw, MessageType.LIST_SERVICES, native_pb2.ListServicesRequest(namespace="prod")
        )
        assert (error.code, error.fields["field"]) == (ErrorCode.SHARD_MOVED, "shards")

    simulate_lites(2, body)


# --- sessions -----------------------------------------------------------------------------


def test_claiming_after_a_change_of_primary() -> None:
    """A new primary answers a claim with the instances that are missing or have another owner."""

    async def body(lites: Lites) -> None:
        raw = await lites.nodes[1].client("a")
        await raw.register("mine", "lost")
        await (await lites.nodes[1].client("b")).register("foreign")
        lites.place(ORDERS, 2)
        taken = await lites.nodes[2].client("a")
        assert await claimed(taken, "mine", "lost") == []
        await taken.deregister("lost")
        assert await claimed(taken, "mine", "lost", "foreign") == ["lost", "foreign"]

    simulate_lites(2, body)


def test_legacy_forwarding_fields_are_ignored() -> None:
    """The legacy hello fields `forward`, `relayed` and `silent_ms` have no effect."""

    async def body(lites: Lites) -> None:
        lites.place(ORDERS, 2)
        await asyncio.sleep(0.1)
        raw = await lites.connect(1, "a")
        hello = native_pb2.HelloRequest(
            version_min=1, version_max=1, session_id=session_of("a"), session_secret=secret_of("a")
        )
        older = bytes([7 << 3, 1, 9 << 3, 1, 10 << 3, 100])
        await raw.ask(MessageType.HELLO, hello.SerializeToString() + older)
        request = native_pb2.GetRequest(service=key_to_wire(ORDERS))
        error = await refused(raw, MessageType.GET, request)
        assert error.code is ErrorCode.SHARD_MOVED
        await raw.register("x", key=BILLING)
        assert lites.nodes[1].ids(BILLING) == ["x"]

    simulate_lites(2, body)


def test_a_new_primary_gives_sessions_a_full_ttl() -> None:
    """A new primary gives every session a full TTL, whether or not it is connected."""

    async def body(lites: Lites) -> None:
        raw = await lites.nodes[1].client("a")
        await raw.register("x")
        lites.place(ORDERS, 2)
        node = lites.nodes[2]
        await asyncio.sleep(4.5)
        assert node.has_session("a")
        back = await node.client("a")
        for _ in range(8):
            await asyncio.sleep(1)
            await back.heartbeat()
        assert node.ids(ORDERS) == ["x"]
        back.close()
        await asyncio.sleep(7)
        assert node.ids(ORDERS) == []
        assert not node.has_session("a")

    simulate_lites(2, body)


def test_a_node_ends_no_session_in_shards_of_another() -> None:
    """A session that expires on a former primary keeps its instances in the shards that moved."""

    async def body(lites: Lites) -> None:
        raw = await lites.nodes[1].client("a")
        await raw.register("x")
        lites.place(ORDERS, 2, 1)
        there = await lites.nodes[2].client("a")
        raw.close()
        for _ in range(8):
            await asyncio.sleep(1)
            await there.heartbeat()
        assert not lites.nodes[1].has_session("a")
        assert lites.nodes[2].ids(ORDERS) == ["x"]

    simulate_lites(2, body)


def test_goodbye_ends_the_session_in_local_shards() -> None:
    """A goodbye ends the session in the shards this node leads, without waiting for other nodes."""

    async def body(lites: Lites) -> None:
        raw = await lites.nodes[1].client("a")
        await raw.register("x")
        await raw.register("y", key=BILLING)
        lites.place(BILLING, 2, 1)
        await raw.ask(MessageType.GOODBYE)
        assert lites.nodes[1].ids(ORDERS) == []
        assert lites.nodes[2].ids(BILLING) == ["y"]

    simulate_lites(2, body)


# --- the cluster --------------------------------------------------------------------------


def test_status_and_commands_do_not_block_requests() -> None:
    """Status returns immediately and a command once decided; neither blocks other requests."""
    decided = asyncio.Event()

    def status(request: native_pb2.ClusterStatusRequest) -> native_pb2.ClusterStatusResponse:
        return native_pb2.ClusterStatusResponse(node_id=1, copies=3 if request.shards else 0)

    async def command(
        request: native_pb2.ClusterCommandRequest,
    ) -> native_pb2.ClusterCommandResponse:
        await decided.wait()
        if request.leave == 9:
            raise NotFoundError("there is no node 9")
        return native_pb2.ClusterCommandResponse(sentence=f"node {request.leave} leaves")

    async def body(lites: Lites) -> None:
        raw = await lites.nodes[1].client("a")
        answer = await raw.ask(
            MessageType.CLUSTER_STATUS, native_pb2.ClusterStatusRequest(shards=True)
        )
        assert native_pb2.ClusterStatusResponse.FromString(answer).copies == 3
        for number, leave in ((100, 2), (101, 9)):
            request = native_pb2.ClusterCommandRequest(leave=leave).SerializeToString()
            await raw.send(encode_frame(Kind.REQUEST, MessageType.CLUSTER_COMMAND, number, request))
        await raw.heartbeat()
        await raw.register("x")
        decided.set()
        response = native_pb2.ClusterCommandResponse.FromString(await raw.answer(100))
        assert response.sentence == "node 2 leaves"
        with pytest.raises(RefusedError) as error:
            await raw.answer(101)
        assert error.value.code == ErrorCode.NOT_FOUND
        empty = await refused(raw, MessageType.CLUSTER_COMMAND, native_pb2.ClusterCommandRequest())
        assert empty.code == ErrorCode.INVALID_ARGUMENT

    simulate_lites(1, body, status=status, command=command)


def test_commands_are_bounded() -> None:
    """Commands over the concurrency limit are rejected until earlier ones complete."""
    decided = asyncio.Event()

    async def command(
        request: native_pb2.ClusterCommandRequest,
    ) -> native_pb2.ClusterCommandResponse:
        await decided.wait()
        return native_pb2.ClusterCommandResponse()

    async def body(lites: Lites) -> None:
        raw = await lites.nodes[1].client("a")
        request = native_pb2.ClusterCommandRequest(leave=2)
        for number in range(limits.CLUSTER_COMMANDS_MAX):
            await raw.send(
                encode_frame(
                    Kind.REQUEST,
                    MessageType.CLUSTER_COMMAND,
                    100 + number,
                    request.SerializeToString(),
                )
            )
        error = await refused(raw, MessageType.CLUSTER_COMMAND, request)
        assert error.code == ErrorCode.OVERLOADED
        decided.set()
        for number in range(limits.CLUSTER_COMMANDS_MAX):
            await raw.answer(100 + number)
        await raw.ask(MessageType.CLUSTER_COMMAND, request)

    simulate_lites(1, body, command=command)
