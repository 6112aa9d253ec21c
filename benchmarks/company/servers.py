"""The servers that the company uses: processes in general, and our nodes."""

import asyncio
import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path

import psutil

import ssgovern
from benchmarks.company.plan import NAMESPACES, TEAMS, Company, CompanyService
from benchmarks.harness import security
from benchmarks.harness.contender import HOST, Place, StartError, dying_with_us, free_port, on_cores
from benchmarks.harness.nodes import is_balanced, is_whole
from benchmarks.protocols.nacos_cases import port_pair
from ssgovern.protocols.nacos.settings import GRPC_PORT_OFFSET
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.sdk.client.values import ClusterStatus
from ssgovern.server.node.config.processes import PORT_STEP

COMMAND = (sys.executable, "-m", "ssgovern.cli.main")
PROGRAM_ROLES = ("registrar", "config-reader")
BUILT = Path(__file__).resolve().parents[2] / ".bench"
RELEASES = {"0.9.0": "3969fe8bf"}
_CANDIDATES, _MOVES_AT_ONCE = 3, 64
WAIT_S_MAX = 600.0


class ServerProcess:
    """One server, across its restarts."""

    def __init__(self, argv: Sequence[str], place: Place, ports: Mapping[str, int]) -> None:
        self.ports = ports
        self.log = place.directory / "server.log"
        self.started_s = 0.0
        self._argv = argv
        self._place = place
        self._process: subprocess.Popen[bytes] | None = None
        self._ended_cpu_s = 0.0

    def start(self) -> None:
        """Start the process without waiting until it serves."""
        self.started_s = time.monotonic()
        self._place.directory.mkdir(parents=True, exist_ok=True)
        with self.log.open("ab") as log, on_cores(self._place.server_cores):
            self._process = subprocess.Popen(
                [*dying_with_us(), *self._argv],
                cwd=self._place.directory,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
            )

    async def until_open(self, port: int = 0) -> None:
        """Wait until a port, by default Nacos's gRPC port, is open. Raises StartError."""
        port = port or self.ports["nacos"] + GRPC_PORT_OFFSET
        async with asyncio.timeout(WAIT_S_MAX):
            while self._process is not None and self._process.poll() is None:
                with suppress(ConnectionError):
                    (await asyncio.open_connection(HOST, port))[1].close()
                    return
                await asyncio.sleep(0.1)
        raise StartError(f"a server exited:\n{self.log.read_text(errors='replace')[-2000:]}")

    async def end(self, how: signal.Signals) -> None:
        """Send a signal, and wait until the process has exited."""
        if (process := self._process) is not None:
            self._ended_cpu_s, self._process = self.cpu_s(), None
            process.send_signal(how)
            await asyncio.to_thread(process.wait, WAIT_S_MAX)

    def processes(self) -> list[psutil.Process]:
        """Return the server's process and its descendants."""
        if self._process is None or self._process.poll() is not None:
            return []
        parent = psutil.Process(self._process.pid)
        return [parent, *parent.children(recursive=True)]

    def resident_bytes(self) -> int:
        return sum(process.memory_info().rss for process in self.processes())

    async def until_logged(self, text: str) -> None:
        """Wait for a text in the server's output. Raises StartError."""
        async with asyncio.timeout(WAIT_S_MAX):
            while text not in (output := self.log.read_text(errors="replace")):
                if not self.processes():
                    raise StartError(f"a server exited:\n{output[-2000:]}")
                await asyncio.sleep(0.5)

    def node_process(self, number: int) -> psutil.Process | None:
        """Return the process that has this number under `--processes`, if it listens."""
        port = self.ports["listen"] + PORT_STEP * number
        for process in self.processes():
            with suppress(psutil.NoSuchProcess):
                if any(
                    connection.laddr.port == port for connection in process.net_connections("tcp")
                ):
                    return process
        return None

    def cpu_s(self) -> float:
        """Return the CPU time of all the server's runs, including children that have ended."""
        total_s = self._ended_cpu_s
        for process in self.processes():
            with suppress(psutil.NoSuchProcess):
                total_s += sum(process.cpu_times()[:4])
        return total_s


