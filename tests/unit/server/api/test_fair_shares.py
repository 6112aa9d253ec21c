"""A greedy client cannot starve other clients, on real sockets."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from support.access_site import Guarded, bearer
from support.builders import ORDERS
from support.native_access import new_token, set_up, who
from support.nodes import ClosedByNodeError, RefusedError, Stage, for_real
from support.streams import SERVICE, serving
from support.web import in_loop

from ssgovern import limits
from ssgovern.errors import ErrorCode
from ssgovern.server.api.http.watches import WaitingRequests
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.frames import Kind, MessageType, encode_frame
from ssgovern.wire.pb import applied_pb2


def test_a_token_leaves_room_for_streams_of_others() -> None:
    """When one token has opened all the HTTP streams it can, another token can still open one."""

    async def run() -> None:
        site = Guarded()
        site.front.context.watches._shares.room = 18
        async with serving(site) as port:
            port.change("a")
            greedy, other = (
                f"authorization: {bearer(role)['authorization']}" for role in ("reader", "admin")
            )
            for _ in range(16):
                assert (await (await port.stream(greedy)).next())[0] == "snapshot"
            said = await (await port.ask(f"{SERVICE}?after=1.1&wait=30s", greedy)).read()
            assert port.status == 503
            assert b"16 of them yours" in said
            assert (await (await port.stream(other)).next())[0] == "snapshot"
            await port.ask("/healthz/ready")
            assert port.status == 200

    in_loop(run)


@pytest.mark.parametrize(("connections", "room"), [(100_000, 5_760), (2_000, 1_600), (500, 576)])
def test_watches_leave_connections_for_other_requests(connections: int, room: int) -> None:
    """A node with few open files must still accept registrations and renewals."""
    watches = WaitingRequests()
    watches.fit_into(connections)
    assert watches._shares.room == room


def test_watches_of_a_prefix_have_a_bound_of_their_own() -> None:
    """When the watches of a prefix are used up, the same token can still watch a service."""

    async def run() -> None:
        site = Guarded()
        site.front.context.prefix_watches._shares.room = 2
        async with serving(site) as port:
            port.change("a")
            token = f"authorization: {bearer('admin')['authorization']}"
            changes = "/api/v1/namespaces/prod/changes"
            for _ in range(2):
                assert (await (await port.stream(token, target=changes)).next())[0] == "reset"
            refusal = await (await port.ask(changes, token, "accept: text/event-stream")).read()
            assert b"there is room for 2" in refusal
            assert (await (await port.stream(token)).next())[0] == "snapshot"

    in_loop(run)


def test_a_token_leaves_room_for_waits_of_others(tmp_path: Path) -> None:
    """One token cannot use up all waits for subscribers, even over several connections."""

    async def body(stage: Stage) -> None:
        admin, _ = await set_up(stage)
        tokens = [await new_token(admin, "reader") for _ in range(2)]
        greedy = [await who(stage, tokens[0], f"greedy{number}") for number in range(2)]
        other = await who(stage, tokens[1], "other")
        # No subscriber will ever reach this position.
        epoch = (await admin.get()).epoch
        wait = applied_pb2.AwaitAppliedRequest(
            service=key_to_wire(ORDERS), epoch=epoch, revision=1 << 40, timeout_ms=20_000
        )
        body = wait.SerializeToString()
        most = limits.AWAIT_APPLIED_MAX * 8 // 9
        for number in range(most):
            await greedy[number % 2].send(
                encode_frame(Kind.REQUEST, MessageType.AWAIT_APPLIED, 1000 + number, body)
            )
        for client in greedy:
            await client.heartbeat()
        assert stage.node.push.applied.waits == most
        with pytest.raises(RefusedError, match="of them yours") as refused:
            await greedy[0].ask(MessageType.AWAIT_APPLIED, wait)
        assert refused.value.code is ErrorCode.OVERLOADED
        waiting = asyncio.ensure_future(other.ask(MessageType.AWAIT_APPLIED, wait))
        while stage.node.push.applied.waits == most:
            await asyncio.sleep(0.01)
        assert not waiting.done()
        waiting.cancel()

    for_real(body, tmp_path)


def test_an_address_leaves_room_for_clients_of_others(tmp_path: Path) -> None:
    """An address at its native connection limit gets an error, and another can still connect."""

    async def body(stage: Stage) -> None:
        for number in range(16):
            await stage.client(f"greedy{number}")
        late = await stage.connect("late")
        with pytest.raises(ClosedByNodeError) as closed:
            await late.hello()
        assert closed.value.reason is ErrorCode.OVERLOADED
        other = await stage.connect("other", "127.0.0.2")
        await other.hello()
        await other.register("a")

    for_real(body, tmp_path, limits={"connections_max": 18})
