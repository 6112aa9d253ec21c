"""What the ports share under overload: reports, logins, shared listeners and moves."""

from __future__ import annotations

import asyncio
import socket
from contextlib import ExitStack
from pathlib import Path
from types import SimpleNamespace

import pytest
from support.foreign import GUARDED, Served, with_protocols
from support.nacos_clients import nacos_port
from support.waiting import until

from ssgovern.protocols.nacos.grpc.moves import surplus
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.server.api.foreign.shared_listener import SharedListener
from ssgovern.transport.listening import Listening, listen
from ssgovern.wire.pb.peer_pb2 import PortLoad

UNFINISHED = b"PUT /%b HTTP/1.1\r\nhost: a\r\ncontent-length: 9\r\n\r\n"


@pytest.mark.parametrize("shortage", ["connections", "descriptors"])
@pytest.mark.parametrize(
    ("protocol", "offset", "sent"),
    [
        ("nacos", 1000, b""),
        ("zookeeper", 0, b""),
        ("nacos", 0, UNFINISHED % b"nacos/v1/ns/instance"),
        ("eureka", 0, UNFINISHED % b"eureka/apps/a/b"),
        ("consul", 0, UNFINISHED % b"v1/kv/a"),
    ],
    ids=["nacos-grpc", "zookeeper", "nacos-http", "eureka", "consul"],
)
def test_every_refusal_is_logged_is_a_finding_and_postpones_expiry(
    tmp_path: Path,
    caplog: pytest.LogCaptureFixture,
    shortage: str,
    protocol: str,
    offset: int,
    sent: bytes,
) -> None:
    """Each port names its shortage and the remedy."""

    async def body(served: Served) -> None:
        node, address = served.node, ("127.0.0.1", served.ports[protocol] + offset)
        if shortage == "descriptors":
            node.descriptors.most = 1
        with ExitStack() as stack:
            for _ in range(20):
                stack.enter_context(socket.create_connection(address)).sendall(sent)
            await until(lambda: any(other == shortage for _, other in node.overload.recent()))
            assert node.registry.sessions.hold.is_active
        node.descriptors.most = 0
        health = await node.health.health(is_admin=True, age_s_max=0)
        (finding,) = (candidate for candidate in health.findings if candidate.check == shortage)
        assert (finding.level, "turned away" in finding.detail) == ("degraded", True)

    settings = {f"{protocol}.port": str(nacos_port()), "limits.connections_max": "16"}
    with_protocols(tmp_path, protocol, body, settings)
    assert ("LimitNOFILE" if shortage == "descriptors" else "limits.connections_max") in caplog.text


def test_clients_of_one_user_share_one_password_check(tmp_path: Path) -> None:
    """More simultaneous logins than may wait or fail all succeed, and a wrong one still fails."""

    async def body(served: Served) -> None:
        access, passwords = (
            AccessAdministration(served.registry),
            served.node.access_commands.passwords,
        )
        await access.set_user("app", create=True, password="long enough", roles=["reader"])
        verify, checked = passwords.verify, []

        async def slowly(hashed: str, password: str) -> bool:
            checked.append(password)
            await asyncio.sleep(0.3)
            return await verify(hashed, password)

        async def status(password: str) -> int:
            return (
                await served.http["eureka"].get("/eureka/apps", auth=("app", password))
            ).status_code

        passwords.verify = slowly
        right = asyncio.gather(*(status("long enough") for _ in range(24)))
        await until(lambda: checked)
        assert (await status("wrong"), set(await right)) == (401, {200})
        assert checked == ["long enough", "wrong"]

    with_protocols(tmp_path, "eureka", body, GUARDED)


def test_an_unready_process_listens_only_while_no_sibling_is_ready() -> None:
    """The shared port follows readiness in both directions, and stays closed after `close`."""
    own, siblings, port = PortLoad(), [], nacos_port()

    async def serving(_protocol: str, nodes: list[int]) -> list[int]:
        return nodes

    class Closing(asyncio.Protocol):
        def connection_made(self, transport: asyncio.BaseTransport) -> None:
            transport.close()

    async def bind() -> Listening:
        return await listen(Closing, "127.0.0.1", port, backlog=8, is_shared=True)

    async def listens(listener: SharedListener, ready_ms: int, *ready_siblings: int) -> bool:
        own.ready_ms, siblings[:] = ready_ms, ready_siblings
        await listener.update()
        try:
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
        except ConnectionRefusedError:
            return False
        await reader.read()
        writer.close()
        return True

    async def main() -> None:
        loads = SimpleNamespace(
            own=lambda: own, peers=lambda same_machine: siblings, serving=serving
        )
        listener = SharedListener("nacos", loads, bind)
        assert not await listens(listener, 0, 2)
        assert await listens(listener, 1, 2)
        assert not await listens(listener, 0, 2)
        assert await listens(listener, 0)
        listener.close()
        assert not await listens(listener, 1)

    asyncio.run(main())


@pytest.mark.parametrize(
    ("mine", "theirs", "state", "moved"),
    [
        (1000, 0, {"ready_ms": 1}, 500),
        (1000, 900, {"ready_ms": 1}, 0),
        (30, 0, {"ready_ms": 1}, 0),
        (1000, 0, {"ready_ms": 1, "is_overloaded": True}, 0),
        (1000, 1, {"ready_ms": 3_600_000}, 0),
        (1000, 0, {"ready_ms": 180_000}, 0),
        (1000, 200, {"ready_ms": 180_000}, 400),
    ],
)
def test_only_a_clear_surplus_moves_after_a_return(
    mine: int, theirs: int, state: dict[str, int], moved: int
) -> None:
    """Small differences, overload, old imbalances and a node that no client finds move nothing."""
    own = PortLoad(ready_ms=3_600_000, connections={"nacos": mine})
    assert surplus("nacos", own, [PortLoad(connections={"nacos": theirs}, **state)]) == moved
