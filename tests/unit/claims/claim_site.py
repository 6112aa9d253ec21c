"""A node with every port and access control, and the three interfaces that an operator has."""

from __future__ import annotations

import asyncio
import inspect
import io
import json
import os
import re
import shlex
import signal
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from contextlib import AsyncExitStack, asynccontextmanager, redirect_stderr, redirect_stdout
from pathlib import Path
from typing import Any, NamedTuple

import click
import httpx
from support.foreign import GUARDED, Served
from support.nacos_clients import with_nacos
from support.ports import free_port
from support.proxies import Command

from ssgovern import SsGovernError
from ssgovern.cli.app import app
from ssgovern.cli.options import target_of
from ssgovern.sdk.client.admin.access import AccessAdministration

INTERFACES = "command", "http", "console"
_PORTS = "eureka", "consul", "zookeeper", "dns", "spring-config"
PROTECTED = "guarded"
"""Items and services with this word in their names need approval."""
API = "/api/v1/namespaces/default"
_DOUBTS = "subscribers that", "not every node"


class Claim(NamedTuple):
    """What an interface has told the operator."""

    is_confirmed: bool
    """Whether it says that the programs obey, except for those that `text` names."""
    text: str


def commands(group: click.Command = app, *path: str) -> dict[str, click.Command]:
    """Return every command by its words."""
    if not isinstance(group, click.Group):
        return {" ".join(path): group}
    context, found = click.Context(group), {}
    for name in group.list_commands(context):
        found |= commands(group.get_command(context, name), *path, name)
    return found


async def eventually(condition: Callable[[], Awaitable[object]], subject: object) -> None:
    deadline_s = asyncio.get_running_loop().time() + 60
    while not await condition():
        assert asyncio.get_running_loop().time() < deadline_s, subject
        await asyncio.sleep(0.02)


class Site:
    """The operator is not the admin, so that the admin can approve the operator's changes."""

    def __init__(self, served: Served, path: Path, ports: dict[str, int], token: str) -> None:
        self.served, self.path, self.token = served, path, token
        self.admin = served.registry
        self.access = AccessAdministration(served.registry)
        self.ports = {**served.ports, **ports}
        self.address = f"127.0.0.1:{ports['native']}"
        self.stack = AsyncExitStack()
        self.api = self.client("http", token)

    def client(self, port: str, token: str) -> httpx.AsyncClient:
        """Return an HTTP client with a connection of its own."""
        headers = {"authorization": f"Bearer {token}", "accept": "application/json"}
        url = f"http://127.0.0.1:{self.ports[port]}"
        made = httpx.AsyncClient(
            base_url=url, headers=headers, trust_env=False, verify=False, timeout=90
        )
        self.stack.push_async_callback(made.aclose)
        return made

    def file(self, name: str, text: str) -> Path:
        (path := self.path / name).parent.mkdir(exist_ok=True)
        path.write_text(text)
        return path

    async def command(self, line: str) -> Claim:
        """Run a command in this loop. Only a command that waits claims an effect."""
        found: Any = app
        words = [*shlex.split(line), "-s", self.address, "--token", self.token, "--timeout=60"]
        while isinstance(found, click.Group):
            found = found.get_command(click.Context(found), words.pop(0))
        options = found.make_context("ss-govern", words).params
        del options["namespace_name"]  # The wrapper, which is skipped here, takes it.
        function = inspect.unwrap(found.callback)
        with redirect_stdout(printed := io.StringIO()), redirect_stderr(printed):
            try:
                code = await function(target_of(options), **options)
            except (SsGovernError, click.ClickException) as error:
                code = printed.write(error.message)
        return Claim(not code and options.get("wait_s") is not None, printed.getvalue())

    async def http(self, route: str, **fields: object) -> Claim:
        method, path = route.split()
        got = await self.api.request(method, f"{API}{path}", json=fields or None)
        assert got.is_success, got.text
        return Claim(bool(got.json().get("applied")), json.dumps(got.json()))

    async def console(self, path: str, *, is_previewed: bool = False, **form: object) -> Claim:
        """Send a form. Only the actions on instances wait, and they name all their doubts."""
        headers = {"x-ss-govern-console": "1"}
        if is_previewed:
            address = f"/review{path.removesuffix('/publish')}"
            page = await self.api.post(address, data=form, headers=headers)
            [form["seen"]] = re.findall(r'name="seen" value="(\w+)"', page.text)
        accepting = f"{'&' if '?' in path else '?'}accept=last-instance"
        got = await self.api.post(f"/do{path}{accepting}", data=form, headers=headers)
        assert got.is_success, got.text
        told = got.json()["told"]
        is_confirmed = path.startswith("/services/") and not any(doubt in told for doubt in _DOUBTS)
        return Claim(is_confirmed, f"{told} {got.json().get('secret', '')}")

    @asynccontextmanager
    async def running(self, token: str, *arguments: object) -> AsyncIterator[Command]:
        """Run a command as a process, in the site's folder."""
        env = {"SS_GOVERN_SERVER": self.address, "SS_GOVERN_TOKEN": token}
        env |= {"SS_GOVERN_STATE_DIR": str(self.path), "SS_GOVERN_TIMEOUT": "60"}
        log = self.path / f"{free_port()}.log"
        started = await asyncio.to_thread(Command, [*map(str, arguments)], log, os.environ | env)
        try:
            yield started
        finally:
            await asyncio.to_thread(started.end, signal.SIGTERM)


def with_site(body: Callable[[Site], Coroutine[Any, Any, None]]) -> None:
    ports = {"native": free_port(), "http": free_port()}
    settings = {"listen.port": ports["native"], "http.port": ports["http"]}
    settings |= {f"{port}.port": free_port() for port in _PORTS}
    settings |= {"dns.anonymous_roles": "reader", **GUARDED}

    async def prepared(served: Served) -> None:
        access = AccessAdministration(served.registry)
        await access.set_role("approvers", [("default", f"*/*{PROTECTED}*", ["config-approve"])])
        site = Site(served, Path(path), ports, (await access.create_token(roles=["admin"])).token)
        async with site.stack:
            await body(site)

    # pytest's directories are too long for sockets.
    with tempfile.TemporaryDirectory(prefix="site") as path:
        with_nacos(Path(path), prepared, {k: str(v) for k, v in settings.items()})
