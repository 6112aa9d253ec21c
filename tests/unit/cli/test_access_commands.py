"""Setting up the first admin, without a node."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path

import pytest

from ssgovern.cli.app import app
from ssgovern.core.controller.access import AccessState
from ssgovern.errors import UnauthenticatedError
from ssgovern.model import NodeId
from ssgovern.runtime.real import RealRuntime
from ssgovern.server.node.access.passwords import Passwords
from ssgovern.server.node.access.store import load
from ssgovern.server.node.config.load import load_config
from ssgovern.server.node.membership.identity import Identity, create
from ssgovern.server.service.access import Access


def run(capsys: pytest.CaptureFixture[str], *args: str) -> tuple[int, str, str]:
    with pytest.raises(SystemExit) as ended:
        app.main(list(args))
    out, err = capsys.readouterr()
    return int(ended.value.code or 0), out, err


def state_in(directory: Path) -> AccessState:
    async def read() -> AccessState:
        disk = RealRuntime().open_disk(str(directory))
        try:
            return load(disk)
        finally:
            await disk.close()

    return asyncio.run(read())


def verified(hashed: str, password: str) -> bool:
    async def verify() -> bool:
        passwords = Passwords()
        try:
            return await passwords.verify(hashed, password)
        finally:
            passwords.close()

    return asyncio.run(verify())


def test_init_makes_an_admin_that_the_node_will_know(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The printed token and password are valid, and only their hashes are stored."""
    code, out, _ = run(capsys, "access", "init", "--data-dir", str(tmp_path / "d"), "--json")
    made = json.loads(out)
    state = state_in(tmp_path / "d")
    access = Access(lambda: 0)
    access.replace(state)
    assert code == 0
    access.check_everywhere(access.authenticate(made["token"]), "admin")
    assert verified(access.password_hash("admin"), made["password"])
    assert not verified(access.password_hash("admin"), made["password"] + "x")
    assert not verified(access.password_hash("nobody"), made["password"])
    kept = (tmp_path / "d" / "access").read_bytes()
    assert made["password"].encode() not in kept
    assert made["token"].split("_")[2].encode() not in kept
    assert (tmp_path / "d" / "access").stat().st_mode & 0o007 == 0


def test_init_adds_another_admin_only_to_recover(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """`init` refuses to add to existing principals unless recovery is requested."""
    directory = str(tmp_path / "d")
    _, first, _ = run(capsys, "access", "init", "--data-dir", directory, "--json")
    code, _, err = run(capsys, "access", "init", "--data-dir", directory)
    assert code == 2
    assert "--recover" in err
    code, second, _ = run(capsys, "access", "init", "--data-dir", directory, "--recover", "--json")
    access = Access(lambda: 0)
    access.replace(state_in(tmp_path / "d"))
    for out in (first, second):
        access.check_everywhere(access.authenticate(json.loads(out)["token"]), "admin")
    assert not verified(access.password_hash("admin"), json.loads(first)["password"])


def test_init_rejects_a_cluster_directory(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """`init` does not write to a cluster node's directory, since the cluster's log defines
    access."""

    async def make() -> None:
        disk = RealRuntime().open_disk(str(tmp_path))
        await create(disk, Identity(bytes(16), NodeId(1), bytes(16), clustered=True))
        await disk.close()

    asyncio.run(make())
    code, _, err = run(capsys, "access", "init", "--data-dir", str(tmp_path))
    assert code == 2
    assert "--cluster" in err
    assert not (tmp_path / "access").exists()


def test_init_for_a_cluster_writes_what_all_nodes_share(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """`init` for a cluster writes a valid shared configuration and its admin token, only once."""
    shared = tmp_path / "shared"
    code, out, _ = run(capsys, "access", "init", "--cluster", "--write", str(shared))
    token = (shared / "admin.token").read_text().strip()
    config = load_config(shared / "cluster.toml", {}, {})
    access = Access(lambda: 0, admin_tokens=config.admin_tokens)
    access.check_everywhere(access.authenticate(token), "admin")
    assert code == 0
    assert config.cluster_secrets
    assert token not in out
    assert {path.stat().st_mode & 0o077 for path in shared.iterdir()} == {0}
    before = {path: path.read_text() for path in shared.iterdir()}
    code, _, err = run(capsys, "access", "init", "--cluster", "--write", str(shared))
    assert code == 2
    assert "already exists" in err
    assert {path: path.read_text() for path in shared.iterdir()} == before


def test_init_for_a_cluster_prints_a_valid_setting(
    capsys: pytest.CaptureFixture[str],
) -> None:
    """The printed setting is valid configuration and makes the printed token an admin."""
    _, out, _ = run(capsys, "access", "init", "--cluster", "--json")
    made = json.loads(out)
    config = load_config(None, {}, {"access.admin_token_hash": made["admin_token_hash"]})
    access = Access(lambda: 0, admin_tokens=config.admin_tokens)
    access.check_everywhere(access.authenticate(made["token"]), "admin")
    with pytest.raises(UnauthenticatedError):
        access.authenticate(made["token"][:-2] + "zz")


@pytest.mark.parametrize(
    ("args", "fault"),
    [
        (("roles", "set", "r", "--grant", "prod read"), "expected namespace, service and actions"),
        (("tokens", "create", "--role", "reader", "--expires", "soon"), "a number and s, m, h"),
        (("init",), "pass either --data-dir"),
    ],
)
def test_wrong_usage(args: tuple[str, ...], fault: str, capsys: pytest.CaptureFixture[str]) -> None:
    """Invalid usage is rejected with a hint before any node is contacted."""
    code, _, err = run(capsys, "access", *args)
    assert code == 2
    assert fault in err
