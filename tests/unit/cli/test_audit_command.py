"""The `audit` command and its HTTP equivalent, with and without a real node."""

from __future__ import annotations

import asyncio
import json
import os
from pathlib import Path

import httpx
import pytest
from click.testing import CliRunner, Result
from support.nodes import Stage, for_real
from support.ports import free_port

import ssgovern
from ssgovern import limits
from ssgovern.cli.admin.audit import line_of
from ssgovern.cli.app import app
from ssgovern.errors import PermissionDeniedError
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.sdk.client.admin.audit import AuditTail
from ssgovern.server.node.config.keys import AccessConfig, HttpConfig, config_keys
from ssgovern.server.service.access import Principal, new_token
from ssgovern.wire.pb import native_pb2

ANN = Principal("ann", "user:ann")
BOB = Principal("bob", "user:bob")


def call(address: str, *arguments: str) -> Result:
    cleared = {key.variable: None for key in config_keys()}
    return CliRunner().invoke(app, ["audit", *arguments, "-s", address], env=cleared)


def test_a_user_s_changes_of_access_are_found_with_their_values(tmp_path: Path) -> None:
    """`--who` includes the user's tokens, and a lock-out differs from its reversal."""

    first = new_token(os.urandom)

    async def body(stage: Stage) -> None:
        address = f"127.0.0.1:{stage.ready.port}"
        async with ssgovern.connect(address, token=first.text, cache_dir=None) as registry:
            access = AccessAdministration(registry)
            await access.set_user("joann", create=True, password="a long secret", roles=["admin"])
            token = (await access.create_token(owner="joann")).token
        async with ssgovern.connect(address, token=token, cache_dir=None) as registry:
            access = AccessAdministration(registry)
            await access.set_user("bob", create=True, password="a long secret", roles=["reader"])
            await access.set_user("bob", roles=["operator"], disabled=True)
            await access.set_role("shop", [("prod", "*", ["read"])])

        def by(who: str) -> str:
            return call(address, "--who", who, "--token", token).output

        shown = await asyncio.to_thread(by, "joann")
        for text in (
            "a new one",
            "roles changed from reader to operator",
            "disabled changed from false to true",
            "prod * read",
        ):
            assert text in shown
        assert "secret" not in shown
        assert "set user" not in await asyncio.to_thread(by, "ann")

    for_real(body, tmp_path, access=AccessConfig(admin_token_hash=f"{first.id}:{first.hash.hex()}"))


def test_a_token_is_shown_by_its_note(tmp_path: Path) -> None:
    """A reader sees the note of an author, and learns nothing else about tokens that way."""
    first = new_token(os.urandom)

    async def body(stage: Stage) -> None:
        address = f"127.0.0.1:{stage.ready.port}"
        async with ssgovern.connect(address, token=first.text, cache_dir=None) as registry:
            access = AccessAdministration(registry)
            deployer = (await access.create_token(roles=["admin"], note="deploy job")).token
            reader = (await access.create_token(roles=["reader", "config-reader"])).token
        async with ssgovern.connect(address, token=deployer, cache_dir=None) as registry:
            await registry.configuration.publish("a.txt", "1")
        token_id = deployer.split("_")[1]
        for command, token in (
            ("audit", deployer),
            ("config list", reader),
            ("config history a.txt", reader),
        ):
            arguments = [*command.split(), "-s", address, "--token", token]
            shown = await asyncio.to_thread(CliRunner().invoke, app, arguments)
            assert f"deploy job (token {token_id})" in shown.output
        async with ssgovern.connect(address, token=reader, cache_dir=None) as registry:
            access = AccessAdministration(registry)
            question = native_pb2.AccessQuestion(notes_of=[token_id], for_backup=True, uses=True)
            only = native_pb2.AccessResponse(
                state={"tokens": [{"id": token_id, "note": "deploy job"}]}
            )
            assert await access._ask(native_pb2.AccessRequest(question=question)) == only
            with pytest.raises(PermissionDeniedError):
                await access.show()

    for_real(body, tmp_path, access=AccessConfig(admin_token_hash=f"{first.id}:{first.hash.hex()}"))


def test_entries_are_shown_as_lines_and_json(tmp_path: Path) -> None:
    """Audit entries print oldest first as lines and newest first as JSON, across pages."""

    async def body(stage: Stage) -> None:
        address = f"127.0.0.1:{stage.ready.port}"
        audit = stage.node.audit
        for number in range(limits.AUDIT_PAGE_MAX + 10):
            audit.note(BOB, "10.0.0.1", "http", "put", f"/n{number}")
        audit.note(ANN, "10.0.0.2", "native", "update", "x", changes=[("weight", "1", "2")])
        audit.note(ANN, "10.0.0.2", "native", "purge", error=PermissionDeniedError("no"))

        def commands() -> None:
            lines = call(address, "--limit", "3").output.splitlines()
            assert len(lines) == 3
            assert "bob: put /n509  (http, from 10.0.0.1, " in lines[0]
            assert "ok  ann: update x; weight changed from 1 to 2  (native" in lines[1]
            assert "permission_denied" in lines[2]
            found = json.loads(call(address, "--limit", "2000", "--json").output)
            assert not found["more"]
            numbers = [entry["number"] for entry in found["entries"]]
            assert numbers == list(range(limits.AUDIT_PAGE_MAX + 12, 0, -1))
            of_ann = json.loads(call(address, "--who", "ann", "--json").output)["entries"]
            assert [entry["action"] for entry in of_ann] == ["purge", "update"]
            assert of_ann[1]["changes"] == [{"name": "weight", "before": "1", "after": "2"}]
            assert json.loads(call(address, "--limit", "1", "--json").output)["more"]
            assert call(address, "--who", "nobody").exit_code == 0

        await asyncio.to_thread(commands)

    for_real(body, tmp_path)


