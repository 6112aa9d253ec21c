"""Three nodes with access control, and the stock applications, each on a machine of its own.

The machines are network namespaces without a route, so every program keeps its default ports.
"""

from __future__ import annotations

import json
import os
import secrets
import shlex
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import dns.exception
import dns.resolver
from harness.pages import INSTALLED, ROOT
from harness.programs import Program, rotate_logs
from support.clusters import Cluster, is_whole
from support.disks import SmallDisk
from support.hosts import Hosts
from support.processes import NodeProcess
from support.roles import documented_grants
from support.waiting import wait_until

from faults.eight_faults import WAIT_S_MAX
from faults.stock_applications import ALL, Application
from faults.stock_guards import BREAKER, LEDGER_PORT, Ledger, assert_breaker_acts, assert_limit_acts
from faults.stock_watch import CALLS, Watch, fetch, repeat
from ssgovern import Status, blocking
from ssgovern.server.service.access import new_token

OPERATOR = 4
"""The machine of the test, the gateway and the services `catalog` and `ledger`."""
MACHINES = OPERATOR + 2 * len(ALL)
LOGS = INSTALLED / "logs/stock"
_PORTS = {
    "http": 7421,
    "nacos": 8848,
    "eureka": 8761,
    "consul": 8500,
    "zookeeper": 2181,
    "dns": 8600,
    "spring-config": 8888,
    "seata": 8091,
    "sentinel": 8858,
}
_FLAGS = (
    "--trusted-network",
    "--telemetry-start=never",
    "--consul-kv-group=consul",
    "--dns-anonymous-roles=reader",
    "--dns-silent-when-cut-off",
    "--seata-anonymous-roles=transactions-client",
    "--seata-allowed-networks=10.99.0.0/24",
    "--sentinel-allowed-networks=10.99.0.0/24",
)
_CHOSEN_PORTS = "{ 7421, 9848, 8761, 8500, 2181, 8888 }"
_CATALOG_PORTS = (9001, 9002)
_COMMAND = (sys.executable, "-m", "ssgovern.cli.main")
_ENTRY = "{kind: entry, service: gateway, rules: [{match: {path: /*}, forward: catalog}]}"
_LIMIT = "{kind: limit, service: %s, rules: [{match: {path: /search}, rate: 1/s}]}"
_WITH_PASSWORD = "boot2"
"""This application logs in as a user. The others have tokens."""


class _Catalog(BaseHTTPRequestHandler):
    """Responds with its own address, in the form of a list of instances."""

    def do_GET(self) -> None:
        host, port = self.connection.getsockname()
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps([f"{host}:{port}"]).encode())

    def log_message(self, *_: object) -> None:
        """Keep the test's output clean."""


class Process:
    """A running instance of an application."""

    def __init__(self, application: Application, machine: int, host: str, program: Program) -> None:
        self.application, self.machine, self.host = application, machine, host
        self.program = program
        self._paths = {
            "title": "title",
            "catalog": "instances/catalog",
            "own": f"instances/{application.service}",
            "call": "call",
        }
        if application.is_spring:
            self._paths["health"] = "actuator/health"
        if application.is_alibaba:
            self._paths |= {"dubbo": "dubbo", "transaction": "transaction"}
        self.watch = Watch()
        self.watch.shown = dict.fromkeys(self._paths)

    def fetch(self, path: str, method: str = "GET") -> tuple[int, str]:
        return fetch(f"http://{self.host}:8080/{path}", method)

    def status_of(self, path: str) -> int:
        return self.fetch(path)[0]

    def observe(self, subject: str) -> None:
        request = partial(self.fetch, self._paths[subject])
        self.watch.observe(subject, self._title if subject == "title" else request)

    def _title(self) -> tuple[int, str]:
        # The Config Server's client reads a change only when it is told to.
        if self.application.name == "eureka" and self.watch.behind().get("title"):
            self.fetch("actuator/refresh", "POST")
        return self.fetch("title")

    def is_limited(self) -> bool:
        return any(self.status_of("search") == 429 for _ in range(10))


