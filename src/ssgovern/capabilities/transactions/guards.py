"""The guards of an operator's interventions in transactions."""

from __future__ import annotations

from ssgovern.errors import InvalidArgumentError
from ssgovern.model import DEFAULT_GROUP, ServiceKey
from ssgovern.sdk.transactions.ids import SETTLE
from ssgovern.server.service.guards import Actor, Guard, Permit

OF_ACTIONS = {verb: Guard(f"transactions.{verb}", SETTLE) for verb in ("retry", "abort", "settle")}


def admit(actor: Actor, action: str, namespace: str, transaction_id: str) -> Permit:
    """Begin an intervention. A transaction spans services, so the right must cover them all."""
    if action not in OF_ACTIONS:
        raise InvalidArgumentError(f"unknown action {action[:50]!r}", field="action")
    everything = ServiceKey(namespace, DEFAULT_GROUP, "*")
    return OF_ACTIONS[action].admit(actor, everything, f"{namespace}/{transaction_id}")
