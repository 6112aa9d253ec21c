"""Gathers the list of changes from its sources, on a node.

Invariants: a source that fails is named in `missing`, and the other sources are still listed. Only
changes that the caller may see are returned.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Sequence
from functools import partial
from typing import Any, NamedTuple

from pydantic import ValidationError

from ssgovern.capabilities.telemetry.changes import instances, limits, ranking
from ssgovern.capabilities.telemetry.changes.bodies import (
    ChangeScope,
    ChangeSource,
    ChangesQuery,
    SystemChange,
    SystemChanges,
)
from ssgovern.capabilities.telemetry.changes.items import ItemScan
from ssgovern.capabilities.telemetry.queries import TelemetryQuery, TopologyQuery
from ssgovern.capabilities.telemetry.service import TelemetryService, lacks_collector, visible_in
from ssgovern.capabilities.telemetry.subscribed import Subscriptions, ask_clients, item_readers
from ssgovern.capabilities.telemetry.time_ranges import range_ms
from ssgovern.capability import Capability
from ssgovern.components import with_component
from ssgovern.errors import PermissionDeniedError, SsGovernError
from ssgovern.model import SHARDS, NodeId, Reach, ServiceKey, ShardId, check_name
from ssgovern.model.names import SYSTEM_NAMESPACE
from ssgovern.sdk.client.admin.all_nodes import ask_nodes, split_errors
from ssgovern.sdk.rules.language.model import EVERY_SERVICE
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.wire.capability import request_to
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import telemetry_pb2 as pb

_CALLEES_MAX = 200


class ChangeRights(NamedTuple):
    """The services and the configuration items that a caller may read; None means all."""

    services: Reach | None = None
    items: Reach | None = None

    @classmethod
    def of(cls, reach_of: Callable[[str], Reach | None]) -> ChangeRights:
        """Look up a caller's rights. Raises if it may read no service."""
        services = reach_of("read")
        try:
            return cls(services, reach_of("config-read"))
        except PermissionDeniedError:
            return cls(services, Reach(()))

    def allow(self, change: SystemChange) -> bool:
        """Whether the caller may see a change. The right to a service includes its rules."""
        key = ServiceKey(change.namespace, change.group, change.service)
        if change.kind == "configuration":
            return self.items is None or self.items.matches(key._replace(service=change.item))
        if self.services is None or self.services.matches(key):
            return True
        return change.service == EVERY_SERVICE and bool(visible_in(self.services, key.namespace))


