"""Services, nodes and rates of the whole cluster, collected once for all open pages.

Local shards are counted from this node's state, and recounted only when they change; the rest is
fetched from other nodes. Invariants: nothing is collected while no page is open; collection runs at
most once per `limits.CONSOLE_PERIOD_MS`, however many pages are open; instances are never scanned,
because services keep their own counts.
"""

from __future__ import annotations

import asyncio
import copy
from bisect import bisect_left
from collections import OrderedDict
from contextlib import suppress
from operator import attrgetter
from typing import NamedTuple

from ssgovern import limits
from ssgovern.errors import SsGovernError
from ssgovern.model import SHARDS, LogPosition, NodeId, Reach, ServiceKey, ShardId, shard_of
from ssgovern.model.names import LINK_REPORTS_GROUP, SYSTEM_NAMESPACE
from ssgovern.server.api.http.backend import Backend
from ssgovern.server.api.http.console.rates import Rates
from ssgovern.server.service.placement import mask_of, mask_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2


class ServiceCounts(NamedTuple):
    """The instance counts of one service."""

    key: ServiceKey
    instances: int
    available: int
    revision: int

    @property
    def missing(self) -> int:
        """Number of unavailable instances."""
        return self.instances - self.available


def _counts(key: ServiceKey, instances: int, available: int, revision: int) -> ServiceCounts:
    # Dubbo's consumers only announce themselves, so that they take no calls is no fault.
    is_of_consumers = key.service.startswith("consumers:")
    return ServiceCounts(key, instances, instances if is_of_consumers else available, revision)


_KEY = attrgetter("key")


class ClusterTotals(NamedTuple):
    """The total counts for the whole cluster."""

    services: int
    instances: int
    available: int
    sessions: int
    connections: int
    subscriptions: int
    protected: int


