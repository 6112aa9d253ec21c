"""Six nodes take SDK clients and a starter through the failure of their home, with no failed call.

Each node runs on a machine of its own, which is a network namespace. During each fault, both
callees replace their only instance, and a drained instance fails every call that still reaches it.
"""

from __future__ import annotations

import os
import signal
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import pytest
from faults.eight_faults import enter_network
from faults.stock_watch import fetch, repeat
from harness.pages import INSTALLED
from harness.spring_programs import Program, needs_spring
from support.clusters import Cluster, is_whole
from support.home_sites import WAIT_S, HomeSite
from support.processes import NodeProcess
from support.waiting import wait_until

from benchmarks.company.real_starters import JAR
from ssgovern import blocking

pytestmark = [needs_spring, pytest.mark.timeout(1200)]

NODES = 6
_FLAGS = "--listen-insecure", "--http-host=0.0.0.0", "--http-port=7421"
_STARTERS_CALLEE = "stock"


class SixNodes:
    """The cluster, and a Spring application that keeps calling."""

    def __init__(self, stack: ExitStack, root: Path) -> None:
        hosts = self.hosts = enter_network(stack, NODES + 1, NODES + 1)

        def place(number: int, data_dir: Path) -> NodeProcess:
            host, launcher = hosts.address(number), hosts.launcher(number)
            return NodeProcess(data_dir, host=host, port=7420, launcher=launcher)

        secret = f"--cluster-secret={os.urandom(16).hex()}"
        cluster = self.cluster = Cluster(root, 3, NODES - 3, secret, *_FLAGS, place=place)
        stack.callback(cluster.kill)
        cluster.start()
        registry = stack.enter_context(blocking.connect(cluster.addresses, timeout=WAIT_S))
        self.site = HomeSite(registry, cluster.addresses, stack)
        self.until_whole()
        self.site.replace(_STARTERS_CALLEE)
        registry.configuration.publish("cart.properties", "cart.title=cart")
        servers = ",".join(f"{node.host}:7421" for node in cluster.nodes.values())
        command = ["java", "-XX:TieredStopAtLevel=1", f"-Duser.home={root}", "-jar"]
        command += [str(INSTALLED / JAR), "--server.port=8080"]
        command.append(f"--ssgovern.server={servers}")
        jvm = Program(command, 8080, root / "jvm.log", {"PATH": os.environ["PATH"]})
        stack.callback(jvm.process.wait)
        stack.callback(jvm.process.kill)
        jvm.registered()
        self.statuses = Counter[int]()
        repeat(stack, lambda: self.statuses.update([fetch("http://127.0.0.1:8080/")[0]]), 0.1)

    def until_whole(self) -> None:
        status = self.site.registry.cluster_status
        wait_until(lambda: is_whole(NODES)(status()), status, WAIT_S)


def killed(six: SixNodes, home: int, repairs: ExitStack) -> None:
    six.cluster.nodes[home].kill()
    repairs.callback(six.cluster.nodes[home].start)


def paused(six: SixNodes, home: int, repairs: ExitStack) -> None:
    six.cluster.nodes[home].send(signal.SIGSTOP)
    repairs.callback(six.cluster.nodes[home].send, signal.SIGCONT)


def cut_off(six: SixNodes, home: int, repairs: ExitStack) -> None:
    six.hosts.cut([home], six.cluster.nodes.keys() - {home})
    repairs.callback(six.hosts.heal)


def test_no_call_fails_with_the_home(tmp_path: Path, measured: list[str]) -> None:
    """The starter polls the faulty node, and the SDK's clients follow a service through it."""
    with ExitStack() as stack:
        six = SixNodes(stack, tmp_path)
        for fault in (killed, paused, cut_off):
            _play(six, fault, measured)


def _play(
    six: SixNodes, fault: Callable[[SixNodes, int, ExitStack], None], measured: list[str]
) -> None:
    site = six.site
    six.until_whole()
    six.statuses.clear()
    [home] = site.nodes_of_subscribers(_STARTERS_CALLEE, 1)
    callee = next(site.names(not_at=home))
    site.replace(callee)
    callers = [site.start_caller(next(site.names(led_by=home)), callee) for _ in range(3)]
    assert site.nodes_of_subscribers(callee, 3) == [home] * 3
    with ExitStack() as repairs:
        fault(six, home, repairs)
        assert site.replace(callee) == 3
        assert site.replace(_STARTERS_CALLEE) == 1
    six.until_whole()
    site.replace(callee)
    site.replace(_STARTERS_CALLEE)
    outcomes = sum((Counter(caller.stop()) for caller in callers), Counter[str]())
    measured.append(f"{fault.__name__}: SDK {dict(outcomes)}, starter {dict(six.statuses)}")
    assert (set(outcomes), set(six.statuses)) == ({"200"}, {200})
