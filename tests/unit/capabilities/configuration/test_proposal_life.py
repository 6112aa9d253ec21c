"""A proposal has a state that its readers can see, and approval is one switch of a namespace."""

from __future__ import annotations

from typing import Any

import pytest
from support.native_access import command, new_token, set_up
from support.nodes import config_of, run_world, serving
from test_configuration_approval import connect, protect

from ssgovern.capabilities.configuration.approval_switch import set_approval
from ssgovern.capabilities.configuration.inbox import inbox_of
from ssgovern.capabilities.configuration.log import Items
from ssgovern.capabilities.configuration.settings import ConfigurationSettings
from ssgovern.cli.admin.audit import line_of
from ssgovern.errors import (
    InvalidArgumentError,
    NotFoundError,
    PermissionDeniedError,
    RevisionConflictError,
)
from ssgovern.model import LogPosition
from ssgovern.model.names import SYSTEM_NAMESPACE
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.wire.codec import encode
from ssgovern.wire.pb import access_pb2, model_pb2, native_pb2
from ssgovern.wire.pb import configuration_pb2 as pb
from ssgovern_sim.world.runtime import SimRuntime

KEPT = pb.ConfigClosedKept(proposals=2, age_ms=1_000)


def test_each_state_names_who_and_why() -> None:
    """Released calls still see only pending proposals, and the inbox counts what needs a person."""

    async def life(runtime: SimRuntime) -> None:
        async with serving(config_of(), runtime) as stage:
            raw, _ = await set_up(stage)
            tokens = await protect(raw)
            async with (
                connect(runtime, stage, tokens[0]) as a,
                connect(runtime, stage, tokens[1]) as b,
            ):
                ann, bob = a.configuration, b.configuration

                async def due() -> list[int]:
                    inboxes = [inbox_of(await client.all_proposals()) for client in (ann, bob)]
                    return [inbox.due(runtime.wall_ms()) for inbox in inboxes]

                refused = (await ann.publish("a.txt", "1")).proposal
                assert await due() == [0, 1]
                await bob.refuse("a.txt", refused, comment="too small")
                assert await due() == [1, 0]
                await ann.publish("a.txt", "2")
                withdrawn = (await ann.publish("a.txt", "3")).proposal
                await ann.refuse("a.txt", withdrawn)
                outdated = (await ann.publish("a.txt", "4")).proposal
                await ann.approve("a.txt", (await bob.publish("a.txt", "5")).proposal)
                found = await bob.proposals(closed=True)
                assert [
                    (proposal.state, proposal.state_by[-3:], proposal.reason) for proposal in found
                ] == [
                    ("refused", "bob", "too small"),
                    ("withdrawn", "ann", f"replaced by proposal {withdrawn}"),
                    ("withdrawn", "ann", ""),
                    ("outdated", "bob", "version 1 was published since"),
                    ("approved", "ann", ""),
                ]
                assert all(proposal.state_at_ms for proposal in found)
                assert await due() == [1, 0]
                assert [proposal.state for proposal in await bob.all_proposals()] == [
                    "outdated",
                    "approved",
                ]
                assert [proposal.number for proposal in await bob.proposals()] == [outdated]
                assert (await ann.proposal("a.txt", refused, closed=True)).version.text == "1"
                for ask in (ann.proposal, bob.approve):
                    with pytest.raises(NotFoundError):
                        await ask("a.txt", refused)

    run_world(0, life)


def test_a_new_schema_or_a_departed_author_outdates_a_proposal() -> None:
    """Whatever is shown as outdated cannot be approved."""

    async def life(runtime: SimRuntime) -> None:
        async with serving(config_of(), runtime) as stage:
            raw, token = await set_up(stage)
            hers, _ = await protect(raw)
            async with connect(runtime, stage, token) as admin:
                items, users = admin.configuration, AccessAdministration(admin)
                async with connect(runtime, stage, hers) as ann:
                    await ann.configuration.publish("a.json", "{}")
                    await ann.configuration.publish("b.txt", "1")
                    schema = await ann.configuration.publish("a.json.schema.json", "{}")
                await items.approve("a.json.schema.json", schema.proposal)
                await users.set_user("ann", disabled=True)
                assert [proposal.cause for proposal in await items.proposals()] == [
                    "schema_changed",
                    "author_left",
                ]
                await users.set_user("ann", disabled=False)
                first, second = await items.proposals()
                assert second.state == "open"
                with pytest.raises(RevisionConflictError, match="changed since"):
                    await items.approve(first.name, first.number)
                await users.remove_user("ann")
                with pytest.raises(RevisionConflictError, match="removed or disabled"):
                    await items.approve(second.name, second.number)
                await items.refuse(second.name, second.number)

    run_world(0, life)


