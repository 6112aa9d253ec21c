"""All example programs at once against one node, started exactly as their pages print."""

from __future__ import annotations

import json
import shutil
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from harness.pages import commands
from harness.programs import (
    CHANGE_S_MAX,
    HAS_DIG,
    HAS_JAVA,
    ISOLATED,
    PRESENT,
    START_S_MAX,
    Example,
    Program,
    Terminals,
    as_table,
    config_views,
    instance_views,
    is_listening,
    ports_in_dns,
    srv_ports,
    until_all,
)
from support.waiting import wait_until

from ssgovern import blocking

SDK_PORT = 8001
ALL_PORTS = {SDK_PORT, *(example.port for example in PRESENT)}
needs_gateway = pytest.mark.skipif(
    not (HAS_JAVA and shutil.which("curl")), reason="needs a JDK, Maven and curl"
)


@dataclass
class Floor:
    """One node, and everything that is connected to it."""

    terminals: Terminals
    registry: blocking.Registry
    programs: dict[Example, Program]

    def views(self) -> dict[str, Callable[[], object]]:
        """Return every way to see the ports of the available instances."""
        views = instance_views(self.programs)
        views["SDK"] = lambda: {
            instance.port for instance in self.registry.get("orders") if instance.available
        }
        if HAS_DIG:
            views["dig"] = lambda: ports_in_dns(self.terminals, 8600)
        return views

    def operate(self, function: str, *calls: tuple[object, ...]) -> None:
        """Call a function of operations.py once for each tuple of arguments."""
        script = str(Path(__file__).parent / "harness/operations.py")
        command = [".venv/bin/python", script, function, json.dumps(calls)]
        done = self.terminals.run(command, "python")
        assert done.returncode == 0, done.stderr


@pytest.fixture(scope="module")
def floor(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Floor]:
    ports = (7420, 8761, 8848, 9848, 8500, 8600)
    taken = [port for port in ports if is_listening(port)]
    assert not taken, f"the pages need these ports; stop the programs that use them: {taken}"
    with Terminals("side-by-side", tmp_path_factory.mktemp("floor")) as terminals:
        node = terminals.start("", "Start a node")
        wait_until(lambda: all(map(is_listening, ports)), node.log.read_text)
        done = terminals.run(*commands("")["Publish the configuration"])
        assert done.returncode == 0, done.stderr
        programs = {
            example: terminals.start(example.folder, example.section) for example in PRESENT
        }
        if HAS_JAVA:
            terminals.start("java", "Spring Cloud Gateway")
        with blocking.connect("127.0.0.1:7420", timeout=CHANGE_S_MAX) as registry:
            registry.register("orders", host="127.0.0.1", port=SDK_PORT)
            yield Floor(terminals, registry, programs)


def test_every_client_finds_the_instances_of_every_other(floor: Floor) -> None:
    """Each library, the SDK and DNS list the instances that all of them registered."""
    until_all(floor.views(), ALL_PORTS, START_S_MAX)


def test_the_clients_read_the_configuration_at_startup(floor: Floor) -> None:
    """Nacos and Consul clients read the item that the command line published."""
    until_all(config_views(floor.programs), "greeting=hello")


@pytest.mark.skipif(not HAS_DIG, reason="needs dig")
def test_the_dns_page_lists_every_instance(floor: Floor) -> None:
    """The page's three queries return the address and all ports."""
    addresses, *services = (
        floor.terminals.run(command).stdout for command in commands("dns")["dig"]
    )
    assert addresses == "127.0.0.1\n"
    assert [srv_ports(service) for service in services] == [ALL_PORTS, ALL_PORTS]


@pytest.mark.parametrize("protocol", ["sdk", "eureka", "nacos", "consul"])
def test_out_of_service_by_one_protocol_is_seen_by_all(floor: Floor, protocol: str) -> None:
    """Each protocol takes instances of all protocols out of service, and puts them back."""
    ports = {SDK_PORT, *(example.port for example in PRESENT if example.folder == "python")}
    targets = [instance for instance in floor.registry.get("orders") if instance.port in ports]
    assert len(targets) == len(ports)
    for enabled, wanted in ((False, ALL_PORTS - ports), (True, ALL_PORTS)):
        if protocol == "sdk":
            for instance in targets:
                floor.registry.update("orders", instance.id, enabled=enabled, any_owner=True)
        else:
            floor.operate(f"enable_by_{protocol}", *((enabled, t.id, t.port) for t in targets))
        until_all(floor.views(), wanted)


