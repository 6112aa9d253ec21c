"""The table of faults and clients in the manual. Select a fault with `-k cut_off`.

A fault of one node lasts until every client has fresh data again, so a client that stays at that
node fails the test. The seconds are printed and not asserted, because the machine may be busy;
tests/sim/test_unfit_nodes_sim.py holds the node to its times.
"""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack

import pytest
from fault_reports import RUNNING
from fault_site import CLIENTS, FaultSite
from install_faults import BUILT
from programs import ISOLATED
from support.hosts import Hosts

KINDS = (*sorted(RUNNING.values()), "gateway", "spring-config-balanced", "spring-config", "dns")
IN_ORDER = ("spring-config", "dns")
"""These libraries ask their first address every time, so they stay at a node that answers."""
FAULT_S = 20


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[FaultSite]:
    if not ((BUILT / "nacos-go").exists() and shutil.which("haproxy") and shutil.which("nft")):
        pytest.skip("needs Java, Go, haproxy and nft")
    with ExitStack() as stack:
        if ISOLATED and not os.access("/run", os.W_OK):
            # `ip netns` writes there; the mount is private to `make compat`.
            subprocess.run(["mount", "-t", "tmpfs", "tmpfs", "/run"], check=True)
        hosts = Hosts(CLIENTS)
        stack.callback(hosts.remove)
        if reason := hosts.build():
            pytest.skip(f"may not make a network: {reason}")
        stack.enter_context(hosts.on(CLIENTS))
        yield FaultSite(hosts, tmp_path_factory.mktemp("faults"), stack)


def killed(site: FaultSite, repairs: ExitStack) -> None:
    site.cluster.nodes[1].kill()
    repairs.callback(site.cluster.nodes[1].start)


def paused(site: FaultSite, repairs: ExitStack) -> None:
    site.cluster.nodes[1].send(signal.SIGSTOP)
    repairs.callback(site.cluster.nodes[1].send, signal.SIGCONT)


def cut_off(site: FaultSite, repairs: ExitStack) -> None:
    site.hosts.cut([1], [2, 3])
    repairs.callback(site.hosts.heal)


def full_disk(site: FaultSite, repairs: ExitStack) -> None:
    site.disk.fill()
    repairs.callback(site.disk.empty)
    # The log has reserved some space, which must be used up first.
    site.write_until(lambda: "has a full disk" in site.cluster.nodes[1].said())


def large_packets(site: FaultSite, repairs: ExitStack) -> None:
    peers = f"{site.hosts.address(2)}-{site.hosts.address(3)} meta length > 1400"
    site.hosts.drop(1, inbound=f"ip saddr {peers}", outbound=f"ip daddr {peers}")
    repairs.callback(site.hosts.heal)
    site.write_until(lambda: "check its firewall" in site.cluster.nodes[1].said())


def lost_majority(site: FaultSite, repairs: ExitStack) -> None:
    for number in (2, 3):
        site.cluster.nodes[number].kill()
        repairs.callback(site.cluster.nodes[number].start)


def all_restart(site: FaultSite, repairs: ExitStack) -> None:
    site.cluster.kill()
    site.reports.counted_from = site.tick
    repairs.callback(site.cluster.start)


def restore(site: FaultSite, repairs: ExitStack) -> None:
    site.run("backup all.ssgb")
    all_restart(site, repairs)
    for node in site.cluster.nodes.values():
        shutil.rmtree(node.data_dir)
    site.run(f"restore all.ssgb --data-dir {site.cluster.nodes[1].data_dir}")


OF_ONE_NODE = (killed, paused, cut_off, full_disk, large_packets)


@pytest.mark.timeout(1200)
@pytest.mark.parametrize("fault", [*OF_ONE_NODE, lost_majority, all_restart, restore])
def test_clients_survive(
    site: FaultSite, fault: Callable[[FaultSite, ExitStack], None], measured: list[str]
) -> None:
    """Clients leave a faulty node, recover from an outage, and list every running instance."""
    site.gather_clients()
    site.reports.reset()
    print(f"{time.strftime('%T')} the fault begins")
    try:
        with ExitStack() as repairs:
            fault(site, repairs)
            time.sleep(FAULT_S)
            if fault in OF_ONE_NODE:
                site.until_fresh(but=IN_ORDER if fault in (cut_off, large_packets) else ())
        site.until_well()
    finally:
        cells = {kind: site.reports.cell(kind) for kind in KINDS}
        rows = (f"  {kind:24}{cell}" for kind, cell in cells.items())
        measured.append("\n".join([f"{fault.__name__}: old data, failed writes and reads", *rows]))
        print(measured[-1])
    assert not [kind for kind, cell in cells.items() if cell.was_unlisted]
    assert not cells["gateway"].failed_reads
    if fault is lost_majority:
        assert not [kind for kind, cell in cells.items() if cell.failed_reads]
