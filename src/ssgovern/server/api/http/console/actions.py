"""The actions of an operator in the console: each sends requests through the node's cluster client.

Every action is idempotent and returns a one-sentence result.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from functools import partial
from typing import NamedTuple

from starlette.responses import Response

from ssgovern import limits
from ssgovern.errors import InvalidArgumentError, RevisionConflictError, SsGovernError
from ssgovern.model import SHARDS, LogPosition
from ssgovern.sdk.client.admin.subscribers import Delivery
from ssgovern.sdk.client.registrations.registrar import InstanceRef
from ssgovern.sdk.configuration.hazards import LAST_INSTANCE, codes_in, refuse_unless_accepted
from ssgovern.server.api.http.console.calls import ConsoleCall, key_of, number_of
from ssgovern.server.api.http.console.metadata_form import change_between
from ssgovern.server.api.http.console.rendering import part, service_url
from ssgovern.server.api.http.console.site import Site, action_response
from ssgovern.server.api.http.endpoints.cluster import decide
from ssgovern.server.api.http.endpoints.draining import drain_via_cluster_client
from ssgovern.server.api.http.endpoints.writes import change, changing
from ssgovern.server.api.http.problems import RefusedError
from ssgovern.server.api.http.request import actor_of, caller_of, give_time
from ssgovern.server.service.guards import Guard
from ssgovern.server.service.node_guards import DEREGISTER, DRAIN, UPDATE
from ssgovern.wire.pb import native_pb2

_DOUBT_CAUSES = ("restarted", "node_lost", "moving", "full", "overloaded")


class ActionReport(NamedTuple):
    """The messages about an action on an instance."""

    text: str
    is_complete: bool = True
    warning: str = ""
    position: LogPosition | None = None
    """Where the change is in the log, if its delivery has not been awaited yet."""


def guard_of(action: str) -> Guard:
    """Return the guard of an action on instances."""
    return DRAIN if action == "drain" else UPDATE


async def on_instance(
    site: Site, call: ConsoleCall, id_: str, form: Mapping[str, str]
) -> ActionReport:
    """Act on an instance and describe the result."""
    await _check_not_last(site, call, [id_], form.get("weight", ""))
    try:
        report = await _act(site, call, id_, form)
    except RefusedError as refused:
        if not isinstance(refused.error, RevisionConflictError):
            raise
        raise RevisionConflictError(call.renderer.say("changed_meanwhile")) from refused
    [report] = await _with_delivery(site, call, [report])
    return report


async def on_instances(site: Site, call: ConsoleCall, ids: Sequence[str]) -> list[ActionReport]:
    """Act on several instances concurrently; one failure does not affect the others."""

    async def act(id_: str) -> ActionReport:
        try:
            return await _act(site, call, id_, {})
        except (RefusedError, SsGovernError) as failed:
            error = failed.error if isinstance(failed, RefusedError) else failed
            return ActionReport(f"{id_}: {call.renderer.fault(error)}", is_complete=False)

    await _check_not_last(site, call, ids)
    async with asyncio.TaskGroup() as tasks:
        acting = [tasks.create_task(act(id_)) for id_ in dict.fromkeys(ids)]
    return await _with_delivery(site, call, [task.result() for task in acting])


async def _check_not_last(
    site: Site, call: ConsoleCall, ids: Sequence[str], weight: str = ""
) -> None:
    """Refuse to take a service's last instances out of traffic, unless the user accepts that."""
    key, action = key_of(call), call.names["action"]
    is_zero = action == "weight" and _weight_of(weight) == 0
    if not (is_zero or action in ("disable", "drain", "deregister")):
        return
    if not site.allows(call, "write", key):
        return  # The action's guard refuses the user, who must not learn about other instances.
    registry = await site.backend.cluster_client.registry(key.namespace)
    instances = await registry.get(key.service, group=key.group)
    serving = {instance.id for instance in instances if instance.available and instance.weight}
    if serving and serving <= {*ids}:
        message = call.renderer.say("none_left", service=key.service)
        refuse_unless_accepted(LAST_INSTANCE, message, codes_in(call.query.get("accept", "")))


