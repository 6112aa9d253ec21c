"""The background tasks of capabilities."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ssgovern.api.gateway import Gateway
from ssgovern.capability import with_piece
from ssgovern.runtime.tasks import TaskGroup


async def run_duties(services: Mapping[str, Any], gateway: Gateway) -> None:
    """Run the background tasks of all capabilities until cancelled."""
    async with TaskGroup() as tasks:
        for capability, duty in with_piece("duty"):
            doing = duty(services[capability.name], gateway)
            tasks.create_task(doing, name=f"duty of {capability.name}")
