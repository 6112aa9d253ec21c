"""Consul's keys, sessions and locks, over real sockets."""

from __future__ import annotations

import asyncio
from base64 import b64decode
from pathlib import Path
from typing import Any

import httpx
from support.foreign import ADMIN, GUARDED, Served, with_protocols

from ssgovern.sdk.client.admin.access import AccessAdministration


async def put(http: httpx.AsyncClient, key: str, value: bytes = b"") -> Any:
    response = await http.put(f"/v1/kv/{key}", content=value)
    assert response.status_code == 200, response.text
    return response.json()


async def entry(http: httpx.AsyncClient, key: str) -> Any:
    [found] = (await http.get(f"/v1/kv/{key}")).json()
    return found


async def session(http: httpx.AsyncClient, **fields: str) -> Any:
    return (await http.put("/v1/session/create", json=fields)).json()["ID"]


def test_keys_are_items(tmp_path: Path) -> None:
    """A key is an item with history and the reverse, whatever its value and name."""

    async def body(served: Served) -> None:
        http, items = served.http["consul"], served.registry.configuration
        binary = bytes(range(256)) * 200
        await put(http, "app/bin?flags=18446744073709551615", binary)
        assert (await items.get("app/bin")).content == binary
        await items.publish("app/sub/a.json", "{}", description="kept")
        created = await entry(http, "app/sub/a.json")
        await put(http, "app/sub/a.json", b"[]")
        assert [version.description for version in await items.history("app/sub/a.json")] == [
            "kept"
        ] * 2
        assert (await entry(http, "app/sub/a.json"))["CreateIndex"] == created["ModifyIndex"]
        await put(http, "app/a b%3F")

        empty, long, _ = (await http.get("/v1/kv/app/?recurse")).json()
        assert (empty["Key"], empty["Value"]) == ("app/a b?", None)
        assert (b64decode(long["Value"]), long["Flags"]) == (binary, 2**64 - 1)
        names = (await http.get("/v1/kv/app/?keys&separator=/")).json()
        assert names == ["app/a b?", "app/bin", "app/sub/"]
        assert (await http.delete("/v1/kv/app?recurse")).json() is True
        assert await items.items() == []
        assert (await http.get("/v1/kv/app?recurse")).status_code == 404

    with_protocols(tmp_path, "consul", body)


def test_check_and_set(tmp_path: Path) -> None:
    """Of concurrent writers with one index only one succeeds, even if all write the same."""

    async def body(served: Served) -> None:
        http, index = served.http["consul"], 0
        for value in (b"1", b"2"):
            results = await asyncio.gather(*(put(http, f"n?cas={index}", value) for _ in range(5)))
            assert results.count(True) == 1
            response = await http.get("/v1/kv/n")
            index = response.json()[0]["ModifyIndex"]
            assert int(response.headers["x-consul-index"]) == index
        assert (await http.delete(f"/v1/kv/n?cas={index - 1}")).json() is False
        assert (await http.delete(f"/v1/kv/n?cas={index}")).json() is True
        assert await put(http, "n?cas=0") is True

    with_protocols(tmp_path, "consul", body)


def test_blocking_reads_of_keys(tmp_path: Path) -> None:
    """A read of a key or a prefix waits for its creation and deletion, and for no other key."""

    async def body(served: Served) -> None:
        http = served.http["consul"]
        for url in ("/v1/kv/a/b?raw", "/v1/kv/a/?recurse", "/v1/kv/a/?recurse&stale"):
            index = (await http.get(url)).headers["x-consul-index"]
            for method, status in (("PUT", 200), ("DELETE", 404)):
                waiting = asyncio.create_task(http.get(f"{url}&index={index}&wait=5m"))
                await put(http, "other", index.encode())
                unchanged = await http.get(f"{url}&index={index}&wait=20ms")
                assert int(unchanged.headers["x-consul-index"]) >= int(index)
                await http.request(method, "/v1/kv/a/b")
                response = await waiting
                if response.status_code != status:
                    # A query may end early if it starts before the copy has the previous change.
                    index = response.headers["x-consul-index"]
                    response = await http.get(f"{url}&index={index}&wait=5m")
                assert response.status_code == status
                assert int(response.headers["x-consul-index"]) > int(index)
                index = response.headers["x-consul-index"]

    with_protocols(tmp_path, "consul", body)


def test_many_readers_of_one_key(tmp_path: Path) -> None:
    """Every one of many waiting readers sees each value, whichever form it asked for."""

    async def follow(http: httpx.AsyncClient, query: str, seen: list[bytes]) -> None:
        index = "0"
        while seen[-1:] != [b"2"]:
            response = await http.get(f"/v1/kv/n?{query}&index={index}&wait=5m")
            index = response.headers["x-consul-index"]
            is_raw = query == "raw"
            seen.append(response.content if is_raw else b64decode(response.json()[0]["Value"]))

    async def body(served: Served) -> None:
        http = served.http["consul"]
        followers: list[list[bytes]] = [[] for _ in range(20)]
        await put(http, "n", b"0")
        async with asyncio.TaskGroup() as tasks:
            for number, seen in enumerate(followers):
                tasks.create_task(follow(http, ("raw", "recurse", "", "recurse")[number % 4], seen))
            for value in (b"0", b"1", b"2"):
                await put(http, "n", value)
                while any(seen[-1:] != [value] for seen in followers):
                    await http.get("/v1/status/leader")
        assert all(sorted(seen) == seen for seen in followers)

    with_protocols(tmp_path, "consul", body)


