"""A caller without a token gets Consul's answers, and learns nothing from them."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from support.consul_lists import TOKENLESS_READS
from support.foreign import ADMIN, GUARDED, Served, with_protocols

from ssgovern.server.service import refused_clients

TOKEN = {"x-consul-token": ADMIN.text}


def test_lists_are_empty_whatever_is_stored(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: Spring's health indicator sends no token, so its application was unhealthy."""
    monkeypatch.setattr(refused_clients, "_LASTED_MS_MIN", 0)

    async def body(served: Served) -> None:
        http = served.http["consul"]

        async def answers() -> dict[str, tuple[int, str, str | None]]:
            found = {path: await http.get(f"/v1/{path}") for path in TOKENLESS_READS}
            return {
                path: (
                    response.status_code,
                    response.text.split(":")[0],
                    response.headers.get("x-consul-index"),
                )
                for path, response in found.items()
            }

        before = await answers()
        # Unlike Consul's, these answers must not look like a service without instances.
        lookups = {
            f"{api}/service/web": (403, "Permission denied") for api in ("catalog", "health")
        }
        assert {path: answer[:2] for path, answer in before.items()} == TOKENLESS_READS | lookups
        waiting = asyncio.create_task(http.get("/v1/catalog/services?index=1"))
        web = {"Name": "web", "Port": 80}
        assert (await http.put("/v1/agent/service/register", json=web)).status_code == 403
        assert (await http.put("/v1/kv/a/b?recurse", content="x")).status_code == 403
        await http.put("/v1/agent/service/register", json=web, headers=TOKEN)
        await http.put("/v1/kv/a/b", content="x", headers=TOKEN)
        assert "web" in (await http.get("/v1/catalog/services", headers=TOKEN)).json()
        assert await answers() == before
        assert not waiting.done()
        waiting.cancel()
        assert (await http.get("/v1/catalog/services?index=1&wait=1ms")).json() == {}
        [named] = served.node.audit.refused.facts()
        assert (named.address, "no token" in named.reason) == ("127.0.0.1", True)
        wrong = await http.get("/v1/catalog/services", headers={"x-consul-token": "wrong"})
        assert wrong.status_code == 403

    with_protocols(tmp_path, "consul", body, GUARDED)
