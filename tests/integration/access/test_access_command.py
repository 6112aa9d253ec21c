"""The command line against a real node with access control."""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.forked import run_forked
from support.processes import NodeProcess

import ssgovern.blocking


class Guarded:
    """A node, and the token of its first admin."""

    def __init__(self, directory: Path) -> None:
        made = self.run("access", "init", "--data-dir", str(directory), "--json")
        self.token: str = json.loads(made.stdout)["token"]
        self.node = NodeProcess(directory)
        self.node.start()

    def run(self, *arguments: str, **variables: str) -> subprocess.CompletedProcess[str]:
        kept = {k: v for k, v in os.environ.items() if not k.startswith("SS_GOVERN_")}
        kept["SS_GOVERN_TELEMETRY_START"] = "never"
        return run_forked(*arguments, env={**kept, **variables})

    def ask(
        self, *arguments: str, token: str = "", **said: str
    ) -> subprocess.CompletedProcess[str]:
        """Run a command with a token in the environment, by default the admin's."""
        server = ("--server", self.node.address, "--timeout", "30")
        return self.run(*arguments, *server, SS_GOVERN_TOKEN=token or self.token)


@pytest.fixture(scope="module")
def guarded(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Guarded]:
    found = Guarded(tmp_path_factory.mktemp("guarded") / "node")
    assert found.ask("status").returncode == 0
    yield found
    found.node.kill()


def test_bench_sends_the_token(guarded: Guarded) -> None:
    """The sessions of `bench` authenticate with the caller's token."""
    measured = guarded.ask("bench", "--seconds", "0.1", "--connections", "2", "--json")
    assert measured.returncode == 0, measured.stderr


def test_a_token_file_that_is_named_wins_over_the_environment(
    guarded: Guarded, tmp_path: Path
) -> None:
    """An explicit token file takes precedence over the token in the environment."""
    file = tmp_path / "token"
    file.write_text(guarded.token + "\n", encoding="utf-8")
    shown = guarded.ask("services", "--token-file", str(file), token="ssg_other_00")
    assert shown.returncode == 0, shown.stderr
    missing = guarded.ask("services", "--token-file", str(tmp_path / "none"))
    assert missing.returncode == 2
    assert str(tmp_path / "none") in missing.stderr


def test_any_token_may_query_its_identity(guarded: Guarded) -> None:
    """Querying a token's own identity requires no rights."""
    made = guarded.ask("access", "tokens", "create", "--role", "reader", "--json")
    reader = json.loads(made.stdout)["token"]
    said = guarded.ask("access", "whoami", "--json", token=reader)
    assert said.returncode == 0, said.stderr
    assert json.loads(said.stdout) == {
        "principal": f"token {reader.split('_')[1]}",
        "enforced": True,
    }


def test_revoke_reports_the_last_use_of_a_token(guarded: Guarded) -> None:
    """The token list and `revoke` both report when a token was last used."""
    made = guarded.ask("access", "tokens", "create", "--role", "reader", "--json")
    token = json.loads(made.stdout)["token"]
    id_ = token.split("_")[1]
    listed = json.loads(guarded.ask("access", "tokens", "list", "--json").stdout)
    [unused] = [entry for entry in listed if entry["id"] == id_]
    assert (unused["last_used_minutes_ago"], unused["sessions"]) == (None, 0)
    with ssgovern.blocking.connect(guarded.node.address, token=token, timeout=30.0) as registry:
        registry.status()
        assert "now, by 1 session" in guarded.ask("access", "tokens", "list").stdout
        revoked = guarded.ask("access", "tokens", "revoke", id_)
    assert revoked.returncode == 0, revoked.stderr
    assert f"Token {id_}, last used: now, by 1 session." in revoked.stderr
