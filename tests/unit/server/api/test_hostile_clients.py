"""Clients that flood, never read, stay silent or never disconnect do not affect other clients."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from google.protobuf.message import Message
from support.builders import ORDERS, instance
from support.nodes import RefusedError, Stage, for_real, simulate

from ssgovern import limits
from ssgovern.errors import ErrorCode
from ssgovern.model import ServiceKey
from ssgovern.server.api.native.connection import NativeConnection
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.frames import HEADER, Kind, MessageType, encode_frame
from ssgovern.wire.pb import applied_pb2, native_pb2


async def fill(stage: Stage, count: int, *, metadata: dict[str, str] | None = None) -> None:
    """Register `count` instances of one service."""
    client = await stage.client("filler")
    for start in range(0, count, 500):
        ids = [f"i{n}" for n in range(start, min(start + 500, count))]
        await client.register(*ids, metadata=metadata)


async def others_do_not_notice(stage: Stage, name: str = "other") -> None:
    """Another client is served within half a second."""
    async with asyncio.timeout(0.5):
        other = await stage.client(name)
        await other.register(f"of-{name}")
        assert f"of-{name}" in await other.ids()
        other.close()


def waiting_bytes(stage: Stage) -> int:
    """Return the number of bytes the node has buffered for clients."""
    return sum(
        connection.outbound_bytes + sum(map(len, connection._output))
        for connection in stage.node.server._connections
    )


@pytest.mark.parametrize("real", [False, True])
def test_responses_to_pipelined_requests_are_bounded(real: bool, tmp_path: Path) -> None:
    """Responses to many pipelined requests do not exceed the buffer limit."""

    async def body(stage: Stage) -> None:
        await fill(stage, 500, metadata={"k": "v" * 200})
        greedy = await stage.client("greedy")
        greedy.stop_reading()
        request = native_pb2.GetRequest(service=key_to_wire(ORDERS)).SerializeToString()
        answer_bytes = len(stage.node.registry.get(native_pb2.GetRequest.FromString(request)))
        one_read = b"".join(
            encode_frame(Kind.REQUEST, MessageType.GET, n, request) for n in range(1, 500)
        )
        await greedy.send(one_read)
        for _ in range(100):
            await asyncio.sleep(0.001)
            assert waiting_bytes(stage) < 2 * limits.OUTBOUND_SOFT_BYTES + answer_bytes
        await others_do_not_notice(stage)

    if real:
        for_real(body, tmp_path)
    else:
        simulate(body)


@pytest.mark.parametrize(
    ("type_", "question"),
    [
        (MessageType.SESSIONS, native_pb2.SessionsRequest()),
        (MessageType.EVENTS, native_pb2.EventsRequest(newest=True)),
        (MessageType.SUBSCRIBERS, applied_pb2.SubscribersRequest(service=key_to_wire(ORDERS))),
    ],
)
def test_operator_queries_yield_to_other_clients(
    type_: MessageType, question: Message, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Other clients are served between any two pipelined operator queries."""
    reply, turns, turn = NativeConnection.reply, [], 0

    def replied(connection: NativeConnection, of: int, request_id: int, body: bytes) -> None:
        if of == type_:
            turns.append(turn)
        reply(connection, of, request_id, body)

    monkeypatch.setattr(NativeConnection, "reply", replied)

    async def body(stage: Stage) -> None:
        nonlocal turn
        curious = await stage.client("curious")
        await curious.send(
            b"".join(
                encode_frame(Kind.REQUEST, type_, number, question.SerializeToString())
                for number in range(100, 200)
            )
        )
        while len(turns) < 100:
            await asyncio.sleep(0)
            turn += 1
        assert len(set(turns)) > 90
        for number in range(100, 200):
            await curious.answer(number)

    simulate(body)


def test_event_delivery_yields_to_other_clients(monkeypatch: pytest.MonkeyPatch) -> None:
    """Other clients are served between any two replies to event waiters."""
    reply, turns, turn = NativeConnection.reply, [], 0

    def replied(connection: NativeConnection, of: int, request_id: int, body: bytes) -> None:
        if of == MessageType.EVENTS:
            turns.append(turn)
        reply(connection, of, request_id, body)

    monkeypatch.setattr(NativeConnection, "reply", replied)

    async def body(stage: Stage) -> None:
        nonlocal turn
        curious = await stage.client("curious")
        question = native_pb2.EventsRequest(wait_ms=10_000).SerializeToString()
        for number in range(100, 200):
            await curious.send(encode_frame(Kind.REQUEST, MessageType.EVENTS, number, question))
        await asyncio.sleep(0.5)
        assert not turns
        await fill(stage, 1)
        while len(turns) < 100:
            await asyncio.sleep(0)
            turn += 1
        assert len(set(turns)) > 90
        for number in range(100, 200):
            await curious.answer(number)

    simulate(body)


