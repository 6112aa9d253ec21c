"""The production cluster of the manual, and a fourth machine for the test and all programs.

The nodes have TLS and access control, and node 1 runs the collector, so each fault hits it too.
"""

from __future__ import annotations

import json
import os
import shlex
import ssl
import subprocess
import sys
import tempfile
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

import httpx
import psutil
from faults.eight_faults import WAIT_S_MAX
from faults.stock_watch import fetch, repeat
from harness.pages import INSTALLED
from harness.programs import Program, rotate_logs
from support.clusters import Cluster, is_whole
from support.disks import SmallDisk
from support.hosts import Hosts
from support.processes import NodeProcess
from support.waiting import wait_until

from ssgovern import blocking

MACHINE, HOST = 4, "10.99.0.4"
NODES = ("10.99.0.1", "10.99.0.2", "10.99.0.3")
LOGS = INSTALLED / "logs/company"
PROGRAMS = Path(__file__).parent / "programs"
CONSOLE, PROVIDER = "https://localhost:9443", f"https://{HOST}:8443"
EAST = f"{HOST}:7520"
"""The only node of a second cluster. The sign-on provider borrows its certificate."""
_INIT = (
    "--collector --gateway --ports nacos,skywalking,seata,sentinel"
    f" --seata-networks {HOST} --sentinel-networks {HOST}"
)
_NGINX = """\
daemon off; pid nginx.pid; error_log stderr; events {}
http {
  access_log off; client_body_temp_path .; proxy_temp_path .;
  fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
  %s
}
"""


class Part:
    """Some features, with their programs. The same step of all parts runs at the same time."""

    def __init__(self, site: CompanySite) -> None:
        self.site = site

    def start(self) -> None:
        """Start the programs, and wait until they work."""

    def prepare(self) -> None:
        """Get ready for a fault. Only node 1 accepts HTTP now, so that clients move to it."""

    def change(self) -> None:
        """Change something, and wait for its effect. One node may be faulty."""

    def check_in_fault(self) -> None:
        """Check what must hold even while no node answers."""

    def check_repaired(self) -> None:
        """Check what must hold once the cluster is whole."""

    def finish(self) -> None:
        """Check what spans all faults."""


def get(port: int, path: str, **headers: str) -> tuple[int, str]:
    """Return the status and the body with which one of the programs answers."""
    named = {name.replace("_", "-"): value for name, value in headers.items()}
    return fetch(f"http://127.0.0.1:{port}/{path}", headers=named)


def eventually(check: Callable[[], object], seconds: float = WAIT_S_MAX) -> None:
    """Repeat a function until its assertions hold."""
    deadline_s = time.monotonic() + seconds
    while time.monotonic() < deadline_s:
        with suppress(AssertionError):
            check()
            return
        time.sleep(1)
    check()


def expect(view: Callable[[], object], wanted: object) -> None:
    """Wait until a function returns a value."""

    def check() -> None:
        shown = view()
        assert shown == wanted, f"{view} shows {shown!r} instead of {wanted!r}"

    eventually(check)


