"""The Nacos gRPC port, judged by grpcio's client."""

from __future__ import annotations

import asyncio
import hashlib
from contextlib import AsyncExitStack, closing, suppress
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import grpc
import pytest
from support.certificates import Papers, node_certificate
from support.foreign import GUARDED, Served
from support.nacos_clients import (
    JAVA,
    PYTHON,
    connected,
    hosts,
    nacos_port,
    payload,
    run_clients,
    until_ports,
    with_nacos,
)
from support.nodes import serving

from ssgovern import limits
from ssgovern.capabilities.configuration.commands.waiting import wait_for_programs
from ssgovern.errors import DeadlineExceededError, LimitExceededError, UnavailableError
from ssgovern.protocols.nacos import limits as nacos_limits
from ssgovern.protocols.nacos.grpc import owned_instances, server
from ssgovern.protocols.nacos.grpc.session import NacosSession
from ssgovern.runtime.real import RealRuntime
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.sdk.client.admin.subscribers import Delivery
from ssgovern.sdk.configuration import limits as config_limits
from ssgovern.server.api.foreign.instance_writer import InstanceWriter
from ssgovern.server.api.foreign.port_loads import PortLoads
from ssgovern.server.api.foreign.port_topics import CachedTopic, ListWithheldError
from ssgovern.server.api.read_queue import ReadQueue
from ssgovern.server.node.config.load import load_config
from ssgovern.wire.pb.peer_pb2 import PortLoad


