"""`ssgovern.testing.supply` feeds live values without a node."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from pathlib import Path

import pytest
from support.ports import free_port

import ssgovern
import ssgovern.blocking
from ssgovern.testing import supply


@dataclass
class Pool:
    size: int = 1
    wait: int = 0


def nowhere() -> str:
    return f"127.0.0.1:{free_port()}"


def test_a_block_leaves_nothing_behind() -> None:
    """Values, defaults, layers and prefixes follow, and listeners run before `supply` returns."""
    sizes: list[int] = []
    with supply({"base.yaml": "wait: 3"}), ssgovern.blocking.connect(nowhere()) as registry:
        pool = registry.config("pool.yaml", Pool, default=Pool())
        layers = registry.config_layers(["base.yaml", "pool.yaml"], Pool)
        prefix = registry.config_prefix("pool", Pool)
        pool.on_change(lambda _, new: sizes.append(new.size))
        with supply({"pool.yaml": {"size": 5}}):
            assert (pool.value, layers.value, sizes) == (Pool(5), Pool(5, 3), [5])
            assert prefix.values == {"pool.yaml": Pool(5)}
        assert (pool.value, layers.value, prefix.values, sizes) == (Pool(), Pool(1, 3), {}, [5, 1])


def test_files_are_named_by_their_path_and_groups_stay_apart(tmp_path: Path) -> None:
    """The asynchronous client reads them too, and its other calls fail at once."""
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop/pool.properties").write_text("size=4")
    (tmp_path / ".hidden").write_text("")

    async def program() -> None:
        async with ssgovern.connect(nowhere(), namespace="prod") as registry:
            items = await registry.config_prefix("", Pool, group="team")
            assert items.values == {"shop/pool.properties": Pool(4)}
            with supply(tmp_path / "shop/pool.properties", group="team"):
                assert "pool.properties" in items.values
            with pytest.raises(ssgovern.NotFoundError, match=r"testing\.supply"):
                await registry.config("shop/pool.properties")
            with pytest.raises(ssgovern.ClosedError, match="no client connects"):
                await registry.register("orders", port=80)

    with supply(tmp_path, group="team"):
        asyncio.run(program())


@pytest.mark.parametrize("is_layered", [False, True])
def test_an_item_that_does_not_fit_raises(is_layered: bool) -> None:
    """Otherwise the test would silently run with the previous value."""
    with supply({"pool.yaml": "size: 2"}), ssgovern.blocking.connect(nowhere()) as registry:
        layers = registry.config_layers(["pool.yaml"], Pool) if is_layered else None
        live = layers or registry.config("pool.yaml", Pool)
        with pytest.raises(ssgovern.InvalidArgumentError, match="a whole number is needed"):
            supply({"pool.yaml": "size: many"})
        assert (live.value, live.fault) == (Pool(2), "")
