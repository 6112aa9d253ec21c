"""Entries in real Envoy, in front of a service that describes the requests that it receives."""

from __future__ import annotations

import asyncio
import http.client
import json
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

from aiohttp import web

from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.capabilities.rules.checking.source import split_documents
from ssgovern.capabilities.rules.store import rules_for
from ssgovern.gateway.body_lengths import body_length_handler
from ssgovern.gateway.compiling.compiler import RuleCompiler
from ssgovern.gateway.compiling.model import ProxyIdentity
from ssgovern.gateway.entries.credentials import Credentials, CredentialWatcher
from ssgovern.gateway.entries.forwarding import callee_of, compile_server
from ssgovern.gateway.entries.gateway import (
    GatewayOptions,
    compile_gateway,
    services_named,
)
from ssgovern.model import Instance
from ssgovern.sdk.rules.language.model import RuleDocument
from support.envoys import Served, running_envoy
from support.ports import free_port
from support.waiting import until

HEAD = "kind: entry\nservice: gateway\nrules:\n"


def documents_of(text: str) -> list[RuleDocument]:
    return [check_text(document_text).document for _, document_text in split_documents(text)]


def watch(watcher: CredentialWatcher, condition: Callable[[], bool]) -> None:
    """Run a watcher until a condition holds."""

    async def run() -> None:
        async with asyncio.TaskGroup() as tasks:
            watching = tasks.create_task(watcher.run())
            await until(condition)
            watching.cancel()

    asyncio.run(run())


class Reply(NamedTuple):
    status: int
    body: bytes
    headers: http.client.HTTPMessage

    @property
    def seen(self) -> dict[str, Any]:
        """The headers that the service received, its `path` and its `instance`."""
        assert self.status == 200, self
        return dict(json.loads(self.body))


class Gateway:
    """Every service but `unknown` has one instance: this object's own server."""

    def __init__(self, envoy: Served, directory: Path) -> None:
        self.envoy, self.directory = envoy, directory
        self.port, self.tls_port, self.served_port = free_port(), free_port(), free_port()
        self.spare_ports = [free_port() for _ in range(3)]
        """The server answers at these too, for tests that need several instances."""
        self.compiler = RuleCompiler(ProxyIdentity(kind="gateway", service="gateway"))
        self.log = directory / "access.log"
        self.trusted: tuple[str, ...] = ()
        self.options: dict[str, Any] = {}
        """More fields of `GatewayOptions`."""
        self.credentials = Credentials()
        self.instances: dict[str, list[Instance]] = {}
        self.documents: dict[str, str] = {}
        """What the server answers for these paths."""
        self.go_on = asyncio.Event()
        self.received: list[str] = []

    def compile(self, given: str | list[RuleDocument]) -> tuple[dict[str, Any], list[str]]:
        documents = documents_of(given) if isinstance(given, str) else given
        rules, own = (
            rules_for("gateway", documents, 0),
            Instance("a", "127.0.0.1", self.served_port),
        )
        callees = {
            name: self.compiler.service(
                name, rules_for(name, documents, 0), self.instances.get(name, [own])
            )
            for name in sorted(services_named(rules) - {"unknown"})
        }
        for branch in (rule for entry in rules.entries for rule in entry.branches if rule.address):
            if branch.target in self.instances:
                server = compile_server(self.compiler, branch, self.instances[branch.target])
                callees[callee_of(branch)] = server
        options = GatewayOptions("127.0.0.1", self.port, self.tls_port, self.trusted, str(self.log))
        options = replace(options, **self.options)
        guard, filters = self.compiler.guard(rules), self.compiler.http_filters()
        made = compile_gateway(
            options, rules, callees, self.credentials, guard=guard, filters=filters
        )
        resources = {
            "clusters": [
                cluster for callee in callees.values() for cluster in callee.clusters.values()
            ],
            "endpoints": [
                endpoint for callee in callees.values() for endpoint in callee.endpoints.values()
            ],
            "filters": [*made.extensions, *self.compiler.extensions().values()],
            "secrets": made.secrets,
            "listeners": made.listeners,
            "routes": made.routes,
        }
        return resources, made.problems

    def load(self, given: str | list[RuleDocument]) -> list[str]:
        """Put documents in force, and return the compiler's problems."""
        resources, problems = self.compile(given)
        self.envoy.load(**resources)
        self.received.clear()
        return problems

    def call(self, path: str, headers: Mapping[str, str] = {}, method: str = "GET") -> Reply:
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=60)
        try:
            connection.request(method, path, b"x" * 100_000 if method == "POST" else None, headers)
            response = connection.getresponse()
            return Reply(response.status, response.read(), response.headers)
        finally:
            connection.close()

    def status(self, path: str, headers: Mapping[str, str] = {}, method: str = "GET") -> int:
        return self.call(path, headers, method).status

    async def serve(self, request: web.BaseRequest) -> web.StreamResponse:
        self.received.append(request.raw_path)
        if request.path in self.documents:
            return web.Response(text=self.documents[request.path])
        if request.path == "/check":
            said = {"ssg-consumer": "ann", "x-user": request.headers["x-forwarded-uri"]}
            status = int(request.headers.get("x-verdict", "401"))
            return web.Response(status=status, text="no", headers={**said, "location": "/login"})
        if "x-location" in request.headers:
            cookies = [("set-cookie", part) for part in request.headers["x-cookies"].split("|")]
            moved = [("location", request.headers["x-location"]), *cookies]
            return web.Response(status=302, headers=moved)
        if request.path == "/socket":
            socket = web.WebSocketResponse()
            await socket.prepare(request)
            async for message in socket:
                await socket.send_str(message.data)
            return socket
        if request.path == "/events":
            stream = web.StreamResponse(headers={"content-type": "text/event-stream"})
            await stream.prepare(request)
            await stream.write(b"data: first\n\n")
            await self.go_on.wait()
            await stream.write(b"data: second\n\n")
            return stream
        seen = {name.lower(): ",".join(request.headers.getall(name)) for name in request.headers}
        more: dict[str, object] = {
            "path": request.raw_path,
            "size": len(await request.content.read()),
        }
        more["instance"] = request.transport and request.transport.get_extra_info("sockname")[1]
        own = {"x-powered-by": "test", "vary": "Cookie", "access-control-allow-credentials": "true"}
        own["access-control-allow-origin"] = "*"
        own |= {name[8:]: value for name, value in seen.items() if name.startswith("x-reply-")}
        status = int(own.pop("status", 206 if "range" in seen else 200))
        own.setdefault("content-type", "application/json; charset=utf-8")
        return web.Response(body=json.dumps(seen | more).encode(), headers=own, status=status)


@contextmanager
def running_gateway(directory: Path, *, has_agent: bool = True) -> Iterator[Gateway]:
    async def start() -> web.ServerRunner:
        runner = web.ServerRunner(web.Server(gateway.serve), shutdown_timeout=0.1)
        await runner.setup()
        for port in (gateway.served_port, *gateway.spare_ports):
            await web.TCPSite(runner, "127.0.0.1", port).start()
        return runner

    with running_envoy([body_length_handler()] if has_agent else []) as envoy:
        gateway = Gateway(envoy, directory)
        runner = envoy.run(start())
        try:
            yield gateway
        finally:
            envoy.run(runner.cleanup())
