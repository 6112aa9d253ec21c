"""Credentials that a restore makes valid again."""

from __future__ import annotations

import json
import re
from pathlib import Path

from support.forked import run_forked
from support.processes import NodeProcess


def test_a_restore_is_a_fault_until_an_admin_confirms(tmp_path: Path) -> None:
    """A revived token that is no admin's cannot end the finding."""
    old, new, file = NodeProcess(tmp_path / "old"), NodeProcess(tmp_path / "new"), tmp_path / "b"

    def token_in(output: str) -> str:
        return str(re.findall(r"ssg_[\w-]+", output)[0])

    def run(node: NodeProcess, token: str, words: str) -> str:
        return run_forked(*words.split(), "-s", node.address, "--token", token).stdout

    def is_reported() -> bool:
        findings = json.loads(run(new, admin, "doctor --json"))["findings"]
        return ("restored-access", "warning") in [(e["check"], e["level"]) for e in findings]

    admin = token_in(run_forked("access", "init", "--data-dir", str(tmp_path / "old")).stdout)
    try:
        old.start()
        leaked = token_in(run(old, admin, "access tokens create --role operator"))
        run(old, admin, f"backup {file}")
        run(old, admin, f"access tokens revoke {leaked}")
        restored = run_forked("restore", str(file), "--data-dir", str(tmp_path / "new"))
        new.start()
        assert json.loads(run(new, leaked, "access whoami --json"))["principal"]
        run(new, leaked, "access confirm-restore")
        assert is_reported()
        assert "access confirm-restore" in restored.stdout
        assert "confirmed" in run(new, admin, "access confirm-restore")
        assert not is_reported()
        assert "no restore" in run(new, admin, "access confirm-restore").lower()
    finally:
        old.kill()
        new.kill()