def _weight_of(text: str) -> float:
    try:
        return float(text)
    except ValueError:
        raise InvalidArgumentError(
            f"weight {text[:50]!r} is not a number", field="weight"
        ) from None


async def _act(site: Site, call: ConsoleCall, id_: str, form: Mapping[str, str]) -> ActionReport:
    cluster_client, say = site.backend.cluster_client, call.renderer.say
    seen, action = call.query.get("revision", "")[:18], call.names["action"]
    target = InstanceRef(key_of(call), id_, revision=int(seen) if seen.isdecimal() else 0)
    actor = actor_of(site.access, call.scope, f"/do{service_url(target.key)}/{part(id_)}/{action}")
    wanted = native_pb2.InstanceChange()
    match action:
        case "weight":
            wanted.weight = _weight_of(form.get("weight", ""))
        case "metadata":
            wanted = change_between(call.renderer, form.get("shown", ""), form.get("metadata", ""))
        case "reset":
            wanted.reset = True
        case "enable" | "disable":
            wanted.out_of_service = action == "disable"
        case "deregister":
            with changing(cluster_client, DEREGISTER, actor, target) as registrar:
                removed = await registrar.deregister(target)
            position = LogPosition(removed.epoch, removed.revision)
            return ActionReport(say("did_deregister", id=id_), position=position)
        case "drain":
            delivery, _ = await drain_via_cluster_client(
                cluster_client,
                actor,
                caller_of(call.scope),
                target,
                limits.CONSOLE_DRAIN_MS,
                partial(give_time, call.scope),
                deregister=False,
            )
            text = say("did_drain" if delivery.complete else "did_disable", id=id_)
            return ActionReport(text, delivery.complete, _doubts(call, delivery))
        case _:
            raise InvalidArgumentError(f"unknown action {action[:50]!r}", field="action")
    changed = await change(cluster_client, actor, target, wanted)
    text = say(f"did_{action}", id=id_, weight=f"{wanted.weight:g}")
    if wanted.metadata_set.get("version", changed.instance.version) != changed.instance.version:
        text += say("metadata_version", version=changed.instance.version or "–")
    return ActionReport(text, position=LogPosition(changed.epoch, changed.revision))


async def _with_delivery(
    site: Site, call: ConsoleCall, reports: list[ActionReport]
) -> list[ActionReport]:
    """Wait briefly for the subscribers, and add a warning if some may lack the changes."""
    key, last = (
        key_of(call),
        max((report.position for report in reports if report.position), default=None),
    )
    if last is None:
        return reports
    registry = await site.backend.cluster_client.registry(key.namespace)
    wait_s = limits.CONSOLE_DELIVERY_MS / 1000.0
    delivery = await registry.await_applied(key.service, last, group=key.group, timeout=wait_s)
    return [report._replace(warning=_doubts(call, delivery)) for report in reports]


def _doubts(call: ConsoleCall, delivery: Delivery) -> str:
    """Name the callers that may not obey a change."""
    say, doubts = call.renderer.say, []
    if delivery.rejected_total:
        doubts.append(say("delivery_rejected", n=delivery.rejected_total))
    if unconfirmed := delivery.lacking_total + delivery.silent_total:
        doubts.append(say("delivery_lacking", n=unconfirmed))
    causes = {doubt.cause for doubt in delivery.doubts}
    doubts += (say(f"delivery_{cause}") for cause in _DOUBT_CAUSES if cause in causes)
    if not (delivery.complete or doubts):
        doubts.append(say("delivery_unknown"))
    if ports := "/".join(delivery.unconfirmed_ports):
        drain = "paused" if delivery.complete else "calling"
        kinds = {
            "drain": drain,
            "disable": "calling",
            "deregister": "calling",
            "metadata": "refreshing",
        }
        kind = kinds.get(call.names["action"], "ignoring")
        doubts.append(say(f"delivery_ports_{kind}", ports=ports))
    return "; ".join(doubts)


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
