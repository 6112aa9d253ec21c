"""The guards of the operations on rollouts. Each right is for the item that the rollout writes."""

from __future__ import annotations

from ssgovern.capabilities.configuration.guards import APPROVE, PUBLISH
from ssgovern.server.service.guards import Guard

START = Guard("rollouts.start", PUBLISH.right)
OF_COMMANDS = {
    **{
        verb: Guard(f"rollouts.{verb}", PUBLISH.right)
        for verb in ("promote", "hold", "resume", "admit")
    },
    "abort": Guard("rollouts.abort", PUBLISH.right, "write"),
    "approve": Guard("rollouts.approve", APPROVE.right),
}
