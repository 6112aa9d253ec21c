"""Proposals while a cluster is upgraded from 0.8.0, whose nodes keep no closed ones."""

from __future__ import annotations

import asyncio
import signal
from pathlib import Path

import pytest
from support.archives import extract
from support.clusters import has_rejoined, is_whole, until_status
from support.guarded_clusters import Guarded, init, play

from ssgovern.capabilities.configuration.approval_switch import set_approval
from ssgovern.errors import UnsupportedTypeError
from ssgovern.sdk.client.operating.access import AccessAdministration

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(300)]

_NAMES = [f"{number}.txt" for number in range(12)]


def test_closed_proposals_are_kept_only_once_all_nodes_can(tmp_path: Path) -> None:
    """Pending ones outlive the upgrade, and no copy keeps what an older copy has discarded."""
    extract(Path(__file__).parents[2] / "formats/9-0.8.0/source.tar.xz", tmp_path)
    made = init("--cluster")
    cluster = Guarded(tmp_path, 3, 0, "--access-admin-token-hash", made["admin_token_hash"])
    for each in cluster.nodes.values():
        each.launcher = ("env", f"PYTHONPATH={tmp_path / 'src'}")
    cluster.start()

    async def program() -> None:
        async with cluster.connect(token=made["token"]) as admin:
            await until_status(admin, is_whole(3))
            access, reviewer = AccessAdministration(admin), admin.configuration
            await access.create_token(roles=["admin"])
            await set_approval(access, "test", 0, on=True)
            token = (await access.create_token(roles=["config-publisher"])).token
            async with cluster.connect(token=token) as author:

                async def refuse_each() -> None:
                    for name in _NAMES:
                        proposed = await author.configuration.publish(name, "1")
                        await reviewer.refuse(name, proposed.proposal, comment="no")

                async def restart(number: int) -> None:
                    before, process = await until_status(admin, is_whole(3)), cluster.nodes[number]
                    await asyncio.to_thread(process.kill, signal.SIGTERM)
                    process.launcher = ()
                    process.start()
                    await until_status(admin, has_rejoined(number, before))

                old = await author.configuration.publish("old.txt", "from 0.8.0")
                with pytest.raises(UnsupportedTypeError, match="upgrade all"):
                    await reviewer.all_proposals()
                for number in cluster.nodes:
                    await refuse_each()
                    assert [e.name for e in await reviewer.proposals(closed=True)] == ["old.txt"]
                    await restart(number)
                assert (await reviewer.approve("old.txt", old.proposal)).version == 1
                # Each node learns of the new format a moment after the last one has joined.
                while {*_NAMES} - {e.name for e in await reviewer.proposals(closed=True)}:
                    await refuse_each()
                kept = await reviewer.proposals(closed=True)
                await restart(1)
                assert await reviewer.proposals(closed=True) == kept

    play(cluster, program)
