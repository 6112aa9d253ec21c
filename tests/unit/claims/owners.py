"""The columns of the table for an instance's own program: each kind of client that registers.

Each does what the real client does when it renews, finds its instance missing, or stops.
"""

from __future__ import annotations

import asyncio
import json
import sys
from collections.abc import Mapping
from contextlib import AsyncExitStack, suppress

from claim_site import API, Site
from kazoo.exceptions import KazooException
from obeying import kazoo
from support.nacos_clients import connected
from support.ports import free_port

import ssgovern

HOST = "127.0.0.2"


class Owner:
    """A program with one instance of the service `name`."""

    returns_by_itself = True
    is_foreign = True
    """Whether a node cannot tell its restart from its new connection."""

    def __init__(self, site: Site) -> None:
        self.site, self.port = site, free_port()
        self.name, self.id = type(self).__name__.lower(), f"{HOST}:{self.port}"
        self.stack = AsyncExitStack()

    def __repr__(self) -> str:
        return type(self).__name__

    async def start(self) -> None:
        """Connect and register."""
        raise NotImplementedError

    async def renew(self) -> None:
        """Keep the instance registered, as the client does every few seconds."""

    async def reconnect(self) -> None:
        await self.stack.aclose()
        await self.start()

    async def stop(self) -> None:
        """Deregister, as at an orderly end."""
        await self.stack.aclose()


class _Native(Owner):
    """It reaches the node through a relay, so that its connection can be cut."""

    returns_by_itself = is_foreign = False

    async def relay(self) -> str:
        async def pipe(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with suppress(OSError):
                while received := await reader.read(65536):
                    writer.write(received)
            writer.close()

        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            back, forth = await asyncio.open_connection("127.0.0.1", self.site.ports["native"])
            self._links.append(writer)
            await asyncio.gather(pipe(reader, forth), pipe(back, writer))

        self._links: list[asyncio.StreamWriter] = []
        server = await asyncio.start_server(serve, "127.0.0.1", port := free_port())
        self.stack.callback(server.close)
        return f"127.0.0.1:{port}"

    async def reconnect(self) -> None:
        links, self._links = self._links, []
        for writer in links:
            writer.close()
        await self.until_connected_again()

    async def until_connected_again(self) -> None:
        raise NotImplementedError


class SdkOwner(_Native):
    async def start(self) -> None:
        client = ssgovern.connect(await self.relay(), token=self.site.token, timeout=60)
        self._client = await self.stack.enter_async_context(client)
        await client.register(self.name, host=HOST, port=self.port)

    async def until_connected_again(self) -> None:
        while not self._links:
            await asyncio.sleep(0.01)
        await self._client.get(self.name)


class RunOwner(_Native):
    async def start(self) -> None:
        words = "run", self.name, "--host", HOST, "--port", self.port, "--grace", 0
        program = sys.executable, "-m", "http.server", "-b", HOST, self.port
        started = self.site.running(
            self.site.token, *words, "-s", await self.relay(), "--", *program
        )
        self._command = await self.stack.enter_async_context(started)
        await asyncio.to_thread(self._command.says, "is registered")

    async def until_connected_again(self) -> None:
        await asyncio.to_thread(self._command.says, "connected again")


class _OverHttp(Owner):
    port_name = "http"

    async def start(self) -> None:
        self.http = self.site.client(self.port_name, self.site.token)
        await self.register()

    async def reconnect(self) -> None:
        await self.start()

    async def register(self) -> None:
        raise NotImplementedError


class StarterLease(_OverHttp):
    """A process keeps one lease for its whole life."""

    is_foreign = False
    _lease: Mapping[str, str] = {}

    async def register(self) -> None:
        self._path = f"{API}/services/default/{self.name}/instances/{self.id}"
        fields = {"host": HOST, "port": self.port}
        made = await self.http.put(self._path, json=fields, headers=self._lease)
        self._lease = {"lease": made.raise_for_status().json()["lease"]["token"]}

    async def renew(self) -> None:
        got = await self.http.put(f"{self._path}/lease", headers=self._lease)
        if got.status_code == 404:
            assert "no such path" not in got.text
            await self.register()
        else:
            got.raise_for_status()

    async def stop(self) -> None:
        await self.http.delete(self._path, headers=self._lease)
        self._lease = {}


class NacosHeartbeats(_OverHttp):
    port_name = "nacos"

    async def _send(self, method: str, path: str = "", **more: str) -> str:
        named = {"serviceName": self.name, "ip": HOST, "port": self.port, **more}
        got = await self.http.request(method, f"/nacos/v1/ns/instance{path}", params=named)
        return got.raise_for_status().text

    async def register(self) -> None:
        await self._send("POST")

    async def renew(self) -> None:
        if json.loads(await self._send("PUT", "/beat"))["code"] != 10200:
            await self.register()

    async def stop(self) -> None:
        await self._send("DELETE")


class NacosConnection(Owner):
    async def start(self) -> None:
        client = connected(self.site.ports["nacos"], token=self.site.token)
        self._client = await self.stack.enter_async_context(client)
        await self._client.register(self.name, self.port)

    async def renew(self) -> None:
        # The node itself restores the instance of an open connection.
        while not await self.site.admin.get(self.name):
            await asyncio.sleep(0.01)

    async def stop(self) -> None:
        await self._client.deregister(self.name, self.port)
        await super().stop()


class EurekaOwner(_OverHttp):
    port_name = "eureka"

    async def register(self) -> None:
        fields = {"instanceId": self.id, "app": self.name.upper(), "vipAddress": self.name}
        fields |= {"hostName": HOST, "ipAddr": HOST, "dataCenterInfo": {"name": "MyOwn"}}
        fields |= {"port": {"$": self.port, "@enabled": "true"}}
        made = await self.http.post(f"/eureka/apps/{self.name}", json={"instance": fields})
        made.raise_for_status()

    async def renew(self) -> None:
        if (await self.http.put(f"/eureka/apps/{self.name}/{self.id}")).status_code == 404:
            await self.register()

    async def stop(self) -> None:
        await self.http.delete(f"/eureka/apps/{self.name}/{self.id}")


class ConsulOwner(_OverHttp):
    port_name = "consul"

    async def register(self) -> None:
        fields = {"ID": self.name, "Name": self.name, "Address": HOST, "Port": self.port}
        (await self.http.put("/v1/agent/service/register", json=fields)).raise_for_status()
        [self.id] = [instance.id for instance in await self.site.admin.get(self.name)]

    async def stop(self) -> None:
        await self.http.put(f"/v1/agent/service/deregister/{self.name}")


class ZooKeeperOwner(Owner):
    async def start(self) -> None:
        self._call = await self.stack.enter_async_context(kazoo(self.site, self.site.token))
        self._path = f"/services/{self.name}/{self.id}"
        sent = json.dumps({"address": HOST, "port": self.port}).encode()
        await self._call("create", self._path, sent, ephemeral=True)

    async def stop(self) -> None:
        with suppress(KazooException):
            await self._call("delete", self._path)
        await super().stop()


OWNERS = (
    *(SdkOwner, RunOwner, StarterLease, NacosHeartbeats, NacosConnection),
    *(EurekaOwner, ConsulOwner, ZooKeeperOwner),
)
