"""What the shop demonstration's scenes share: its processes, its shoppers, commands and links."""

from __future__ import annotations

import asyncio
import sys
import textwrap
import time
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Any

import click

from ssgovern.cli.demo.children import Child
from ssgovern.cli.demo.shoppers import Shoppers
from ssgovern.cli.demo.steps import DEFAULT_PORT, HOST, command, print_result, step
from ssgovern.cli.exits import EXIT_OK
from ssgovern.cli.output import toned
from ssgovern.model import DEFAULT_GROUP, DEFAULT_NAMESPACE

PLACE = f"{DEFAULT_NAMESPACE}/{DEFAULT_GROUP}"
_LINE_CHARS = 90
_POLL_S = 0.25
_WAIT_S = 240.0
"""Only a scene that has failed waits this long."""


class Stage:
    """The running shop."""

    def __init__(self, directory: Path, ports: Sequence[int], console_port: int) -> None:
        self.directory = directory
        self.address = ",".join(f"{HOST}:{port}" for port in ports)
        self.server = () if ports[0] == DEFAULT_PORT else ("-s", f"{HOST}:{ports[0]}")
        """The option that the user's commands need."""
        self.console = f"http://{HOST}:{console_port}"
        self.shoppers = Shoppers()
        self.children: dict[str, Child] = {}
        """Every process but the nodes, by name. All are stopped at the end."""
        self.urls: dict[str, str] = {}
        self._scenes = 0

    def add_service(self, title: str, port: int) -> None:
        """Prepare the process of a service. Its title is `NAME` or `NAME-VERSION`."""
        name, _, version = title.partition("-")
        environ = {
            "SS_GOVERN_SERVER": self.address,
            "SS_GOVERN_REPORT_INTERVAL": "2",
            "SHOP_DATA": str(self.directory),
            "UVICORN_PORT": str(port),
            "VERSION": version,
        }
        arguments = (
            f"ssgovern.cli.demo.shop_services.{name}:app",
            "--host",
            HOST,
            "--workers",
            "1",
            "--no-access-log",
        )
        log = self.directory / f"{title}.log"
        self.children[title] = Child(title, arguments, log, module="uvicorn", environ=environ)
        self.urls[title] = f"http://{HOST}:{port}"

    def scene(self, title: str, client_metadata: str = "") -> None:
        """Print the next scene's title, and what a newcomer must know to follow it."""
        self._scenes += 1
        step(f"{self._scenes}. {title}")
        for line in textwrap.wrap(client_metadata, _LINE_CHARS):
            print_result(line)

    async def start(self, name: str, *arguments: str) -> Child:
        """Start a command as the user would, and leave it running."""
        log = self.directory / f"{name}.log"
        log.unlink(missing_ok=True)
        child = self.children[name] = Child(f"the {name}", (*arguments, *self.server), log)
        command(child.arguments)
        await child.start()
        return child

    async def type(self, *arguments: str) -> None:
        """Run a command as the user would, and print its output."""
        child = await self.start("command", *arguments)
        code = await child.gone()
        click.echo(child.log_tail())
        if code != EXIT_OK:
            raise click.ClickException(f"the command ended with exit code {code}")

    def show(self, name: str) -> str:
        """Print a file of the folder `rules`; return its path."""
        path = self.directory / "rules" / name
        for line in path.read_text("utf-8").splitlines():
            click.echo(f"      {toned(line, 'dim', sys.stdout)}")
        return str(path)

    async def apply(self, name: str, *, wait: bool = True) -> None:
        """Print a file of rules and publish it; by default, wait until every client obeys it."""
        await self.type("rules", "apply", self.show(name), *(["--wait"] if wait else []))

    async def read(self, path: str) -> Any:
        """Return an answer of the HTTP API."""
        response = await self.shoppers.http.get(f"{self.console}/api/v1/{path}")
        if not response.is_success:
            raise click.ClickException(f"the node cannot answer {path}: {response.text}")
        return response.json()

    def link(self, path: str) -> None:
        """Print the address of a page of the console."""
        print_link("In the console", self.console + path)


async def wait_for[T](what: str, look: Callable[[], Awaitable[T | None]]) -> T:
    """Return the first result of `look` that is true."""
    deadline_s = time.monotonic() + _WAIT_S
    while not (found := await look()):
        if time.monotonic() > deadline_s:
            raise click.ClickException(f"timed out after {_WAIT_S:g} s of waiting for {what}")
        await asyncio.sleep(_POLL_S)
    return found


def verified(label: str, text: str, *, holds: object) -> None:
    """Print a claim that was checked. If it does not hold, the demonstration fails."""
    if not holds:
        raise click.ClickException(f'the check "{label}" failed: {text}')
    print_result(f"{toned(label, 'good', sys.stdout)}: {text}")


def print_link(label: str, url: str) -> None:
    """Print an address to open."""
    print_result(f"{label + ':':<15} {toned(url, 'strong', sys.stdout)}")
