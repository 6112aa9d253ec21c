"""The starter's poll, behind a proxy that prevents a stream: at rest, at full nodes, in moves."""

from __future__ import annotations

import asyncio
import json
import secrets
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

import httpx
import pytest
from harness.recording_balancer import RecordingBalancer, recording
from harness.spring_programs import START_S, Program, SpringSite, needs_spring, spring_site
from support.clusters import Cluster, is_whole
from support.ports import free_port
from support.proxies import get
from support.waiting import wait_until

from ssgovern import blocking

pytestmark = [needs_spring, pytest.mark.timeout(900)]

_IMPORT = "spring.config.import=ssgovern:cart.yaml"
_FOLLOWING = "api/v1/namespaces/default/following/default"


@pytest.fixture
def spring() -> Iterator[SpringSite]:
    with spring_site() as found:
        yield found


@pytest.fixture
def balancer(spring: SpringSite) -> Iterator[RecordingBalancer]:
    with recording(spring.http_port, passes_upgrade=False) as found:
        yield found


def publish(spring: SpringSite, title: object, options: str = "--wait 120") -> str:
    return spring.site.run(f"config publish - --as cart.yaml {options}", f"cart.title: {title}")


def cart(spring: SpringSite, server: str, *settings: str, main: str = "Configured") -> Program:
    named = "spring.application.name=cart", f"ssgovern.server={server}"
    return spring.probe("boot3", main, *named, *settings)


def title_of(program: Program) -> str:
    return str(json.loads(get(program.port, "/beans")[1])["title"])


def until_more(balancer: RecordingBalancer, route: str, count: int) -> None:
    """Wait until this many further requests have arrived."""
    wanted = len(balancer.of(route)) + count
    wait_until(lambda: len(balancer.of(route)) >= wanted, lambda: balancer.exchanges[-9:], START_S)


def until_at_rest(balancer: RecordingBalancer) -> None:
    def rests() -> bool:
        return ["state" in exchange.request for exchange in balancer.of("all")[-2:]] == [
            False,
            False,
        ]

    wait_until(rests, lambda: balancer.exchanges[-9:], START_S)


@contextmanager
def pollers(port: int, count: int) -> Iterator[None]:
    """Keep small programs polling one node from the start of the block on. They never move."""

    async def poll(http: httpx.AsyncClient) -> None:
        program, serial, applied = secrets.token_hex(8), 0, ""
        while not stop.is_set():
            serial += 1
            services = {"name": "small", "services": [{"service": "stock", "applied": applied}]}
            body = {"id": program, "serial": serial, "state": {"services": services}}
            response = await http.post(f"{_FOLLOWING}/all?wait=2s", json=body)
            if response.status_code == 503:
                await asyncio.sleep(0.5)
                continue
            served.add(program)
            applied = next((service["tag"] for service in response.json()["services"]), applied)
        await http.post(
            f"{_FOLLOWING}/all", json={"id": program, "serial": serial + 1, "state": {}}
        )

    async def run() -> None:
        url, limits = f"http://127.0.0.1:{port}", httpx.Limits(max_connections=None)
        async with (
            httpx.AsyncClient(base_url=url, limits=limits, timeout=START_S) as http,
            asyncio.TaskGroup() as tasks,
        ):
            for _ in range(count):
                tasks.create_task(poll(http))

    stop, served = threading.Event(), set[str]()
    thread = threading.Thread(target=lambda: asyncio.run(run()))
    thread.start()
    try:
        wait_until(lambda: len(served) == count, lambda: len(served), START_S)
        yield
    finally:
        stop.set()
        thread.join()


def test_at_rest_there_is_one_connection_and_one_request(
    spring: SpringSite, balancer: RecordingBalancer
) -> None:
    """That request keeps the lease for longer than its ttl, and brings items and lists."""
    publish(spring, "basket", "")
    spring.python("stock")
    # Without a collector, a reporter asks for one in its first minute. test_spring_models.py
    # shows an application at rest that has a collector.
    silent = "ssgovern.report.enabled=false"
    program = cart(spring, balancer.address, _IMPORT, silent, main="Clients").registered()
    assert get(program.port, "/template/stock")[0] == 200
    until_at_rest(balancer)
    before = len(balancer.exchanges)
    until_more(balancer, "all", 4)
    rest = [exchange for exchange in balancer.exchanges[before:] if exchange.route != "stream"]
    assert {
        (exchange.route, exchange.connection, *(exchange.request or ())) for exchange in rest
    } == {("all", rest[0].connection, "id", "serial")}
    assert [*balancer.connections] == [rest[0].connection]
    assert len(spring.instances("cart")) == 1
    assert "1 program has it" in publish(spring, "trolley")
    assert [exchange.request["id"] for exchange in balancer.of("items")] == [rest[0].request["id"]]
    assert "cart (Spring, " in spring.site.run("doctor").partition("drops the header Upgrade")[2]
    [warning] = [
        line for line in program.stop().splitlines() if ".nodes." in line and "WARN" in line
    ]
    assert "pass the header Upgrade on" in warning
    assert balancer.of("all")[-1].request["state"].keys() == {"last_node"}


