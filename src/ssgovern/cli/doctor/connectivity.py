"""Connects to addresses from the operator's machine, and reports the step at which that fails.

Only addresses that the operator has named, or that the cluster advertises, are dialled.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Literal, NamedTuple

from ssgovern.cli.connection import connected
from ssgovern.cli.options import Target
from ssgovern.errors import (
    Cause,
    InvalidArgumentError,
    PermissionDeniedError,
    SsGovernError,
    UnauthenticatedError,
)
from ssgovern.model import instance_id
from ssgovern.model.hosts import is_any, is_loopback
from ssgovern.sdk.client.connections.addresses import parse_addresses
from ssgovern.sdk.client.connections.tls import dialler_of
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.client.values import ClusterStatus
from ssgovern.server.health.causes import remedy_for
from ssgovern.server.health.checklist import host_of
from ssgovern.server.health.findings import Finding, by_node, named
from ssgovern.server.health.nodes import Facts
from ssgovern.transport.channel import open_channel
from ssgovern.transport.tls import TlsDialler
from ssgovern.wire.frames import MessageType

Step = Literal["name", "port", "silent", "tls", "token", "protocol"]

_STEP_S = 5.0
_NACOS_GRPC_OFFSET = 1_000
_NACOS_GRPC, _DNS_UDP = "the gRPC port (nacos.port + 1000)", "dns.port over UDP"
_GOES_WITH = {_NACOS_GRPC: "nacos.port", _DNS_UDP: "dns.port"}
_DNS_QUERY = bytes.fromhex("0001 0000 0001 0000 0000 0000 00 0002 0001")
"""Asks for the root's name servers, which a node refuses at once."""
_DNS_RESEND_S = 1.0
_STEPS: dict[Step, tuple[str, str]] = {
    "name": ("the name does not resolve", "correct the name, or its DNS record."),
    "port": (
        "the name resolves, but the port does not answer",
        "start the node; check its listen.host, listen.port and listen.advertise, and firewalls.",
    ),
    "silent": (
        "the port accepts connections, but then nothing answers",
        (
            "check whether the process is stopped or swapping, and whether the network drops large"
            " packets (unequal MTUs)."
        ),
    ),
    "tls": (
        "the port answers, but TLS fails",
        (
            "pass the nodes' CA with --tls-ca if they use TLS, and a client certificate if they"
            " require one. A node's certificate must name the address."
        ),
    ),
    "token": (
        "the node answers, but rejects the token",
        (
            "pass an admin's token with SS_GOVERN_TOKEN or --token-file. If other nodes accept it,"
            " compare their access.admin_token_hash and clocks."
        ),
    ),
    "protocol": (
        "the port is open, but no ready node answers on it",
        (
            "use the node's listen.port, not its HTTP port. If the port is right, read the"
            " node's log."
        ),
    ),
}


class Reached(NamedTuple):
    """The result of connecting to one address: the step that failed, or the node's cluster."""

    address: str
    failed: Step | None = None
    why: str = ""
    cluster_id: bytes = b""
    cause: str = ""
    is_joining: bool = False
    """Whether the node is configured for a cluster, but has not learnt its id yet."""

    def finding(self, whose: str, nodes: Iterable[int] = ()) -> Finding:
        """Describe the failure. `whose` says where the address comes from."""
        assert self.failed is not None, "only a failure is a finding"
        problem, remedy = _STEPS[self.failed]
        remedy, nodes = remedy_for(self.cause) or remedy, tuple(nodes)
        if self.failed == "port" and not nodes:
            remedy += " If it has left the cluster, drop it from --server or SS_GOVERN_SERVER."
        problem = f"{self.address} ({whose}), from this machine: {problem}"
        return Finding(f"reach-{self.failed}", "warning", problem, remedy, self.why, nodes)


async def reach_all(target: Target, addresses: Iterable[str]) -> list[Reached]:
    """Connect to all addresses concurrently."""
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(_reach(target, address)) for address in addresses]
    return [task.result() for task in tasks]


async def _reach(target: Target, address: str) -> Reached:
    (host, port), *_ = parse_addresses(address)
    loop, dialler = asyncio.get_running_loop(), dialler_of(target.tls)
    step_s = min(target.timeout_s, _STEP_S)
    try:
        async with asyncio.timeout(step_s):
            await loop.getaddrinfo(host, port)
    except (OSError, UnicodeError) as error:
        return Reached(address, "name", str(error) or "no answer from DNS")
    if why := await why_closed(host, port, step_s):
        return Reached(address, "port", why)
    step: Step = "tls"
    deadline = loop.time() + step_s
    try:
        if dialler is not None:
            (await open_channel(host, port, _ignore, deadline=deadline, tls=dialler)).abort()
        step = "protocol"
        async with connected(replace(target, server=address)) as registry:
            return await _cluster_of(registry, address)
    except (UnauthenticatedError, PermissionDeniedError) as error:
        return Reached(address, "token", error.message)
    except SsGovernError as error:
        cause = error.fields.get("cause", "")
        if step == "tls":
            step = "silent" if cause == Cause.SILENT else step
        elif await _is_refused_by_tls(host, port, dialler, loop.time() + step_s):
            step = "tls"
        return Reached(address, step, error.message, cause=cause)


async def _cluster_of(registry: Registry, address: str) -> Reached:
    if cluster_id := (await registry.status()).cluster_id:
        return Reached(address, cluster_id=cluster_id)
    try:
        await registry.cluster_status()
    except InvalidArgumentError:
        # Only a node that stands alone has no cluster status.
        return Reached(address)
    return Reached(address, is_joining=True)


