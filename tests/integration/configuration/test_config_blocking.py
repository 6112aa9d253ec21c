"""Configuration values in a program without an event loop."""

from __future__ import annotations

import asyncio
import queue
from pathlib import Path
from typing import Any

from support.processes import NodeProcess

import ssgovern.blocking

TEXT = "size: 1\n---\nspring.profiles: prod\nsize: ${SIZE}\n"


def test_a_blocking_program_has_variables_profiles_and_coroutine_listeners(tmp_path: Path) -> None:
    node = NodeProcess(tmp_path / "node")
    node.start()
    try:
        with ssgovern.blocking.connect(node.address, timeout=60.0) as registry:
            registry.configuration.publish("app.yaml", "size: 0")
            model = dict[str, int]
            options: dict[str, Any] = {"variables": {"SIZE": "7"}, "profiles": ["prod"]}
            item = registry.config("app.yaml", model, **options)
            layers = registry.config_layers(["app.yaml"], model, **options)
            prefix = registry.config_prefix("app", model, **options)
            calls: queue.Queue[object] = queue.Queue()

            async def listener(*change: object) -> None:
                await asyncio.sleep(0)
                calls.put(change)

            for each in (item, layers, prefix):
                each.on_change(listener)
            registry.configuration.publish("app.yaml", TEXT)
            received = [calls.get(timeout=60.0) for _ in range(3)]
            assert received.count(({"size": 0}, {"size": 7})) == 2
            assert item.value == layers.value == prefix.values["app.yaml"] == {"size": 7}
    finally:
        node.kill()
