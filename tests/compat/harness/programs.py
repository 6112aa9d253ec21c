"""Runs the pages' commands as a reader would, and reads what the programs print."""

from __future__ import annotations

import os
import shutil
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple, Self

from support.waiting import wait_until

from harness.pages import INSTALLED, commands, stamp_of

START_S_MAX = 240.0
"""Several JVMs start at once."""
CHANGE_S_MAX = 90.0
ISOLATED = "COMPAT_ISOLATED" in os.environ
"""Whether the tests have a network namespace of their own; see scripts/isolated.sh."""


class Example(NamedTuple):
    """A section of a page, whose program registers `orders` and follows it."""

    folder: str
    section: str
    protocol: str
    port: int

    @property
    def follows_config(self) -> bool:
        return self.protocol != "eureka"


EXAMPLES = (
    Example("python", "py-eureka-client", "eureka", 8011),
    Example("python", "nacos-sdk-python, HTTP", "nacos", 8012),
    Example("python", "nacos-sdk-python, gRPC", "nacos", 8013),
    Example("python", "py-consul", "consul", 8014),
    Example("node", "eureka-js-client", "eureka", 8021),
    Example("node", "nacos", "nacos", 8022),
    Example("node", "consul", "consul", 8023),
    Example("java", "Spring Cloud Netflix", "eureka", 8031),
    Example("java", "Spring Cloud Alibaba", "nacos", 8032),
    Example("java", "Spring Cloud Consul", "consul", 8033),
    Example("go", "fargo", "eureka", 8041),
    Example("go", "nacos-sdk-go", "nacos", 8042),
    Example("go", "consul/api", "consul", 8043),
)
PRESENT = [example for example in EXAMPLES if stamp_of(example.folder).exists()]
HAS_JAVA = stamp_of("java").exists()
HAS_DIG = shutil.which("dig") is not None


class Program:
    """A command in its own process group, as in a terminal."""

    def __init__(self, command: str, cwd: Path, env: Mapping[str, str], log: Path) -> None:
        self.log = log
        with log.open("wb") as output:
            self._process = subprocess.Popen(
                ["bash", "-ec", command],
                cwd=cwd,
                env=env,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
                start_new_session=True,
            )

    def printed(self, subject: str) -> list[str]:
        """Return the rest of each complete line that starts with `subject:`."""
        lines = self.log.read_text("utf-8", "replace").split("\n")[:-1]
        return [line.partition(":")[2].strip() for line in lines if line.startswith(f"{subject}:")]

    def last(self, subject: str) -> str:
        assert self.is_running, f"it exited with {self._process.returncode}: see {self.log}"
        return next(reversed(self.printed(subject)), "")

    @property
    def is_running(self) -> bool:
        return self._process.poll() is None

    def interrupt(self) -> None:
        """Press Ctrl-C."""
        self.send(signal.SIGINT)

    def send(self, number: signal.Signals) -> None:
        os.killpg(self._process.pid, number)

    def kill(self) -> None:
        with suppress(ProcessLookupError):
            os.killpg(self._process.pid, signal.SIGKILL)
        self._process.wait()


def rotate_logs(folder: Path, site: str) -> None:
    """Give a new site an empty folder. Keep the old logs, because a failure starts a new site."""
    earlier = folder.with_name(f"before-{site}")
    if earlier.exists():
        shutil.rmtree(earlier)
    if folder.exists():
        folder.rename(earlier)
    folder.mkdir(parents=True)


def ports_in(line: str) -> set[int]:
    """Return the ports in a printed list of instances, which must all be on 127.0.0.1."""
    return {int(address.removeprefix("127.0.0.1:")) for address in line.split()}


class Terminals:
    """Starts commands with an empty home directory, and kills what remains at the end."""

    def __init__(self, name: str, scratch: Path, **variables: str) -> None:
        self.logs = INSTALLED / "logs" / name
        self.home = scratch / "home"
        self._scratch = scratch
        self._started: list[Program] = []
        java = f"-Xmx160m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Duser.home={self.home}"
        # Proxies and the reader's own settings must not redirect any client.
        self._env = {
            "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
            "HOME": str(self.home),
            "JAVA_TOOL_OPTIONS": java,
            **variables,
        }

    def __enter__(self) -> Self:
        for folder in (self.logs, *INSTALLED.glob("*/.cache")):
            if folder.exists():
                shutil.rmtree(folder)
        self.logs.mkdir(parents=True)
        self.home.mkdir()
        return self

    def __exit__(self, *_: object) -> None:
        for program in reversed(self._started):
            program.kill()

    def start(self, folder: str, section: str, block: int = 0, **variables: str) -> Program:
        """Start a shell block of a page."""
        name = "".join(
            character if character.isalnum() else "-" for character in f"{folder} {section}"
        )
        log = self.logs / f"{len(self._started):02}-{name.strip('-')}.log"
        command = commands(folder)[section][block]
        self._started.append(Program(command, self._cwd(folder), self._env | variables, log))
        return self._started[-1]

    def run(self, command: str | list[str], folder: str = "") -> subprocess.CompletedProcess[str]:
        """Run a shell command or a list of arguments to its end."""
        return subprocess.run(
            ["bash", "-ec", command] if isinstance(command, str) else command,
            cwd=self._cwd(folder),
            env=self._env,
            capture_output=True,
            text=True,
            timeout=CHANGE_S_MAX,
            check=False,
        )

    def _cwd(self, folder: str) -> Path:
        return INSTALLED / folder if folder else self._scratch


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def until_all(
    views: Mapping[str, Callable[[], object]], wanted: object, seconds: float = CHANGE_S_MAX
) -> dict[str, float]:
    """Wait until every view shows a value; return the seconds that each needed."""
    began = time.monotonic()
    needed: dict[str, float] = {}

    def all_show_it() -> bool:
        for name, view in views.items():
            if name not in needed and view() == wanted:
                needed[name] = time.monotonic() - began
        return len(needed) == len(views)

    def others() -> str:
        wrong = (f"{name} shows {view()}" for name, view in views.items() if name not in needed)
        return "\n".join((f"wanted {wanted}", *wrong))

    wait_until(all_show_it, others, seconds)
    return needed


def instance_views(programs: Mapping[Example, Program]) -> dict[str, Callable[[], object]]:
    """Return, for each program, a function for the ports that it printed last."""
    return {
        example.section: lambda program=program: ports_in(program.last("orders"))
        for example, program in programs.items()
    }


def config_views(programs: Mapping[Example, Program]) -> dict[str, Callable[[], object]]:
    """Return, for each program that follows it, a function for its configuration."""
    return {
        example.section: lambda program=program: program.last("config")
        for example, program in programs.items()
        if example.follows_config
    }


def ports_in_dns(terminals: Terminals, dns_port: int) -> set[int]:
    """Return the ports in the SRV records of `orders`."""
    done = terminals.run(f"dig @127.0.0.1 -p {dns_port} +short orders.service.consul SRV")
    return srv_ports(done.stdout)


def srv_ports(answer: str) -> set[int]:
    return {int(line.split()[2]) for line in answer.splitlines() if not line.startswith(";")}


def as_table(title: str, seconds: Iterable[tuple[str, float]]) -> str:
    return "\n".join((title, *(f"  {value:6.2f} s  {name}" for name, value in seconds)))
