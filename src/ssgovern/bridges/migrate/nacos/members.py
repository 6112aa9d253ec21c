"""The servers of a Nacos cluster, and the one that is responsible for each instance.

A server shares an HTTP registration with the others only if it is responsible for that address.

Invariant: requests, and with them the login, go only to the servers that the URL names.
"""

from __future__ import annotations

from ctypes import c_int32
from dataclasses import replace

from ssgovern.bridges.migrate.nacos.api_versions import API_V1, NO_ROUTE, NacosRoute
from ssgovern.bridges.migrate.nacos.client import OldNacosClient, Parameters
from ssgovern.bridges.migrate.sides.http import OldAnswer, OldServer
from ssgovern.bridges.migrate.sides.shapes import object_in, objects_in, text_in
from ssgovern.bridges.migrate.sides.side import OldRegistryDownError, OldRegistryError, for_each

_NAME_ALL = "name every server in the URL, with commas, in place of a load balancer"


class NacosMembers:
    """Matches the servers in the URL with the addresses by which they know each other."""

    def __init__(self, client: OldNacosClient) -> None:
        self._client = client
        self._live: list[str] = []
        self.reached: dict[str, OldNacosClient] = {}
        self.gaps: list[str] | None = None
        """Why some servers cannot be asked; None before the first refresh."""

    async def refresh(self) -> None:
        """Ask each server. The client must be connected. Errors go into `gaps`."""
        reached, gaps = {}, []

        async def ask(server: OldServer) -> None:
            server_client = self._client.at(server)
            try:
                itself = object_in(await server_client.get(NacosRoute.MEMBER), "member")
                rows = objects_in(await server_client.get(NacosRoute.MEMBERS), "members")
            except OldRegistryError as error:
                gaps.append(str(error))
                return
            reached[text_in(itself.get("address"))] = server_client
            views.append([row for row in rows if row.get("state", "UP") in ("UP", "SUSPICIOUS")])

        views: list[list[dict[str, object]]] = []
        await for_each(self._client.http.servers, ask)
        if views:
            # A server that is cut off from the others counts them as down.
            self._live = sorted(text_in(member.get("address")) for member in max(views, key=len))
        if not gaps and (missing := [address for address in self._live if address not in reached]):
            gaps.append(f"the clients at {', '.join(missing)} are not listed; {_NAME_ALL}")
        self.reached, self.gaps = dict(sorted(reached.items())), gaps

    async def send(self, route: NacosRoute, query: Parameters, form: Parameters) -> OldAnswer:
        """Send a write of an instance so that it reaches all servers."""
        client = self._client
        is_by_raft = route is NacosRoute.UPDATE or query["ephemeral"] == "false"
        if is_by_raft or client.api.forwards_writes or len(self._live) < 2:
            return await client.send(route, query, form)
        member = responsible_member(f"{query['ip']}:{query['port']}", self._live)
        if member in self.reached:
            try:
                return await self.reached[member].send(route, query, form)
            except OldRegistryDownError:
                # One server must not hold up the writes to the others.
                self.reached.pop(member, None)
        answer = await replace(client, api=API_V1).send(route, query, form)
        if answer.status in NO_ROUTE:
            raise OldRegistryError(f"the responsible server {member} is not reached; {_NAME_ALL}")
        return answer


def responsible_member(address: str, members: list[str]) -> str:
    """Choose among the sorted live members as Nacos does, by Java's hash of `IP:PORT`."""
    code = 0
    for character in address:
        code = c_int32(31 * code + ord(character)).value
    return members[abs(code) % (2**31 - 1) % len(members)]
