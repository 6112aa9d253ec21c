"""Consul's transactions on keys, over real sockets."""

from __future__ import annotations

import asyncio
from base64 import b64decode, b64encode
from pathlib import Path
from typing import Any

import httpx
import pytest
from support.foreign import ADMIN, GUARDED, Served, with_protocols

from ssgovern.protocols.consul.store import KeyStore
from ssgovern.sdk.client.admin.access import AccessAdministration


def op(verb: str, key: str, value: bytes = b"", **fields: object) -> dict[str, object]:
    return {"KV": {"Verb": verb, "Key": key, "Value": b64encode(value).decode(), **fields}}


async def results(http: httpx.AsyncClient, *operations: object) -> list[Any]:
    response = await http.put("/v1/txn", json=operations)
    assert response.status_code == 200, response.text
    return [result["KV"] for result in response.json()["Results"]]


def test_all_or_nothing(tmp_path: Path) -> None:
    """Operations see each other, results carry the stored indexes, and a failure writes nothing."""

    async def body(served: Served) -> None:
        http = served.http["consul"]
        [state] = await results(http, op("set", "t/a", b"x" * (512 << 10)))
        *_, a, b = await results(
            http,
            op("cas", "t/a", b"1", Index=state["ModifyIndex"]),
            op("set", "t/b", b"0"),
            op("set", "t/b", b"2", Flags=7),
            op("get-tree", "t/"),
        )
        assert (await http.get("/v1/kv/t/?recurse")).json() == [a, b]
        stale = op("cas", "t/a", Index=state["ModifyIndex"])
        refused = await http.put("/v1/txn", json=[op("delete", "t/b"), stale, op("get", "none")])
        assert refused.status_code == 409
        assert [error["OpIndex"] for error in refused.json()["Errors"]] == [1, 2]
        assert await results(http, op("get", "t/b")) == [b]

        held = (await http.put("/v1/session/create")).json()["ID"]
        await results(http, op("lock", "t/a", Session=held), op("check-not-exists", "t/c"))
        await results(http, op("check-session", "t/a", Session=held), op("delete-tree", "t/"))
        assert (await http.get("/v1/kv/t/?recurse")).status_code == 404
        for odd in ({}, [{"Node": {}}], [op("other", "a")], [op("set", "a", Value="*")]):
            assert (await http.put("/v1/txn", json=odd)).status_code == 400

    with_protocols(tmp_path, "consul", body)


def test_one_of_concurrent_transactions_wins(tmp_path: Path) -> None:
    """Of transactions that create the same keys, one writes them all."""

    async def body(served: Served) -> None:
        http = served.http["consul"]
        sent = ([op("cas", key, b"%d" % n) for key in "abc"] for n in range(4))
        answers = await asyncio.gather(
            *(http.put("/v1/txn", json=operations) for operations in sent)
        )
        winner = b"%d" % [response.status_code for response in answers].index(200)
        assert sorted(response.status_code for response in answers) == [200, 409, 409, 409]
        found = await results(http, op("get-tree", ""))
        assert [b64decode(entry["Value"]) for entry in found] == [winner] * 3

    with_protocols(tmp_path, "consul", body)


def test_rights_in_a_transaction(tmp_path: Path) -> None:
    """A token reads and changes only its own keys, also through a tree."""

    async def body(served: Served) -> None:
        http, access = served.http["consul"], AccessAdministration(served.registry)
        await http.put(f"/v1/kv/other?token={ADMIN.text}")
        rights = ["config-read", "config-publish"]
        await access.set_role("app", [("default", "default/app/*", rights)])
        http.headers["x-consul-token"] = (await access.create_token(roles=["app"])).token
        await results(http, op("set", "app/a"), op("set", "app/b"))
        for denied in (op("get", "other"), op("set", "other"), op("delete-tree", "")):
            assert (await http.put("/v1/txn", json=[denied])).status_code == 403
        found = await results(http, op("get-tree", ""))
        assert [entry["Key"] for entry in found] == ["app/a", "app/b"]

    with_protocols(tmp_path, "consul", body, GUARDED)


