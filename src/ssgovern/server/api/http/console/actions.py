"""The actions of an operator in the console: each sends requests through the node's cluster client.

Independent of HTTP. Every action is idempotent and returns a one-sentence result.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from starlette.types import Scope

from ssgovern import limits
from ssgovern.bilingual import Language
from ssgovern.errors import InvalidArgumentError, SsGovernError
from ssgovern.model import ServiceKey
from ssgovern.runtime.tasks import TaskGroup
from ssgovern.sdk.client.registering.registrar import InstanceRef
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.server.api.http.console.texts import say
from ssgovern.server.api.http.endpoints.draining import drain_via_cluster_client
from ssgovern.server.api.http.endpoints.writes import change
from ssgovern.server.api.http.problems import RefusedError
from ssgovern.server.api.http.request import CHANGED, WANTED, noted
from ssgovern.server.service.audit import Changed
from ssgovern.wire.pb import native_pb2


class ActionReport(NamedTuple):
    """The messages about an action on an instance."""

    text: str
    is_complete: bool = True
    warning: str = ""


async def on_instance(
    cluster_client: ClusterClient,
    scope: Scope,
    language: Language,
    target: InstanceRef,
    action: str,
    value: str,
) -> ActionReport:
    """Act on an instance and describe the result; record the changes in `scope`."""
    id_ = target.id
    match action:
        case "weight":
            try:
                weight = float(value)
            except ValueError:
                raise InvalidArgumentError(
                    f"weight {value[:50]!r} is not a number", field="weight"
                ) from None
            await change(cluster_client, scope, target, native_pb2.InstanceChange(weight=weight))
            return ActionReport(say(language, "did_weight", id=id_, weight=f"{weight:g}"))
        case "reset":
            await change(cluster_client, scope, target, native_pb2.InstanceChange(reset=True))
            return ActionReport(say(language, "did_reset", id=id_))
        case "enable" | "disable":
            wanted = native_pb2.InstanceChange(out_of_service=action == "disable")
            await change(cluster_client, scope, target, wanted)
            return ActionReport(say(language, f"did_{action}", id=id_))
        case "drain":
            patience_ms = limits.CONSOLE_DRAIN_MS
            delivery, removed = await drain_via_cluster_client(
                cluster_client, scope, target, patience_ms, deregister=True
            )
            outcome = "" if removed else "_changed" if delivery.complete else "_not_all"
            text = say(language, f"did_drain{outcome}", id=id_, n=delivery.lacking_total)
            ports = "/".join(delivery.unconfirmed_ports)
            return ActionReport(
                text, removed, ports and say(language, "did_drain_ports", ports=ports)
            )
        case _:
            raise InvalidArgumentError(f"unknown action {action[:50]!r}", field="action")


class ActionResult(NamedTuple):
    """The result of an action for one of several instances."""

    id: str
    changes: Sequence[Changed]
    error: SsGovernError | None
    report: ActionReport


async def on_instances(
    cluster_client: ClusterClient,
    scope: Scope,
    language: Language,
    key: ServiceKey,
    ids: Sequence[str],
    action: str,
) -> list[ActionResult]:
    """Act on several instances concurrently; one failure does not affect the others."""
    outcomes: dict[str, ActionResult] = {}

    async def act(id_: str) -> None:
        # Copy the scope, so that each instance gets an audit entry with only its own changes.
        own = {name: value for name, value in scope.items() if name not in (WANTED, CHANGED)}
        error: SsGovernError | None = None
        report = ActionReport("", is_complete=False)
        try:
            report = await on_instance(
                cluster_client, own, language, InstanceRef(key, id_), action, ""
            )
        except RefusedError as refused:
            error = refused.error
        except SsGovernError as failed:
            error = failed
        outcomes[id_] = ActionResult(id_, noted(own), error, report)

    async with TaskGroup() as tasks:
        for id_ in dict.fromkeys(ids):
            tasks.create_task(act(id_))
    return [outcomes[id_] for id_ in dict.fromkeys(ids)]


async def on_node(
    cluster_client: ClusterClient, language: Language, node_id: int, action: str
) -> str:
    """Act on a node; return the controller's decision."""
    registry = await cluster_client.registry()
    match action:
        case "leave":
            decided = await registry.cluster_leave(node_id)
        case "stay":
            decided = await registry.cluster_stay(node_id)
        case "controller":
            decided = await registry.cluster_transfer_controller(node_id)
        case _:
            raise InvalidArgumentError(f"unknown action {action[:50]!r}", field="action")
    return _decided(language, decided, f"did_node_{action}", node=node_id)


async def transfer(cluster_client: ClusterClient, language: Language, shard: int, to: int) -> str:
    """Make a node the primary of a shard; return the controller's decision."""
    decided = await (await cluster_client.registry()).cluster_transfer(shard, to)
    return _decided(language, decided, "did_transfer", shard=shard, node=to)


def _decided(language: Language, sentence: str, key: str, **values: object) -> str:
    """Describe the controller's decision. Only the English text includes the reason."""
    return sentence if language == "en" else say(language, key, **values)