class ClusterSummary:
    """The cluster as this node can see it, as of the last collection."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._collecting = asyncio.Lock()
        self._fetched_s = self._counted_s = float("-inf")
        self._rest_s = 0.0
        """Seconds to pause between queries to other nodes. Slower responses lengthen it."""
        self._shards: dict[ShardId, tuple[LogPosition, list[ServiceCounts]]] = {}
        self._remote: list[ServiceCounts] = []
        self._lines: list[ServiceCounts] | None = []
        self._names: list[str] = []
        self._linked: set[str] = set()
        self._within: OrderedDict[Reach, list[ServiceCounts]] = OrderedDict()
        """A cache of the services that are visible under each set of access patterns (`Reach`)."""
        self.is_whole = True
        """Whether this summary covers all services. A copy that `within` has limited to one user's
        rights does not, and pages must then not show cluster-wide totals.
        """
        self._rows: list[native_pb2.ShardStatus] = []
        self._rows_counted_s = float("-inf")
        self.statuses: dict[NodeId, native_pb2.StatusResponse] = {}
        """The status of each node that answered."""
        self.unreachable: dict[NodeId, SsGovernError] = {}
        """The error for each node that did not answer."""
        self.rates = Rates()
        self.cluster = native_pb2.ClusterStatusResponse()

    def __repr__(self) -> str:
        return f"<ClusterSummary shards={len(self._shards)} statuses={len(self.statuses)}>"

    # --- collecting ------------------------------------------------------------------------

    async def collect(self, now_ms: int, timeout_s: float | None = None) -> None:
        """Refresh the summary, unless it is still recent.

        If other nodes do not respond within `timeout_s`, their previous data is kept.

        Raises the errors of `Backend.registry`.
        """
        loop = asyncio.get_running_loop()
        self._count(loop.time())
        if loop.time() - self._fetched_s < self._rest_s:
            return
        try:
            async with asyncio.timeout(timeout_s), self._collecting:
                if loop.time() - self._fetched_s >= self._rest_s:
                    await self._fetch(loop, now_ms)
        except TimeoutError:
            pass

    def _count(self, now_s: float) -> None:
        """Recount the local shards that have changed."""
        if now_s - self._counted_s < limits.CONSOLE_POLL_MS / 1000.0:
            return
        self._counted_s = now_s
        self.cluster = self._backend.cluster_status(shards=False)
        registry = self._backend.registry
        placement = registry.placement
        for number in range(SHARDS):
            shard = ShardId(number)
            if not placement.holds(shard):
                if self._shards.pop(shard, None) is not None:
                    self._lines = None
                continue
            state = registry.state_at(shard)
            known = self._shards.get(shard)
            if known is not None and known[0] == state.position:
                continue
            lines = [
                _counts(service.key, len(service.instances), service.available, service.revision)
                for service in state.services.values()
                if service.instances
            ]
            self._shards[shard] = (state.position, lines)
            if known is None or known[1] != lines:
                self._lines = None

    async def _fetch(self, loop: asyncio.AbstractEventLoop, now_ms: int) -> None:
        began_s = loop.time()
        lately_ms = self.rates.wanted_ms(now_ms)
        if len(self.cluster.nodes) <= 1:
            own = self._backend.status(lately_ms)
            self.statuses = {NodeId(own.node_id): own}
            self.unreachable = {}
            self._remote = []
        else:
            await self._fetch_statuses(lately_ms)
            await self._fetch_services()
        self.rates.take(now_ms, self.statuses)
        self._fetched_s = loop.time()
        spent_s = self._fetched_s - began_s
        # Pause for longer after a slow collection, to limit the load in a large cluster.
        period_s = limits.CONSOLE_PERIOD_MS / 1000.0
        self._rest_s = max(
            period_s * 0.8, min(limits.CONSOLE_PERIOD_MS_MAX / 1000.0, 20.0 * spent_s)
        )

    async def _fetch_statuses(self, lately_ms: int) -> None:
        answers = await self._backend.cluster_client.ask_all(
            MessageType.STATUS,
            native_pb2.StatusRequest(lately_ms=lately_ms),
            native_pb2.StatusResponse,
            timeout_ms=limits.CONSOLE_TIMEOUT_MS,
        )
        statuses: dict[NodeId, native_pb2.StatusResponse] = {}
        unreachable: dict[NodeId, SsGovernError] = {}
        for node_id, answer in answers.items():
            if isinstance(answer, SsGovernError):
                unreachable[node_id] = answer
            else:
                statuses[node_id] = answer
        self.statuses, self.unreachable = statuses, unreachable

    async def _fetch_services(self) -> None:
        """Fetch the services of remote shards from their primaries.

        Shards whose primary does not respond keep their old data until the next collection.
        """
        placement = self._backend.registry.placement
        missing: dict[ShardId, None] = {}
        primaries: dict[NodeId, list[ShardId]] = {}
        for row in self.rows():
            shard, node_id = ShardId(row.shard), NodeId(row.primary)
            if not placement.holds(shard):
                missing[shard] = None
                if node_id in self.statuses:
                    primaries.setdefault(node_id, []).append(shard)
        found: list[ServiceCounts] = []
        for node_id, shards in primaries.items():
            with suppress(SsGovernError):
                found += await self._list(node_id, shards)
                for shard in shards:
                    del missing[shard]
        found += [line for line in self._remote if _shard(line) in missing]
        if found != self._remote:
            self._remote, self._lines = found, None

    async def _list(self, node_id: NodeId, shards: list[ShardId]) -> list[ServiceCounts]:
        """Fetch a node's services in the given shards."""
        found: list[ServiceCounts] = []
        mask = mask_to_wire(mask_of(shards))
        for namespace in await self._namespaces_at(node_id):
            request = native_pb2.ListServicesRequest(namespace=namespace, shards=mask)
            while len(found) < limits.CONSOLE_SERVICES_MAX:
                page = await self._backend.cluster_client.ask(
                    node_id,
                    MessageType.LIST_SERVICES,
                    request,
                    native_pb2.ListServicesResponse,
                    timeout_ms=limits.CONSOLE_TIMEOUT_MS,
                )
                for service in page.services:
                    key = service.service
                    found.append(
                        _counts(
                            ServiceKey(key.namespace, key.group, key.service),
                            service.instances,
                            service.available,
                            service.revision,
                        )
                    )
                if not page.next_page_token:
                    break
                request.page_token = page.next_page_token
        return found

    async def _namespaces_at(self, node_id: NodeId) -> list[str]:
        """Fetch another node's namespaces, which may include some that this node lacks."""
        found: list[str] = []
        request = native_pb2.NamespacesRequest()
        while len(found) < limits.CONSOLE_SERVICES_MAX:
            page = await self._backend.cluster_client.ask(
                node_id,
                MessageType.NAMESPACES,
                request,
                native_pb2.NamespacesResponse,
                timeout_ms=limits.CONSOLE_TIMEOUT_MS,
            )
            found += page.namespaces
            if not page.more:
                break
            request.after = found[-1]
        return found

    # --- the shard map ---------------------------------------------------------------------

    def rows(self) -> list[native_pb2.ShardStatus]:
        """Return the placement of every shard, in shard order."""
        if self._rows_counted_s != self._counted_s:
            self._rows_counted_s = self._counted_s
            self._rows = list(self._backend.cluster_status(shards=True).shards)
        return self._rows

    def row(self, shard: int) -> native_pb2.ShardStatus | None:
        """Return the placement of one shard."""
        return next((row for row in self.rows() if row.shard == shard), None)

    # --- reading ---------------------------------------------------------------------------

    def within(self, reach: Reach | None) -> ClusterSummary:
        """Return a copy limited to the services in `reach`, or self if `reach` is None.

        The copy is not kept up to date.
        """
        if reach is None:
            return self
        lines = self.lines
        if reach not in self._within:
            self._within[reach] = [line for line in lines if reach.matches(line.key)]
            if len(self._within) > limits.REACHES_KEPT_MAX:
                self._within.popitem(last=False)
        view = copy.copy(self)
        view._lines, view._names = self._within[reach], []
        view.is_whole = False
        return view

    @property
    def lines(self) -> list[ServiceCounts]:
        """All services but the platform's own, in the order of their names."""
        if self._lines is None:
            lines = [line for _, of_shard in self._shards.values() for line in of_shard]
            lines += [line for line in self._remote if _shard(line) not in self._shards]
            self._linked = {
                counts.key.namespace for counts in lines if counts.key.group == LINK_REPORTS_GROUP
            }
            lines = [
                counts
                for counts in lines
                if counts.key.group != LINK_REPORTS_GROUP
                and counts.key.namespace != SYSTEM_NAMESPACE
            ]
            lines.sort(key=_KEY)
            self._lines = lines
            self._names = []
            self._within.clear()
        return self._lines

    @property
    def namespaces(self) -> list[str]:
        """Names of namespaces that have services."""
        lines = self.lines
        if not self._names:
            names: list[str] = []
            index = 0
            while index < len(lines):
                names.append(lines[index].key.namespace)
                # Names never contain "\0", so this key sorts after all services of this namespace
                # and before those of the next namespace.
                after = ServiceCounts(ServiceKey(names[-1] + "\0", "", ""), 0, 0, 0)
                index = bisect_left(lines, after, lo=index)
            self._names = names
        return self._names

    def linked_namespaces(self) -> list[str]:
        """Return the namespaces to which another site is linked, whatever the user's rights."""
        _ = self.lines
        return sorted(self._linked)

    def of_namespace(self, namespace: str) -> list[ServiceCounts]:
        """Return the services of one namespace, or all services if `namespace` is empty."""
        if not namespace:
            return self.lines
        lines = self.lines
        first = bisect_left(lines, ServiceCounts(ServiceKey(namespace, "", ""), 0, 0, 0))
        last = bisect_left(
            lines, ServiceCounts(ServiceKey(namespace + "\0", "", ""), 0, 0, 0), lo=first
        )
        return lines[first:last]

    def totals(self) -> ClusterTotals:
        """Return the cluster-wide totals."""
        statuses = list(self.statuses.values())
        lines = self.lines
        return ClusterTotals(
            services=len(lines),
            instances=sum(line.instances for line in lines),
            available=sum(line.available for line in lines),
            sessions=sum(status.sessions for status in statuses),
            connections=sum(status.connections for status in statuses),
            subscriptions=sum(status.subscriptions for status in statuses),
            protected=sum(status.sessions_protected for status in statuses),
        )


def _shard(line: ServiceCounts) -> ShardId:
    return shard_of(*line.key)
