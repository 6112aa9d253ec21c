"""The eight faults of a cluster of three nodes. Each one adds its repair to a stack."""

from __future__ import annotations

import os
import signal
import subprocess
from collections.abc import Callable
from contextlib import ExitStack
from typing import Protocol

import pytest
from harness.programs import ISOLATED
from support.clusters import Cluster
from support.disks import SmallDisk
from support.hosts import Hosts
from support.waiting import wait_until

from ssgovern import blocking

FAULT_S = 20
"""A fault lasts at least this long, which is more than a session or a lease lives."""
WAIT_S_MAX = 240


class Site(Protocol):
    """Node n runs on machine n, and node 1 keeps its data on `disk`."""

    cluster: Cluster
    hosts: Hosts
    disk: SmallDisk
    registry: blocking.Registry

    def run(self, arguments: str) -> str:
        """Run a command of ss-govern as the admin."""


def enter_network(stack: ExitStack, machines: int, own: int) -> Hosts:
    """Create machines without a route outside, and move this thread to the machine `own`."""
    if ISOLATED and not os.access("/run", os.W_OK):
        # `ip netns` writes there; the mount is private to `make compat`.
        subprocess.run(["mount", "-t", "tmpfs", "tmpfs", "/run"], check=True)
    hosts = Hosts(machines)
    stack.callback(hosts.remove)
    if reason := hosts.build():
        pytest.skip(f"may not make a network: {reason}")
    stack.enter_context(hosts.on(own))
    return hosts


def _write_until(site: Site, is_noticed: Callable[[], bool]) -> None:
    """Publish long items until a fault has been noticed that small writes do not meet."""

    def write() -> bool:
        site.registry.configuration.publish("ballast", os.urandom(100_000).hex())
        return is_noticed()

    wait_until(write, seconds=WAIT_S_MAX)


def killed(site: Site, repairs: ExitStack) -> None:
    site.cluster.nodes[1].kill()
    repairs.callback(site.cluster.nodes[1].start)


def paused(site: Site, repairs: ExitStack) -> None:
    site.cluster.nodes[1].send(signal.SIGSTOP)
    repairs.callback(site.cluster.nodes[1].send, signal.SIGCONT)


def cut_off(site: Site, repairs: ExitStack) -> None:
    site.hosts.cut([1], [2, 3])
    repairs.callback(site.hosts.heal)


def full_disk(site: Site, repairs: ExitStack) -> None:
    site.disk.fill()
    repairs.callback(site.disk.empty)
    # The log has reserved some space, which must be used up first.
    _write_until(site, lambda: "has a full disk" in site.cluster.nodes[1].said())


def large_packets(site: Site, repairs: ExitStack) -> None:
    def notices() -> int:
        # A post-quantum key share makes a TLS handshake too large as well, which cuts the node off.
        said = site.cluster.nodes[1].said()
        return said.count("check its firewall") + said.count("the TLS handshake took too long")

    earlier = notices()
    peers = f"{site.hosts.address(2)}-{site.hosts.address(3)} meta length > 1400"
    site.hosts.drop(1, inbound=f"ip saddr {peers}", outbound=f"ip daddr {peers}")
    repairs.callback(site.hosts.heal)
    _write_until(site, lambda: notices() > earlier)


def lost_majority(site: Site, repairs: ExitStack) -> None:
    for number in (2, 3):
        site.cluster.nodes[number].kill()
        repairs.callback(site.cluster.nodes[number].start)


def all_restart(site: Site, repairs: ExitStack) -> None:
    site.cluster.kill()
    repairs.callback(site.cluster.start)


def restore(site: Site, repairs: ExitStack) -> None:
    site.run("backup all.ssgb")
    all_restart(site, repairs)
    for node in site.cluster.nodes.values():
        node.data_dir.rename(node.data_dir.with_suffix(".old"))
    first = site.cluster.nodes[1].data_dir
    site.run(f"restore all.ssgb --data-dir {first} --access-from {first.with_suffix('.old')}")
    if (telemetry := first.with_suffix(".old") / "telemetry").exists():
        telemetry.rename(first / "telemetry")


Fault = Callable[[Site, ExitStack], None]
OF_ONE_NODE = (killed, paused, cut_off, full_disk, large_packets)
OUTAGES = (lost_majority, all_restart, restore)
