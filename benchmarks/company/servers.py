"""The servers that the company uses: our nodes, or Nacos or r-nacos for comparison."""

import asyncio
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import time
import zipfile
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager, closing, suppress
from dataclasses import dataclass, field
from pathlib import Path

import psutil

import ssgovern
from benchmarks.company.plan import NAMESPACES, Company
from benchmarks.harness import security
from benchmarks.harness.contender import HOST, Place, StartError, dying_with_us, free_port, on_cores
from benchmarks.harness.load import LoadError
from benchmarks.harness.nodes import is_whole
from benchmarks.peers.nacos import NacosConnection
from benchmarks.protocols.nacos_cases import port_pair
from ssgovern.protocols.nacos.settings import GRPC_PORT_OFFSET
from ssgovern.sdk.client.operating.access import AccessAdministration
from ssgovern.sdk.client.values import ClusterStatus
from ssgovern.server.node.config.processes import PORT_STEP

COMMAND = (sys.executable, "-m", "ssgovern.cli.main")
PROGRAM_ROLES = ("registrar", "config-reader")
RNACOS, RNACOS_VERSION = "r-nacos", "0.8.8"
_RNACOS_ROOT = Path(__file__).resolve().parents[2] / ".bench" / f"rnacos-{RNACOS_VERSION}"
_WAIT_S_MAX = 600.0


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

    async def until_open(self) -> None:
        """Wait until the Nacos gRPC port accepts connections. Raises StartError."""
        async with asyncio.timeout(_WAIT_S_MAX):
            while self._process is not None and self._process.poll() is None:
                with suppress(ConnectionError):
                    port = self.ports["nacos"] + GRPC_PORT_OFFSET
                    (await asyncio.open_connection(HOST, port))[1].close()
                    return
                await asyncio.sleep(0.1)
        raise StartError(f"a server exited:\n{self.log.read_text(errors='replace')[-2000:]}")

    async def end(self, how: signal.Signals) -> None:
        """Send a signal, and wait until the process has exited."""
        if (process := self._process) is not None:
            self._ended_cpu_s, self._process = self.cpu_s(), None
            process.send_signal(how)
            await asyncio.to_thread(process.wait, _WAIT_S_MAX)

    def processes(self) -> list[psutil.Process]:
        """Return the server's process and its descendants."""
        if self._process is None or self._process.poll() is not None:
            return []
        parent = psutil.Process(self._process.pid)
        return [parent, *parent.children(recursive=True)]

    def node_process(self, number: int) -> psutil.Process | None:
        """Return the process that has this number under `--processes`, if it listens."""
        port = self.ports["listen"] + PORT_STEP * number
        for process in self.processes():
            with suppress(psutil.NoSuchProcess):
                if any(each.laddr.port == port for each in process.net_connections("tcp")):
                    return process
        return None

    def cpu_s(self) -> float:
        """Return the CPU time of all the server's runs, including children that have ended."""
        total_s = self._ended_cpu_s
        for each in self.processes():
            with suppress(psutil.NoSuchProcess):
                total_s += sum(each.cpu_times()[:4])
        return total_s


