"""Real clients of Nacos and Eureka return to a node that cannot give them their list yet."""

from __future__ import annotations

import sys
import time
from contextlib import ExitStack
from pathlib import Path

import pytest
from harness.programs import PRESENT, START_S_MAX, Terminals, ports_in, until_all
from support.nacos_clients import nacos_port
from support.ports import free_port
from support.processes import NodeProcess
from support.restores import RestoredNode

import ssgovern.blocking

OLD, NEW, NEWEST = range(9000, 9020), 9100, 9101
LATE_S = 40
"""Longer than any of the clients needs to return, and shorter than `RESTORE_GRACE_MS`."""


@pytest.mark.timeout(900)
def test_no_client_drops_a_running_instance_or_lists_a_dead_one(tmp_path: Path) -> None:
    """The service was redeployed after the backup. Afterwards, the clients follow changes again."""
    nacos, eureka = nacos_port(), free_port()
    with ExitStack() as stack:
        addresses = {"NACOS_ADDR": f"127.0.0.1:{nacos}"}
        addresses["EUREKA_URL"] = f"http://127.0.0.1:{eureka}/eureka"
        terminals = stack.enter_context(Terminals("restore", tmp_path, **addresses))
        process = NodeProcess(tmp_path / "node", log=terminals.logs / "node.log")
        stack.callback(process.kill)
        node = RestoredNode(process, f"--nacos-port={nacos}", f"--eureka-port={eureka}")
        with ssgovern.blocking.connect(process.address, timeout=START_S_MAX) as registry:
            registry.configuration.publish("orders.properties", "greeting=hello")
        examples = [example for example in PRESENT if example.protocol in ("nacos", "eureka")]
        programs = {
            example.section: terminals.start(example.folder, example.section)
            for example in examples
        }
        own = {example.port for example in examples}
        views = {
            name: lambda p=program: ports_in(p.last("orders")) for name, program in programs.items()
        }
        until_all(views, own, START_S_MAX)
        node.register("orders", *OLD)
        node.back_up()
        node.remove("orders", *OLD)
        node.register("orders", NEW)
        until_all(views, {*own, NEW})
        printed = {name: len(program.printed("orders")) for name, program in programs.items()}

        node.restore()
        time.sleep(LATE_S)
        for name, program in programs.items():
            lists = [ports_in(line) for line in program.printed("orders")[printed[name] :]]
            assert all(listed == {*own, NEW} for listed in lists), (name, lists)

        node.register("orders", NEW, NEWEST)
        until_all(views, {*own, NEW, NEWEST})


@pytest.mark.timeout(600)
def test_nacos_clients_recover_from_a_failed_subscription_and_registration(tmp_path: Path) -> None:
    """Regression: the Go client asks once after reconnecting, and then kept its list for good."""
    nacos = nacos_port()
    with ExitStack() as stack:
        address = f"127.0.0.1:{nacos}"
        terminals = stack.enter_context(Terminals("redo", tmp_path, NACOS_ADDR=address))
        process = NodeProcess(tmp_path / "node", log=terminals.logs / "node.log")
        stack.callback(process.kill)
        node = RestoredNode(process, f"--nacos-port={nacos}")
        with ssgovern.blocking.connect(process.address, timeout=START_S_MAX) as registry:
            registry.configuration.publish("orders.properties", "greeting=hello")
        examples = [example for example in PRESENT if example.protocol == "nacos"]
        programs = {
            example.section: terminals.start(example.folder, example.section)
            for example in examples
        }
        own = {example.port for example in examples}
        views = {
            name: lambda p=program: ports_in(p.last("orders")) for name, program in programs.items()
        }
        until_all(views, own, START_S_MAX)

        process.kill()
        # Without the old leases, a listed instance proves a new registration.
        process.data_dir = tmp_path / "empty"
        process.launcher = (sys.executable, str(Path(__file__).parent / "harness/failing_redo.py"))
        node.start()
        node.register("orders", NEW)
        until_all(views, {*own, NEW})
        assert "failing subscribe" in process.said()