def test_locks(tmp_path: Path) -> None:
    """A lock has one holder, survives a restart, and honours lock delay and behaviour."""
    ids: list[str] = []

    async def acquire(served: Served) -> None:
        http = served.http["consul"]
        ids.extend([await session(http, LockDelay="1m"), await session(http, TTL="24h")])
        assert await put(http, f"lock?acquire={ids[0]}", b"first") is True
        assert await put(http, "lock", b"changed") is True

    async def go_on(served: Served) -> None:
        http, (first, second) = served.http["consul"], ids
        assert await put(http, f"lock?acquire={second}") is False
        assert await put(http, f"lock?release={second}") is False
        assert await put(http, f"lock?release={first}") is True
        assert await put(http, f"lock?acquire={second}") is True
        assert await put(http, f"lock?release={second}") is True
        assert await put(http, f"lock?acquire={first}", b"kept") is True
        assert (await entry(http, "lock")).items() >= {"LockIndex": 3, "Session": first}.items()
        assert (await http.put(f"/v1/session/renew/{second}")).json()[0]["TTL"] == "24h"

        await http.put(f"/v1/session/destroy/{first}")
        assert "Session" not in await entry(http, "lock")
        assert [
            listed_session["ID"] for listed_session in (await http.get("/v1/session/list")).json()
        ] == [second]
        assert (await http.put(f"/v1/kv/free?acquire={first}")).status_code == 500
        for method in ("GET", "DELETE", "PUT"):
            await http.request(method, "/v1/kv/lock")
            assert await put(http, f"lock?acquire={second}") is False

        short = await session(http, TTL="1s", Behavior="delete", LockDelay="0s")
        assert await put(http, f"gone?acquire={short}") is True
        # No Consul client reads the key, so the node must free it by itself.
        while await served.registry.configuration.items("gone"):
            await asyncio.sleep(0.1)
        assert (await http.put(f"/v1/session/renew/{short}")).status_code == 404
        assert await put(http, f"gone?acquire={second}") is True

    with_protocols(tmp_path, "consul", acquire)
    with_protocols(tmp_path, "consul", go_on, {"consul.session_ttl_ms_min": "1000"})


def test_key_rights_secrets_and_approval(tmp_path: Path) -> None:
    """The client's own rights, name and audit trail apply, not those of the node."""

    async def body(served: Served) -> None:
        http, items = served.http["consul"], served.registry.configuration
        access = AccessAdministration(served.registry)
        await items.publish("app/password", "hidden", secret=True)
        await items.publish("other", "x")
        await access.set_role(
            "app", [("default", "default/app/*", ["config-read", "config-publish"])]
        )
        await access.set_role("boss", [("default", "default/app/big", ["config-approve"])])
        http.headers["x-consul-token"] = token = (await access.create_token(roles=["app"])).token

        await access.set_role("far", [("elsewhere", "*", ["config-read", "config-publish"])])
        stranger = (await access.create_token(roles=["far"])).token
        for method, path in (("GET", "list"), ("PUT", f"destroy/{await session(http)}")):
            response = await http.request(method, f"/v1/session/{path}?token={stranger}")
            assert response.status_code == 403

        await put(http, "app/plain", b"1")
        author = (await items.get("app/plain")).author
        assert token.split("_")[1] in author
        assert [stored["Key"] for stored in (await http.get("/v1/kv/?recurse")).json()] == [
            "app/plain"
        ]
        assert (await http.get("/v1/kv/?keys")).json() == ["app/password", "app/plain"]
        for method, path in (
            *(("GET", "other"), ("PUT", "other"), ("DELETE", "?recurse")),
            *(("GET", "app/password"), ("PUT", "app/big")),
        ):
            assert (await http.request(method, f"/v1/kv/{path}")).status_code == 403
        assert [proposal.name for proposal in await items.proposals()] == ["app/big"]
        assert len(await items.items()) == 3

        await put(http, "app/password", b"changed")
        assert (await items.get("app/password")).secret
        assert (await http.get(f"/v1/kv/app/password?raw&token={ADMIN.text}")).text == "changed"
        entries = (await served.node.cluster_client.audit("", "", 100)).entries
        noted = {
            (audit_entry.who, audit_entry.action)
            for audit_entry in entries
            if audit_entry.way == "consul"
        }
        assert {(author, "publish"), (author, "propose")} <= noted
        assert "read-secret" in {action for _, action in noted}
        assert "changed" not in str(
            [audit_entry.changes for audit_entry in entries if "password" in audit_entry.target]
        )

    with_protocols(tmp_path, "consul", body, GUARDED | {"config.keys": "ab" * 32})


def test_query_of_an_empty_prefix_ends_when_a_neighbour_changes(tmp_path: Path) -> None:
    """A change in the folder above ends the wait, whether it comes before or during the query."""

    async def body(served: Served) -> None:
        http, url = served.http["consul"], "/v1/kv/config/none/?recurse"
        known = (await http.get(url)).headers["x-consul-index"]
        await put(http, "elsewhere/a")
        url += f"&index={known}"
        waiting = asyncio.create_task(http.get(f"{url}&wait=5m"))
        assert (await http.get(f"{url}&wait=50ms")).headers["x-consul-index"] == known
        await put(http, "config/shop/a")
        for response in (await waiting, await http.get(f"{url}&wait=5m")):
            assert response.status_code == 404
            assert int(response.headers["x-consul-index"]) > int(known)

    with_protocols(tmp_path, "consul", body)
