"""The console imports what the real Nacos 2 and 3 export."""

from __future__ import annotations

import base64
import re
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import httpx
import pytest
from servers.real_nacos import RealNacos, real_nacos
from support.nacos_moves import GROUP, Move
from support.ports import free_port

pytestmark = pytest.mark.timeout(900)

_ITEMS = {
    "orders.yaml": ("标题: 订单\r\n", "yaml"),
    "orders-prod.properties": ("pool.size=5\n", "properties"),
    "flow-rules": ('[{"count": 5}]', "json"),
}


@pytest.fixture(params=[2, 3])
def nacos(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[RealNacos]:
    with real_nacos(tmp_path, request.param, auth=True) as server:
        yield server


def _exported(move: Move) -> bytes:
    if move.old.is_v3:
        path, query = "/v3/admin/cs/config/export", {"namespaceId": move.namespace}
    else:
        path, query = "/v1/cs/configs", {"exportV2": "true", "tenant": move.namespace}
    # Nacos 2.5 and 3.0 fail without `ids`, which their consoles always send.
    return move.old.http.get(path, params=query | {"ids": ""}).raise_for_status().content


def _import(console: httpx.Client, namespace: str, archive: bytes) -> str:
    """Preview and publish as the page does, and return the preview."""
    form = {"ns": namespace, "file": base64.b64encode(archive).decode()}
    preview = console.post("/review/config/import", data=form).raise_for_status().text
    [form["seen"]] = re.findall(r'name="seen" value="(\w+)"', preview)
    console.post("/do/config/import", data=form).raise_for_status()
    return preview


def test_an_export_is_imported_as_it_was(nacos: RealNacos, tmp_path: Path) -> None:
    """The preview counts its items, and each keeps its bytes, its type and its description."""
    with ExitStack() as stack:
        port = str(free_port())
        move = Move(tmp_path, stack, nacos.port, "--http-port", port, is_v3=nacos.major > 2)
        for name, (content, type_) in _ITEMS.items():
            move.old.publish(name, content, type=type_, desc=f"about {name}")
        move.sdk.configuration.publish("orders.yaml", "old: 1\n", group=GROUP)

        headers = {"authorization": f"Bearer {move.token}", "x-ss-govern-console": "1"}
        url = f"http://127.0.0.1:{port}"
        with httpx.Client(base_url=url, headers=headers, trust_env=False, timeout=60) as console:
            preview = _import(console, move.namespace, _exported(move))

        assert "New items: 2. Existing items that will be replaced: 1." in preview
        for name, (content, type_) in _ITEMS.items():
            item = move.sdk.configuration.get(name, group=GROUP)
            assert (item.text, item.type, item.description) == (content, type_, f"about {name}")
