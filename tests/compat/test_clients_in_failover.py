"""All example programs against a cluster of three, whose nodes are killed one after another.

A client that has several addresses chooses its node itself, so only killing each node in turn is
sure to hit every client.
"""

from __future__ import annotations

import shutil
import time
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass, field

import pytest
from harness.balancer import balancing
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
    ports_in,
    ports_in_dns,
    until_all,
)
from support.clusters import Cluster, is_whole
from support.nacos_clients import nacos_port
from support.ports import free_port
from support.waiting import wait_until

from ssgovern import blocking

NODES = (1, 2, 3)
LIVING = {example.port for example in PRESENT}
HAS_DUBBO = HAS_JAVA and ISOLATED
HAS_GATEWAY = HAS_JAVA and shutil.which("curl") is not None

REMOVED_AFTER_S = {
    "py-eureka-client": 2 * 15,
    "nacos-sdk-python, HTTP": 30 + 5,
    "nacos-sdk-python, gRPC": 180,
    "nacos-sdk-go": 180,
    "py-consul": 15 + 60 + 30,
}
"""How long the original server may keep the instance of a dead client.

Eureka waits for twice the lease. Nacos looks for expired beats every 5 s, and keeps the gRPC
clients of a dead node for three minutes. Consul removes critical services every 30 s.
"""
SLOW_MACHINE_S = 10
"""Slack for a busy machine. `tests/sim/test_foreign_sim.py` checks the tightest time without it."""


@dataclass
class Site:
    """The cluster, and everything that is connected to it."""

    cluster: Cluster
    ports: dict[str, dict[int, int]]
    """By protocol and node."""
    terminals: Terminals
    registry: blocking.Registry
    programs: dict[Example, Program]
    consumer: Program | None
    lines_before: dict[Example, int] = field(default_factory=dict)
    """How many lists each program had printed when all were up."""

    def until_whole(self) -> None:
        status = self.registry.cluster_status
        wait_until(lambda: is_whole(len(NODES))(status()), status, CHANGE_S_MAX)
        # A node opens the protocols' ports after it has joined the cluster.
        ports = [port for by_node in self.ports.values() for port in by_node.values()]
        wait_until(lambda: all(map(is_listening, ports)))

    def assert_no_living_instance_was_missing(self) -> None:
        for example, program in self.programs.items():
            lists = map(ports_in, program.printed("orders")[self.lines_before[example] :])
            assert not [LIVING - ports for ports in lists if not ports >= LIVING], program.log


def _addresses(ports: dict[str, dict[int, int]], *nodes: int) -> dict[str, str]:
    return {
        "EUREKA_URL": ",".join(f"http://127.0.0.1:{ports['eureka'][n]}/eureka" for n in nodes),
        "NACOS_ADDR": ",".join(f"127.0.0.1:{ports['nacos'][n]}" for n in nodes),
    }


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    scratch = tmp_path_factory.mktemp("site")
    cluster = Cluster(scratch, len(NODES))
    ports = {name: {n: free_port() for n in NODES} for name in ("eureka", "consul", "dns")}
    ports["nacos"] = {n: nacos_port() for n in NODES}
    balancer_port = free_port()
    variables = {**_addresses(ports, *NODES), "CONSUL_PORT": str(balancer_port)}
    with ExitStack() as stack:
        stack.enter_context(balancing(balancer_port, ports["consul"].values()))
        stack.callback(cluster.kill)
        terminals = stack.enter_context(Terminals("failover", scratch, **variables))
        for number, node in cluster.nodes.items():
            node.log = terminals.logs / f"node-{number}.log"
            node.arguments += tuple(f"--{name}-port={ports[name][number]}" for name in ports)
        cluster.start()
        registry = stack.enter_context(blocking.connect(cluster.addresses, timeout=CHANGE_S_MAX))
        site = Site(cluster, ports, terminals, registry, {}, None)
        site.until_whole()
        registry.configuration.publish("orders.properties", "greeting=hello")
        site.programs = {
            example: terminals.start(example.folder, example.section) for example in PRESENT
        }
        until_all(instance_views(site.programs), LIVING, START_S_MAX)
        if HAS_GATEWAY:
            terminals.start("java", "Spring Cloud Gateway")
            wait_until(lambda: terminals.run("curl 127.0.0.1:8030").returncode == 0)
        if HAS_DUBBO:
            terminals.start("java", "Dubbo", 0)
            consumer = site.consumer = terminals.start("java", "Dubbo", 1)
            until_all({"Dubbo": lambda: consumer.last("greeter")}, "hello world from port 8034")
        site.lines_before = {
            example: len(p.printed("orders")) for example, p in site.programs.items()
        }
        yield site


