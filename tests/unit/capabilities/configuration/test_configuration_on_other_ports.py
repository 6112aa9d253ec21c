"""Nacos and Consul clients publish by the same rules as our own."""

from __future__ import annotations

from pathlib import Path

import httpx
import pytest
from support.foreign import Served, with_protocols
from support.nacos_clients import nacos_port

from ssgovern.sdk.configuration import limits
from ssgovern.wire.pb import native_pb2

SECRET = "hunter2"


async def put(served: Served, protocol: str, content: str) -> httpx.Response:
    if protocol == "consul":
        return await served.http[protocol].put("/v1/kv/orders", content=content)
    fields = {"dataId": "orders", "group": "DEFAULT_GROUP", "content": content, "type": "text"}
    return await served.http[protocol].post("/nacos/v1/cs/configs", data=fields)


@pytest.mark.parametrize("protocol", ["nacos", "consul"])
def test_a_write_keeps_the_item_and_quotes_no_secret(
    tmp_path: Path, protocol: str, caplog: pytest.LogCaptureFixture
) -> None:
    """Type, description, labels and secrecy stay; size is checked first; errors quote nothing."""

    async def body(served: Served) -> None:
        store = served.registry.configuration
        await store.publish(
            "orders", "a: 1\n", type="yaml", description="d", labels={"team": "x"}, secret=True
        )
        assert (await put(served, protocol, f"a: {SECRET}\n")).status_code == 200
        found = await store.get("orders")
        assert (found.version, found.type, found.description) == (2, "yaml", "d")
        assert (found.labels["team"], found.secret) == ("x", True)
        broken = f"a: {SECRET}: b\n"
        assert (await put(served, protocol, broken)).status_code == 200
        stored = await store.get("orders")
        assert (stored.type, stored.secret, "line 1" in stored.comment) == ("text", True, True)
        long = await put(served, protocol, broken.ljust(limits.CONFIG_CONTENT_BYTES_MAX + 1, "x"))
        assert str(limits.CONFIG_CONTENT_BYTES_MAX) in long.text
        audit = served.node.audit.page(native_pb2.AuditRequest())
        assert SECRET not in f"{stored.comment} {long.text} {audit} {caplog.text}"

    settings = {"config.keys": "0a" * 32}
    if protocol == "nacos":
        settings["nacos.port"] = str(nacos_port())
    with_protocols(tmp_path, protocol, body, settings)
