"""The starter's stream in real applications: their death, a pause, proxies and a node's failure.

The times are recorded, not asserted. Each application has a lease of ten minutes, so only its
stream can remove it within a test.
"""

import re
import signal
import socket
import time
from contextlib import ExitStack

import pytest
from harness.pages import INSTALLED
from harness.recording_balancer import recording
from harness.spring_programs import START_S, needs_spring, spring_site
from support.ingresses import ingress
from support.proxies import get
from support.waiting import wait_until
from test_spring_polling import pollers, publish, three_nodes, title_of

from ssgovern import blocking

pytestmark = [needs_spring, pytest.mark.timeout(900)]

_ONLY_THE_STREAM = "ssgovern.ttl=10m", "ssgovern.heartbeat-timeout=5s"
_IMPORT = "spring.config.import=ssgovern:cart.yaml"
_MANUAL = INSTALLED.parent / "docs/en/operate/reverse-proxy.md"


@pytest.fixture
def spring():
    with spring_site() as found:
        yield found


def cart(spring, server, *settings, release="boot3", main="Configured"):
    named = "spring.application.name=cart", f"ssgovern.server={server}", *_ONLY_THE_STREAM
    return spring.probe(release, main, *named, *settings).registered()


def until_streaming(program):
    """Wait for a heartbeat, by which the primary has long heard of the stream."""
    time.sleep(2)
    assert "cannot open a WebSocket" not in program.said()


def seconds_until(registry, count):
    began_s = time.monotonic()
    wait_until(lambda: len(registry.get("cart")) == count, seconds=120)
    return time.monotonic() - began_s


@pytest.mark.parametrize("way", ["directly", "nginx", "haproxy"])
@pytest.mark.parametrize("nodes", [1, 3])
def test_a_dead_or_paused_application_leaves(spring, tmp_path, measured, nodes, way):
    """After a pause it returns, with the weight that an operator has given it."""
    with ExitStack() as stack:
        port = spring.http_port
        if nodes > 1:
            port = stack.enter_context(three_nodes(spring, tmp_path))[1][1]
        if way != "directly":
            of_manual = re.findall(r"proxy_(?:http_version|set_header) .*;", _MANUAL.read_text())
            settings = " ".join(of_manual) if way == "nginx" else ""
            port = stack.enter_context(ingress(way, port, tmp_path, settings))
        servers = spring.site.env["SS_GOVERN_SERVER"]
        registry = stack.enter_context(blocking.connect(servers, timeout=START_S))
        release = {"directly": "boot2", "nginx": "boot3", "haproxy": "boot4"}[way]
        program = cart(spring, f"127.0.0.1:{port}", release=release)
        registry.update("cart", registry.get("cart")[0].id, weight=7, any_owner=True)
        until_streaming(program)
        program.process.send_signal(signal.SIGSTOP)
        hang_s = seconds_until(registry, 0)
        program.process.send_signal(signal.SIGCONT)
        return_s = seconds_until(registry, 1)
        assert registry.get("cart")[0].weight == 7
        until_streaming(program)
        program.process.kill()
        measured.append(
            f"{nodes} nodes, {way}: listed for {seconds_until(registry, 0):.1f} s after kill -9,"
            f" {hang_s:.1f} s after SIGSTOP; back after {return_s:.1f} s"
        )


def test_new_instances_are_pushed_and_confirmed(spring):
    """The application confirms each push, and a removal after some pushes arrives too."""
    servers = spring.site.env["SS_GOVERN_SERVER"]
    with blocking.connect(servers, timeout=START_S) as registry:
        spring.python("stock")
        with recording(spring.http_port) as balancer:
            program = cart(spring, balancer.address, main="Clients")
            assert get(program.port, "/template/stock")[0] == 200
            first, _ = registry.get("stock")
            wanted = balancer.heartbeats + 12
            wait_until(lambda: balancer.heartbeats >= wanted, seconds=START_S)
            added = [registry.register("stock", host="127.0.0.1", port=port) for port in (1, 2, 3)]
            wait_until(
                lambda: any("applied_ago_ms" in exchange.request for exchange in balancer.of("all"))
            )
            for registration in added:
                assert registry.drain("stock", registration.instance.id, timeout=START_S).complete
            assert [get(program.port, "/template/stock")[0] for _ in range(8)] == [200] * 8
            assert first in registry.get("stock")
            assert "do not fit" not in program.stop()