def test_a_client_that_stops_reading_is_disconnected() -> None:
    """A client that stops reading has its requests rejected and is eventually disconnected."""

    async def body(stage: Stage) -> None:
        await fill(stage, 500, metadata={"k": "v" * 200})
        earlier = set(stage.node.server._connections)
        deaf = await stage.client("deaf")
        [connection] = set(stage.node.server._connections) - earlier
        deaf.stop_reading()
        request = native_pb2.GetRequest(service=key_to_wire(ORDERS)).SerializeToString()
        heartbeat = encode_frame(Kind.REQUEST, MessageType.HEARTBEAT, 1, b"")
        for n in range(200):
            await deaf.send(encode_frame(Kind.REQUEST, MessageType.GET, n + 1, request))
        seconds = 0
        while connection in stage.node.server._connections:
            await deaf.send(heartbeat)
            await asyncio.sleep(1.0)
            seconds += 1
            assert seconds < 40, "it is still open"
            await others_do_not_notice(stage, f"other{seconds}")
        assert seconds >= limits.OUTBOUND_STALL_MS / 1000 - 2

    simulate(body)


def test_a_subscriber_that_does_not_read_costs_no_memory() -> None:
    """Changes for a stalled subscriber are merged, and it catches up when it reads again."""

    async def body(stage: Stage) -> None:
        slow = await stage.client("slow")
        await slow.subscribe()
        await slow.push()
        slow.stop_reading()
        writer = await stage.client("writer")
        for n in range(300):
            await writer.register(f"i{n % 10}", metadata={"k": f"{n}" + "v" * 4000})
            if n % 20 == 0:
                for client in (slow, writer):
                    await client.send(encode_frame(Kind.REQUEST, MessageType.HEARTBEAT, 9, b""))
            assert waiting_bytes(stage) < 3 * limits.OUTBOUND_SOFT_BYTES
        slow.resume_reading()
        final = {found.id: found.revision for found in (await writer.get()).instances}
        state: dict[str, int] = {}
        while state != final:
            async with asyncio.timeout(1.0):
                pushed = await slow.push()
            if isinstance(pushed, native_pb2.Snapshot):
                state = {found.id: found.revision for found in pushed.instances}
            elif isinstance(pushed, native_pb2.Delta):
                state.update({found.id: found.revision for found in pushed.upserted})

    simulate(body)