@pytest.fixture(autouse=True)
def _short_times(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(nacos_limits, "NACOS_MERGE_MS", 5)
    monkeypatch.setattr(nacos_limits, "NACOS_RENEW_MS", 50)
    monkeypatch.setattr(owned_instances, "GRACE_S", 0.1)


def md5(text: str) -> str:
    return hashlib.md5(text.encode(), usedforsecurity=False).hexdigest()


def test_calls_wait_for_the_read_budget_but_new_connections_do_not(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: one iteration served all clients, so the node's requests to itself timed out."""
    is_spent, queues = asyncio.Event(), list[ReadQueue]()

    def queue(_is_backlogged: object, budget_bytes: int, _patience_s: float) -> ReadQueue:
        queues.append(ReadQueue(is_spent.is_set, budget_bytes))
        return queues[0]

    monkeypatch.setattr(server, "ReadQueue", queue)
    monkeypatch.setattr(limits, "CLIENT_READ_PAUSE_MS_MAX", 600_000)

    async def body(served: Served) -> None:
        async with connected(served.ports["nacos"]) as old:
            is_spent.set()
            asked = []
            while not queues[0].waiting:
                asked.append(asyncio.create_task(old.ok("ServiceListRequest")))
                await asyncio.wait(asked[-1:], timeout=0.05)
            registering = asyncio.create_task(old.register("orders", 1001))
            async with connected(served.ports["nacos"], None) as new:
                assert (await new.ok("ServerCheckRequest"))["connectionId"]
            assert not registering.done()
            is_spent.clear()
            await asyncio.gather(registering, *asked)
            assert len(await hosts(served.http["nacos"], "orders")) == 1

    with_nacos(tmp_path, body)


def test_a_cold_node_delays_only_new_connections_of_python_clients(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: the client's second connection cancelled the requests on its first."""
    monkeypatch.setattr(nacos_limits, "NACOS_COLD_MS", 600_000)
    monkeypatch.setattr(nacos_limits, "NACOS_PYTHON_PAUSE_MS", 1)

    async def body(served: Served) -> None:
        port = served.ports["nacos"]
        async with connected(port, PYTHON, agent="grpc-python") as first:
            monkeypatch.setattr(nacos_limits, "NACOS_PYTHON_PAUSE_MS", 600_000)
            async with connected(port, None, agent="grpc-python") as second:
                checking = asyncio.create_task(second.ok("ServerCheckRequest"))
                async with connected(port) as java:
                    await java.register("orders", 1001)
                await first.register("orders", 1002)
                assert checking.cancel()

    with_nacos(tmp_path, body)


def test_a_node_that_joins_serving_ones_delays_no_connection(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: in a rolling restart, the pause made the Python client connect twice."""
    monkeypatch.setattr(nacos_limits, "NACOS_COLD_MS", 600_000)
    monkeypatch.setattr(nacos_limits, "NACOS_PYTHON_PAUSE_MS", 600_000)

    async def serving(_loads: PortLoads, _protocol: str, _nodes: object) -> list[PortLoad]:
        return [PortLoad(ready_ms=3_600_000)]

    monkeypatch.setattr(PortLoads, "serving", serving)

    async def body(served: Served) -> None:
        async with connected(served.ports["nacos"], PYTHON, agent="grpc-python") as client:
            await client.register("orders", 1001)
            assert len(await served.registry.get("orders")) == 1

    with_nacos(tmp_path, body)


def test_a_cold_node_delays_the_first_changes_for_a_python_client(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: after a restore, a change made the client ask just as it switched nodes."""
    monkeypatch.setattr(nacos_limits, "NACOS_COLD_MS", 600_000)
    monkeypatch.setattr(nacos_limits, "NACOS_PYTHON_SETTLED_MS", 600_000)

    async def body(served: Served) -> None:
        port, labels = served.ports["nacos"], {"module": "config"}
        await served.registry.configuration.publish("a", "one")
        async with connected(port, PYTHON, labels=labels) as new:
            monkeypatch.setattr(nacos_limits, "NACOS_PYTHON_SETTLED_MS", 500)
            async with connected(port, PYTHON, labels=labels, abilityTable={}) as settling:
                assert "abilityTable" in await settling.pushed()
                listened = listening_to(a=md5("one"))
                for client in (new, settling):
                    await client.ok("ConfigBatchListenRequest", configListenContexts=listened)
                waiting = asyncio.create_task(new.pushed())
                await served.registry.configuration.publish("a", "two")
                assert (await settling.pushed())["dataId"] == "a"
                assert waiting.cancel()

    with_nacos(tmp_path, body)


def test_a_cold_node_lets_an_unsettled_python_client_listen_later(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: a second switch cancelled a listen request that waited for its item to load."""
    monkeypatch.setattr(nacos_limits, "NACOS_COLD_MS", 600_000)
    monkeypatch.setattr(nacos_limits, "NACOS_PYTHON_SETTLED_MS", 1_500)

    async def body(served: Served) -> None:
        await served.registry.configuration.publish("a", "two")
        port, version = served.ports["nacos"], "Nacos-Python-Client:v3.2.0"
        async with connected(port, version, labels={"module": "config"}) as client:

            async def changed() -> list[str]:
                listened = listening_to(a=md5("one"))
                answer = await client.ok("ConfigBatchListenRequest", configListenContexts=listened)
                return [config["dataId"] for config in answer["changedConfigs"]]

            assert await changed() == []
            assert (await client.pushed())["dataId"] == "a"
            assert await changed() == ["a"]

    with_nacos(tmp_path, body)


def test_a_request_whose_client_has_timed_out_is_not_started(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It gets an error and has no effect, while health checks keep the connection alive."""

    def queue(*arguments: Any) -> ReadQueue:
        late = ReadQueue(*arguments)
        offer = late.offer

        def offer_late(*offered: Any) -> None:
            late.is_input_abandoned = True
            offer(*offered)

        late.offer = offer_late
        return late

    monkeypatch.setattr(server, "ReadQueue", queue)

    async def body(served: Served) -> None:
        async with connected(served.ports["nacos"]) as client:
            with pytest.raises(AssertionError, match="overloaded: try again"):
                await client.register("orders", 1001)
            await client.ok("HealthCheckRequest")
            assert await hosts(served.http["nacos"], "orders") == []

    with_nacos(tmp_path, body)


def test_a_connection_is_set_up_before_it_is_served(tmp_path: Path) -> None:
    """Only a client with an ability table gets an acknowledgement; errors have Nacos's codes."""

    async def body(served: Served) -> None:
        async with connected(served.ports["nacos"], None) as client:
            assert (await client.ask("HealthCheckRequest"))["errorCode"] == 301
            await client.set_up(abilityTable={})
            ack = await client.pushed(acknowledge=False)
            assert ack["@type"] == "SetupAckRequest"
            assert ack["abilityTable"]["supportPersistentInstanceByGrpc"] is True
            assert (await client.ask("LockOperationRequest"))["errorCode"] == 302
            assert (await client.send(b"\xff\xff"))["errorCode"] == 502
            assert (await client.ok("HealthCheckRequest", requestId="7"))["requestId"] == "7"
            other: Any = client.channel.unary_unary("/Other/method")
            with pytest.raises(grpc.aio.AioRpcError, match="UNIMPLEMENTED"):
                await other(b"")
        async with connected(served.ports["nacos"]) as client:
            await client.ok("SubscribeServiceRequest", serviceName="none", subscribe=True)
            assert (await client.pushed())["@type"] == "NotifySubscriberRequest"

    with_nacos(tmp_path, body)


def test_a_registration_in_doubt_is_removed_by_its_deregistration(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: the deregistration succeeded, but the instance stayed until its lease expired."""
    register = InstanceWriter.register

    async def lose_the_answer(*arguments: Any, **named: Any) -> None:
        await register(*arguments, **named)
        raise DeadlineExceededError("no answer in time")

    monkeypatch.setattr(InstanceWriter, "register", lose_the_answer)

    async def body(served: Served) -> None:
        async with connected(served.ports["nacos"]) as client:
            with pytest.raises(AssertionError, match="no answer in time"):
                await client.register("orders", 1001)
            assert len(await served.registry.get("orders")) == 1
            await client.deregister("orders", 1001)
            assert not await served.registry.get("orders")

    with_nacos(tmp_path, body)


def test_subscribers_see_the_instances_of_every_protocol(tmp_path: Path) -> None:
    """Pushes carry the client's own spelling and a rising lastRefTime."""

    async def body(served: Served) -> None:
        async with connected(served.ports["nacos"]) as client:
            names = {"namespace": "public", "groupName": "DEFAULT_GROUP", "serviceName": "orders"}
            first = await client.ok("SubscribeServiceRequest", subscribe=True, **names)
            await client.register("orders", 1001, weight=2.5, clusterName="z1", metadata={"a": "b"})
            second = await client.until_pushed([1001])
            [ours] = await served.registry.get("orders")
            assert (ours.weight, ours.zone, dict(ours.metadata)) == (250.0, "z1", {"a": "b"})
            await served.registry.register("orders", host="127.0.0.3", port=1002)
            third = await client.until_pushed([1001, 1002])
            assert (third["name"], third["groupName"]) == ("orders", "DEFAULT_GROUP")
            times = [info["lastRefTime"] for info in (first["serviceInfo"], second, third)]
            assert times[0] < times[1] < times[2]
            query = await client.ok("ServiceQueryRequest", cluster="DEFAULT", **names)
            assert [host["weight"] for host in query["serviceInfo"]["hosts"]] == [1.0]
            listed = await client.ok("ServiceListRequest", pageNo=0, pageSize=2**31 - 1)
            assert (listed["count"], listed["serviceNames"]) == (1, ["orders"])
            await client.deregister("orders", 1001)
            await client.until_pushed([1002])

    with_nacos(tmp_path, body)


@pytest.mark.parametrize(
    ("version", "pushes"),
    [(JAVA, 1), (PYTHON, 1), ("Nacos-Go-Client:v2.0.0", 1), ("Nacos-Go-Client:v2.3.5", 0), ("", 1)],
)
def test_a_connection_is_not_pushed_a_list_that_it_has(
    tmp_path: Path, version: str, pushes: int
) -> None:
    """Only a library that may ignore the response gets a push, and only the first time."""

    async def body(served: Served) -> None:
        async with connected(served.ports["nacos"], version) as client:
            await client.register("orders", 1001)
            # A subscription that has to wait for its list always gets a push.
            await client.ok("SubscribeServiceRequest", serviceName="unloaded", subscribe=True)
            await client.until_pushed([])
            await client.ok("ServiceQueryRequest", serviceName="orders")
            for expected in (pushes, 0):
                await client.ok("SubscribeServiceRequest", serviceName="orders", subscribe=True)
                for _ in range(expected):
                    await client.until_pushed([1001])
                await asyncio.sleep(10 * nacos_limits.NACOS_MERGE_MS / 1000.0)
            await served.registry.register("orders", host="127.0.0.3", port=1002)
            assert len((await client.pushed())["serviceInfo"]["hosts"]) == 2

    with_nacos(tmp_path, body)


@pytest.mark.parametrize("version", [JAVA, "Nacos-Go-Client:v2.3.5"])
def test_a_subscriber_that_saw_a_passing_change_is_corrected(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, version: str
) -> None:
    """Two merged changes cancel out for earlier subscribers, but not for one between them."""
    monkeypatch.setattr(nacos_limits, "NACOS_MERGE_MS", 500)
    monkeypatch.setattr(nacos_limits, "NACOS_APPLY_MS", 600_000)

    async def body(served: Served) -> None:
        port = served.ports["nacos"]
        async with connected(port) as early, connected(port, version) as late:
            await early.ok("SubscribeServiceRequest", serviceName="orders", subscribe=True)
            await early.register("orders", 1001)
            seen = await late.ok("SubscribeServiceRequest", serviceName="orders", subscribe=True)
            await early.deregister("orders", 1001)
            assert len(seen["serviceInfo"]["hosts"]) == 1
            assert (await late.until_pushed([]))["lastRefTime"] > seen["serviceInfo"]["lastRefTime"]

    with_nacos(tmp_path, body)


@pytest.mark.parametrize(
    ("type_", "library"),
    [
        ("SubscribeService", "Nacos-Go-Client:v2.3.5"),
        ("BatchInstance", "Nacos-Python-Client:v2.0.0"),
        ("Instance", "Nacos-Java-Client:v2.0.2"),
    ],
)
def test_a_client_that_asks_once_is_made_to_repeat_a_failed_request(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, type_: str, library: str
) -> None:
    """Regression: it kept an old list for good. Other clients and errors need no reconnection."""
    monkeypatch.setattr(nacos_limits, "NACOS_FORCED_REDO_MS", 0)
    monkeypatch.setattr(nacos_limits, "NACOS_ACKNOWLEDGE_MS", 100)
    monkeypatch.setattr(nacos_limits, "NACOS_IDLE_MS", 600_000)
    instance = {"ip": "127.0.0.2", "port": 1001}
    fields = {"subscribe": True, "type": "registerInstance", "instance": instance}
    spared = (JAVA, UnavailableError), (library, LimitExceededError), (library, ListWithheldError)

    async def body(served: Served) -> None:
        async with AsyncExitStack() as stack:
            clients = []
            for version, error in (*spared, (library, UnavailableError)):
                for owner, name in ((CachedTopic, "load"), (InstanceWriter, "register")):
                    monkeypatch.setattr(owner, name, AsyncMock(side_effect=error("not now")))
                client = await stack.enter_async_context(connected(served.ports["nacos"], version))
                asked = {**fields, "serviceName": f"s{len(clients)}", "instances": [instance]}
                assert (await client.ask(f"{type_}Request", **asked))["message"] == "not now"
                clients.append(client)
            with pytest.raises(grpc.aio.AioRpcError):
                await asyncio.wait_for(clients.pop().pushed(), 60)
            for nacos_client in clients:
                await nacos_client.ok("HealthCheckRequest")

    with_nacos(tmp_path, body)


def test_health_checks_without_a_session_fail_in_the_end(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: the Python client 2.x takes any 3xx for health, and never reconnected."""

    async def body(served: Served) -> None:
        async with connected(served.ports["nacos"], None) as client:
            for grace_ms, code in ((600_000, 301), (0, 410)):
                monkeypatch.setattr(nacos_limits, "NACOS_PYTHON_SETUP_MS_MAX", grace_ms)
                assert (await client.ask("HealthCheckRequest"))["errorCode"] == code
            assert (await client.ask("ServiceListRequest"))["errorCode"] == 301

    with_nacos(tmp_path, body)


def test_a_capped_weight_is_logged(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """The registration succeeds, and the warning names the service."""

    async def body(served: Served) -> None:
        async with connected(served.ports["nacos"]) as client:
            await client.register("orders", 1001, weight=500)
        assert "orders was given a Nacos weight above 100" in caplog.text

    with_nacos(tmp_path, body)


def test_a_push_is_repeated_until_acknowledged(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An unacknowledged push comes again, and subscribers share one encoding of a change."""
    monkeypatch.setattr(nacos_limits, "NACOS_ACKNOWLEDGE_MS", 100)

    async def body(served: Served) -> None:
        port = served.ports["nacos"]
        async with connected(port) as one, connected(port) as two:
            for client in (one, two):
                await client.ok("SubscribeServiceRequest", serviceName="s", subscribe=True)
            assert await one.pushed(acknowledge=False) == await one.pushed()
            await two.pushed()
            await one.register("s", 1001)
            assert await one.until_pushed([1001]) == await two.until_pushed([1001])

    with_nacos(tmp_path, body)


def test_a_batch_replaces_the_connections_instances(tmp_path: Path) -> None:
    """Dubbo's long names, shared ports and port 0 work, and a large list arrives whole."""

    async def body(served: Served) -> None:
        http, name = served.http["nacos"], f"providers:{'org.example.' * 30}Hello:1.0:g"
        async with connected(served.ports["nacos"]) as client:

            async def batch(*ports: int) -> list[int]:
                metadata = {"methods": "m" * 4000}
                listed = [{"ip": "127.0.0.2", "port": port, "metadata": metadata} for port in ports]
                await client.ok("BatchInstanceRequest", serviceName=name, instances=listed)
                await until_ports(http, name, sorted(ports))
                query = await client.ok("ServiceQueryRequest", serviceName=name)
                return sorted(host["port"] for host in query["serviceInfo"]["hosts"])

            assert await batch(0, 1001, 1001) == [0, 1001, 1001]
            assert sum(instance.available for instance in await served.registry.get(name)) == 2
            assert await batch(*range(1001, 1401)) == list(range(1001, 1401))
            assert await batch() == []

    with_nacos(tmp_path, body)


def test_instances_end_with_their_connection(tmp_path: Path) -> None:
    """After the grace, only persistent instances stay; Python's longer grace ends on its return."""

    async def body(served: Served) -> None:
        http, port = served.http["nacos"], served.ports["nacos"]
        async with connected(port, PYTHON) as python, connected(port, PYTHON) as other:
            await python.register("s", 1001)
            await other.register("s", 1004)
        # Its probe must find a listener.
        kept = port
        async with connected(port) as java:
            await java.register("s", 1002)
            await java.ok(
                "PersistentInstanceRequest",
                serviceName="s",
                type="registerInstance",
                instance={"ip": "127.0.0.1", "port": kept},
            )
        await until_ports(http, "s", [1001, 1004, kept])
        async with connected(port, PYTHON) as python, connected(port, PYTHON) as other:
            await python.register("s", 1001)
            await python.deregister("s", 1001)
            # This client stops before it has registered again.
            await other.deregister("s", 1004)
            assert [instance.port for instance in await served.registry.get("s")] == [kept]

    with_nacos(tmp_path, body)


def test_an_open_connection_keeps_its_instance(tmp_path: Path) -> None:
    """A predecessor at the same address does not remove it, and it returns after a removal."""

    async def body(served: Served) -> None:
        http, port = served.http["nacos"], served.ports["nacos"]
        async with connected(port) as old, connected(port) as new:
            await old.register("s", 1001, metadata={"v": "1"})
            await new.register("s", 1001, metadata={"v": "2"})
            await old.deregister("s", 1001)
            await old.deregister("s", 1001)
            assert [host["metadata"] for host in await hosts(http, "s")] == [{"v": "2"}]
            target = {"serviceName": "s", "ip": "127.0.0.2", "port": "1001"}
            assert (await http.delete("/nacos/v1/ns/instance", params=target)).text == "ok"
            await until_ports(http, "s", [1001])

    with_nacos(tmp_path, body)


def test_a_stopping_node_removes_nothing(tmp_path: Path) -> None:
    """The stream ends with an error, and the instance is still there after the restart."""
    port = nacos_port()
    flags = {"data_dir": str(tmp_path / "data"), "listen.port": "0", "nacos.port": str(port)}

    async def first() -> None:
        async with connected(port, None) as client:
            async with serving(load_config(None, {}, flags), RealRuntime()):
                await client.set_up()
                await client.register("s", 1001)
            with pytest.raises(grpc.aio.AioRpcError, match="UNAVAILABLE"):
                await client.pushed()

    async def second(served: Served) -> None:
        assert [host["port"] for host in await hosts(served.http["nacos"], "s")] == [1001]

    run_clients(first())
    with_nacos(tmp_path, second)


@pytest.mark.parametrize(
    ("version", "stays_open"),
    [
        (PYTHON, True),
        ("Nacos-Python-Client:v3.10.1", True),
        # This version reconnects only after a failed health check.
        ("Nacos-Python-Client:v3.0.4", False),
        ("Nacos-Go-Client:v3.2.0", False),
    ],
)
def test_a_dismissed_client_has_one_reason_to_reconnect(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, version: str, stays_open: bool
) -> None:
    """Regression: the Python client's second reconnection cancelled its registration for good."""
    registering: asyncio.Queue[NacosSession] = asyncio.Queue()

    async def hang(_owned_instances: object, session: NacosSession, *_more: object) -> None:
        registering.put_nowait(session)
        await asyncio.Event().wait()

    monkeypatch.setattr(owned_instances.NacosOwnedInstances, "replace", hang)

    async def body(served: Served) -> None:
        async with connected(served.ports["nacos"], version) as client:
            first_id = (await client.ok("ServerCheckRequest"))["connectionId"]
            pending = asyncio.create_task(client.register("s", 1001))
            (await registering.get()).close()
            for call in (client.pushed(), pending):
                with pytest.raises(grpc.aio.AioRpcError, match="UNAVAILABLE"):
                    await call
            if stays_open:
                await client.ok("HealthCheckRequest")
                with pytest.raises(grpc.aio.AioRpcError, match="UNAVAILABLE"):
                    await client.register("s", 1002)
            # After a close, grpcio opens a new connection.
            later_id = (await client.ok("ServerCheckRequest"))["connectionId"]
            assert (later_id == first_id) == stays_open

    with_nacos(tmp_path, body)


def test_a_silent_client_is_probed_and_closed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A client that ignores the probe loses its connection and its instances."""

    async def body(served: Served) -> None:
        async with connected(served.ports["nacos"]) as client:
            await client.register("s", 1001)
            monkeypatch.setattr(nacos_limits, "NACOS_IDLE_MS", 50)
            assert (await client.pushed(acknowledge=False))["@type"] == "ClientDetectionRequest"
            with pytest.raises(grpc.aio.AioRpcError, match="UNAVAILABLE"):
                await client.pushed()
            await until_ports(served.http["nacos"], "s", [])

    monkeypatch.setattr(nacos_limits, "NACOS_ACKNOWLEDGE_MS", 100)
    with_nacos(tmp_path, body)


@pytest.mark.parametrize(
    ("lost", "staying", "is_cut"), [(10, 1, True), (9, 0, False), (10, 10, False)]
)
def test_a_cut_of_most_connections_removes_no_instance_at_first(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, lost: int, staying: int, *, is_cut: bool
) -> None:
    """Regression: when a balancer went back to Nacos, instances left before their copies came."""
    monkeypatch.setattr(owned_instances, "_CUT_WITHIN_S", 600.0)
    monkeypatch.setattr(owned_instances, "GRACE_S", 0.5)

    async def body(served: Served) -> None:
        async def register(stack: AsyncExitStack, ports: list[int]) -> None:
            for port in ports:
                client = await stack.enter_async_context(connected(served.ports["nacos"]))
                await client.register("s", port)

        kept, cut = [*range(1001, 1001 + staying)], [*range(2001, 2001 + lost)]
        async with AsyncExitStack() as others:
            await register(others, kept)
            async with AsyncExitStack() as balancer:
                await register(balancer, cut)
            if is_cut:
                await asyncio.sleep(3 * owned_instances.GRACE_S)
            await until_ports(served.http["nacos"], "s", kept + cut if is_cut else kept)

    with_nacos(tmp_path, body)


def test_a_balancer_that_most_clients_bypass_removes_no_instance_at_first(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its connections come from one address, and their instances are on several machines."""
    monkeypatch.setattr(owned_instances, "_CUT_CONNECTIONS_MIN", 3)
    monkeypatch.setattr(owned_instances, "GRACE_S", 2.0)

    async def body(served: Served) -> None:
        async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with closing(writer), suppress(ConnectionError):
                while chunk := await reader.read(1 << 16):
                    writer.write(chunk)

        async def forward(requests: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
            replies, node = await asyncio.open_connection(
                "127.0.0.1", served.ports["nacos"] + 1000, local_addr=("127.0.0.9", 0)
            )
            await asyncio.gather(copy(requests, node), copy(replies, client))

        async def register(stack: AsyncExitStack, http_port: int, ports: list[int]) -> None:
            for port in ports:
                client = await stack.enter_async_context(connected(http_port))
                await client.register("s", port, ip=f"10.0.0.{port}")

        balancer = await asyncio.start_server(forward, "127.0.0.1", 0)
        async with balancer, AsyncExitStack() as direct:
            await register(direct, served.ports["nacos"], [1, 2, 3, 4])
            async with AsyncExitStack() as proxied:
                await register(proxied, balancer.sockets[0].getsockname()[1] - 1000, [5, 6, 7])
            await asyncio.sleep(2 * owned_instances.GRACE_S)
            assert len(await hosts(served.http["nacos"], "s")) == 7

    with_nacos(tmp_path, body)


def test_configuration_is_the_centres(tmp_path: Path) -> None:
    """Listeners hear of native publishes under their own tenant, and casMd5 guards a publish."""

    async def body(served: Served) -> None:
        item = {"dataId": "a.yaml", "group": "DEFAULT_GROUP", "tenant": "public"}
        centre = served.registry.configuration
        async with connected(served.ports["nacos"]) as client:
            assert (await client.ask("ConfigQueryRequest", **item))["errorCode"] == 300
            known = [{**item, "md5": ""}]
            listened = await client.ok("ConfigBatchListenRequest", configListenContexts=known)
            assert listened["changedConfigs"] == []
            await centre.publish("a.yaml", "a: 1")
            assert item.items() <= (await client.pushed()).items()
            listened = await client.ok("ConfigBatchListenRequest", configListenContexts=known)
            assert listened["changedConfigs"] == [item]
            read = await client.ok("ConfigQueryRequest", **item)
            assert (read["content"], read["md5"]) == ("a: 1", md5("a: 1"))
            assert "tag" not in read

            stale = await client.ask("ConfigPublishRequest", content="a: 3", casMd5="0", **item)
            assert stale["errorCode"] == 409
            more = {"casMd5": read["md5"], "additionMap": {"type": "text", "tag": ""}}
            await client.ok("ConfigPublishRequest", content="a: 2", **more, **item)
            ours = await centre.get("a.yaml")
            assert (ours.version, ours.text, ours.type) == (2, "a: 2", "yaml")
            await client.ok("ConfigRemoveRequest", **item)
            assert (await client.ask("ConfigQueryRequest", **item))["errorCode"] == 300

            long = {"dataId": "long", "group": "dubbo"}
            content = "é" * (config_limits.CONFIG_CONTENT_BYTES_MAX // 2)
            await client.ok("ConfigPublishRequest", content=content, casMd5="0", **long)
            assert (await client.ok("ConfigQueryRequest", **long))["content"] == content

    with_nacos(tmp_path, body)


def test_a_beta_reaches_only_its_addresses(tmp_path: Path) -> None:
    """`betaIps` starts a trial of the centre, whose promotion reaches every client."""

    async def body(served: Served) -> None:
        item, port = {"dataId": "a", "group": "DEFAULT_GROUP"}, served.ports["nacos"]
        async with connected(port, client_ip="127.0.0.5") as chosen, connected(port) as other:
            await other.ok("ConfigPublishRequest", content="old", **item)
            beta = {"betaIps": "127.0.0.5,127.0.0.6"}
            await other.ok("ConfigPublishRequest", content="new", additionMap=beta, **item)
            assert (await chosen.ok("ConfigQueryRequest", **item))["content"] == "new"
            assert (await other.ok("ConfigQueryRequest", **item))["content"] == "old"
            known = [{**item, "md5": md5("old")}]
            await other.ok("ConfigBatchListenRequest", configListenContexts=known)
            await served.registry.configuration.promote("a")
            assert "tenant" not in await other.pushed()
            assert (await other.ok("ConfigQueryRequest", **item))["content"] == "new"

    with_nacos(tmp_path, body)


def test_cas_compares_the_present_version_during_a_beta(tmp_path: Path) -> None:
    """A client outside a beta can publish with the MD5 of the content that it has read."""

    async def body(served: Served) -> None:
        item = {"dataId": "a", "group": "DEFAULT_GROUP"}
        async with connected(served.ports["nacos"]) as client:
            await client.ok("ConfigPublishRequest", content="old", **item)
            beta = {"betaIps": "127.0.0.5"}
            await client.ok("ConfigPublishRequest", content="beta", additionMap=beta, **item)
            await client.ok("ConfigPublishRequest", content="new", casMd5=md5("old"), **item)
            assert (await client.ok("ConfigQueryRequest", **item))["content"] == "new"

    with_nacos(tmp_path, body)


def test_a_lost_right_ends_the_connection(tmp_path: Path) -> None:
    """Every request needs its right, and a subscriber that loses one gets no more pushes."""

    async def body(served: Served) -> None:
        access, port = AccessAdministration(served.registry), served.ports["nacos"]
        await access.set_role("app", [("default", "orders", ["read"])])
        token = (await access.create_token(roles=["app"])).token
        async with connected(port) as client:
            orders: dict[str, Any] = {"serviceName": "orders", "subscribe": True}
            assert (await client.ask("SubscribeServiceRequest", **orders))["errorCode"] == 403
            client.token = token
            for type_ in ("InstanceRequest", "PersistentInstanceRequest", "BatchInstanceRequest"):
                instance = {"ip": "127.0.0.2", "port": 1001}
                sent = {"type": "registerInstance", "instance": instance, "instances": [instance]}
                assert (await client.ask(type_, **sent, **orders))["errorCode"] == 403
            for kind in ("Query", "Publish", "Remove", "BatchListen"):
                item = {"dataId": "orders", "group": "DEFAULT_GROUP", "content": "x"}
                denied = await client.ask(
                    f"Config{kind}Request", configListenContexts=[item], **item
                )
                assert denied["errorCode"] == 403
            await client.ok("SubscribeServiceRequest", **orders)
            await client.pushed()
            await access.set_role("app", [("default", "other", ["read"])])
            with pytest.raises(grpc.aio.AioRpcError, match="UNAVAILABLE"):
                await client.pushed()

    with_nacos(tmp_path, body, GUARDED)


def test_a_token_works_as_the_access_key(tmp_path: Path) -> None:
    """It has the token's rights and no others. Another server's access key counts as none."""

    async def body(served: Served) -> None:
        access = AccessAdministration(served.registry)
        await access.set_role("app", [("default", "orders", ["read"])])
        token = (await access.create_token(roles=["app"])).token
        async with connected(served.ports["nacos"]) as client:

            async def query(service: str, key: str, header: str) -> dict[str, Any]:
                asked = {"serviceName": service}
                return await client.send(
                    payload("ServiceQueryRequest", asked, key, token_as=header)
                )

            for header in ("ak", "Spas-AccessKey"):
                assert (await query("orders", token, header))["resultCode"] == 200
                assert (await query("other", token, header))["errorCode"] == 403
                assert (await query("orders", token[:-1] + "x", header))["errorCode"] == 403
                assert "no credentials" in (await query("orders", "LTAI5t", header))["message"]

    with_nacos(tmp_path, body, GUARDED)


def test_the_port_uses_the_nodes_certificate(tmp_path: Path) -> None:
    """A gRPC client connects over mutual TLS, also after the certificate was replaced."""
    papers, port = Papers(tmp_path / "papers"), nacos_port()
    flags = {
        "data_dir": str(tmp_path / "data"),
        "listen.port": "0",
        "nacos.port": str(port),
        "tls.cert": str(papers.cert),
        "tls.key": str(papers.key),
        "tls.ca": str(papers.ca),
        "tls.client_auth": "required",
    }
    own = papers.client_key.read_bytes(), papers.client_cert.read_bytes()
    trusting = grpc.ssl_channel_credentials(papers.ca.read_bytes())
    mutual = grpc.ssl_channel_credentials(papers.ca.read_bytes(), *own)
    renewed = node_certificate("other CA")
    other = Papers(tmp_path / "other", "other CA")

    async def main() -> None:
        async with serving(load_config(None, {}, flags), RealRuntime()):
            async with connected(port, credentials=mutual) as client:
                await client.register("s", 1001)
            async with connected(port, None, credentials=trusting) as client:
                call: Any = client.channel.unary_unary("/Request/request")
                with pytest.raises(grpc.aio.AioRpcError, match="UNAVAILABLE"):
                    await call(payload("ServerCheckRequest", {}))
            papers.ca.write_bytes(papers.ca.read_bytes() + other.ca.read_bytes())
            papers.replace(renewed)
            later = grpc.ssl_channel_credentials(other.ca.read_bytes(), *own)
            async with connected(port, credentials=later) as client:
                await client.ok("HealthCheckRequest")

    run_clients(main())


def listening_to(**md5s: str) -> list[dict[str, str]]:
    return [
        {"dataId": name, "group": "DEFAULT_GROUP", "md5": digest} for name, digest in md5s.items()
    ]


def test_a_full_node_sends_clients_on(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It logs that once, and a client that stays still sees the changes of its other items."""
    monkeypatch.setattr(nacos_limits, "NACOS_SEND_AWAY_MS", 600_000)

    async def body(served: Served) -> None:
        http, listen = served.http["nacos"], "ConfigBatchListenRequest"
        async with connected(served.ports["nacos"]) as client:
            await client.ok(listen, configListenContexts=listening_to(a=""))
            both = listening_to(b="", a="")
            for answer in (
                await client.ask("ConfigQueryRequest", dataId="b"),
                await client.ask(listen, configListenContexts=both),
            ):
                assert (answer["@type"], answer["errorCode"]) == ("ErrorResponse", 301)
                assert "limits.followed_max" in answer["message"]
            form = {"Listening-Configs": "b\2DEFAULT_GROUP\2\1a\2DEFAULT_GROUP\2\1"}
            assert (await http.post("/nacos/v1/cs/configs/listener", data=form)).status_code == 503
            await served.registry.configuration.publish("a", "1")
            assert (await client.pushed())["dataId"] == "a"
            changed = (await client.ok(listen, configListenContexts=both))["changedConfigs"]
            assert [item["dataId"] for item in changed] == ["a"]
            polled = await http.post("/nacos/v1/cs/configs/listener", data=form)
            assert polled.text == "a%02DEFAULT_GROUP%01"
        async with connected(served.ports["nacos"]) as client:
            await client.ok(listen, configListenContexts=listening_to(b=""))
            changed = (await client.ok(listen, configListenContexts=both))["changedConfigs"]
            assert [item["dataId"] for item in changed] == ["a"]
        assert caplog.text.count("cannot follow") == 1

    with_nacos(tmp_path, body, {"limits.followed_max": "1"})


def test_listeners_are_followers(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each is listed with the version that it has, and is behind until it has the new one."""
    monkeypatch.setattr(limits, "SUBSCRIBERS_PAGE_MAX", 1)
    monkeypatch.setattr(nacos_limits, "NACOS_POLL_PAUSE_MS", 600_000)

    async def body(served: Served) -> None:
        centre = served.registry.configuration

        async def followers() -> dict[str, tuple[int, bool]]:
            found = (await centre.followers("a")).subscribers
            return {
                subscriber.client_name: (subscriber.version, subscriber.behind_s > 0)
                for subscriber in found
                if subscriber.version
            }

        async def poll(content: str) -> None:
            form = {"Listening-Configs": f"a\2DEFAULT_GROUP\2{md5(content)}\1"}
            await served.http["nacos"].post("/nacos/v1/cs/configs/listener", data=form)

        await centre.publish("a", "one")
        async with connected(served.ports["nacos"], labels={"AppName": "shop"}) as client:
            listened = listening_to(a=md5("one"))
            await client.ok("ConfigBatchListenRequest", configListenContexts=listened)
            await poll("one")
            assert await followers() == {"shop (Nacos)": (1, False), "Nacos client": (1, False)}
            await centre.publish("a", "two")
            await client.pushed()
            await poll("one")
            assert await followers() == {"shop (Nacos)": (1, True), "Nacos client": (1, True)}
            await client.ok("ConfigQueryRequest", dataId="a")
            await poll("two")
            assert await followers() == {"shop (Nacos)": (2, False), "Nacos client": (2, False)}
        while "shop (Nacos)" in await followers():
            await asyncio.sleep(0.02)
        monkeypatch.setattr(nacos_limits, "NACOS_PAUSING_MAX", 0)
        assert await followers() == {}

    with_nacos(tmp_path, body)


def test_a_publish_waits_for_a_listener(tmp_path: Path) -> None:
    """`--wait` counts the client instead of its node, and ends only when the client has read."""

    async def body(served: Served) -> None:
        await served.registry.configuration.publish("a", "one")
        async with connected(served.ports["nacos"], labels={"AppName": "shop"}) as client:
            listened = listening_to(a=md5("one"))
            await client.ok("ConfigBatchListenRequest", configListenContexts=listened)
            await served.registry.configuration.publish("a", "two")
            is_named = asyncio.Event()

            def on_progress(delivery: Delivery) -> None:
                if [subscriber.client_name for subscriber in delivery.lacking] == ["shop (Nacos)"]:
                    is_named.set()

            waiting = wait_for_programs(served.registry, "a", "default", 60, on_progress)
            async with asyncio.timeout(60), asyncio.TaskGroup() as tasks:
                delivered = tasks.create_task(waiting)
                await is_named.wait()
                await client.ok("ConfigQueryRequest", dataId="a")
            assert (delivered.result().complete, delivered.result().subscribers) == (True, 1)

    with_nacos(tmp_path, body)


def test_deleting_an_item_names_its_listeners(tmp_path: Path) -> None:
    """Regression: nothing warned, and the application failed after its next restart."""

    async def body(served: Served) -> None:
        items = served.registry.configuration
        for name in ("a", "unused"):
            await items.publish(name, "one")
        async with connected(served.ports["nacos"], labels={"AppName": "shop"}) as client:
            listened = listening_to(a=md5("one"))
            await client.ok("ConfigBatchListenRequest", configListenContexts=listened)
            assert not (await items.delete("unused")).warnings
            [warning] = (await items.delete("a")).warnings
        assert warning.code == "deleted-in-use"
        assert "such as shop (Nacos)." in warning.message

    with_nacos(tmp_path, body)


def test_a_listener_that_read_a_deletion_is_not_behind(tmp_path: Path) -> None:
    """The failed read counts, because the Python client sends no listen request after it."""

    async def body(served: Served) -> None:
        centre = served.registry.configuration
        await centre.publish("a", "one")
        async with connected(served.ports["nacos"]) as client:
            listened = listening_to(a=md5("one"))
            await client.ok("ConfigBatchListenRequest", configListenContexts=listened)
            await centre.delete("a")
            await client.pushed()
            await client.ask("ConfigQueryRequest", dataId="a")
            found = (await centre.followers("a")).subscribers
            [row] = (subscriber for subscriber in found if subscriber.client_name == "Nacos client")
            assert (row.version, row.behind_s) == (0, 0)

    with_nacos(tmp_path, body)


def test_a_disabled_instance_returns_disabled(tmp_path: Path) -> None:
    """A stop script disables and removes an instance, whose open connection then restores it."""

    async def body(served: Served) -> None:
        http, path = served.http["nacos"], "/nacos/v1/ns/instance"
        at = {"serviceName": "s", "ip": "127.0.0.2", "port": "80"}
        async with connected(served.ports["nacos"]) as client:
            await client.register("s", 80)
            await until_ports(http, "s", [80])
            assert (await http.put(path, data=at | {"enabled": "false"})).text == "ok"
            [before] = await served.registry.get("s")
            assert (await http.delete(path, params=at)).text == "ok"
            while not (after := await served.registry.get("s")):
                await asyncio.sleep(0.02)
            assert after[0].revision > before.revision
            assert not after[0].enabled

    with_nacos(tmp_path, body)


def test_dubbo_starts_with_a_role_for_one_team(tmp_path: Path) -> None:
    """Regression: Dubbo's test of the connection was denied, and it ignored a changed weight."""

    async def body(served: Served) -> None:
        access, probe = AccessAdministration(served.registry), "Dubbo-Nacos-Test"
        await access.set_role("app", [("default", "orders", ["read", "register"])])
        await served.registry.register(probe, host="127.0.0.1", port=1)
        await served.registry.configuration.publish(probe, "hidden", group=probe)
        async with connected(served.ports["nacos"]) as client:
            assert (await client.ask("ServiceQueryRequest", serviceName=probe))["errorCode"] == 403
            client.token = (await access.create_token(roles=["app"])).token
            item = await client.ask("ConfigQueryRequest", dataId=probe, group=probe)
            assert (item["errorCode"], item.get("content")) == (300, None)
            found = await client.ok("ServiceQueryRequest", serviceName=probe)
            assert found["serviceInfo"]["hosts"] == []

            instance = {"ip": "127.0.0.2", "port": 1, "metadata": {"dubbo.metadata.revision": "1"}}
            await client.ok(
                "InstanceRequest", type="registerInstance", serviceName="orders", instance=instance
            )
            [own] = await served.registry.get("orders")
            await served.registry.update("orders", own.id, weight=5, any_owner=True)
            found = await client.ok("ServiceQueryRequest", serviceName="orders")
            assert found["serviceInfo"]["hosts"][0]["metadata"]["weight"] == "5"

    with_nacos(tmp_path, body, GUARDED)