def test_one_connection_carries_everything_and_may_be_cut(spring):
    """Only the first read of the items needs a request, because no bean exists by then."""
    publish(spring, "basket", "")
    spring.python("stock")
    with recording(spring.http_port) as balancer:
        program = cart(spring, balancer.address, _IMPORT, main="Clients")
        assert get(program.port, "/template/stock")[0] == 200
        assert "1 program has it" in publish(spring, "trolley")
        requests = [
            exchange.route for exchange in balancer.exchanges if exchange.method != "MESSAGE"
        ]
        assert [request for request in requests if request != "cart"] == ["items", "stream"]
        assert "changes" in balancer.of("all")[-1].request["poll"]
        for _ in range(3):
            streams = len(balancer.of("stream"))
            # The balancer then closes the node's end too.
            client, _ = balancer.connections[balancer.of("stream")[-1].connection]
            client.shutdown(socket.SHUT_RDWR)
            wait_until(lambda streams=streams: len(balancer.of("stream")) > streams)
            assert "1 program has it" in publish(spring, f"title {streams}")
            wanted = balancer.heartbeats + 6
            wait_until(lambda wanted=wanted: balancer.heartbeats >= wanted, seconds=START_S)
        said = program.stop()
    assert said.count(": registered ") == 1
    assert "drained: " in said
    assert not [line for line in said.splitlines() if ".nodes." in line and "WARN" in line]


@pytest.mark.parametrize("fault", [signal.SIGKILL, signal.SIGSTOP], ids=["kill", "hang"])
def test_the_failure_of_its_node_removes_no_application(spring, tmp_path, fault):
    with three_nodes(spring, tmp_path) as (cluster, ports), recording(ports[1]) as balancer:
        publish(spring, "basket", "")
        program = cart(spring, balancer.address, _IMPORT)
        until_streaming(program)
        balancer.targets = [ports[2]]
        cluster.nodes[1].send(fault)
        wait_until(lambda: balancer.of("all")[-1].target == ports[2], program.said, START_S)
        wanted = balancer.heartbeats + 10
        wait_until(lambda: balancer.heartbeats >= wanted, program.said, START_S)
        if fault == signal.SIGSTOP:
            cluster.nodes[1].send(signal.SIGCONT)
        publish(spring, "trolley", "")
        wait_until(lambda: title_of(program) == "trolley", program.said, START_S)
        wait_until(lambda: balancer.heartbeats >= wanted + 10, program.said, START_S)
        assert len(spring.instances("cart")) == 1
        assert program.said().count(": registered ") == 1


def test_an_application_moves_to_a_returned_node(spring, tmp_path):
    with three_nodes(spring, tmp_path) as (cluster, ports), recording(ports[1]) as balancer:
        publish(spring, "basket", "")
        cluster.nodes[3].kill()
        program = cart(spring, balancer.address, _IMPORT)
        with pollers(ports[1], 60):
            cluster.nodes[3].start()
            balancer.targets = [ports[3], ports[1]]
            wait_until(lambda: balancer.of("all")[-1].target == ports[3], program.said, START_S)
        assert "1 program has it" in publish(spring, "trolley")
        assert program.said().count(": registered ") == 1


@pytest.mark.parametrize("release", ["boot2", "boot3", "boot4"])
def test_no_message_of_the_stream_is_logged_at_any_level(spring, release):
    """The library would log the header with the token, and the items with their secrets."""
    publish(spring, "basket", "")
    server = f"127.0.0.1:{spring.http_port}"
    program = cart(spring, server, _IMPORT, "logging.level.io.ssgovern=TRACE", release=release)
    assert "1 program has it" in publish(spring, "hunter2")
    said = program.stop()
    assert "Upgrade: websocket" not in said
    assert "hunter2" not in said
