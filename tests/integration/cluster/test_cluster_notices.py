"""A cluster of real processes reports its own failures to a mock webhook."""

from __future__ import annotations

import asyncio
from contextlib import ExitStack
from pathlib import Path

import pytest
from support.alarm_receivers import receiving
from support.clusters import Cluster, is_whole, until_status
from support.forked import run_forked
from support.telemetry import CollectorProcess
from support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.long]

ENTRY = "kind: entry\nservice: gateway\nrules:\n- {match: {path: /shop/*}, forward: shop}\n"


def test_a_webhook_hears_of_a_killed_collector_a_missed_backup_and_a_killed_controller(
    tmp_path: Path,
) -> None:
    """No collector runs by then, and the receivers' URLs reach neither a log nor the data."""
    with ExitStack() as stack:
        hook, file = stack.enter_context(receiving()), tmp_path / "receivers.toml"
        file.write_text(
            f'[ops]\ntype = "webhook"\nurl = "http://{hook.address}/hush-hook"\n'
            'notices = ["cluster"]\n'
            f'[beat]\ntype = "heartbeat"\nurl = "http://{hook.address}/hush-beat"\ninterval_s = 1\n'
        )
        options = ("--telemetry-receivers-file", str(file), "--telemetry-notice-after-s", "2")
        cluster = Cluster(tmp_path, 3, 0, *options, "--backup-interval-s", "1")
        servers = ",".join(cluster.addresses)
        collector = CollectorProcess(tmp_path / "c", servers, log=tmp_path / "collector.log")
        stack.callback(cluster.kill)
        stack.callback(collector.kill)

        def run(*words: str) -> str:
            done = run_forked(*words, "--server", servers, "--timeout", "50", cwd=tmp_path)
            return done.stdout + done.stderr

        def heard(check: str) -> list[tuple[str, list[int]]]:
            notices = [notice for post in hook.posts for notice in post.document["notices"]]
            return [
                (notice["change"], notice["nodes"])
                for notice in notices
                if notice["check"] == check
            ]

        def until_heard(check: str, change: str, *nodes: int) -> None:
            texts = lambda: [post.document["text"] for post in hook.posts]  # noqa: E731
            wait_until(lambda: (change, list(nodes)) in heard(check), texts, seconds=120)

        async def controller() -> int:
            async with cluster.connect() as registry:
                return (await until_status(registry, is_whole(3))).controller_id

        cluster.start()
        collector.start()
        asyncio.run(controller())
        wait_until(lambda: "\ncollector " in run("doctor"), collector.log.read_text, seconds=120)
        hook.answers.append((503, "the first attempt fails"))
        collector.kill()
        run("backup", "only.ssgb")
        (tmp_path / "entry.yaml").write_text(ENTRY)
        applied = run("rules", "apply", "entry.yaml")
        assert "Error" not in applied
        for check in ("collector", "backup-late", "gateway-missing"):
            until_heard(check, "firing")

        first = asyncio.run(controller())
        cluster.nodes[first].kill()
        until_heard("node-away", "firing", first)
        beats = len(hook.gets)
        wait_until(lambda: len(hook.gets) > beats)
        cluster.nodes[first].start()
        until_heard("node-away", "resolved", first)
        assert {change for change, _ in heard("collector")} == {"firing"}
        assert f"DEGRADED: node {first} is away" in str([post.document for post in hook.posts])
        assert "ops accepted the message from node" in run("alarms", "test", "ops")
    for node in cluster.nodes.values():
        assert "Traceback" not in node.said()
        stored = [path.read_bytes() for path in node.data_dir.rglob("*") if path.is_file()]
        assert not any(b"hush" in content for content in (*stored, node.said().encode()))
