"""Items for which a role grants approval need a second person to publish them."""

from __future__ import annotations

from typing import Any

import pytest
from support.native_access import Raw, command, new_token, set_up
from support.nodes import Stage, config_of, run_world, serving

import ssgovern
from ssgovern.capabilities.configuration.settings import ConfigurationSettings
from ssgovern.errors import (
    LimitExceededError,
    NotFoundError,
    PermissionDeniedError,
    RevisionConflictError,
)
from ssgovern.sdk.configuration import limits
from ssgovern.wire.pb import access_pb2, native_pb2
from ssgovern_sim.world.runtime import SimRuntime


def connect(
    runtime: SimRuntime, stage: Stage, token: str, namespace: str = "prod"
) -> ssgovern.Registry:
    address = f"127.0.0.1:{stage.ready.port}"
    return ssgovern.connect(address, runtime=runtime, token=token, namespace=namespace)


async def protect(raw: Raw, namespace: str = "prod") -> tuple[str, str]:
    """Require approval in a namespace; return tokens for ann, who may publish, and bob."""
    grant = access_pb2.AccessGrant(
        namespace=namespace, service="*", actions=["config-read", "config-approve"]
    )
    await command(raw, role=access_pb2.AccessRole(name="release", grants=[grant]))
    tokens = []
    for name in ("ann", "bob"):
        user = native_pb2.AccessUserChange(
            name=name, create=True, set_roles=True, roles=["config-publisher", "release"]
        )
        await command(raw, user=user)
        tokens.append(await new_token(raw, owner=name))
    return tokens[0], tokens[1]


def test_a_proposal_is_published_by_somebody_else() -> None:
    """A proposal takes effect only once approved, and the version names author and approver."""

    async def life(runtime: SimRuntime) -> None:
        async with serving(config_of(), runtime) as stage:
            raw, _ = await set_up(stage)
            ann, bob = await protect(raw)
            again = await new_token(raw, owner="ann")
            async with (
                connect(runtime, stage, ann) as hers,
                connect(runtime, stage, again) as also_hers,
                connect(runtime, stage, bob) as his,
            ):
                proposed = await hers.configuration.publish("a.txt", "1", comment="begin")
                assert (proposed.version, proposed.proposal > 0) == (0, True)
                assert await hers.configuration.publish("a.txt", "1") == proposed
                assert await his.configuration.items() == []
                [waiting] = await his.configuration.proposals()
                number = proposed.proposal
                assert (waiting.name, waiting.number, waiting.base) == ("a.txt", number, 0)
                assert (waiting.version.comment, waiting.version.content) == ("begin", None)
                whole = await his.configuration.proposal("a.txt", number)
                assert whole.version.text == "1"
                for client in (hers, also_hers):
                    with pytest.raises(PermissionDeniedError, match="ann proposed this"):
                        await client.configuration.approve("a.txt", number)
                published = await his.configuration.approve("a.txt", number)
                assert published.version == 1
                assert "of ann" in published.author
                assert "of bob" in published.approved_by
                assert (await his.config("a.txt", str)).value == "1"
                assert await his.configuration.proposals() == []
                # A retry after a lost response.
                assert await his.configuration.approve("a.txt", number) == published
                with pytest.raises(NotFoundError, match="it was decided"):
                    await his.configuration.refuse("a.txt", number)
            page = stage.node.audit.page(native_pb2.AuditRequest(limit=20))
            told = [entry for entry in reversed(page.entries) if entry.outcome == "ok"][-2:]
            assert [(entry.action, entry.who.partition(" of ")[2]) for entry in told] == [
                ("propose_config", "ann"),
                ("approve_config", "bob"),
            ]
            assert [(field.name, field.after) for field in told[1].changes][-1] == ("line 1", "1")

    run_world(0, life)


def test_every_kind_of_change_needs_approval() -> None:
    """Trials, ending them, deletions and restores need approval, but only for protected items."""

    async def life(runtime: SimRuntime) -> None:
        async with serving(config_of(), runtime) as stage:
            raw, admin = await set_up(stage)
            ann, bob = await protect(raw)
            async with (
                connect(runtime, stage, ann) as hers,
                connect(runtime, stage, bob) as his,
                connect(runtime, stage, ann, "test") as elsewhere,
                connect(runtime, stage, admin) as administrator,
            ):
                assert (await elsewhere.configuration.publish("a.txt", "1")).version == 1
                configuration = hers.configuration
                some = ssgovern.Audience(percent=10)
                changes: list[Any] = [
                    lambda: configuration.publish("a.txt", "1"),
                    lambda: configuration.publish("a.txt", "2", audience=some),
                    lambda: configuration.promote("a.txt"),
                    lambda: configuration.restore("a.txt", 1),
                    lambda: configuration.delete("a.txt"),
                ]
                for number, change in enumerate(changes, start=1):
                    proposed = await change()
                    assert proposed.version == 0
                    decided = await his.configuration.approve("a.txt", proposed.proposal)
                    assert decided.version == number
                assert (await administrator.configuration.publish("a.txt", "3")).version == 0

    run_world(0, life)