def test_closed_proposals_stay_under_the_items_rights() -> None:
    """A refused secret survives a restart and a new key, needs its right, and can be purged."""
    old, new = "0a" * 32, "0b" * 32
    tokens: list[str] = []

    def having(*keys: str) -> Any:
        return config_of("/data", config=ConfigurationSettings(keys=" ".join(keys)))

    async def refuse(runtime: SimRuntime) -> None:
        async with serving(having(old), runtime) as stage:
            raw, admin = await set_up(stage)
            grant = access_pb2.AccessGrant(namespace="test", service="*", actions=["config-read"])
            await command(raw, role=access_pb2.AccessRole(name="other", grants=[grant]))
            tokens.extend(((await protect(raw))[0], admin, await new_token(raw, "other")))
            async with connect(runtime, stage, tokens[0]) as ann:
                made = await ann.configuration.publish("db.txt", "hush", secret=True)
                await ann.configuration.refuse("db.txt", made.proposal)

    async def rotate(runtime: SimRuntime) -> None:
        async with (
            serving(having(new, old), runtime) as stage,
            connect(runtime, stage, tokens[1]) as admin,
        ):
            assert [await admin.configuration.rotate_key() for _ in "12"] == [1, 0]

    async def read(runtime: SimRuntime) -> None:
        async with (
            serving(having(new), runtime) as stage,
            connect(runtime, stage, tokens[0]) as ann,
            connect(runtime, stage, tokens[1]) as admin,
            connect(runtime, stage, tokens[2]) as other,
        ):
            [it] = await ann.configuration.proposals(closed=True)
            assert (it.version.content, it.version.checksum) == (None, "")
            for reader, masked in ((ann, False), (other, True)):
                with pytest.raises(PermissionDeniedError):
                    await reader.configuration.proposal(
                        it.name, it.number, closed=True, masked=masked
                    )
            assert await other.configuration.proposals(closed=True) == []
            whole = await admin.configuration.proposal(it.name, it.number, closed=True)
            assert whole.version.text == "hush"
            await admin.configuration.purge("db.txt")
            assert await admin.configuration.proposals(closed=True) == []

    run_world(0, refuse, rotate, read)


def test_the_inbox_leaves_out_the_systems_namespace() -> None:
    """A right on all namespaces does not reach it."""

    async def life(runtime: SimRuntime) -> None:
        async with serving(config_of(), runtime) as stage:
            raw, token = await set_up(stage)
            ann, _ = await protect(raw, "*")
            async with (
                connect(runtime, stage, token, SYSTEM_NAMESPACE) as admin,
                connect(runtime, stage, ann) as reader,
            ):
                assert (await admin.configuration.publish("a.txt", "1")).proposal
                assert await reader.configuration.all_proposals() == []

    run_world(0, life)


def closed_after(refusals: list[tuple[str, int]], kept: pb.ConfigClosedKept | None) -> list[int]:
    """Propose and refuse each (item, time) on a shard and its restored copy; list what is kept."""
    items = Items()
    for number, (name, time_ms) in enumerate(refusals, start=1):
        key = model_pb2.ServiceKey(namespace="prod", group="default", service=name)
        proposed = pb.ConfigPublished(item=key, version=pb.ConfigVersion(content=b"1"), person="a")
        decided = pb.ConfigDecided(item=key, proposal=2 * number, refused=True, person="b")
        entries = (
            pb.ConfigEntry(proposed=proposed),
            pb.ConfigEntry(decided=decided, closed_kept=kept),
        )
        for revision, entry in enumerate(entries, start=2 * number):
            assert items.apply(LogPosition(1, revision), time_ms, encode(entry)).error is None
        items, frozen = Items(), items.freeze()
        for piece in frozen.pieces():
            items.restore(piece)
        assert items.freeze().in_order() == frozen.in_order()
    return sorted(proposal.number // 2 for _, proposal in items.all_proposals())


def test_the_entry_bounds_the_closed_proposals() -> None:
    """They are bounded by number and age, and an entry from before format 10 keeps none."""
    assert closed_after([("a", 0), ("b", 0), ("a", 0), ("a", 1_000)], KEPT) == [2, 3, 4]
    assert closed_after([("a", 0), ("b", 500), ("c", 1_001)], KEPT) == [2, 3]
    assert closed_after([("a", 0)], None) == []


def test_the_switch_changes_only_its_own_role() -> None:
    """It names the roles that keep approval on, and changes nothing if it cannot finish."""

    async def life(runtime: SimRuntime) -> None:
        async with serving(config_of(), runtime) as stage:
            raw, token = await set_up(stage)
            await protect(raw, "pro*")
            async with connect(runtime, stage, token, "live") as admin:
                users, publish = AccessAdministration(admin), admin.configuration.publish

                async def roles() -> dict[str, list[str]]:
                    return {user.name: [*user.roles] for user in (await users.show()).state.users}

                before = await roles()
                for namespace, reviewer in (("live", "nobody"), ("*", "ann")):
                    with pytest.raises(InvalidArgumentError):
                        await set_approval(users, namespace, 0, on=True, reviewers=[reviewer])
                assert (await publish("a.txt", "1")).version == 1
                await set_approval(users, "live", 0, on=True, reviewers=["ann"])
                found = await set_approval(users, "live", 0, on=True, reviewers=["bob"])
                assert found == ("live-reviewer", True, ["bob"], [])
                assert await roles() == before | {"bob": [*before["bob"], "live-reviewer"]}
                assert (await publish("a.txt", "2")).version == 0
                held = await users.create_token(roles=["live-reviewer"])
                with pytest.raises(InvalidArgumentError, match="revoke the token"):
                    await set_approval(users, "live", 0, on=False)
                assert "live-reviewer" in (await roles())["bob"]
                await users.revoke_token(held.token.split("_")[1])
                await set_approval(users, "live", 0, on=False)
                assert await roles() == before
                assert (await publish("a.txt", "3")).version == 2
                await users.set_role("prod-reviewer", [("prod", "*", ["read"])])
                with pytest.raises(InvalidArgumentError, match="other rights"):
                    await set_approval(users, "prod", 0, on=True)
                assert (await set_approval(users, "prod", 0, on=False)).other_roles == ["release"]
            found_by = native_pb2.AuditRequest(namespace="live")
            said = [line_of(entry) for entry in stage.node.audit.page(found_by).entries]
            switched = [line for line in said if "turn approval" in line]
            assert len(switched) == 2
            assert ": turn approval off for live " in switched[0]
            assert ": turn approval on for live;" in switched[1]

    run_world(0, life)