def test_the_log_is_searched_by_what_an_entry_is_about(tmp_path: Path) -> None:
    """The options narrow the entries, which read as sentences and show no password."""

    async def body(stage: Stage) -> None:
        address = f"127.0.0.1:{stage.ready.port}"
        async with ssgovern.connect(address, namespace="prod", cache_dir=None) as registry:
            await registry.register("orders", port=1, instance_id="a")
            metadata = {"db": "mysql://app:hush@db", "mail.pass": "hush"}
            await registry.update("orders", "a", metadata=metadata, any_owner=True)
        for subject in ("prod/g/@orders/a.yaml", "prod/g/orders.yaml", "test/g/orders.yaml"):
            changes = [("version", "8", "0")]
            stage.node.audit.note(
                ANN,
                "::1",
                "http",
                "put",
                changes=changes,
                operation="config.propose",
                subject=subject,
            )
        path = "/api/v1/namespaces/prod/config/g/orders.yaml"
        stage.node.audit.note(BOB, "::1", "http", "put", path, error=PermissionDeniedError("no"))

        def numbers(*options: str) -> list[int]:
            entries = json.loads(call(address, *options, "--json").output)["entries"]
            return sorted(entry["number"] for entry in entries)

        def commands() -> None:
            assert numbers("-n", "prod") == [1, 2, 3, 5]
            assert numbers("--service", "orders") == [1, 2]
            assert numbers("--item", "orders.yaml") == [3, 4, 5]
            assert numbers("--item", "orders.yaml", "-n", "prod", "--outcome", "ok") == [3]
            assert numbers("--outcome", "failed") == [5]
            shown = call(address).output
            assert "ann: propose a change of prod/g/orders.yaml; based on version 8" in shown
            assert "mysql://app:******@db" in shown
            assert "hush" not in shown

        await asyncio.to_thread(commands)

    for_real(body, tmp_path)


def test_a_change_over_http_is_audited_once(tmp_path: Path) -> None:
    """An HTTP change is not audited again as an internal request, even without access control."""
    port = free_port()

    async def body(stage: Stage) -> None:
        path = "/api/v1/namespaces/prod/services/default/orders/instances/a"
        async with httpx.AsyncClient(base_url=f"http://127.0.0.1:{port}", timeout=20.0) as http:
            assert (await http.put(path, json={"host": "h", "port": 1})).status_code == 201
            assert (await http.patch(path, json={"weight": 1})).status_code == 200
            assert (await http.delete(path)).status_code == 200
        entries = stage.node.audit.page(native_pb2.AuditRequest()).entries
        assert [(entry.way, entry.action) for entry in entries] == [
            ("http", "delete"),
            ("http", "patch"),
            ("http", "put"),
        ]

    for_real(body, tmp_path, http=HttpConfig(port=port))


def test_following_yields_each_entry_once(tmp_path: Path) -> None:
    """Following the audit yields the recent entries, then each new one once, even in bursts."""

    async def body(stage: Stage) -> None:
        audit = stage.node.audit
        loop = asyncio.get_running_loop()
        for number in range(5):
            audit.note(BOB, "10.0.0.1", "http", "put", f"/old{number}")
        async with ssgovern.connect(f"127.0.0.1:{stage.ready.port}") as registry:
            news = AuditTail(registry._session)

            async def told() -> list[str]:
                return [entry.target for entry in await news.read(loop.time() + 20.0, newest=2)]

            assert await told() == ["/old3", "/old4"]
            assert await told() == []
            many = [f"/{number}" for number in range(limits.AUDIT_PAGE_MAX + 5)]
            for target in many:
                audit.note(BOB, "10.0.0.1", "http", "put", target)
            assert await told() == many
            assert await told() == []

    for_real(body, tmp_path)


def test_following_without_a_node_raises_a_typed_error() -> None:
    """Following the audit with no node available raises a typed error."""

    async def body() -> None:
        async with ssgovern.connect(f"127.0.0.1:{free_port()}") as registry:
            deadline = asyncio.get_running_loop().time() + 0.2
            with pytest.raises(ssgovern.UnavailableError):
                await AuditTail(registry._session).read(deadline)

    asyncio.run(body())


def test_control_characters_are_escaped() -> None:
    """Control characters in an audit entry are escaped."""
    entry = native_pb2.AuditEntry(
        who="a\x1b[2J", target="x\ny", detail="z\rz", outcome="ok", time_ms=1_700_000_000_000
    )
    assert line_of(entry).isprintable()