@dataclass(slots=True)
class Installation:
    """The running servers, and what clients need in order to use them."""

    directory: Path
    servers: list[ServerProcess]
    admin_token: str = ""
    """Empty for a server without access control."""
    ca: Path | None = None
    processes: int = 1
    """The nodes of each server."""
    password: str = field(default_factory=lambda: os.urandom(16).hex())
    """The password of each team's user."""
    program_token: str = ""
    """A token for programs that cannot use a password."""
    team_tokens: dict[str, str] = field(default_factory=dict)
    """The token of each team's starters."""
    databases: list[ServerProcess] = field(default_factory=list)

    @property
    def is_ours(self) -> bool:
        return "listen" in self.servers[0].ports

    def cpu_s(self) -> float:
        return sum(process.cpu_s() for process in self.servers + self.databases)

    def resident_bytes(self) -> int:
        return sum(process.resident_bytes() for process in self.servers + self.databases)

    def addresses(self, port: str) -> str:
        """Return one port's address at every server, separated by commas."""
        return ",".join(f"{HOST}:{server.ports[port]}" for server in self.servers)

    def connect(self, namespace: str = "default") -> ssgovern.Registry:
        """Return an admin's client, which is not open yet."""
        return ssgovern.connect(
            self.addresses("listen").split(","),
            namespace=namespace,
            token=self.admin_token,
            tls=str(self.ca) if self.ca else False,
            timeout=WAIT_S_MAX,
        )

    async def command(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Run `ss-govern` as an admin."""
        env = {"SS_GOVERN_SERVER": self.addresses("listen"), "SS_GOVERN_TOKEN": self.admin_token}
        if self.ca:
            env["SS_GOVERN_TLS_CA"] = str(self.ca)
        argv, env = [*COMMAND, *arguments], {**os.environ, **env}
        return await asyncio.to_thread(
            lambda: subprocess.run(argv, env=env, capture_output=True, text=True, check=False)
        )

    async def until_whole(self) -> None:
        """Wait until every server is open, and every copy of every shard is in sync."""
        for server in self.servers:
            await server.until_open()
        if self.is_ours and len(self.servers) * self.processes > 1:
            async with self.connect() as registry, asyncio.timeout(WAIT_S_MAX):
                while not self._is_whole(await registry.cluster_status()):
                    await asyncio.sleep(0.5)

    async def grow(self, joining: Sequence[ServerProcess]) -> None:
        """Start more nodes, and wait until they have their share of the shards."""
        async with self.connect() as registry, asyncio.timeout(WAIT_S_MAX):
            await registry.cluster_settings(moves_max=_MOVES_AT_ONCE)
            for server in joining:
                self.servers.append(server)
                server.start()
                await server.until_open()
            await self.until_whole()
            while not is_balanced(await registry.cluster_status()):
                await asyncio.sleep(0.5)

    def _is_whole(self, status: ClusterStatus) -> bool:
        return len(status.nodes) == len(self.servers) * self.processes and is_whole(status)

    async def add_users(self, company: Company) -> None:
        """Add one user for each team's programs, and a token."""
        async with self.connect() as registry:
            add = AccessAdministration(registry).set_user
            await add("admin", create=True, password=self.password, roles=["admin"])
            for team in dict.fromkeys(service.team for service in company.services):
                await add(team, create=True, password=self.password, roles=PROGRAM_ROLES)
            self.program_token = (
                await AccessAdministration(registry).create_token(roles=PROGRAM_ROLES)
            ).token

    async def add_team_tokens(self) -> None:
        """Add one token for each team's starters."""
        async with self.connect() as registry:
            for team in (CompanyService(10 * number).team for number in range(TEAMS)):
                created = await AccessAdministration(registry).create_token(roles=PROGRAM_ROLES)
                self.team_tokens[team] = created.token

    async def create_collector_token(self) -> str:
        """Return a new token for a collector, which refuses an admin's."""
        # A cluster that has only its first token must store an admin's before any other.
        for role in ("admin", "telemetry-collector"):
            created = await self.command("access", "tokens", "create", "--role", role)
            created.check_returncode()
        return created.stdout.strip()

    async def apply_rules(self, company: Company) -> None:
        """Publish the rules, gateway routes and alarms. Raises StartError."""
        folders = {
            namespace_name: self.directory / "rules" / namespace_name
            for namespace_name in NAMESPACES
        }
        for number, (namespace, document) in enumerate(company.rule_documents()):
            folders[namespace].mkdir(parents=True, exist_ok=True)
            (folders[namespace] / f"{number}.yaml").write_text(json.dumps(document))
        for namespace, folder in folders.items():
            done = await self.command("rules", "apply", str(folder), "-n", namespace)
            if done.returncode:
                raise StartError(f"rules apply failed:\n{done.stdout[-1000:]}{done.stderr[-1000:]}")


@asynccontextmanager
async def serving(installation: Installation) -> AsyncIterator[Installation]:
    """Run an installation's servers."""
    try:
        for server in installation.servers:
            server.start()
        await installation.until_whole()
        yield installation
    finally:
        await asyncio.gather(*(process.end(signal.SIGTERM) for process in installation.servers))


@asynccontextmanager
async def our_nodes(
    place: Place,
    count: int,
    flags: Sequence[str] = (),
    processes: int = 1,
    release: str = "",
    *,
    has_tls: bool = False,
) -> AsyncIterator[Installation]:
    """Run nodes with access control. A cluster always has TLS."""
    names = ("listen", "http", "eureka", "consul", "zookeeper", "spring-config")
    ports = [{"nacos": port_pair(), **{name: free_port() for name in names}} for _ in range(count)]
    if processes > 1:
        flags = [*flags, f"--processes={processes}"]
        for port in ports:
            port["listen"] = free_port(PORT_STEP * processes)
            port["http"] = port["listen"] + 1
    with security.secured(place.directory / "keys"):
        papers = security.papers()
        assert papers is not None, "`secured` provides them"
        shared = [f"--access-admin-token-hash={papers.token_hash}"]
        if has_tls := has_tls or count > 1:
            shared = security.node_flags(clustered=count > 1)
        seeds = [f"{HOST}:{port['listen']}" for port in ports[:_CANDIDATES]]
        candidates = ",".join(f"{number}@{seed}" for number, seed in enumerate(seeds, 1))
        servers = []
        for number, own in enumerate(ports, 1):
            argv = [*COMMAND, "server", "--data-dir=data", f"--node-id={number}", *shared, *flags]
            argv += [
                f"--node-name=node-{number}",
                *(f"--{protocol}-port={n}" for protocol, n in own.items()),
            ]
            if number > _CANDIDATES:
                argv.append(f"--cluster-join={','.join(seeds)}")
            elif count > 1:
                argv.append(f"--cluster-candidates={candidates}")
            if release:
                argv[:0] = "env", f"PYTHONPATH={installed_release(release)}"
            servers.append(ServerProcess(argv, place.member(number), own))
        ca = papers.ca if has_tls else None
        async with serving(
            Installation(place.directory, servers[:_CANDIDATES], papers.token, ca, processes)
        ) as running:
            if count > _CANDIDATES:
                await running.grow(servers[_CANDIDATES:])
            yield running


@asynccontextmanager
async def our_collector(
    installation: Installation, place: Place, release: str = ""
) -> AsyncIterator[None]:
    """Run a collector, which is not among the servers whose costs are measured.

    It shares the load's core at a low priority, so it never competes with the nodes.
    """
    argv = ["nice", "-n10", "env"]
    if installation.admin_token:
        argv.append(f"SS_GOVERN_TOKEN={await installation.create_collector_token()}")
    if release:
        argv.append(f"PYTHONPATH={installed_release(release)}")
    argv += [*COMMAND, "telemetry", f"--server={installation.addresses('listen')}", "--dir=data"]
    argv += [f"--{protocol}-port={free_port()}" for protocol in ("http", "grpc")]
    if (ca := installation.ca) is not None:
        argv += [f"--tls-ca={ca}", f"--tls-cert={ca.with_name('node.pem')}"]
        argv.append(f"--tls-key={ca.with_name('node.key')}")
    own = Place(place.directory / "collector", place.load_cores, place.load_cores)
    collector = ServerProcess(argv, own, {})
    collector.start()
    try:
        async with asyncio.timeout(WAIT_S_MAX):
            while (await installation.command("telemetry", "status")).returncode:
                if not collector.processes():
                    raise StartError(f"the collector exited: see {collector.log}")
        yield
    finally:
        await collector.end(signal.SIGKILL)


def installed_release(version: str) -> Path:
    """Return a folder with a release's package, built from this repository's history."""
    if not (folder := BUILT / f"release-{version}").exists():
        source = f"git+{BUILT.parent.as_uri()}@{RELEASES[version]}"
        install = [sys.executable, "-m", "pip", "install", "-q", "--no-deps", source]
        subprocess.run([*install, f"--target={folder}"], check=True)
    return folder