async def _is_refused_by_tls(
    host: str, port: int, dialler: TlsDialler | None, deadline: float
) -> bool:
    """A node that requires TLS, or a client's certificate, says so only after a first request."""
    try:
        channel = await open_channel(host, port, _ignore, deadline=deadline, tls=dialler)
    except SsGovernError as error:
        return error.fields.get("cause") == Cause.TLS
    try:
        await channel.send_request(MessageType.STATUS, b"", deadline)
    except SsGovernError as error:
        return (channel.cause or error).fields.get("cause") == Cause.TLS
    finally:
        channel.abort()
    return False


async def why_closed(host: str, port: int, timeout_s: float = _STEP_S) -> str:
    """Return why no TCP connection can be made; empty if one can."""
    deadline = asyncio.get_running_loop().time() + timeout_s
    try:
        (await open_channel(host, port, _ignore, deadline=deadline)).abort()
    except SsGovernError as error:
        return error.message
    return ""


def _ignore(_type: int, _request_id: int, _body: bytes) -> None:
    """Ignore a push: the connection is closed at once."""


def check_reached(
    status: ClusterStatus, given: Sequence[Reached], advertised: Sequence[Reached]
) -> Iterator[Finding]:
    """Check that the given and the advertised addresses all lead to this cluster."""
    owners = {node.address: node.node_id for node in status.nodes or status.awaited}
    for result in (*given, *advertised):
        nodes = [owners[result.address]] if result.address in owners else []
        whose = f"advertised by {named(nodes)}" if nodes else "given with --server"
        if result.failed:
            yield result.finding(whose, nodes)
        elif result.is_joining:
            if status.nodes:
                problem = f"the node at {result.address} ({whose}) has not joined the cluster yet"
                remedy = (
                    "a new cluster takes a few seconds to form: run `doctor` again. If this lasts,"
                    " the node's log says what it waits for."
                )
                yield Finding("forming", "warning", problem, remedy, nodes=tuple(nodes))
        elif status.nodes and result.cluster_id != status.cluster_id:
            yield Finding(
                "other-cluster",
                "warning",
                f"the node at {result.address} ({whose}) stands alone, or is in another cluster",
                (
                    "clients of that node see different data. If the address is wrong,"
                    " correct it. Otherwise give that node this cluster's [cluster] section,"
                    " and move its data_dir aside. If its id was used in this cluster before,"
                    " it needs a new id: see docs/en/operate/cluster.md, Replace a dead node."
                ),
                f"its cluster id is {result.cluster_id.hex() or 'not set'}",
                tuple(nodes),
            )


async def check_other_ports(status: ClusterStatus, facts: Facts) -> list[Finding]:
    """Check the HTTP port and the ports for other registries' clients, on every node."""
    hosts = {node.node_id: host_of(node.address) for node in status.nodes if node.address}
    tasks: dict[str, dict[int, asyncio.Task[str]]] = {}
    async with asyncio.TaskGroup() as group:
        for node in facts.keys() & hosts.keys():
            for name, host, port in _ports(facts[node].settings.items(), hosts[node]):
                probe = why_no_dns if name == _DNS_UDP else why_closed
                tasks.setdefault(name, {})[node] = group.create_task(probe(host, port))
    results = {name: {n: task.result() for n, task in of.items()} for name, of in tasks.items()}
    return list(closed_ports(results))


def closed_ports(results: Mapping[str, Mapping[int, str]]) -> Iterator[Finding]:
    """Name the closed ports. `results` has, by port and node, why it is closed, or nothing."""
    for name, of_nodes in sorted(results.items()):
        if closed := {node: why for node, why in of_nodes.items() if why}:
            # A firewall may keep the operator's machine from a protocol on purpose, but not from
            # some nodes only, or from one of two ports that the same clients need.
            related = (*of_nodes.values(), *results.get(_GOES_WITH.get(name, ""), {}).values())
            yield Finding(
                "port-closed",
                "advice" if all(related) else "warning",
                f"{name} of {named(closed)} cannot be reached from this machine",
                "if clients need this port, open it in the firewall.",
                by_node(closed),
                tuple(sorted(closed)),
            )


async def why_no_dns(host: str, port: int, timeout_s: float = _STEP_S) -> str:
    """Return why a DNS query over UDP gets no response; empty if it gets one."""
    loop = asyncio.get_running_loop()
    try:
        async with asyncio.timeout(timeout_s):
            family, *_, address = (await loop.getaddrinfo(host, port, type=socket.SOCK_DGRAM))[0]
            with socket.socket(family, socket.SOCK_DGRAM) as udp:
                udp.settimeout(0)
                udp.connect(address)
                while True:
                    udp.send(_DNS_QUERY)
                    with suppress(TimeoutError):
                        async with asyncio.timeout(_DNS_RESEND_S):
                            await loop.sock_recv(udp, 512)
                            return ""
    except OSError as error:
        return f"{instance_id(host, port)}: {error.strerror or 'no response'}"


def _ports(items: Iterable[tuple[str, str]], advertised: str) -> Iterator[tuple[str, str, int]]:
    settings = dict(items)
    for key, value in settings.items():
        section, _, name = key.partition(".")
        if name != "port" or value == "0" or section == "listen":
            continue
        hosts = (advertised if is_any(h) else h for h in settings[f"{section}.host"].split(","))
        host = next((h for h in hosts if is_loopback(advertised) or not is_loopback(h)), None)
        if host is not None:
            yield key, host, int(value)
            if section == "nacos":
                yield _NACOS_GRPC, host, int(value) + _NACOS_GRPC_OFFSET
            elif section == "dns":
                yield _DNS_UDP, host, int(value)


def given_addresses(target: Target) -> list[str]:
    """Return the addresses of `--server`, as `host:port`."""
    return [instance_id(host, port) for host, port in parse_addresses(target.server)]