def _all_follow_changes(site: Site, dead: int, web_port: int) -> dict[str, float]:
    """Make changes while a node is dead; return the seconds until each client printed the first."""
    began = time.monotonic()
    views = instance_views(site.programs)
    if HAS_DIG:
        for number in set(NODES) - {dead}:
            port = site.ports["dns"][number]
            views[f"dig, node {number}"] = lambda port=port: ports_in_dns(site.terminals, port)
    new = 8000 + dead
    with site.registry.register("orders", host="127.0.0.1", port=new):
        registered_s = time.monotonic() - began
        needed = until_all(views, LIVING | {new})
    site.registry.configuration.publish("orders.properties", f"greeting=without {dead}")
    until_all(config_views(site.programs), f"greeting=without {dead}")
    if HAS_GATEWAY:
        request = f"curl -sS http://127.0.0.1:8030/payments-{dead}/cards"
        with site.registry.register(f"payments-{dead}", host="127.0.0.1", port=web_port):
            until_all({"gateway": lambda: site.terminals.run(request).stdout}, "reached /cards")
    return {name: registered_s + seconds for name, seconds in needed.items()}


@pytest.mark.timeout(900)
def test_every_client_recovers_from_the_loss_of_its_node(
    site: Site, web_port: int, measured: list[str]
) -> None:
    """After kill -9 of any node, clients see new instances and configuration, and stay listed."""
    longest = dict.fromkeys(instance_views(site.programs), 0.0)
    for number, node in site.cluster.nodes.items():
        node.kill()
        needed = _all_follow_changes(site, number, web_port)
        longest = {name: max(seconds, needed[name]) for name, seconds in longest.items()}
        node.start()
        site.until_whole()
    site.assert_no_living_instance_was_missing()
    title = "From kill -9 of a node until a new instance is printed (longest of 3):"
    measured.append(as_table(title, longest.items()))


def test_clients_that_die_with_their_node_expire_and_the_others_stay(
    site: Site, measured: list[str]
) -> None:
    """Dead instances go within their protocols' times, while every old lease of the living ends."""
    doomed = {
        example.port + 100: example for example in PRESENT if example.section in REMOVED_AFTER_S
    }
    node_1 = {**_addresses(site.ports, 1), "CONSUL_PORT": str(site.ports["consul"][1])}
    programs = [
        site.terminals.start(example.folder, example.section, PORT=str(port), **node_1)
        for port, example in doomed.items()
    ]
    until_all(instance_views(site.programs), LIVING | set(doomed))
    site.cluster.nodes[1].kill()
    for program in programs:
        program.kill()

    with site.registry.subscribe("orders") as orders:
        is_listed = {
            example.section: lambda port=port: any(
                instance.port == port for instance in orders.instances
            )
            for port, example in doomed.items()
        }
        needed = until_all(is_listed, False, max(REMOVED_AFTER_S.values()))
    measured.append(as_table("A client killed with its node is removed after:", needed.items()))
    assert not [name for name in needed if needed[name] > REMOVED_AFTER_S[name] + SLOW_MACHINE_S]
    until_all(instance_views(site.programs), LIVING)
    site.assert_no_living_instance_was_missing()


@pytest.mark.skipif(not HAS_DUBBO, reason="needs Java and a network namespace")
def test_dubbo_never_lost_its_provider_and_finds_a_new_one(site: Site) -> None:
    """No call failed during the failovers, and the consumer still follows changes."""
    consumer = site.consumer
    assert consumer is not None
    answers = consumer.printed("greeter")
    assert set(answers[answers.index("hello world from port 8034") :]) == {
        "hello world from port 8034"
    }
    site.terminals.start("java", "Dubbo", 0, PORT="8035")
    until_all({"Dubbo": lambda: consumer.last("greeter")}, "hello world from port 8035")