def test_a_large_list_arrives_as_its_changes(
    spring: SpringSite, balancer: RecordingBalancer
) -> None:
    """The cache has the whole list, as `pollServices` sends it."""
    with blocking.connect(spring.site.node.address, timeout=START_S) as registry:
        for port in range(9000, 9200):
            registry.register("stock", host="127.0.0.1", port=port)
        folder = spring.site.path / "cache"
        cached = f"ssgovern.cache-dir={folder}"
        program = cart(spring, balancer.address, cached, main="Clients").registered()
        assert get(program.port, "/discovery/stock")[1].endswith(" 200")
        registry.update("stock", "127.0.0.1:9100", enabled=False, any_owner=True)
        for port in (8999, 90):
            registry.register("stock", host="127.0.0.1", port=port)
        found = partial(get, program.port, "/discovery/stock")
        wait_until(lambda: found()[1].endswith(" 201"), found, START_S)
        until_at_rest(balancer)
        features = balancer.of("all")[0].request["state"]["services"]["features"]
        asked = {"id": "whole-list", "name": "test", "features": features}
        asked["services"] = [{"service": "stock"}]
        url = f"http://127.0.0.1:{spring.http_port}/{_FOLLOWING}?wait=30s"
        (whole,) = httpx.post(url, json=asked, timeout=START_S).json()["services"]
        files = (json.loads(path.read_text()) for path in folder.glob("*/*.json"))
        (kept,) = (file for file in files if "service" in file and file["service"] == "stock")
        assert kept == {name: whole[name] for name in whole.keys() - {"since", "removed"}}
        responses = [exchange.response for exchange in balancer.of("all") if exchange.status]
    sent = [
        service
        for response in responses
        for service in response["services"]
        if service["service"] == "stock"
    ]
    assert not sent[0].get("since")
    assert len(sent[0]["instances"]) == 200
    assert sum(len(change["instances"]) for change in sent[1:]) == 2
    assert [name for change in sent[1:] for name in change["removed"]] == ["127.0.0.1:9100"]


def test_a_full_node_holds_back_only_a_start_without_a_cache(
    spring: SpringSite, balancer: RecordingBalancer
) -> None:
    """It registers once there is room. Refused again, it keeps its lease and its lists."""
    spring.python("stock")
    spring.restart_node("--limits-polling-programs-max", "4")
    with pollers(spring.http_port, 4):
        program = cart(spring, balancer.address, "ssgovern.ttl=6s", main="Clients")
        wait_until(lambda: "limits.polling_programs_max" in program.said(), program.said, START_S)
        wait_until(lambda: "registers once" in program.said(), program.said, START_S)
        until_more(balancer, "all", 2)
        assert {exchange.status for exchange in balancer.of("all")[:-1]} == {503}
        assert not [exchange for exchange in balancer.exchanges if exchange.method == "PUT"]
        assert not spring.instances("cart")
    program.registered()
    assert get(program.port, "/template/stock")[0] == 200

    balancer.targets = []
    spring.restart_node("--limits-polling-programs-max", "4")
    with pollers(spring.http_port, 4):
        balancer.targets = [spring.http_port]
        until_more(balancer, "all", 2)
        until_more(balancer, "lease", 4)
        assert balancer.of("all")[-2].status == 503
        assert len(spring.instances("cart")) == 1
        assert get(program.port, "/template/stock")[0] == 200


@contextmanager
def three_nodes(spring: SpringSite, root: Path) -> Iterator[tuple[Cluster, dict[int, int]]]:
    """Start a cluster in place of the site's node; also return its HTTP ports."""
    spring.site.node.kill()
    cluster, ports = Cluster(root, 3), {number: free_port() for number in (1, 2, 3)}
    for number, node in cluster.nodes.items():
        node.arguments += ("--http-port", str(ports[number]))
    spring.site.env["SS_GOVERN_SERVER"] = ",".join(cluster.addresses)
    with ExitStack() as stack:
        stack.callback(cluster.kill)
        cluster.start()
        registry = stack.enter_context(blocking.connect(cluster.addresses, timeout=START_S))
        wait_until(lambda: is_whole(3)(registry.cluster_status()), seconds=START_S)
        yield cluster, ports


def test_an_application_moves_to_a_returned_node(spring: SpringSite, tmp_path: Path) -> None:
    """Behind a balancer with one address. It stays registered, and publishers count it once."""
    with (
        three_nodes(spring, tmp_path) as (cluster, ports),
        recording(ports[1], passes_upgrade=False) as balancer,
    ):
        publish(spring, "basket", "")
        cluster.nodes[3].kill()
        program = cart(spring, balancer.address, _IMPORT).registered()
        with pollers(ports[1], 60):
            cluster.nodes[3].start()
            until_at_rest(balancer)
            balancer.targets = [ports[3], ports[1]]

            def has_moved() -> bool:
                return any(
                    exchange.target == ports[3] and exchange.status
                    for exchange in balancer.of("all")
                )

            wait_until(has_moved, cluster.nodes[1].said, START_S)
        until_at_rest(balancer)
        polls = balancer.of("all")
        first = next(at for at, exchange in enumerate(polls) if exchange.target == ports[3])
        assert polls[first - 1].response["move"]
        assert polls[first].request["state"]["last_node"] == 1
        assert {exchange.target for exchange in polls[first:]} == {ports[3]}
        assert "1 program has it" in publish(spring, "trolley")
        assert program.said().count(": registered ") == 1
        assert "cannot follow" not in program.said()


def test_applications_use_every_address_of_a_name(spring: SpringSite, tmp_path: Path) -> None:
    """The name's first address is dead, and later its second one too."""
    hosts = tmp_path / "hosts"
    hosts.write_text("".join(f"127.0.0.{last} nodes.test\n" for last in (2, 3, 4)))
    spring.site.env["JAVA_TOOL_OPTIONS"] = f"-Djdk.net.hosts.file={hosts}"
    url = f"http://nodes.test:{spring.http_port}"
    spring.restart_node("--http-host", "127.0.0.3", "--http-public-url", url)
    publish(spring, "basket", "")
    program = cart(spring, url, _IMPORT).registered()
    spring.restart_node("--http-host", "127.0.0.4", "--http-public-url", url)
    publish(spring, "trolley", "")
    wait_until(lambda: title_of(program) == "trolley", program.said, START_S)
