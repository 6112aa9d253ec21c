"""Clients and nodes with and without homes mix, while a cluster of 0.8.0 is upgraded."""

from __future__ import annotations

import signal
from contextlib import ExitStack
from pathlib import Path

import pytest
from support.archives import extract
from support.clusters import Cluster, has_rejoined, is_whole
from support.home_sites import WAIT_S, HomeSite
from support.waiting import wait_until

from ssgovern import blocking

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(1200)]

NODES, HOME = 5, 5


def test_no_call_fails_while_the_nodes_are_upgraded(tmp_path: Path) -> None:
    """Each drain counts both SDKs, also while the only new node relays from old ones."""
    extract(Path(__file__).parents[2] / "formats/9-0.8.0/source.tar.xz", tmp_path)
    cluster = Cluster(tmp_path, 3, NODES - 3)
    for node in cluster.nodes.values():
        node.launcher = "env", f"PYTHONPATH={tmp_path / 'src'}"
    with ExitStack() as stack:
        stack.callback(cluster.kill)
        cluster.start()
        registry = stack.enter_context(blocking.connect(cluster.addresses, timeout=WAIT_S))
        site, status = HomeSite(registry, cluster.addresses, stack), registry.cluster_status
        wait_until(lambda: is_whole(NODES)(status()), status, WAIT_S)
        callee = next(site.names(not_at=HOME))
        site.replace(callee)
        callers = [
            site.start_caller(next(site.names()), callee, e) for e in (None, tmp_path / "src")
        ]
        assert HOME not in site.nodes_of_subscribers(callee, 2)
        for number in reversed(cluster.nodes):
            assert site.replace(callee) >= len(callers)
            before, node = status(), cluster.nodes[number]
            assert node.kill(signal.SIGTERM) == 0
            node.launcher = ()
            node.start()
            wait_until(lambda n=number, b=before: has_rejoined(n, b)(status()), status, WAIT_S)
            wait_until(lambda: is_whole(NODES)(status()), status, WAIT_S)
            if number == HOME:
                callers.append(site.start_caller(next(site.names(led_by=HOME)), callee))
                wait_until(lambda: HOME in site.nodes_of_subscribers(callee), seconds=WAIT_S)
        assert site.replace(callee) == len(callers)
        assert [set(each.stop()) for each in callers] == [{"200"}] * len(callers)
