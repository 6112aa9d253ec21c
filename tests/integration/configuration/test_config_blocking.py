"""Configuration values in a program without an event loop."""

from __future__ import annotations

import asyncio
import queue
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from support.forked import run_forked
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

            for config in (item, layers, prefix):
                config.on_change(listener)
            registry.configuration.publish("app.yaml", TEXT)
            received = [calls.get(timeout=60.0) for _ in range(3)]
            assert received.count(({"size": 0}, {"size": 7})) == 2
            assert item.value == layers.value == prefix.values["app.yaml"] == {"size": 7}
    finally:
        node.kill()


@pytest.mark.parametrize("follow", ["config", "config_layers", "config_prefix"])
def test_a_program_with_a_secret_waits_for_a_node(tmp_path: Path, follow: str) -> None:
    """It outlasts the client's timeout, unless the call has its own."""
    assert run_forked("config", "new-key", str(tmp_path / "keys")).returncode == 0
    node = NodeProcess(tmp_path / "node", "--config-keys-file", str(tmp_path / "keys"))
    names = ["db.yaml"] if follow == "config_layers" else "db.yaml"
    kept = {"cache_dir": tmp_path / "kept"}
    node.start()
    try:
        with ssgovern.blocking.connect(node.address, timeout=60.0, **kept) as registry:
            registry.configuration.publish("db.yaml", "password: kept", secret=True)
            getattr(registry, follow)(names)
        node.kill()
        with (
            ThreadPoolExecutor() as pool,
            ssgovern.blocking.connect(node.address, timeout=2.0, **kept) as registry,
        ):
            waiting = pool.submit(getattr(registry, follow), names)
            with pytest.raises(ssgovern.UnavailableError):
                getattr(registry, follow)(names, timeout=3.0)
            assert not waiting.done()
            node.start()
            live = waiting.result(60.0)
            value = live.values["db.yaml"] if follow == "config_prefix" else live.value
            assert value == {"password": "kept"}
    finally:
        node.kill()
