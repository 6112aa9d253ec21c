"""The commands, for a service that registers in a group of its own."""

from __future__ import annotations

import asyncio
import sys
from pathlib import Path

import pytest
from support.foreign import Served
from support.nacos_clients import with_nacos

from ssgovern.capabilities.rules.java import dormancy

LIMIT = "{kind: limit, service: stock, rules: [{match: {path: /stock}, rate: 2/s}]}\n"
ITEM = "/nacos/v1/cs/configs?dataId=stock-flow-rules&group=SENTINEL_GROUP"


async def run(served: Served, words: str, code: int | None = 0) -> str:
    process = await asyncio.create_subprocess_exec(
        Path(sys.executable).with_name("ss-govern"),
        *(*words.split(), "-s", served.registry.connection.address),
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    said = (await process.communicate())[0].decode()
    assert code in (None, process.returncode), said
    return said


@pytest.mark.parametrize("options", ["", "--as-release first"])
def test_a_dormant_limit_applies_once_it_is_published_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, options: str
) -> None:
    """`doctor` lists it until then, and the unchanged file is enough."""
    (file := tmp_path / "limit.yaml").write_text(LIMIT)

    async def body(served: Served) -> None:
        registry, nacos = served.registry, served.http["nacos"]
        await registry.register("stock", group="shop", host="127.0.0.1", port=1)
        with monkeypatch.context() as like_old_node:
            like_old_node.setattr(dormancy, "_KINDS", ())
            await registry.configuration.publish("@stock/ssg-rules.limit.yaml", LIMIT, group="shop")
        assert (await nacos.get(ITEM)).status_code == 404
        assert "stock.limit in default/shop is dormant" in await run(served, "doctor", None)
        assert "version 2" in await run(served, f"rules apply {file} -g shop {options}")
        assert "nothing to change" in await run(served, f"rules apply {file} -g shop")
        assert "rule-dormant" not in await run(served, "doctor", None)
        assert "/stock" in (await nacos.get(ITEM)).text

    with_nacos(tmp_path, body)


def test_reads_find_the_only_group_and_writes_name_it(tmp_path: Path) -> None:
    """`drain` also accepts an address, unless several instances have it."""

    async def body(served: Served) -> None:
        registry = served.registry
        for id_, port in (("a", 1), ("b", 2), ("c", 2)):
            await registry.register(
                "stock", group="shop", host="127.0.0.1", port=port, instance_id=id_
            )
        await registry.configuration.publish("@stock/ssg-rules.limit.yaml", LIMIT, group="shop")
        assert "127.0.0.1:1" in await run(served, "get stock")
        await run(served, "get stock -g default", 1)
        assert "/stock" in await run(served, "rules show stock")
        for write in ("drain stock a", "deregister stock a", "rules delete stock.limit"):
            assert "pass -g shop" in await run(served, write, 1)
        assert "name b or c" in await run(served, "drain stock 127.0.0.1:2 -g shop", None)
        await run(served, "drain stock 127.0.0.1:1 -g shop")
        assert {
            instance.id
            for instance in await registry.get("stock", group="shop")
            if instance.enabled
        } == {"b", "c"}
        await registry.register("stock", group="other", host="127.0.0.1", port=3)
        assert "pass -g other or -g shop" in await run(served, "get stock", 1)

    with_nacos(tmp_path, body)


def test_a_limit_names_its_twin_in_the_default_group(tmp_path: Path) -> None:
    """Sentinel obeys both, unless the twin belongs to a namesake in the default group."""
    (file := tmp_path / "limit.yaml").write_text(LIMIT)

    async def body(served: Served) -> None:
        registry, trial = served.registry, f"rules apply {file} -g shop --dry-run"
        await registry.register("stock", group="shop", host="127.0.0.1", port=1)
        await registry.configuration.publish("@stock/ssg-rules.limit.yaml", LIMIT)
        assert "[twin-limit]" in await run(served, trial)
        await registry.register("stock", host="127.0.0.1", port=2)
        assert "[twin-limit]" not in await run(served, trial)

    with_nacos(tmp_path, body)


def test_an_edit_that_sentinel_cannot_express_is_a_warning(tmp_path: Path) -> None:
    """Regression: `shared: true` ended a working limit, and `--strict` let it pass."""
    (file := tmp_path / "limit.yaml").write_text(LIMIT.replace("2/s", "2/s, shared: true"))

    async def body(served: Served) -> None:
        registry, strictly = served.registry, f"rules apply {file} -g shop --strict"
        await registry.configuration.publish("@stock/ssg-rules.limit.yaml", LIMIT, group="shop")
        await registry.register("stock", group="shop", host="127.0.0.1", port=1)
        await run(served, f"{strictly} --dry-run")
        spring = {"preserved.register.source": "SPRING_CLOUD"}
        await registry.register("stock", group="shop", host="127.0.0.1", port=2, metadata=spring)
        assert "[lost-in-sentinel]" in await run(served, strictly, 1)
        assert "/stock" in (await served.http["nacos"].get(ITEM)).text

    with_nacos(tmp_path, body)
