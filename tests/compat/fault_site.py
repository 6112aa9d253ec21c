"""Three nodes and a machine full of real clients, each in a network namespace."""

from __future__ import annotations

import os
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from fault_reports import FIRST_TICK, Reports
from install_faults import BUILT, SOURCES
from pages import INSTALLED, ROOT
from programs import Program
from support.clusters import Cluster, is_whole
from support.disks import SmallDisk
from support.hosts import Hosts
from support.processes import NodeProcess
from support.waiting import wait_until

from ssgovern import blocking
from ssgovern.errors import SsGovernError

CLIENTS = 4
"""The number of the clients' machine."""
_VIEWS = 24
_WAIT_S_MAX = 180
_TICK_S = 2.0
_LOGS = INSTALLED / "logs/faults"
_PORTS = {
    "http": 7421,
    "nacos": 8848,
    "eureka": 8761,
    "consul": 8500,
    "zookeeper": 2181,
    "dns": 8600,
    "spring-config": 8888,
}
_CHOSEN_PORTS = "{ 7421, 9848, 8761, 8500, 2181, 8888 }"
_COMMAND = f"{sys.executable} -m ssgovern.cli.main"
_JAVA = "java -Xmx192m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -Duser.home=."
_QUIET = "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"
_PYTHON = f"{INSTALLED}/python/.venv-grpc/bin/python {SOURCES}/nacos_client.py"
_PROGRAMS = {
    "java": f"{_JAVA} {_QUIET} -cp '{BUILT}/classes:{BUILT}/lib/*' Clients",
    "spring": f"{_JAVA} -cp '{BUILT}/classes:{BUILT}/spring/*' probe.SpringClients",
    **{f"go-{role}": f"{BUILT}/nacos-go {role}" for role in ("writer", "reader")},
    **{f"python-{role}": f"{_PYTHON} {role}" for role in ("writer", "reader")},
    "consul": f"{INSTALLED}/python/.venv/bin/python {SOURCES}/consul_client.py",
    "gateway": f"{_COMMAND} gateway --port 8080",
    "callers": f"{sys.executable} {SOURCES}/callers.py",
}
_ENTRY = "{kind: entry, service: gateway, rules: [{match: {path: /*}, forward: clock}]}"