async def list_changes(
    service: TelemetryService,
    cluster_client: ClusterClient,
    query: ChangesQuery,
    rights: ChangeRights,
    *,
    is_interactive: bool = False,
) -> SystemChanges:
    """Return the changes that a query asks for. Raises InvalidArgumentError."""
    check_name("namespace", query.namespace)
    since_ms, until_ms = range_ms(query.since, query.until, service.runtime.wall_ms())
    services = [query.service] if query.service else []

    async def ask(question: TelemetryQuery[Any]) -> Any:
        question = question.focused(is_interactive=is_interactive)
        return await service.ask(cluster_client, question, rights.services)

    async def add_callees() -> SystemChanges:
        times = instances.query_range(query.namespace, since_ms, until_ms)
        around = TopologyQuery(**times, around=query.service, top=_CALLEES_MAX)
        near = await ask(around.focused(services=[query.service], is_whole=True))
        services.extend(edge.callee for edge in near.edges if edge.caller == query.service)
        # A callee is no less suspect because nothing counts the calls to it.
        outcomes = await ask_clients(cluster_client, query.namespace, limits.CHANGES_WAIT_MS)
        answers, errors = split_errors(outcomes)
        known = {
            n
            for response in answers.values()
            for client in response.clients
            for n in client.follows
        }
        pairs = Subscriptions.of(answers.values(), {query.service, *known}).unmeasured(near)
        unmeasured = sorted(callee for caller, callee in pairs if caller == query.service)
        services.extend(unmeasured[:_CALLEES_MAX])
        if any(edge.errors for edge in near.edges if edge.caller == query.service):
            far = ranking.graph_query(times, query.service)
            services.extend((await behind_failures(ask, far))[:_CALLEES_MAX])
        missing = [error.message for error in errors.values()]
        return SystemChanges(changes=[], more=near.more, missing=missing)

    parts = [await _or_missing(add_callees)] if query.callees and services else []
    scope = ChangeScope(
        namespace=query.namespace,
        services=list(dict.fromkeys(services)),
        since_ms=since_ms,
        until_ms=until_ms,
    )
    # The nodes may cut the items' changes to the list's length only if none is filtered out here.
    most = limits.CHANGES_MAX if services or rights != ChangeRights() else query.limit
    sources = [
        partial(_from_items, cluster_client, scope, most),
        partial(instances.from_calls, ask, scope, query.limit),
        partial(instances.from_registry, cluster_client, scope, query.limit, rights.services),
    ]
    for _, source in with_component(Capability, lambda capability: capability.changes):
        sources.append(partial(_from_capability, source, cluster_client, scope))
    async with asyncio.TaskGroup() as tasks:
        asking = [tasks.create_task(_or_missing(fetch)) for fetch in sources]
    parts += [task.result() for task in asking]

    async def with_readers(changes: list[SystemChange]) -> list[SystemChange]:
        parts.append(await _or_missing(partial(_attributed, cluster_client, scope, changes)))
        return parts[-1].changes or changes

    # Finding readers scans every subscription, so it waits for the cut unless the filter needs it.
    asked = [change for part in parts for change in part.changes]
    asked = await with_readers(asked) if services else asked
    asked = [change for change in asked if _is_asked(change, scope)]
    asked = instances.without_undoing_rollouts(instances.without_repeats(asked))
    found = sorted(filter(rights.allow, asked), key=lambda change: -change.time_ms)
    shown = found[: query.limit] if services else await with_readers(found[: query.limit])
    shown = [_with_visible_readers(change, rights) for change in shown]
    for _, source in with_component(Capability, lambda capability: capability.changes):
        parts.append(await _or_missing(partial(_judged, source, cluster_client, shown)))
        shown = parts[-1].changes or shown
    return SystemChanges(
        changes=shown,
        more=len(found) > query.limit or any(part.more for part in parts),
        missing=list(dict.fromkeys(why for part in parts for why in part.missing)),
    )


async def behind_failures(ask: instances.AskTelemetry, graph: TopologyQuery) -> list[str]:
    """Follow the failing calls from a service, and return the callees of each service reached.

    Each hop is a query of its own, because a large system's whole graph costs ten times as much.
    """
    failing = {graph.around}
    for _ in range(graph.depth):
        near = await ask(graph.focused(services=sorted(failing)))
        edges = [edge for edge in near.edges if edge.caller in failing]
        if (reached := {edge.callee for edge in edges if edge.errors}) <= failing:
            break
        failing |= reached
    return list(dict.fromkeys(edge.callee for edge in edges))


def _is_asked(change: SystemChange, scope: ChangeScope) -> bool:
    concerned = scope.services if change.service == EVERY_SERVICE else change.readers
    return any(scope.covers(service, change.time_ms) for service in (change.service, *concerned))


def _with_visible_readers(change: SystemChange, rights: ChangeRights) -> SystemChange:
    if (reach := rights.services) is None:
        return change
    place = ServiceKey(change.namespace, change.group, "")
    readers = [reader for reader in change.readers if reach.matches(place._replace(service=reader))]
    return change.model_copy(update={"readers": readers})


async def _or_missing(source: Callable[[], Awaitable[SystemChanges]]) -> SystemChanges:
    try:
        async with asyncio.timeout(2 * limits.CHANGES_WAIT_MS / 1000):
            return await source()
    except TimeoutError:
        return SystemChanges(changes=[], missing=["a node or collector did not answer in time"])
    except ValidationError:
        return SystemChanges(changes=[], missing=["a node or collector gave an unreadable answer"])
    except SsGovernError as error:
        return SystemChanges(changes=[], missing=[] if lacks_collector(error) else [error.message])