class StockSite:
    """Create and use it on the operator's machine. `stack` ends everything that it starts."""

    def __init__(
        self, hosts: Hosts, root: Path, applications: list[Application], stack: ExitStack
    ) -> None:
        self.hosts, self.root, self._stack = hosts, root, stack
        self._applications = applications
        self.processes: dict[str, Process] = {}
        self.watches = {"dns": Watch(), "gateway": Watch()}
        self._changes = 0
        self._balanced: dict[int, Path] = {}
        """The log of each machine's balancer."""
        self.switches_s: list[float] = []
        """When a balancer has closed its connections to a node."""
        self.repaired_s: list[float] = []
        """When the present fault or stop has ended, once it has."""
        repeat(stack, self._note_switches, 0.2)
        rotate_logs(LOGS, root.name)
        admin = new_token(secrets.token_bytes)
        self.secrets = {"admin": admin.text, "cluster": secrets.token_hex(16)}
        self._start_cluster(f"--access-admin-token-hash={admin.id}:{admin.hash.hex()}")
        self._grant_access()
        self._start_catalog()
        self._start_ledger()
        self.change()
        self._start_gateway()
        for application in applications:
            if application.is_alibaba or application.is_full:
                self._apply(_LIMIT % application.service, application.group)
            self.adopt(self.start(application))
            self._follow(application)
        self.until_well()
        # Without nodes, an application knows only the services that it has called before.
        self.assert_guards_act()

    def _start_cluster(self, *flags: str) -> None:
        self.disk = SmallDisk(self.root / "disk", "256m")
        assert not self.disk.mount()
        self._stack.callback(self.disk.remove)
        flags += (*_FLAGS, f"--cluster-secret={self.secrets['cluster']}")
        for name, port in _PORTS.items():
            flags += (f"--{name}-host=0.0.0.0", f"--{name}-port={port}")
        self.cluster = Cluster(self.root, 3, 0, *flags, place=self._place)
        self._nodes = [node.host for node in self.cluster.nodes.values()]
        self._stack.callback(self.cluster.kill)
        self.cluster.start()
        self.registry = self._stack.enter_context(
            blocking.connect(
                self.cluster.addresses, timeout=WAIT_S_MAX, token=self.secrets["admin"]
            )
        )
        self.until_whole()

    def _place(self, number: int, data_dir: Path) -> NodeProcess:
        data_dir = self.disk.place / "data" if number == 1 else data_dir
        host, launcher = self.hosts.address(number), self.hosts.launcher(number)
        log = LOGS / f"node-{number}.log"
        return NodeProcess(data_dir, host=host, port=7420, launcher=launcher, log=log)

    def _grant_access(self) -> None:
        self.secrets["first admin"] = self.run("access tokens create --role admin").strip()
        grants = documented_grants("guides/gateway/operating", "gateway")
        self.run("access roles set gateway " + shlex.join(f"--grant={grant}" for grant in grants))
        self.secrets["gateway"] = self.run("access tokens create --role gateway").strip()
        for application in self._applications:
            made = json.loads(
                self.run(
                    f"access grant {application.service} --json {shlex.join(application.needs())}"
                )
            )
            self.secrets[application.name] = made["token"]
            if application.name == _WITH_PASSWORD:
                password = self.secrets[application.name] = secrets.token_hex(12)
                self.run(f"access users add shop --role {made['role']} --password-stdin", password)

    def _serve(self, server: ThreadingHTTPServer) -> None:
        thread = threading.Thread(target=self._stack.enter_context(server).serve_forever)
        thread.start()
        self._stack.callback(thread.join)
        self._stack.callback(server.shutdown)

    def _start_ledger(self) -> None:
        host = self.hosts.address(OPERATOR)
        self._ledger = Ledger(host)
        self._serve(self._ledger)
        self.registry.register("ledger", host=host, port=LEDGER_PORT, ephemeral=False)
        self._apply(BREAKER, "default")

    def _start_catalog(self) -> None:
        host = self.hosts.address(OPERATOR)
        for port in _CATALOG_PORTS:
            self._serve(ThreadingHTTPServer((host, port), _Catalog))
            for group in ("default", "shop"):
                self.registry.register(
                    "catalog", group=group, host=host, port=port, ephemeral=False
                )

    def _start_gateway(self) -> None:
        self._apply(_ENTRY, "default")
        command = shlex.join((*_COMMAND, "gateway", "--port", "8080"))
        gateway = self._start(command, OPERATOR, self._home("gateway"), self._client_of("gateway"))
        # Envoy outlives a gateway that is killed.
        self._stack.callback(wait_until, lambda: not gateway.is_running)
        self._stack.callback(gateway.interrupt)
        requests = {"gateway": partial(fetch, "http://127.0.0.1:8080/"), "dns": self._resolve}
        for name, request in requests.items():
            repeat(self._stack, partial(self.watches[name].observe, "catalog", request), 1.0)

    def _resolve(self) -> tuple[int, str]:
        resolver = dns.resolver.Resolver(configure=False)
        resolver.port, resolver.nameservers = _PORTS["dns"], self._nodes
        try:
            records = resolver.resolve("catalog.ssg", "SRV")
        except dns.exception.DNSException as error:
            return 0, repr(error)
        return 200, json.dumps(
            [f"{self.hosts.address(OPERATOR)}:{record.port}" for record in records]
        )

    def _follow(self, application: Application) -> None:
        """Keep requesting the pages of whichever process of the application was adopted last."""

        def observe(subject: str) -> None:
            self.processes[application.name].observe(subject)

        for subject in [*self.watches[application.name].shown]:
            repeat(self._stack, partial(observe, subject), 0.5 if subject in CALLS else 1.0)
        # The application's own cache could hide a moment without an instance.
        service = self._stack.enter_context(
            self.registry.subscribe(application.service, group=application.group)
        )

        def check() -> None:
            with suppress(TimeoutError):
                service.next_change(0.5)
            listed = service.instances
            if not any(instance.available for instance in listed):
                is_down = application.name == "eureka" and Status.DOWN in {
                    instance.status for instance in listed
                }
                kind = "reported_down" if is_down else "unlisted"
                self.watches[application.name].failures_s[kind].append(time.monotonic())

        repeat(self._stack, check, 0)

    # --- programs --------------------------------------------------------------------------

    def _client_of(self, holder: str) -> dict[str, str]:
        server = ",".join(self.cluster.addresses)
        return {"SS_GOVERN_SERVER": server, "SS_GOVERN_TOKEN": self.secrets[holder]}

    def run(self, arguments: str, typed: str = "", codes: tuple[int, ...] = (0,)) -> str:
        """Run a command of ss-govern as the admin, and return its output."""
        done = subprocess.run(
            [*_COMMAND, *shlex.split(arguments)],
            cwd=self.root,
            env={"HOME": str(self.root), **self._client_of("admin")},
            input=typed,
            text=True,
            capture_output=True,
            check=False,
        )
        assert done.returncode in codes, done.stdout + done.stderr
        return done.stdout

    def _apply(self, rules: str, group: str) -> None:
        (self.root / "rules.yaml").write_text(rules)
        self.run(f"rules apply rules.yaml -g {group}")

    def _home(self, name: str) -> Path:
        """Return a new folder, for a program's output and for every file that it writes."""
        home = LOGS / f"{name}-{len([*LOGS.glob(f'{name}-*')]) + 1}"
        home.mkdir()
        return home

    def _start(self, command: str, machine: int, home: Path, variables: dict[str, str]) -> Program:
        command = f"exec {shlex.join(self.hosts.launcher(machine))} {command}"
        variables = {"PATH": os.environ["PATH"], "HOME": str(home), **variables}
        program = Program(command, home, variables, home / "output.log")
        self._stack.callback(program.kill)
        return program

    def _start_balancer(self, machine: int) -> None:
        settings, home = (ROOT / "deploy/haproxy.cfg").read_text(), self._home("haproxy")
        for number, host in enumerate(self._nodes, 1):
            settings = settings.replace(f"10.0.0.{number}", host)
        (home / "haproxy.cfg").write_text(settings)
        program = self._start("haproxy -db -n 500 -f haproxy.cfg", machine, home, {})
        self._balanced[machine] = program.log

    def _note_switches(self) -> None:
        count = sum(path.read_text().count(" is DOWN") for path in [*self._balanced.values()])
        self.switches_s += [time.monotonic()] * (count - len(self.switches_s))

    def start(self, application: Application) -> Process:
        """Start an instance on the application's free machine, and wait until it serves."""
        machine = OPERATOR + 1 + 2 * ALL.index(application)
        if (running := self.processes.get(application.name)) and running.machine == machine:
            machine += 1
        if application.has_balancer and machine not in self._balanced:
            self._start_balancer(machine)
        home, host = self._home(application.name), self.hosts.address(machine)
        variables = {
            "HOST": host,
            "NODES": ",".join(self._nodes),
            "SHOP_TOKEN": self.secrets[application.name],
        }
        if "sentinel" in application.settings:
            # Sentinel would log a password that is in the settings of a data source.
            variables["password"] = variables["SHOP_TOKEN"]
        program = self._start(application.install(home, self._nodes), machine, home, variables)
        process = Process(application, machine, host, program)

        def is_listed() -> bool:
            assert program.is_running, f"it has exited: see {program.log}"
            time.sleep(0.5)
            instances = self.registry.get(application.service, group=application.group)
            return any(instance.host == host and instance.available for instance in instances)

        wait_until(is_listed, lambda: f"not listed: see {program.log}", 2 * WAIT_S_MAX)
        return process

    def adopt(self, process: Process) -> None:
        """Watch a process in place of its predecessor, which keeps running."""
        name = process.application.name
        process.watch.wanted = self._wanted()
        self.processes[name], self.watches[name] = process, process.watch

    def instances_of(self, process: Process) -> list[tuple[str, str]]:
        """Return the group and the id of the process's instances for HTTP and for Dubbo."""
        application = process.application
        return [
            (group, instance.id)
            for group in sorted({application.group, "default"})
            for instance in self.registry.get(application.service, group=group)
            if instance.host == process.host
        ]

    def stop(self, processes: list[Process]) -> None:
        """Send SIGTERM, and wait until the processes have exited."""
        for process in processes:
            process.program.send(signal.SIGTERM)

        def running() -> list[str]:
            return [member.application.name for member in processes if member.program.is_running]

        wait_until(lambda: not running(), running, WAIT_S_MAX)

    # --- changes ---------------------------------------------------------------------------

    def _wanted(self) -> dict[str, str]:
        address = f"{self.hosts.address(OPERATOR)}:{_CATALOG_PORTS[self._changes % 2]}"
        return {"title": f"title-{self._changes}", "catalog": address}

    def change(self) -> None:
        """Change every title once, and switch `catalog` to its other instance.

        The switch keeps the number of instances, so that no checksum reveals it to a client.
        """
        old = self._wanted()["catalog"]
        self._changes += 1
        wanted = self._wanted()
        for group in ("default", "shop"):
            for address, enabled in ((wanted["catalog"], True), (old, False)):
                self.registry.update(
                    "catalog", address, group=group, enabled=enabled, any_owner=True
                )
        for watch in self.watches.values():
            watch.expect("catalog", wanted["catalog"])
        for application in self._applications:
            group, name, content = application.item(wanted["title"])
            self.registry.configuration.publish(name, content, group=group)
            if watch := self.watches.get(application.name):
                watch.expect("title", wanted["title"])

    def until_whole(self) -> None:
        status = self.registry.cluster_status
        wait_until(lambda: is_whole(3)(status()), status, 2 * WAIT_S_MAX)

    def until_none(self, lacks: Callable[[Watch], object]) -> None:
        """Wait until no client lacks anything."""

        def lacking() -> dict[str, object]:
            found = {name: lacks(watch) for name, watch in self.watches.items()}
            return {name: lack for name, lack in found.items() if lack}

        wait_until(lambda: not lacking(), lacking, WAIT_S_MAX)

    def until_well(self) -> None:
        """Wait until every client has the latest change, every page works, and limits hold."""
        self.until_whole()
        self.until_none(lambda watch: watch.behind() | watch.failing())
        for name, process in self.processes.items():
            wait_until(partial(self.instances_of, process), lambda name=name: f"{name} is unlisted")
            if process.application.is_alibaba:
                wait_until(process.is_limited, lambda name=name: f"{name} has lost its limit")

    def assert_guards_act(self) -> None:
        """Try the limit and the breaker of each application that has only the starter."""
        for name, process in self.processes.items():
            if process.application.is_full:
                assert_limit_acts(name, process.status_of)
                assert_breaker_acts(name, process.status_of, self._ledger, process.host)

    def gather_clients(self) -> None:
        """Drive every client that chooses its own node to node 1, so that a fault hits them all."""
        for number in (2, 3):
            self.hosts.drop(
                number, inbound=f"tcp dport {_CHOSEN_PORTS}", verdict="reject with tcp reset"
            )
        try:
            self.change()
            self.until_well()
        finally:
            self.hosts.heal()
        # The balancer needs two checks to trust the other nodes again.
        time.sleep(5)
        self.until_well()
