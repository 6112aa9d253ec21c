"""The backups that a node writes itself, and the record of all online backups."""

from __future__ import annotations

import asyncio
import json
import re
import signal
import subprocess
import urllib.request
from pathlib import Path

import pytest
from integration.cluster.test_doctor import checks_of
from support.forked import run_forked
from support.guarded_clusters import init
from support.ports import free_port
from support.processes import NodeProcess
from support.waiting import wait_until

import ssgovern

pytestmark = pytest.mark.long


def test_a_node_keeps_a_bounded_number_of_private_backups(tmp_path: Path) -> None:
    """It leaves other files alone, skips a backup that does not fit, and `doctor` says so."""
    folder, http = tmp_path / "backups", free_port()
    folder.mkdir()
    others = {folder / "mine.ssgb", folder / "0badc0de-node1-20200101T000000Z.ssgb"}
    for path in others:
        path.touch()
    schedule = ("--backup-dir", str(folder), "--backup-interval-s", "1", "--backup-kept", "1")
    node = NodeProcess(tmp_path / "node", "--telemetry-start", "never", *schedule)
    node.arguments += ("--http-port", str(http), "--backup-free-bytes", "0")

    def doctor() -> list[str]:
        return checks_of(run_forked("doctor", "--json", "-s", node.address, "--timeout", "50"))

    node.start()
    try:
        wait_until(lambda: node.said().count("wrote the backup") >= 3, node.said)
        with urllib.request.urlopen(f"http://127.0.0.1:{http}/cluster") as page:
            assert "Last backup: " in page.read().decode()
        node.kill(signal.SIGTERM)
        written = set(folder.iterdir()) - others
        assert len(written) in (1, 2), "the stop may come between writing and removing"
        assert all(path.exists() for path in others)
        assert {path.stat().st_mode & 0o777 for path in written} == {0o600}
        assert run_forked("backup", str(max(written)), "--verify").returncode == 0

        node.arguments += ("--backup-free-bytes", str(1 << 50))
        node.start()
        wait_until(lambda: doctor() == ["backup-late", "backup-failed"], doctor)
        assert set(folder.iterdir()) - others == written
    finally:
        node.kill()


def test_a_partial_backup_fails_and_is_recorded_only_if_accepted(tmp_path: Path) -> None:
    """A narrow token still saves the rest, but only an accepted gap counts as a backup."""
    admin = init("-d", str(tmp_path / "node"))["token"]
    node = NodeProcess(tmp_path / "node", "--telemetry-start", "never")

    def run(*words: str, token: str = admin) -> subprocess.CompletedProcess[str]:
        shown = ("--server", node.address, "--timeout", "50", "--token", token)
        return run_forked(*words, *shown, cwd=tmp_path)

    def token_with(*roles: str) -> str:
        created = run("access", "tokens", "create", *(f"--role={role}" for role in roles), "--json")
        return str(json.loads(created.stdout)["token"])

    async def begin_a_transaction() -> None:
        async with ssgovern.connect(node.address, token=admin, timeout=50) as registry:
            await registry.status()
            # No worker serves the step, so the saga stays open.
            await registry.saga("order-4711", [("stock", {})], timeout=2)

    def transactions_in(file: str) -> bool:
        return b"order-4711" in (tmp_path / file).read_bytes()

    node.start()
    try:
        asyncio.run(begin_a_transaction())
        assert "[backup-none]" in run("doctor").stdout
        plain = run("backup", "plain.ssgb", token=token_with("reader"))
        assert (plain.returncode, transactions_in("plain.ssgb")) == (1, False), plain.stderr
        assert "pass --accept no-users --accept no-transactions" in plain.stderr
        assert "[backup-none]" in run("doctor").stdout
        assert "transactions are NOT in it" in plain.stdout
        assert "transactions are NOT in it" in run("backup", "plain.ssgb", "--verify").stdout
        operator = token_with("reader", "transactions-operator")
        whole = run("backup", "whole.ssgb", "--accept", "no-users", token=operator)
        assert whole.returncode == 0, whole.stderr
        assert "transactions are NOT in it" not in whole.stdout
        assert transactions_in("whole.ssgb")

        node.kill()
        node.start()
        assert run("status").returncode == 0
        assert re.search(r"^backup +\d+ s ago", run("doctor").stdout, re.MULTILINE)
    finally:
        node.kill()