class FaultSite:
    """Create and use it on the clients' machine. `stack` ends everything that it starts."""

    def __init__(self, hosts: Hosts, root: Path, stack: ExitStack) -> None:
        self.hosts, self.root, self._stack = hosts, root, stack
        self.reports = Reports()
        self.tick = FIRST_TICK
        """The tick that is being written."""
        self.disk = SmallDisk(root / "disk", "256m")
        assert not self.disk.mount()
        stack.callback(self.disk.remove)
        _LOGS.mkdir(parents=True, exist_ok=True)
        flags = [
            "--listen-insecure",
            "--cluster-secret=KqWm3-zR8vLp0-Xc7Tn2-Hd5Yb9",
            "--telemetry-start=never",
        ]
        for name, port in _PORTS.items():
            flags += [f"--{name}-host=0.0.0.0", f"--{name}-port={port}"]
        self.cluster = Cluster(root, 3, 0, *flags, place=self._place)
        self._variables = {
            "PATH": os.environ["PATH"],
            "HOME": str(root),
            "HOST": hosts.address(CLIENTS),
            "NODES": ",".join(map(hosts.address, self.cluster.nodes)),
            "SS_GOVERN_SERVER": ",".join(self.cluster.addresses),
        }
        stack.callback(self.cluster.kill)
        self.cluster.start()
        self._registry = stack.enter_context(blocking.connect(self.cluster.addresses, timeout=60))
        self._instances: list[blocking.Registration] = []
        self._until_whole()
        # Readers take a missing item for a fault, so it must exist before they start.
        self._advance()
        self._repeat(self._advance, _TICK_S)
        self._repeat(self.reports.measure, 0.25)
        self._start_clients()

    def _place(self, number: int, data_dir: Path) -> NodeProcess:
        log = _LOGS / f"node-{number}.log"
        log.unlink(missing_ok=True)
        data_dir = self.disk.place / "data" if number == 1 else data_dir
        host, launcher = self.hosts.address(number), self.hosts.launcher(number)
        return NodeProcess(data_dir, host=host, port=7420, launcher=launcher, log=log)

    def _start_clients(self) -> None:
        balancer = (ROOT / "deploy/haproxy.cfg").read_text()
        for number in self.cluster.nodes:
            balancer = balancer.replace(f"10.0.0.{number}", self.hosts.address(number))
        (self.root / "haproxy.cfg").write_text(balancer)
        self._start("haproxy", "haproxy -db -n 500 -f ../haproxy.cfg")
        (self.root / "entry.yaml").write_text(_ENTRY)
        self.run("rules apply entry.yaml")
        for name, command in _PROGRAMS.items():
            self._start(name, command)
        ticks = self.reports.ticks
        wait_until(lambda: len(ticks) == _VIEWS, lambda: sorted(ticks), 2 * _WAIT_S_MAX)

    def _start(self, name: str, command: str) -> None:
        (self.root / name).mkdir()
        program = Program(
            f"exec {command}", self.root / name, self._variables, _LOGS / f"{name}.log"
        )
        self._stack.callback(program.kill)
        if name == "gateway":
            # Envoy outlives a gateway that is killed.
            self._stack.callback(wait_until, lambda: not program.is_running)
            self._stack.callback(program.interrupt)
        output, rest = self._stack.enter_context(program.log.open(errors="replace")), ""

        def read() -> None:
            nonlocal rest
            *lines, rest = (rest + output.read()).split("\n")
            for line in lines:
                self.reports.on_line(line)

        self._repeat(read, 0.25)

    def _repeat(self, step: Callable[[], None], pause_s: float) -> None:
        def run() -> None:
            while not stop.wait(pause_s):
                step()

        stop, thread = threading.Event(), threading.Thread(target=run)
        thread.start()
        self._stack.callback(thread.join)
        self._stack.callback(stop.set)

    def _advance(self) -> None:
        registry, tick = self._registry, self.tick
        places = {
            "orders": (self._variables["HOST"], tick),
            "clock": (f"127.0.{tick >> 8}.{tick & 255}", 8000),
        }
        try:
            for service, (host, port) in places.items():
                self._instances.append(registry.register(service, host=host, port=port))
            while len(self._instances) > len(places):
                self._instances.pop(0).deregister()
            registry.configuration.publish("orders.properties", f"tick={tick}")
        except SsGovernError as error:
            print(f"tick {tick} is not written: {error}")
        else:
            # This also acknowledges the ticks that failed before it.
            for each in range(FIRST_TICK, tick + 1):
                self.reports.acknowledged_s.setdefault(each, time.monotonic())
        self.tick += 1

    def run(self, arguments: str) -> None:
        """Run a command of ss-govern."""
        command = f"{_COMMAND} {arguments}".split()
        subprocess.run(
            command, cwd=self.root, env=self._variables, check=True, stdout=subprocess.DEVNULL
        )

    def write_until(self, is_noticed: Callable[[], bool]) -> None:
        """Publish long items until a fault has been noticed that small writes do not meet."""

        def write() -> bool:
            self._registry.configuration.publish("ballast", os.urandom(100_000).hex())
            return is_noticed()

        wait_until(write, seconds=_WAIT_S_MAX)

    def _until_whole(self) -> None:
        status = self._registry.cluster_status
        wait_until(lambda: is_whole(3)(status()), status, 3 * _WAIT_S_MAX)

    def until_fresh(self, *, but: tuple[str, ...] = ()) -> None:
        """Wait until all clients have a change that is made from now on, and their writes work."""
        reports, tick = self.reports, self.tick + 1
        reports.is_writing = dict.fromkeys(reports.is_writing, False)

        def lacking() -> list[object]:
            behind = [view for view in reports.behind(tick) if view[0] not in but]
            return [
                *behind,
                *(kind for kind, works in dict(reports.is_writing).items() if not works),
            ]

        wait_until(lambda: not lacking(), lacking, _WAIT_S_MAX)

    def until_well(self) -> None:
        """Wait until no trace of a fault is left."""
        self._until_whole()
        self.until_fresh()
        missing = self.reports.missing
        wait_until(lambda: not any(dict(missing).values()), lambda: missing, _WAIT_S_MAX)

    def gather_clients(self) -> None:
        """Drive every client that chooses its own node to node 1, so that a fault hits them all."""
        for number in (2, 3):
            self.hosts.drop(
                number, inbound=f"tcp dport {_CHOSEN_PORTS}", verdict="reject with tcp reset"
            )
        try:
            self.until_fresh()
            self.until_well()
        finally:
            self.hosts.heal()
        # The balancer needs a few checks to trust the other nodes again.
        self.until_fresh()