class CompanySite:
    """Create and use it on `MACHINE`. `stack` ends everything that it starts."""

    def __init__(self, hosts: Hosts, root: Path, stack: ExitStack) -> None:
        self.hosts, self.root, self.stack = hosts, root, stack
        self.fault = ""
        """The name of the latest fault."""
        self.next_fault = ""
        """During `prepare`, the name of the coming fault."""
        self.failures: list[str] = []
        """What the checks of `keep_checking` have found."""
        rotate_logs(LOGS, root.name)
        self._env = {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
        self.admin = ""
        self.run(f"cluster init {' '.join(NODES)} {_INIT}")
        self.run(f"cluster init {EAST} --out east")
        self.east = root / "east/node-1"
        self.ca = root / "cluster/operator/ca.pem"
        self.admin = self.ca.with_name("admin.token").read_text().strip()
        self.disk = SmallDisk(root / "disk", "1g")
        assert not self.disk.mount()
        stack.callback(self.disk.remove)
        stack.callback(self._kill_all)
        self.cluster = Cluster(root, 3, place=self._place)
        for node in self.cluster.nodes.values():
            node.arguments = (
                "--config=ss-govern.toml",
                f"--http-trusted-proxies={HOST}",
                f"--http-public-url={CONSOLE}",
                f"--sso-issuer={PROVIDER}/realms/company",
                f"--sso-ca={self.east}/ca.pem",
                "--sso-client-id=govern",
                "--sso-roles=reader=/developers",
            )
        stack.callback(self.cluster.kill)
        self.cluster.start()
        addresses = self.cluster.addresses
        self._env |= {"SS_GOVERN_SERVER": ",".join(addresses), "SS_GOVERN_TLS_CA": str(self.ca)}
        self.registry = stack.enter_context(
            blocking.connect(addresses, timeout=WAIT_S_MAX, token=self.admin, tls=str(self.ca))
        )
        self._http = stack.enter_context(
            httpx.Client(
                base_url=f"https://{NODES[0]}:7421/api/v1/",
                headers={"authorization": f"Bearer {self.admin}"},
                verify=ssl.create_default_context(cafile=self.ca),
                timeout=60,
                trust_env=False,
            )
        )
        self.until_whole()
        eventually(lambda: self.query("telemetry/services"))

    def _place(self, number: int, data_dir: Path) -> NodeProcess:
        folder = self.root / f"cluster/node-{number}"
        return NodeProcess(
            self.disk.place / "data" if number == 1 else data_dir,
            host=NODES[number - 1],
            port=7420,
            # The test suite's variables would override the node's file.
            launcher=(*self.hosts.launcher(number), "env", "-i", f"--chdir={folder}"),
            log=LOGS / f"node-{number}.log",
        )

    def _kill_all(self) -> None:
        """End Envoy, the collector and the programs under `run`, which outlive their parents."""
        for number in (1, MACHINE):
            listed = ["ip", "netns", "pids", self.hosts.launcher(number)[-1]]
            for pid in {*map(int, subprocess.check_output(listed).split())} - {os.getpid()}:
                with suppress(psutil.NoSuchProcess):
                    psutil.Process(pid).kill()

    def until_whole(self) -> None:
        status = self.registry.cluster_status
        wait_until(lambda: is_whole(3)(status()), status, 2 * WAIT_S_MAX)

    @contextmanager
    def only_node_1(self) -> Iterator[None]:
        """Make the other nodes refuse the clients that choose their own node."""
        for number in (2, 3):
            ports = "tcp dport { 7421, 9848 }"
            self.hosts.drop(number, inbound=ports, verdict="reject with tcp reset")
        try:
            yield
        finally:
            self.hosts.heal()

    # --- the operator ----------------------------------------------------------------------

    def run(self, arguments: str, typed: str = "", token: str = "") -> str:
        """Run a command of ss-govern, by default as the admin, and return its output."""
        own = {"SS_GOVERN_TOKEN": token or self.admin, "SS_GOVERN_TIMEOUT": str(WAIT_S_MAX)}
        done = subprocess.run(
            ["ss-govern", *shlex.split(arguments)],
            cwd=self.root,
            env={**self._env, **own, "HOME": str(self.root)},
            input=typed,
            text=True,
            capture_output=True,
            check=False,
        )
        assert not done.returncode, f"{arguments}: {done.stdout}{done.stderr}"
        return done.stdout

    def apply(self, *documents: str) -> None:
        self.run("rules apply -", "\n---\n".join(documents))

    def imported(self, product: str, settings: str, options: str = "") -> str:
        """Return our rules for another product's settings."""
        (self.root / f"{product}.yaml").write_text(settings)
        return self.run(f"rules import --from {product} {product}.yaml {options}")

    def grant(self, service: str, options: str = "") -> str:
        """Return a token with the least rights of a service."""
        return self.run(f"access grant {service} {options}").strip()

    def token_with(self, role: str, *grants: str) -> str:
        self.run(f"access roles set {role} " + shlex.join(f"--grant={grant}" for grant in grants))
        return self.run(f"access tokens create --role {role}").strip()

    def register(self, service: str, port: int, **fields: Any) -> None:
        self.registry.register(service, host=HOST, port=port, ephemeral=False, **fields)

    def query(self, path: str, **parameters: str) -> Any:
        """Read from the HTTP API of node 1, as the admin."""
        try:
            response = self._http.get(path, params=parameters)
        except httpx.TransportError as error:
            raise AssertionError(path) from error
        assert response.status_code == 200, response.text
        return json.loads(response.text)

    # --- programs --------------------------------------------------------------------------

    def home(self, name: str) -> Path:
        """Return the folder for a program's output and for every file that it writes."""
        (LOGS / name).mkdir(exist_ok=True)
        return LOGS / name

    def start(self, name: str, command: str, token: str = "", **variables: str) -> Program:
        home = self.home(name)
        # The path of the home may be too long for Envoy's sockets.
        state = self.stack.enter_context(tempfile.TemporaryDirectory(ignore_cleanup_errors=True))
        own = {"HOME": str(home), "SS_GOVERN_TOKEN": token, "SS_GOVERN_STATE_DIR": state}
        program = Program(command, home, self._env | own | variables, home / "output.log")
        self.stack.callback(program.kill)
        return program

    def nginx(self, name: str, servers: str) -> str:
        """Write the settings of an nginx, and return its command."""
        (self.home(name) / "nginx.conf").write_text(_NGINX % servers)
        # With another id, nginx does not try to change its user, which the namespace forbids.
        return f"unshare --map-user=1 nginx -e stderr -p {self.home(name)} -c nginx.conf"

    def keep_checking(self, check: Callable[[], object], pause_s: float = 1.0) -> None:
        """Wait until a check passes. From then on, each of its failures fails the current test."""

        def step() -> None:
            try:
                check()
            except AssertionError:
                self.failures.append(f"{time.strftime('%T')} {traceback.format_exc(-1)}")

        eventually(check, 2 * WAIT_S_MAX)
        repeat(self.stack, step, pause_s)
