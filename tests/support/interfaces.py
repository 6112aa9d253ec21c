"""Sends one request through any interface of a node that runs in the test's own loop.

In a request, a word in capitals such as `NAME` stands for the fact of that name in its `Scene`.
"""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import httpx
from kazoo.client import KazooClient
from kazoo.exceptions import NoAuthError

import ssgovern
from support.foreign import ADMIN, Served
from support.nacos_clients import connected

_CONSOLE = {"x-ss-govern-console": "1"}


@dataclass
class Scene:
    """A node, a caller, and the facts about what has been prepared for the caller's request."""

    served: Served
    api: httpx.AsyncClient
    token: str
    sdk: ssgovern.Registry
    """The caller's client."""
    facts: dict[str, Any] = field(default_factory=dict)

    @property
    def name(self) -> str:
        return self.facts["NAME"]

    @property
    def admin(self) -> ssgovern.Registry:
        return self.served.registry

    def filled(self, value: Any) -> Any:
        text = json.dumps(value)
        for word, fact in self.facts.items():
            text = text.replace(f'"{word}"', json.dumps(fact)).replace(word, str(fact))
        return json.loads(text)


class Answer(NamedTuple):
    outcome: str
    """`ok`, `denied` or `failed`."""
    text: str = ""


class Way(NamedTuple):
    """A request at one interface."""

    interface: str
    """As the audit log's field `way` has it."""
    route: str
    send: Callable[[Scene], Awaitable[Answer]]


def sdk(route: str, call: Callable[[Scene], Awaitable[object]]) -> Way:
    """`route` names the native requests that the call sends. The command sends the same."""

    async def send(scene: Scene) -> Answer:
        try:
            await call(scene)
        except ssgovern.PermissionDeniedError as error:
            return Answer("denied", error.message)
        except ssgovern.SsGovernError as error:
            return Answer("failed", error.message)
        return Answer("ok")

    return Way("native", route, send)


def port(interface: str, route: str, **body: Any) -> Way:
    """`route` is a method and a path, and `body` holds httpx's `json`, `data` or `content`."""

    async def send(scene: Scene) -> Answer:
        client = scene.served.http.get(interface, scene.api)
        headers = {"authorization": f"Bearer {scene.token}", **_CONSOLE}
        if "LEASE" in scene.facts:
            headers["lease"] = scene.facts["LEASE"]
        method, path = scene.filled(route).split()
        got = await client.request(method, path, headers=headers, **scene.filled(body))
        failure = "denied" if got.status_code == 403 else "failed"
        return Answer("ok" if got.is_success else failure, got.text)

    return Way(interface, route, send)


def api(route: str, **fields: object) -> Way:
    return port("http", route.replace(" ", " /api/v1"), json=fields or None)


def console(path: str, **form: object) -> Way:
    return port("console", f"POST /do{path}", data=form)


def previewed(path: str, **form: object) -> Way:
    """Send a form of the console with the fingerprint of its preview, which an admin fetches."""
    way = console(path, seen="SEEN", **form)

    async def send(scene: Scene) -> Answer:
        headers = {"authorization": f"Bearer {ADMIN.text}", **_CONSOLE}
        address = scene.filled(f"/review{path.removesuffix('/publish')}")
        page = await scene.api.post(address, data=scene.filled(form), headers=headers)
        [scene.facts["SEEN"]] = re.findall(r'name="seen" value="(\w+)"', page.text)
        return await way.send(scene)

    return way._replace(send=send)


def nacos_grpc(type_: str, **body: object) -> Way:
    async def send(scene: Scene) -> Answer:
        async with connected(scene.served.ports["nacos"], token=scene.token) as client:
            got = await client.ask(type_, **scene.filled(body))
        failure = "denied" if got.get("errorCode") == 403 else "failed"
        return Answer("ok" if got["resultCode"] == 200 else failure, got.get("message", ""))

    return Way("nacos", type_, send)


def zookeeper(method: str, path: str, *content: bytes) -> Way:
    def send(scene: Scene) -> Answer:
        login = [("digest", f"any:{scene.token}")]
        client = KazooClient(f"127.0.0.1:{scene.served.ports['zookeeper']}", 60, auth_data=login)
        client.start(60)
        try:
            getattr(client, method)(scene.filled(path), *content)
        except NoAuthError:
            return Answer("denied")
        finally:
            client.stop()
            client.close()
        return Answer("ok")

    return Way("zookeeper", method, lambda scene: asyncio.to_thread(send, scene))
