"""The routes that read `catalog` and `health`."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator

from ssgovern.protocols.consul.calls import ConsulCall, ConsulRoute
from ssgovern.protocols.consul.definitions import PASSING
from ssgovern.protocols.consul.entries import SAMPLE, ConsulEntry, Json, node_checks_of
from ssgovern.protocols.consul.reads import ServiceReads
from ssgovern.server.api.foreign.http import Response, json_bytes
from ssgovern.server.api.foreign.port_clients import ClientFaultKind, PortClients

_JAVA = re.compile("Java|ReactorNetty")
_HEALTH = SAMPLE.of_health() | {"Checks": SAMPLE.checks}
_CATALOG, _SERVICE, _CHECK = SAMPLE.of_catalog(), SAMPLE.of_node(), SAMPLE.checks[0]


class CatalogRoutes:
    """Handles Consul's requests that read the catalog and the health of services.

    Each handler validates the query, then gives `ServiceReads` a function that renders the answer.
    """

    def __init__(self, reads: ServiceReads, clients: PortClients) -> None:
        self._clients = clients
        self._reads = reads

    def routes(self) -> list[ConsulRoute]:
        """Return the routes."""
        return [
            ("GET", "catalog/services", self._services),
            ("GET", "catalog/service/{name...}", self._service),
            ("GET", "catalog/nodes", self._nodes),
            ("GET", "catalog/node/{node}", self._node),
            ("GET", "catalog/node-services/{node}", self._node_services),
            ("GET", "health/service/{name...}", self._health),
            ("GET", "health/checks/{name...}", self._service_checks),
            ("GET", "health/state/{state}", self._checks_in_state),
            ("GET", "health/node/{node}", self._node_checks),
            ("GET", "catalog/connect/{name...}", self._in_mesh),
            ("GET", "health/connect/{name...}", self._in_mesh),
        ]

    async def _in_mesh(self, call: ConsulCall) -> Response:
        """List a service's members of the mesh: none, because their registration is rejected."""
        call.filter(_HEALTH | _CATALOG)
        return await self._reads.one(call, lambda _: b"[]")

    async def _health(self, call: ConsulCall) -> Response:
        select = _selection(call, _HEALTH, ConsulEntry.of_health)
        only_passing = call.flag("passing")

        def render(entries: Iterable[ConsulEntry]) -> bytes:
            found = (
                entry for entry in select(entries) if not only_passing or entry.status == PASSING
            )
            return b"[%b]" % b",".join(entry.of_health_encoded for entry in found)

        response = await self._reads.one(call, render)
        # Monitoring tools and proxies also ask for all instances, but they read the checks.
        is_java = _JAVA.search(call.request.headers.get("user-agent", ""))
        if is_java and not only_passing and b'"Status":"critical"' in response.body:
            client = f"{call.caller.address}, for {call.request.path['name']}"
            self._clients.note_fault(ClientFaultKind.CALLS_UNHEALTHY, client)
        return response

    async def _service(self, call: ConsulCall) -> Response:
        select = _selection(call, _CATALOG, ConsulEntry.of_catalog)
        return await self._reads.one(
            call, lambda entries: json_bytes([entry.of_catalog() for entry in select(entries)])
        )

    async def _services(self, call: ConsulCall) -> Response:
        select = _selection(call, _CATALOG, ConsulEntry.of_catalog)

        def render(entries: Iterable[ConsulEntry]) -> bytes:
            tags: dict[str, set[str]] = {}
            for entry in select(entries):
                tags.setdefault(entry.name, set()).update(entry.tags)
            return json_bytes({name: sorted(service_tags) for name, service_tags in tags.items()})

        return await self._reads.all(call, render, on_registration=True)

    async def _nodes(self, call: ConsulCall) -> Response:
        select = _selection(call, SAMPLE.node, lambda entry: entry.node)

        def render(entries: Iterable[ConsulEntry]) -> bytes:
            by_node = {entry.extras.node.lower(): entry for entry in select(entries)}
            return json_bytes([by_node[name].node for name in sorted(by_node)])

        return await self._reads.all(call, render, with_records=True)

    async def _node(self, call: ConsulCall) -> Response:
        return await self._of_node(call, lambda found: {node["ID"]: node for node in found})

    async def _node_services(self, call: ConsulCall) -> Response:
        return await self._of_node(call, list)

    async def _of_node(
        self, call: ConsulCall, collect: Callable[[Iterable[Json]], object]
    ) -> Response:
        select = _selection(call, _SERVICE, ConsulEntry.of_node)

        def render(entries: Iterable[ConsulEntry]) -> bytes:
            found = list(entries)
            services = collect(entry.of_node() for entry in select(found) if not entry.is_node)
            return json_bytes({"Node": found[-1].node, "Services": services} if found else None)

        return await self._reads.all(
            call, render, node=call.request.path["node"], with_records=True
        )

    async def _service_checks(self, call: ConsulCall) -> Response:
        return await self._reads.one(call, _checks(call, "any", with_nodes=False))

    async def _checks_in_state(self, call: ConsulCall) -> Response:
        render = _checks(call, call.request.path["state"], with_nodes=True)
        return await self._reads.all(call, render, with_records=True)

    async def _node_checks(self, call: ConsulCall) -> Response:
        render = _checks(call, "any", with_nodes=True)
        return await self._reads.all(
            call, render, node=call.request.path["node"], with_records=True
        )


def _selection(
    call: ConsulCall, sample: Json, document_of: Callable[[ConsulEntry], Json]
) -> Callable[[Iterable[ConsulEntry]], Iterator[ConsulEntry]]:
    """Return the function that applies `tag`, `node-meta` and `filter`."""
    tags, fits_node, fits = call.every("tag"), call.node_filter(), call.filter(sample)
    return lambda entries: (
        entry
        for entry in entries
        if (not tags or entry.has_tags(tags))
        and (fits_node is None or fits_node(entry.node))
        and (fits is None or fits(document_of(entry)))
    )


def _checks(
    call: ConsulCall, state: str, *, with_nodes: bool
) -> Callable[[Iterable[ConsulEntry]], bytes]:
    fits_node, fits = call.node_filter(), call.filter(_CHECK)

    def render(entries: Iterable[ConsulEntry]) -> bytes:
        found = [entry for entry in entries if fits_node is None or fits_node(entry.node)]
        checks = [
            *(node_checks_of(found) if with_nodes else ()),
            *(check for entry in found for check in entry.checks),
        ]
        in_state = (check for check in checks if state in ("any", check["Status"]))
        return json_bytes([check for check in in_state if fits is None or fits(check)])

    return render