@dataclass(slots=True)
class Installation:
    """The running servers, and what clients need in order to use them."""

    directory: Path
    servers: list[ServerProcess]
    admin_token: str = ""
    """Empty for a Nacos server, which runs without access control."""
    ca: Path | None = None
    processes: int = 1
    """The nodes of each server."""
    password: str = field(default_factory=lambda: os.urandom(16).hex())
    """The password of each team's user."""
    program_token: str = ""
    """A token for programs that cannot use a password."""

    @property
    def is_ours(self) -> bool:
        return bool(self.admin_token)

    def cpu_s(self) -> float:
        return sum(each.cpu_s() for each in self.servers)

    def addresses(self, port: str) -> str:
        """Return one port's address at every server, separated by commas."""
        return ",".join(f"{HOST}:{each.ports[port]}" for each in self.servers)

    def connect(self, namespace: str = "default") -> ssgovern.Registry:
        """Return an admin's client, which is not open yet."""
        return ssgovern.connect(
            self.addresses("listen").split(","),
            namespace=namespace,
            token=self.admin_token,
            tls=str(self.ca) if self.ca else False,
            timeout=_WAIT_S_MAX,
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
        if len(self.servers) * self.processes > 1:
            async with self.connect() as registry, asyncio.timeout(_WAIT_S_MAX):
                while not self._is_whole(await registry.cluster_status()):
                    await asyncio.sleep(0.5)

    def _is_whole(self, status: ClusterStatus) -> bool:
        return len(status.nodes) == len(self.servers) * self.processes and is_whole(status)

    async def add_users(self, company: Company) -> None:
        """Add one user for each team's programs, and a token."""
        async with self.connect() as registry:
            add = AccessAdministration(registry).set_user
            await add("admin", create=True, password=self.password, roles=["admin"])
            for team in dict.fromkeys(each.team for each in company.services):
                await add(team, create=True, password=self.password, roles=PROGRAM_ROLES)
            self.program_token = (
                await AccessAdministration(registry).create_token(roles=PROGRAM_ROLES)
            ).token

    async def apply_rules(self, company: Company) -> None:
        """Publish the rules, gateway routes and alarms. Raises StartError."""
        folders = {each: self.directory / "rules" / each for each in NAMESPACES}
        for number, (namespace, document) in enumerate(company.rule_documents()):
            folders[namespace].mkdir(parents=True, exist_ok=True)
            (folders[namespace] / f"{number}.yaml").write_text(json.dumps(document))
        for namespace, folder in folders.items():
            done = await self.command("rules", "apply", str(folder), "-n", namespace)
            if done.returncode:
                raise StartError(f"rules apply failed:\n{done.stdout[-1000:]}{done.stderr[-1000:]}")


@asynccontextmanager
async def _running(installation: Installation) -> AsyncIterator[Installation]:
    try:
        for server in installation.servers:
            server.start()
        await installation.until_whole()
        yield installation
    finally:
        await asyncio.gather(*(each.end(signal.SIGTERM) for each in installation.servers))


@asynccontextmanager
async def our_nodes(
    place: Place, count: int, flags: Sequence[str] = (), processes: int = 1
) -> AsyncIterator[Installation]:
    """Run one node with access control, or a cluster that also has TLS."""
    names = ("listen", "http", "eureka", "consul", "zookeeper")
    ports = [{"nacos": port_pair(), **{e: free_port() for e in names}} for _ in range(count)]
    if processes > 1:
        flags = [*flags, f"--processes={processes}"]
        for each in ports:
            each["listen"] = free_port(PORT_STEP * processes)
            each["http"] = each["listen"] + 1
    with security.secured(place.directory / "keys"):
        papers = security.papers()
        assert papers is not None, "`secured` provides them"
        shared = [f"--access-admin-token-hash={papers.token_hash}"]
        if count > 1:
            candidates = (f"{n}@{HOST}:{each['listen']}" for n, each in enumerate(ports, 1))
            shared = security.node_flags(clustered=True)
            shared.append(f"--cluster-candidates={','.join(candidates)}")
        servers = []
        for number, own in enumerate(ports, 1):
            argv = [*COMMAND, "server", "--data-dir=data", f"--node-id={number}", *shared, *flags]
            argv += [f"--node-name=node-{number}", *(f"--{e}-port={n}" for e, n in own.items())]
            servers.append(ServerProcess(argv, place.member(number), own))
        ca = papers.ca if count > 1 else None
        async with _running(
            Installation(place.directory, servers, papers.token, ca, processes)
        ) as running:
            yield running


@asynccontextmanager
async def nacos_server(place: Place, jar: Path) -> AsyncIterator[Installation]:
    """Run `nacos-server.jar` of Nacos 2 standalone, without access control."""
    port, own = port_pair(), place.member(1)
    opened = ("java.lang", "java.lang.reflect", "java.util")
    argv = ["java", "-Xms2g", "-Xmx2g", *(f"--add-opens=java.base/{e}=ALL-UNNAMED" for e in opened)]
    argv += ["-Dnacos.standalone=true", f"-Dnacos.home={own.directory}"]
    argv += [f"-Duser.home={own.directory}", f"-Dnacos.server.ip={HOST}"]
    # Its embedded database opens slowly, and fails concurrent inserts while it allocates ids.
    argv += ["-Ddb.pool.config.connectionTimeout=60000"]
    argv += ["-Dderby.language.sequence.preallocator=1000000"]
    argv += ["-jar", str(jar.resolve()), f"--server.port={port}", f"--server.address={HOST}"]
    server = ServerProcess(argv, own, {"nacos": port})
    async with _running(Installation(place.directory, [server])) as running:
        # Nacos opens its gRPC port early, and refuses requests until it has started.
        async with asyncio.timeout(_WAIT_S_MAX):
            while "Nacos started successfully" not in server.log.read_text(errors="replace"):
                await asyncio.sleep(0.5)
        yield running


def build_rnacos() -> Path:
    """Return r-nacos, and build it from its crate if necessary. Raises FileNotFoundError."""
    if not (program := _RNACOS_ROOT / "bin" / "rnacos").exists():
        if shutil.which("cargo") is None:
            raise FileNotFoundError("r-nacos is built with cargo, which is not installed")
        install = ["cargo", "install", "--locked", f"rnacos@{RNACOS_VERSION}"]
        subprocess.run([*install, "--root", _RNACOS_ROOT], check=True)
    return program


@asynccontextmanager
async def rnacos_server(place: Place) -> AsyncIterator[Installation]:
    """Run r-nacos with one worker, without its console and without access control."""
    port = port_pair()
    settings = {"SDK_HOST": HOST, "HTTP_PORT": port, "HTTP_CONSOLE_PORT": 0, "HTTP_WORKERS": 1}
    variables = [f"RNACOS_{name}={value}" for name, value in settings.items()]
    # By default it logs every request, which the other servers do not.
    argv = ["env", "RUST_LOG=warn", "RNACOS_DATA_DIR=data", *variables, str(build_rnacos())]
    server = ServerProcess(argv, place.member(1), {"nacos": port})
    async with _running(Installation(place.directory, [server])) as running:
        # Until it has elected itself, it acknowledges writes without storing them.
        async with asyncio.timeout(_WAIT_S_MAX):
            while not await _accepts_writes(port):
                await asyncio.sleep(0.5)
        yield running


async def _accepts_writes(port: int) -> bool:
    try:
        with closing(await NacosConnection.open((HOST, port), b"config")) as connection:
            await connection.publish(b"ready", b"yes")
            await connection.read(b"ready")
    except LoadError:
        return False
    return True


def nacos_version(jar: Path) -> str:
    """Return the name and version of the server in `nacos-server.jar`."""
    with zipfile.ZipFile(jar) as archive:
        [version] = re.findall(r"/nacos-core-(.+)\.jar", "\n".join(archive.namelist()))
    return f"Nacos {version}"