def test_a_slow_client_can_subscribe_again(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A backlog left at unsubscribe does not block the client's later subscriptions."""
    monkeypatch.setattr(limits, "SERVICES_PER_PATTERN_MAX", 3)

    async def body(stage: Stage) -> None:
        await fill(stage, 2000, metadata={"k": "v" * 1500})
        slow = await stage.client("slow")
        slow.stop_reading()
        keys = [ORDERS, *(ServiceKey("prod", "default", f"s{n}") for n in range(2))]
        pattern = native_pb2.Pattern(namespace="prod", group="default")
        requests = [native_pb2.SubscribeRequest(service=key_to_wire(key)) for key in keys]
        several = native_pb2.SubscribeRequest(pattern=pattern)
        for n in range(2, 4):
            several.known.add(
                service=key_to_wire(ServiceKey("prod", "default", f"s{n}")), epoch=1, revision=1
            )
        asked = b"".join(
            encode_frame(
                Kind.REQUEST, MessageType.SUBSCRIBE, 100 + n, subscribe_request.SerializeToString()
            )
            for n, subscribe_request in enumerate([*requests[:2], several])
        )
        await slow.send(asked)
        await asyncio.sleep(0.5)
        [connection] = [peer for peer in stage.node.server._connections if peer.subscriptions]
        assert connection.is_congested
        for number in list(connection.subscriptions):
            request = native_pb2.UnsubscribeRequest(subscription_id=number)
            await slow.send(
                encode_frame(
                    Kind.REQUEST, MessageType.UNSUBSCRIBE, 200 + number, request.SerializeToString()
                )
            )
        await asyncio.sleep(0.5)
        assert not connection.subscriptions
        slow.resume_reading()
        with pytest.raises(TimeoutError):
            # The client drains its backlog.
            async with asyncio.timeout(1.0):
                await slow.closed()
        await slow.subscribe(keys[2])

    simulate(body)


def test_refused_connections_leave_nothing_behind() -> None:
    """A node releases rejected connections even when there are no writes."""

    async def body(stage: Stage) -> None:
        kept = [await stage.client(f"kept{n}") for n in range(3)]
        for _ in range(20):
            refused = await stage.connect()
            assert await refused.closed() == ErrorCode.OVERLOADED
        assert len(stage.node.server) == 3
        assert stage.node.server._with_output == []
        for client in kept:
            await client.heartbeat()

    simulate(body, limits={"connections_max": 3})


def test_too_many_from_one_address() -> None:
    """One address cannot use up all connections."""

    async def body(stage: Stage) -> None:
        first = await stage.client("first")
        assert await (await stage.connect()).closed() == ErrorCode.OVERLOADED
        first.close()
        await asyncio.sleep(0.1)
        await stage.client("second")

    simulate(body, limits={"connections_per_address_max": 1})


def test_a_connection_without_hello_times_out() -> None:
    """A connection without a hello times out, even if it sends other messages."""

    async def body(stage: Stage) -> None:
        silent = await stage.connect()
        asyncio_loop = asyncio.get_running_loop()
        began = asyncio_loop.time()
        await silent.closed()
        waited = asyncio_loop.time() - began
        assert limits.HELLO_TIMEOUT_MS / 1000 <= waited <= limits.HELLO_TIMEOUT_MS / 1000 + 2
        assert len(stage.node.server) == 0
        talker = await stage.connect()
        with pytest.raises(RefusedError) as refused:
            await talker.get()
        assert refused.value.code == ErrorCode.HELLO_REQUIRED
        await talker.closed()

    simulate(body)


def test_a_connection_is_closed_after_goodbye() -> None:
    """A connection whose session has ended is closed even if its client never closes it."""

    async def body(stage: Stage) -> None:
        client = await stage.client("a")
        await client.register("one")
        await client.subscribe()
        await client.ask(MessageType.GOODBYE)
        with pytest.raises(RefusedError) as refused:
            await client.heartbeat()
        assert refused.value.code == ErrorCode.SESSION_UNKNOWN
        await asyncio.sleep(limits.HELLO_TIMEOUT_MS / 1000 + 2)
        assert len(stage.node.server) == 0
        assert stage.node.push.subscriptions.count == 0

    simulate(body)


def test_an_unread_superseded_connection_is_closed() -> None:
    """A superseded connection is closed even if its client never reads the notification."""

    async def body(stage: Stage) -> None:
        await fill(stage, 500, metadata={"k": "v" * 200})
        deaf = await stage.client("deaf")
        deaf.stop_reading()
        request = native_pb2.GetRequest(service=key_to_wire(ORDERS)).SerializeToString()
        while not waiting_bytes(stage):
            await deaf.send(encode_frame(Kind.REQUEST, MessageType.GET, 1, request))
            await asyncio.sleep(0.01)
        assert waiting_bytes(stage) < limits.OUTBOUND_SOFT_BYTES
        connections = len(stage.node.server)
        again = await stage.client("deaf")
        assert len(stage.node.server) == connections + 1
        await asyncio.sleep(limits.HELLO_TIMEOUT_MS / 1000 + 2)
        assert len(stage.node.server) == connections
        await again.heartbeat()

    simulate(body, session={"ttl_ms": 60_000})


def test_too_many_requests_in_flight() -> None:
    """Each request over the in-flight limit is rejected once, and all others are answered."""

    async def body(stage: Stage) -> None:
        client = await stage.client("a")
        count = limits.IN_FLIGHT_PER_CONNECTION_MAX + 100
        frames = []
        for n in range(count):
            request = native_pb2.RegisterRequest()
            request.registrations.add(service=key_to_wire(ORDERS), instance=instance(f"i{n}"))
            frames.append(
                encode_frame(Kind.REQUEST, MessageType.REGISTER, n + 1, request.SerializeToString())
            )
        await client.send(b"".join(frames))
        codes: list[ErrorCode] = []
        for n in range(count):
            try:
                await client.answer(n + 1)
            except RefusedError as error:
                codes.append(error.code)
        assert codes == [ErrorCode.OVERLOADED] * len(codes)
        assert len(codes) < 200
        assert len(await client.ids()) == count - len(codes)

    simulate(body)


def test_half_a_frame_and_silence_keeps_no_one_waiting() -> None:
    """A client that stops in the middle of a frame disturbs only itself."""

    async def body(stage: Stage) -> None:
        client = await stage.client("half")
        frame = encode_frame(Kind.REQUEST, MessageType.GET, 1, b"x" * 1000)
        await client.send(frame[: HEADER.size + 10])
        await others_do_not_notice(stage)
        # Its session expires like that of any silent client.
        assert await client.closed() == ErrorCode.SESSION_UNKNOWN

    simulate(body)


def test_listing_always_comes_to_an_end() -> None:
    """Paging returns every service exactly once, whatever the names are."""

    async def body(stage: Stage) -> None:
        client = await stage.client("a")
        keys = [
            ServiceKey("prod", group, service)
            for group in ("a", "a@", "b", "@")
            for service in ("@svc", "svc", "x@", "订单")
        ]
        for key in keys:
            await client.register("one", key=key)
        for size in (1, 2, 3, 100):
            found: list[ServiceKey] = []
            token = ""
            while True:
                request = native_pb2.ListServicesRequest(
                    namespace="prod", page_size=size, page_token=token
                )
                page = native_pb2.ListServicesResponse.FromString(
                    await client.ask(MessageType.LIST_SERVICES, request)
                )
                for item in page.services:
                    key = item.service
                    found.append(ServiceKey(key.namespace, key.group, key.service))
                token = page.next_page_token
                assert len(found) <= len(keys), "pages repeat"
                if not token:
                    break
            assert found == sorted(keys)

    simulate(body)
