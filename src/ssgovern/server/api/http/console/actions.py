"""The actions of an operator in the console: each sends requests through the node's cluster client.

Every action is idempotent and returns a one-sentence result.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from starlette.responses import Response

from ssgovern import limits
from ssgovern.errors import InvalidArgumentError, SsGovernError
from ssgovern.model import SHARDS
from ssgovern.runtime.tasks import TaskGroup
from ssgovern.sdk.client.registering.registrar import InstanceRef
from ssgovern.server.api.http.console.calls import ConsoleCall, key_of, number_of
from ssgovern.server.api.http.console.rendering import part, service_url
from ssgovern.server.api.http.console.site import Site, action_response
from ssgovern.server.api.http.console.texts import say
from ssgovern.server.api.http.endpoints.cluster import decide
from ssgovern.server.api.http.endpoints.draining import drain_via_cluster_client
from ssgovern.server.api.http.endpoints.writes import change
from ssgovern.server.api.http.problems import RefusedError
from ssgovern.server.api.http.request import actor_of, caller_of
from ssgovern.server.service.guards import Guard
from ssgovern.server.service.node_guards import DRAIN, UPDATE
from ssgovern.wire.pb import native_pb2


class ActionReport(NamedTuple):
    """The messages about an action on an instance."""

    text: str
    is_complete: bool = True
    warning: str = ""


def guard_of(action: str) -> Guard:
    """Return the guard of an action on instances."""
    return DRAIN if action == "drain" else UPDATE


async def on_instance(site: Site, call: ConsoleCall, id_: str, value: str = "") -> ActionReport:
    """Act on an instance and describe the result."""
    cluster_client, language = site.backend.cluster_client, call.renderer.language
    target, action = InstanceRef(key_of(call), id_), call.names["action"]
    actor = actor_of(site.access, call.scope, f"/do{service_url(target.key)}/{part(id_)}/{action}")
    match action:
        case "weight":
            try:
                weight = float(value)
            except ValueError:
                raise InvalidArgumentError(
                    f"weight {value[:50]!r} is not a number", field="weight"
                ) from None
            await change(cluster_client, actor, target, native_pb2.InstanceChange(weight=weight))
            return ActionReport(say(language, "did_weight", id=id_, weight=f"{weight:g}"))
        case "reset":
            await change(cluster_client, actor, target, native_pb2.InstanceChange(reset=True))
            return ActionReport(say(language, "did_reset", id=id_))
        case "enable" | "disable":
            wanted = native_pb2.InstanceChange(out_of_service=action == "disable")
            await change(cluster_client, actor, target, wanted)
            return ActionReport(say(language, f"did_{action}", id=id_))
        case "drain":
            patience_ms = limits.CONSOLE_DRAIN_MS
            delivery, removed = await drain_via_cluster_client(
                cluster_client, actor, caller_of(call.scope), target, patience_ms, deregister=True
            )
            outcome = "" if removed else "_changed" if delivery.complete else "_not_all"
            text = say(language, f"did_drain{outcome}", id=id_, n=delivery.lacking_total)
            ports = "/".join(delivery.unconfirmed_ports)
            return ActionReport(
                text, removed, ports and say(language, "did_drain_ports", ports=ports)
            )
        case _:
            raise InvalidArgumentError(f"unknown action {action[:50]!r}", field="action")


async def on_instances(site: Site, call: ConsoleCall, ids: Sequence[str]) -> list[ActionReport]:
    """Act on several instances concurrently; one failure does not affect the others."""

    async def act(id_: str) -> ActionReport:
        try:
            return await on_instance(site, call, id_)
        except (RefusedError, SsGovernError) as failed:
            error = failed.error if isinstance(failed, RefusedError) else failed
            return ActionReport(f"{id_}: {call.renderer.fault(error)}", is_complete=False)

    async with TaskGroup() as tasks:
        acting = [tasks.create_task(act(id_)) for id_ in dict.fromkeys(ids)]
    return [each.result() for each in acting]


async def on_node(site: Site, call: ConsoleCall) -> Response:
    """Act on a node, or make it a shard's primary. Only English has the controller's reason."""
    node, action = number_of(call, "node"), call.names.get("action")
    command, word = native_pb2.ClusterCommandRequest(), f"did_node_{action}"
    match action:
        case "leave":
            command.leave = node
        case "stay":
            command.stay = node
        case "controller":
            command.transfer_controller = node
        case None:
            # The controller rejects a number that is too high, if the message can hold it.
            command.transfer.shard = min(number_of(call, "shard"), SHARDS)
            command.transfer.to, word = node, "did_transfer"
        case _:
            raise InvalidArgumentError(f"unknown action {action[:50]!r}", field="action")
    decided = await decide(site.backend, site.actor(call), command)
    if call.renderer.language != "en":
        decided = call.renderer.say(word, node=node, shard=command.transfer.shard)
    return action_response(decided)
