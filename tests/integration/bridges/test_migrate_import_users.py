"""`migrate import-users` into three nodes that `cluster init --leave-nacos` has set up."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from support.leaving_nacos import new_cluster
from support.nacos_users import PASSWORDS, SECRET, WRITTEN_KEY, dump, old_token
from support.ports import free_port
from support.waiting import wait_until


@pytest.mark.long
def test_an_import_is_whole_or_nothing_and_every_node_follows_the_move(tmp_path: Path) -> None:
    """Mistakes change nothing. After the import and the finish, no node needs a restart."""
    whole, cut, key = (tmp_path / name for name in ("whole.sql", "cut.sql", "key"))
    whole.write_text(dump())
    cut.write_text(dump().partition(",('shop','$2a")[0] + ";\n")
    key.write_text(f"{WRITTEN_KEY}\r\n")
    with_key = "--token-key-file", str(key)
    with new_cluster(tmp_path / "cluster", 3) as cluster:

        def users() -> list[str]:
            listed = json.loads(cluster.run("access", "users", "list", "--json").stdout)
            return [user["name"] for user in listed if user["imported"]]

        for arguments, code, said in (
            (("--dump", str(cut), *with_key), 2, "cut off"),
            (("--dump", str(whole)), 2, "--token-key-file"),
            ((f"http://127.0.0.1:{free_port()}", *with_key), 3, "does not answer"),
            (("--dump", str(whole), *with_key, "--dry-run"), 0, "Would import 2 users: 2 new"),
        ):
            done = cluster.run("migrate", "import-users", *arguments)
            assert (done.returncode, said in done.stdout + done.stderr) == (code, True), done
        assert users() == []
        assert cluster.run(
            "config", "get", "ssg-migrate/nacos-token-key", "-n", "ssg-system"
        ).returncode

        done = cluster.run("migrate", "import-users", "--dump", str(whole), *with_key)
        assert done.returncode == 0, done
        assert users() == list(PASSWORDS)
        held = old_token("shop")
        wait_until(lambda: {cluster.status(port, held) for port in cluster.ports} == {200})
        assert cluster.log_in(cluster.ports[1], "nacos", "nacos").startswith("eyJ")
        again = cluster.run("migrate", "import-users", "--dump", str(whole))
        assert "0 new, 0 changed, 2 unchanged" in again.stdout, again
        assert "nacos.accept_plain" in cluster.run("doctor").stdout

        cluster.stop_issuing()
        wait_until(
            lambda: all(
                cluster.log_in(port, "nacos", "nacos")[:4] == "sst." for port in cluster.ports
            )
        )
        ticket = cluster.log_in(cluster.ports[0], "nacos", "nacos")
        assert {
            cluster.status(port, token) for port in cluster.ports for token in (held, ticket)
        } == {200}
        shown = done.stdout + cluster.run("audit", "--json").stdout + cluster.said()
        assert not any(secret in shown for secret in (WRITTEN_KEY, SECRET.hex(), "$2a$"))
    stored = (path for path in (tmp_path / "cluster").rglob("*") if path.is_file())
    assert not any(SECRET.hex().encode() in path.read_bytes() for path in stored)
