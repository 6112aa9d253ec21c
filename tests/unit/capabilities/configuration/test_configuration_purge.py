"""Purging drops an item's old versions from the state, and so from snapshots and backups."""

from __future__ import annotations

import json

import pytest
from support.access_site import Guarded, bearer
from support.config_commands import Command, with_commands
from support.native_access import command, new_token, set_up
from support.nodes import Stage, config_of, run_world, serving

import ssgovern
from ssgovern.errors import InvalidArgumentError, NotFoundError, PermissionDeniedError
from ssgovern.model import ServiceKey
from ssgovern.server.api.http.console.console import Console
from ssgovern.server.api.http.port.app import HttpApp
from ssgovern.wire.pb import access_pb2, native_pb2
from ssgovern_sim.world.runtime import SimRuntime

CLEAR = "password-in-clear"
ITEM = "/api/v1/namespaces/prod/config/default/db"
KEY = ServiceKey("prod", "default", "db")


def connect(runtime: SimRuntime, stage: Stage, token: str = "") -> ssgovern.Registry:
    return ssgovern.connect(f"127.0.0.1:{stage.ready.port}", runtime=runtime, token=token)


async def numbers(store: ssgovern.Configuration) -> list[int]:
    return [version.version for version in await store.history("db")]


def test_purged_versions_stay_gone() -> None:
    """They are in no memory block or snapshot, and the kept ones go on after a restart."""

    async def life(runtime: SimRuntime) -> None:
        async with serving(config_of("/data"), runtime) as stage, connect(runtime, stage) as client:
            store = client.configuration
            for number in range(1, 7):
                await store.publish("db", f"{CLEAR} {number}" if number < 3 else f"safe {number}")
            assert await store.purge("db", before=3) == 2
            assert await store.purge("db", before=3) == 0
            with pytest.raises(NotFoundError, match="3 is the oldest"):
                await store.restore("db", 2)
            item = stage.node.server.services["config"]._item(("default", "config@@default", "db"))
            assert CLEAR not in f"{item.stored} {item.history}"
            for number in range(7, 11):
                await store.publish("db", f"safe {number}")

    async def later(runtime: SimRuntime) -> None:
        disk = runtime.open_disk("/data/snapshots")
        snapshots = b"".join(disk.read(name) for name in disk.names())
        assert b"safe 3" in snapshots
        assert CLEAR.encode() not in snapshots
        async with serving(config_of("/data"), runtime) as stage, connect(runtime, stage) as client:
            texts = [(await client.configuration.get("db", n)).text for n in range(3, 11)]
            assert texts == [f"safe {n}" for n in range(3, 11)]
            assert (await numbers(client.configuration))[-1] == 3

    run_world(0, life, later)


def test_versions_in_use_are_kept(capsys: pytest.CaptureFixture[str]) -> None:
    """The present version and a trial stay; of a deleted item, only the deletion does."""

    async def body(run: Command, store: ssgovern.Configuration) -> None:
        with pytest.raises(NotFoundError):
            await run("purge", "db")
        await store.publish("db", "1")
        await store.publish("db", "2")
        await store.publish("db", "3", audience=ssgovern.Audience(percent=1))
        with pytest.raises(InvalidArgumentError, match="version 2 of db is current"):
            await run("purge", "db", "--before", "3")
        await run("purge", "db")
        printed = capsys.readouterr()
        assert printed.out == "purged 1 version of db; the oldest is now 2\n"
        assert printed.err == "Versions still in clear: 2, 3.\n"
        await store.publish("db", "4", secret=True)
        await store.delete("db")
        await run("purge", "db", "--json")
        report = json.loads(capsys.readouterr().out)
        assert report == {"name": "db", "purged": 3, "oldest": 5, "in_clear": []}
        assert await store.rotate_key() == 0
        again = await store.publish("db", "6")
        assert (again.version, again.secret) == (6, True)

    with_commands(body)


def test_purging_needs_an_admin_and_is_audited() -> None:
    """A publisher is denied. An admin needs no approval, and outdated proposals go too."""

    async def life(runtime: SimRuntime) -> None:
        async with serving(config_of(), runtime) as stage:
            raw, token = await set_up(stage)
            async with (
                connect(runtime, stage, token) as admin,
                connect(runtime, stage, await new_token(raw, "config-publisher")) as publisher,
            ):
                store = admin.configuration
                await store.publish("db", CLEAR)
                grant = access_pb2.AccessGrant(
                    namespace="*", service="*", actions=["config-approve"]
                )
                await command(raw, role=access_pb2.AccessRole(name="approver", grants=[grant]))
                await store.publish("db", f"{CLEAR} again")
                await store.approve(
                    "db", (await publisher.configuration.publish("db", "2")).proposal
                )
                pending = await publisher.configuration.publish("db", "3")
                with pytest.raises(PermissionDeniedError, match="'admin'"):
                    await publisher.configuration.purge("db")
                assert await store.purge("db") == 1
                assert [proposal.number for proposal in await store.proposals()] == [
                    pending.proposal
                ]
            entry = max(
                stage.node.audit.page(native_pb2.AuditRequest()).entries,
                key=lambda audit_entry: audit_entry.number,
            )
            assert (entry.action, entry.target) == ("purge_config", "default/default/db")
            assert [(field.before, field.after) for field in entry.changes] == [
                ("1", "2"),
                ("2", ""),
            ]

    run_world(0, life)


def test_purging_over_http() -> None:
    """Only an admin may, and the console forgets its cached diffs."""
    site, admin = Guarded(), bearer("admin")
    site.front = HttpApp(site, pages=Console(site, lambda: 1_000, site.gate), gate=site.gate)
    site.publish(CLEAR, KEY)
    site.publish("safe", KEY)
    diff = "/config/prod/default/db?version=2&against=1"
    assert CLEAR in site.ask(diff, headers=admin).text
    assert site.ask(f"{ITEM}/purge", "POST", headers=bearer("config-publisher")).status_code == 403
    assert site.ask(f"{ITEM}/purge", "POST", headers=admin).json() == {"purged": 1, "oldest": 2}
    assert site.ask(f"{ITEM}?version=1", headers=admin).status_code == 404
    # An action in the console refreshes its list of versions, as a second's wait would.
    site.ask(
        "/do/config/prod/default/db/delete?at=2",
        "POST",
        headers={**admin, "x-ss-govern-console": "1"},
    )
    assert CLEAR not in site.ask(diff, headers=admin).text
