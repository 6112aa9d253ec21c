"""Consul's routes that describe the cluster and the agent, which this node imitates."""

from __future__ import annotations

from ssgovern.protocols.consul.calls import ConsulCall, ConsulRoute, json_response
from ssgovern.protocols.consul.entries import Json, node_document
from ssgovern.protocols.consul.reads import agent_of
from ssgovern.protocols.consul.settings import ConsulSettings
from ssgovern.server.api.foreign.context import ProtocolContext
from ssgovern.server.api.foreign.http import Request, Response
from ssgovern.version import __version__

_API_VERSION = "1.14.5"
"""The Consul release whose API this port follows. Clients choose features by it."""
_ALIVE = 1


class StatusRoutes:
    """Answers Consul's status and agent queries.

    Our controller is reported as Consul's leader, and our candidates as its peers.
    """

    def __init__(self, context: ProtocolContext, settings: ConsulSettings) -> None:
        self._context = context
        self._settings = settings

    def routes(self) -> list[ConsulRoute]:
        """Return the routes that need credentials."""
        return [
            ("GET", "agent/self", self._self),
            ("GET", "agent/members", self._members),
            ("GET", "catalog/datacenters", self._datacenters),
        ]

    async def leader(self, _request: Request) -> Response:
        """Return the controller's address; it is empty while there is none."""
        return json_response(self._leader())

    def _leader(self) -> str:
        status = self._context.backend.cluster_status(shards=False)
        # A single node has neither a controller nor candidates, and leads itself.
        leader_id = status.controller_id if status.candidates else status.node_id
        found = (node.address for node in status.nodes if node.node_id == leader_id)
        return next(found, "")

    async def peers(self, _request: Request) -> Response:
        """Return the addresses of the candidates."""
        status = self._context.backend.cluster_status(shards=False)
        ids = status.candidates or [status.node_id]
        return json_response([node.address for node in status.nodes if node.node_id in ids])

    async def _datacenters(self, _call: ConsulCall) -> Response:
        return json_response([self._settings.datacenter])

    async def _members(self, call: ConsulCall) -> Response:
        member = self._member(call)
        if call.flag("wan"):
            member["Name"] += f".{self._settings.datacenter}"
        return json_response([member])

    def _member(self, call: ConsulCall) -> Json:
        name, address = agent_of(call, self._settings)
        tags = {"dc": self._settings.datacenter, "role": "node", "build": _API_VERSION}
        return {"Name": name, "Addr": address, "Port": 0, "Tags": tags, "Status": _ALIVE}

    async def _self(self, call: ConsulCall) -> Response:
        datacenter = self._settings.datacenter
        node = node_document(agent_of(call, self._settings), datacenter, {})
        config = {
            "Datacenter": datacenter,
            "PrimaryDatacenter": datacenter,
            "NodeName": node["Node"],
            "NodeID": node["ID"],
            "Revision": f"ss-govern-{__version__}",
            "Server": False,
            "Version": _API_VERSION,
        }
        return json_response(
            {
                "Config": config,
                "DebugConfig": {},
                "Stats": {"consul": {"leader_addr": self._leader(), "server": "false"}},
                "Member": self._member(call),
                "Meta": node["Meta"],
            }
        )