@pytest.mark.parametrize("protocol", ["sdk", "nacos_http", "nacos_grpc", "consul"])
def test_configuration_published_by_one_protocol_is_seen_by_all(
    floor: Floor, protocol: str
) -> None:
    """A new version reaches running Nacos and Consul clients, and the SDK."""
    content = f"greeting=from {protocol}"
    configuration = floor.registry.configuration
    if protocol == "sdk":
        configuration.publish("orders.properties", content)
    else:
        floor.operate(f"publish_by_{protocol}", (content,))
    assert configuration.get("orders.properties").text == content
    until_all(config_views(floor.programs), content)


def test_every_client_sees_instances_come_and_go(floor: Floor, measured: list[str]) -> None:
    """Running clients notice a new instance and its removal; the delays are reported."""
    views = instance_views(floor.programs)
    longest = dict.fromkeys(views, 0.0)
    for port in range(8002, 8007):
        # Vary the moment within the clients' polling intervals.
        time.sleep(0.4 * (port - 8002))
        with floor.registry.register("orders", host="127.0.0.1", port=port):
            for name, seconds in until_all(views, ALL_PORTS | {port}).items():
                longest[name] = max(longest[name], seconds)
        until_all(views, ALL_PORTS)
    title = "A new instance is printed after (longest of 5; the Eureka clients poll every 2 s):"
    measured.append(as_table(title, longest.items()))


@needs_gateway
def test_the_gateway_reaches_a_service_of_the_sdk(floor: Floor, web_port: int) -> None:
    """Spring Cloud Gateway routes by name to a service that the SDK registered."""
    request = "curl -sS http://127.0.0.1:8030/payments/cards"
    with floor.registry.register("payments", host="127.0.0.1", port=web_port):
        until_all({"curl": lambda: floor.terminals.run(request).stdout}, "reached /cards")


@needs_gateway
def test_the_gateway_page_reaches_its_service(floor: Floor) -> None:
    """The page's request returns the file that the page's service serves."""
    service = floor.terminals.start("java", "Spring Cloud Gateway", 1)
    request = commands("java")["Spring Cloud Gateway"][2]
    try:
        wait_until(lambda: "<project" in floor.terminals.run(request).stdout, service.log.read_text)
    finally:
        # `ss-govern run` stops its program only if it is not killed itself. A second Ctrl-C ends
        # its pause for the gateway's cache.
        service.interrupt()
        wait_until(lambda: "serves 70 s more" in service.log.read_text(), service.log.read_text)
        service.interrupt()
        wait_until(lambda: not service.is_running)


@pytest.mark.skipif(not (HAS_JAVA and ISOLATED), reason="needs Java and a network namespace")
def test_a_dubbo_consumer_follows_its_provider(floor: Floor) -> None:
    """The consumer calls the provider, which the SDK sees too, and notices when it is gone."""
    provider, consumer = (floor.terminals.start("java", "Dubbo", block) for block in (0, 1))
    view = {"consumer": lambda: consumer.last("greeter")}
    until_all(view, "hello world from port 8034", START_S_MAX)
    assert [instance.port for instance in floor.registry.get("greeter-provider")] == [8034]
    mapping = floor.registry.configuration.get("example.Greeter", group="mapping")
    assert mapping.text == "greeter-provider"
    provider.interrupt()
    until_all(view, "no provider")
    wait_until(lambda: not floor.registry.get("greeter-provider"))
    consumer.kill()


def test_ctrl_c_deregisters_and_leaves_nothing_behind(floor: Floor) -> None:
    """Each program removes its instance before it exits, and none wrote to the home directory."""
    for program in floor.programs.values():
        program.interrupt()
    until_all(
        {example.section: lambda p=p: p.is_running for example, p in floor.programs.items()}, False
    )
    assert [instance.port for instance in floor.registry.get("orders")] == [SDK_PORT]
    assert not list(floor.terminals.home.rglob("*"))