async def _from_capability(
    source: ChangeSource, cluster_client: ClusterClient, scope: ChangeScope
) -> SystemChanges:
    return SystemChanges(changes=list(await source.changes(cluster_client, scope)))


async def _judged(
    source: ChangeSource, cluster_client: ClusterClient, changes: list[SystemChange]
) -> SystemChanges:
    return SystemChanges(
        changes=await source.judged(cluster_client, changes) if source.judged else []
    )


async def _attributed(
    cluster_client: ClusterClient, scope: ChangeScope, changes: list[SystemChange]
) -> SystemChanges:
    if not any(change.item and not change.service for change in changes):
        return SystemChanges(changes=changes)
    read = await shared_items(cluster_client, scope.namespace, scope.services)
    return SystemChanges(changes=list(map(read.attributed, changes)), missing=read.missing)


async def _from_items(cluster_client: ClusterClient, scope: ChangeScope, top: int) -> SystemChanges:
    if scope.namespace == SYSTEM_NAMESPACE:
        # Its items are the platform's own state, which changes all the time.
        return SystemChanges(changes=[])
    by_node = await cluster_client.primaries_of(map(ShardId, range(SHARDS)))

    async def ask(node: NodeId) -> SystemChanges:
        scan = ItemScan(**scope.model_dump(), shards=by_node[node], limit=top)
        request = pb.TelemetryQueryRequest(query_json=scan.model_dump_json().encode())
        answer = await cluster_client.ask(
            node,
            MessageType.CAPABILITY,
            request_to("telemetry", "item_changes", request),
            pb.TelemetryQueryResponse,
            timeout_ms=limits.CHANGES_WAIT_MS,
        )
        return SystemChanges.model_validate_json(answer.answer_json)

    answers, errors = split_errors(await ask_nodes(by_node, ask))
    found = [change for answer in answers.values() for change in answer.changes]
    missing = [error.message for error in errors.values()]
    more = any(changes.more for changes in answers.values())
    return SystemChanges(changes=found, more=more, missing=missing)


class SharedItems(NamedTuple):
    """Which services read the items that no service owns."""

    readers: dict[ServiceKey, set[str]]
    services: Collection[str]
    missing: list[str]

    def attributed(self, change: SystemChange) -> SystemChange:
        """Return a change with the readers of its item, if no service owns that.

        An item also belongs to the service after which it is named, as `orders-prod.yaml` is. That
        covers a service that a bad version has crashed, and clients of other registries.
        """
        if change.service or not change.item:
            return change
        prefixes = (change.item[:end] for end, mark in enumerate(change.item) if mark in ".-")
        named = [prefix for prefix in prefixes if prefix in self.services]
        readers = self.readers.get(ServiceKey(change.namespace, change.group, change.item), ())
        found = sorted({*readers, *named[-1:]})
        return change.model_copy(update={"readers": found[:_CALLEES_MAX]})


async def shared_items(
    cluster_client: ClusterClient, namespace: str, services: Sequence[str]
) -> SharedItems:
    """Ask all nodes which shared items the registered services, and `services`, follow now."""
    outcomes = await cluster_client.ask_all(
        MessageType.CAPABILITY,
        request_to("telemetry", "item_clients", pb.ServiceClientsRequest(namespace=namespace)),
        pb.ServiceClientsResponse,
        timeout_ms=limits.CHANGES_WAIT_MS,
    )
    answers, errors = split_errors(outcomes)
    clients = [client for response in answers.values() for client in response.clients]
    known = {*services, *(name for client in clients for name in client.registers)}
    missing = [error.message for error in errors.values()]
    return SharedItems(item_readers(clients, known, namespace), known, missing)