def test_any_value_is_stored(tmp_path: Path) -> None:
    """A value that is invalid for its key's type is stored as text, also in a transaction."""

    async def body(served: Served) -> None:
        http, items = served.http["consul"], served.registry.configuration
        await http.put("/v1/kv/a.json", content=b"{ // note")
        await results(http, op("set", "b.json", b"{ // note"), op("set", "c.json", b"{}"))
        types = [(await items.get(f"{name}.json")).type for name in "abc"]
        assert types == ["text", "text", "json"]
        await http.put("/v1/kv/b.json", content=b"{}")
        assert (await items.get("b.json")).type == "json"

    with_protocols(tmp_path, "consul", body)


def test_an_oversized_value_is_rejected_in_consuls_words(tmp_path: Path) -> None:
    """Clients recognise "too large", whether the value or the whole body exceeds its limit."""

    async def body(served: Served) -> None:
        for size_bytes in (600_000, 900_000):
            answer = await served.http["consul"].put(
                "/v1/txn", json=[op("set", "a", bytes(size_bytes))]
            )
            assert (answer.status_code, "too large" in answer.text) == (413, True)

    with_protocols(tmp_path, "consul", body)


@pytest.mark.parametrize("verb", ["check-session", "check-index", "check-not-exists"])
def test_a_fence_holds_until_the_write(
    verb: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A transaction fails if its checked key changes after the check, and leaves that key as is."""
    publish_all = KeyStore._publish_all

    async def body(served: Served) -> None:
        http = served.http["consul"]
        session = (await http.put("/v1/session/create")).json()["ID"]
        [lock] = await results(http, op("lock", "leader", Session=session))
        key = "absent.json" if verb == "check-not-exists" else "leader"
        fence = op(verb, key, Session=session, Index=lock["ModifyIndex"])
        for value in (b"0", b"1"):
            await results(http, fence, op("set", "state", value))
        assert (await http.get("/v1/kv/?keys")).json() == ["leader", "state"]
        assert await results(http, op("get", "leader")) == [lock]

        async def overtaken(*arguments: Any) -> Any:
            await served.registry.configuration.publish(key, "{}", labels={"new": "leader"})
            return await publish_all(*arguments)

        monkeypatch.setattr(KeyStore, "_publish_all", overtaken)
        refused = await http.put("/v1/txn", json=[fence, op("set", "state", b"2")])
        assert refused.status_code == 409
        assert (await http.get("/v1/kv/state?raw")).content == b"1"

    with_protocols(tmp_path, "consul", body)


def test_a_fence_may_be_secret_and_is_no_change(tmp_path: Path) -> None:
    """It leaves room for the 100 keys that a transaction may change."""

    async def body(served: Served) -> None:
        http, items = served.http["consul"], served.registry.configuration
        await items.publish("password", "hidden", secret=True)
        await results(http, op("get", "password"), *(op("set", f"k{n}") for n in range(100)))
        assert [
            (version.version, version.secret) for version in await items.history("password")
        ] == [(1, True)]

    with_protocols(tmp_path, "consul", body, {"config.keys": "5a" * 32})


def test_a_fence_needs_only_the_right_to_read(tmp_path: Path) -> None:
    """A token can make its write depend on a key that it may not write."""

    async def body(served: Served) -> None:
        http, access = served.http["consul"], AccessAdministration(served.registry)
        grants = [
            ("default", "default/*", ["config-read"]),
            ("default", "default/app/*", ["config-publish"]),
        ]
        await access.set_role("app", grants)
        http.headers["x-consul-token"] = (await access.create_token(roles=["app"])).token
        await results(http, op("check-not-exists", "a-freeze"), op("set", "app/a"))

    with_protocols(tmp_path, "consul", body, GUARDED)


def test_a_write_waits_for_a_fence(tmp_path: Path) -> None:
    """Other writers of a fenced key, and transactions that fence each other, all succeed."""

    async def body(served: Served) -> None:
        http, items = served.http["consul"], served.registry.configuration
        await results(http, op("set", "a"), op("set", "b"))
        for value in (b"%d" % number for number in range(10)):
            await asyncio.gather(
                results(http, op("get", "a"), op("set", "b", value)),
                results(http, op("get", "b"), op("set", "a", value)),
                items.publish("a", b"other" + value),
            )

    with_protocols(tmp_path, "consul", body)