def test_approval_applies_only_to_the_reviewed_proposal() -> None:
    """An outdated, rejected or replaced proposal cannot be approved."""

    async def life(runtime: SimRuntime) -> None:
        async with serving(config_of(), runtime) as stage:
            raw, _ = await set_up(stage)
            ann, bob = await protect(raw)
            async with connect(runtime, stage, ann) as hers, connect(runtime, stage, bob) as his:
                older, first = [await hers.configuration.publish("a.txt", text) for text in "01"]
                with pytest.raises(NotFoundError, match="it was decided"):
                    await his.configuration.approve("a.txt", older.proposal)
                second = await his.configuration.publish("a.txt", "2")
                await hers.configuration.approve("a.txt", second.proposal)
                with pytest.raises(RevisionConflictError, match="changed since this was proposed"):
                    await his.configuration.approve("a.txt", first.proposal)
                again = await hers.configuration.publish("a.txt", "1")
                assert (await his.configuration.approve("a.txt", again.proposal)).version == 2
                third = await hers.configuration.publish("a.txt", "3")
                await his.configuration.refuse("a.txt", third.proposal, comment="too late")
                assert await his.configuration.proposals() == []
                for _ in range(limits.CONFIG_PROPOSALS_MAX):
                    other = await new_token(raw, "config-publisher")
                    async with connect(runtime, stage, other) as theirs:
                        await theirs.configuration.publish("a.txt", "more")
                with pytest.raises(LimitExceededError, match="approve or refuse"):
                    await hers.configuration.publish("a.txt", "one more")

    run_world(0, life)


def test_authors_withdraw_only_their_own_proposals() -> None:
    """A non-approver can withdraw only their own proposals, and other attempts are audited."""

    async def life(runtime: SimRuntime) -> None:
        async with serving(config_of(), runtime) as stage:
            raw, _ = await set_up(stage)
            ann, _ = await protect(raw)
            publisher = await new_token(raw, "config-publisher")
            async with (
                connect(runtime, stage, ann) as hers,
                connect(runtime, stage, publisher) as registry,
            ):
                mine = await registry.configuration.publish("a.txt", "wrong")
                other = await hers.configuration.publish("a.txt", "right")
                await registry.configuration.refuse("a.txt", mine.proposal)
                for decide in (registry.configuration.refuse, registry.configuration.approve):
                    with pytest.raises(PermissionDeniedError, match="config-approve"):
                        await decide("a.txt", other.proposal)
                [left] = await registry.configuration.proposals()
                assert left.number == other.proposal
            newest = stage.node.audit.page(native_pb2.AuditRequest(limit=1)).entries[0]
            assert (newest.action, newest.outcome) == ("approve_config", "permission_denied")

    run_world(0, life)


def test_proposals_survive_restart_and_key_rotation() -> None:
    """Proposals, including secret ones, survive a restart and a key rotation."""
    old, new = "0a" * 32, "0b" * 32
    tokens: list[str] = []

    def having(*keys: str) -> Any:
        return config_of("/data", config=ConfigurationSettings(keys=" ".join(keys)))

    async def propose(runtime: SimRuntime) -> None:
        async with serving(having(old), runtime) as stage:
            raw, admin = await set_up(stage)
            tokens.extend((*await protect(raw), admin))
            async with connect(runtime, stage, tokens[0]) as hers:
                await hers.configuration.publish("db.txt", "hush", secret=True)

    async def rotate(runtime: SimRuntime) -> None:
        async with (
            serving(having(new, old), runtime) as stage,
            connect(runtime, stage, tokens[2]) as administrator,
        ):
            assert await administrator.configuration.rotate_key() == 1
            assert await administrator.configuration.rotate_key() == 0

    async def approve(runtime: SimRuntime) -> None:
        async with (
            serving(having(new), runtime) as stage,
            connect(runtime, stage, tokens[1]) as his,
            connect(runtime, stage, tokens[2]) as administrator,
        ):
            [waiting] = await his.configuration.proposals()
            with pytest.raises(PermissionDeniedError, match="config-read-secret"):
                await his.configuration.proposal("db.txt", waiting.number)
            await his.configuration.approve("db.txt", waiting.number)
            assert (await administrator.configuration.get("db.txt")).text == "hush"

    run_world(0, propose, rotate, approve)
