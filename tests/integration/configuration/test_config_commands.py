"""`ss-govern config`, as people use it from a shell."""

from __future__ import annotations

import asyncio
import json
import re
import subprocess
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from support.forked import run_forked
from support.guarded_clusters import init
from support.processes import NodeProcess

import ssgovern
import ssgovern.blocking
from ssgovern.sdk.client.admin.access import AccessAdministration

Command = Callable[..., subprocess.CompletedProcess[str]]


def run(folder: Path, *words: str) -> subprocess.CompletedProcess[str]:
    return run_forked("config", *words, cwd=folder)


@pytest.fixture
def command(tmp_path: Path) -> Iterator[Command]:
    """Start a node with an encryption key; provide a function that runs commands against it."""
    made = run(tmp_path, "new-key", "keys")
    assert made.returncode == 0, made.stderr
    node = NodeProcess(tmp_path / "node", "--config-keys-file", str(tmp_path / "keys"))
    node.start()
    yield lambda *words: run(tmp_path, *words, "--server", node.address, "--timeout", "50")
    node.kill()


def test_a_secret_is_masked_where_it_is_not_asked_for(command: Command, tmp_path: Path) -> None:
    """`get` shows a secret, while lists, histories and diffs mask it; its key can be rotated."""
    assert (tmp_path / "keys").stat().st_mode & 0o777 == 0o600
    assert "already exists" in run(tmp_path, "new-key", "keys").stderr
    file = tmp_path / "db.yaml"
    for password, options in (("hush-1", ["--secret"]), ("hush-2", [])):
        file.write_text(f"password: {password}\n")
        published = command("publish", "db.yaml", *options)
        assert published.returncode == 0, published.stderr
    assert command("get", "db.yaml").stdout == "password: hush-2\n"
    for words in (["list"], ["history", "db.yaml"], ["diff", "db.yaml", "1"]):
        for options in ([], ["--json"]):
            shown = command(*words, *options)
            assert shown.returncode == 0, shown.stderr
            assert "hush" not in shown.stdout + shown.stderr
    assert "yaml, secret" in command("list").stdout

    (tmp_path / "files").mkdir()
    file.rename(tmp_path / "files" / "db.yaml")
    applied = command("apply", "files")
    assert applied.stdout == "compare secret db.yaml\n"
    assert len(json.loads(command("history", "db.yaml", "--json").stdout)["versions"]) == 2

    old = (tmp_path / "keys").read_text()
    assert run(tmp_path, "new-key", "new").returncode == 0
    (tmp_path / "keys").write_text((tmp_path / "new").read_text() + old)
    assert json.loads(command("rotate-key", "--json").stdout) == {"versions": 2}
    assert "Nothing to do" in command("rotate-key").stdout


def test_errors_hint_at_other_groups_and_invalid_names(command: Command, tmp_path: Path) -> None:
    """Commands point to items in other groups and give errors specific to the mistake."""
    (tmp_path / "a.yaml").write_text("a: 1\n")
    assert command("publish", "a.yaml", "-g", "DEFAULT_GROUP").returncode == 0
    assert "in the groups DEFAULT_GROUP: pass -g GROUP" in command("list").stderr
    assert "No item" in command("list", "shop/", "-g", "DEFAULT_GROUP").stderr
    assert "service" not in command("get", "my item.yaml").stderr
    assert "there is no folder nowhere" in command("export", "nowhere/a.zip").stderr


def test_a_change_can_state_the_version_that_its_author_saw(
    command: Command, tmp_path: Path
) -> None:
    """A promotion, a rollback and a deletion fail if a colleague has published meanwhile."""
    for number, options in enumerate(([], ["--percent", "10"], ["--percent", "10"])):
        (tmp_path / "a.yaml").write_text(f"a: {number}\n")
        assert command("publish", "a.yaml", *options).returncode == 0
    changes = ["promote", "a.yaml"], ["restore", "a.yaml", "1"], ["delete", "a.yaml"]
    for newest, words in enumerate(changes, 3):
        assert command(*words, "--if-version", str(newest - 1)).returncode == 1
        done = command(*words, "--if-version", str(newest))
        assert done.returncode == 0, done.stderr


def test_apply_proposes_changes_for_approval(tmp_path: Path) -> None:
    """`apply` creates a proposal, prints the next step, and is idempotent."""
    admin = init("-d", str(tmp_path / "node"))["token"]
    node = NodeProcess(tmp_path / "node")
    node.start()

    def command(token: str, *words: str) -> str:
        shown = ("--server", node.address, "--timeout", "50", "--token", token)
        done = run(tmp_path, *words, *shown)
        assert done.returncode == 0, done.stderr
        return done.stdout

    async def set_up() -> str:
        async with ssgovern.connect(node.address, token=admin, timeout=50.0) as registry:
            access = AccessAdministration(registry)
            await access.set_role("release", [("default", "*", ["config-read", "config-approve"])])
            return (await access.create_token(roles=["release"])).token

    try:
        approver = asyncio.run(set_up())
        (tmp_path / "files").mkdir()
        (tmp_path / "files" / "orders.yaml").write_text("pool: 3\n")
        said = [command(admin, "apply", "files") for _ in range(2)]
        assert said[0] == said[1]
        found = re.search(r"`ss-govern config approve orders\.yaml (\d+)`", said[0])
        assert found is not None, said[0]
        assert "orders.yaml" in command(approver, "proposals")
        assert "+pool: 3" in command(approver, "proposals", "orders.yaml")
        assert command(approver, "approve", "orders.yaml", found[1]) == (
            "published orders.yaml version 1\n"
        )
        assert "Nothing to change" in command(admin, "apply", "files")
        assert "approved by token" in command(approver, "history", "orders.yaml")
        command(admin, "delete", "orders.yaml")
        [waiting] = json.loads(command(approver, "proposals", "--json"))["proposals"]
        command(approver, "refuse", "orders.yaml", str(waiting["proposal"]), "-c", "it is needed")
        assert command(approver, "get", "orders.yaml") == "pool: 3\n"
    finally:
        node.kill()


@dataclass
class Shop:
    discount: int = 0


@pytest.mark.parametrize("follow", ["config", "config_layers", "config_prefix"])
def test_a_publisher_learns_of_a_misspelt_key(
    command: Command, tmp_path: Path, follow: str
) -> None:
    """A key that resembles a field is named until it is corrected; a secret's keys never are."""

    def published(text: str, *options: str) -> subprocess.CompletedProcess[str]:
        (tmp_path / "shop.yaml").write_text(text)
        done = command("publish", "shop.yaml", "--wait", "50", *options)
        assert done.returncode == 0, done.stderr
        return done

    first = published("discount: 10")
    assert "no running program follows" in first.stderr
    server = first.args[first.args.index("--server") + 1]
    with ssgovern.blocking.connect(server, client_name="till", cache_dir=None) as registry:
        names = ["shop.yaml"] if follow == "config_layers" else "shop.yaml"
        getattr(registry, follow)(names, Shop)
        warning = "warning: shop.yaml: ignores discounted (did you mean discount?): till at"
        slipped = published("discounted: 20")
        assert "1 program has it" in slipped.stdout
        assert warning in slipped.stderr
        assert warning in command("followers", "shop.yaml").stderr
        assert "warning" not in published("{discount: 20, for-others: 1}").stderr
        assert "warning" not in published("discounted: 30", "--secret").stderr
