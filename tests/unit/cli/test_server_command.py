"""`server` without running one: its configuration, its banner, its progress."""

from __future__ import annotations

import io
import json
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from ssgovern.cli.app import app
from ssgovern.cli.banner import banner
from ssgovern.cli.server import StartProgressLine
from ssgovern.model import NodeId
from ssgovern.server.node.config.keys import (
    ClusterConfig,
    ListenConfig,
    NodeConfig,
    ServerConfig,
    config_keys,
)
from ssgovern.server.node.membership.identity import Identity
from ssgovern.server.node.node import NodeReady
from ssgovern.server.node.shards.recovery import StartProgress


def check(*arguments: str, **environ: str) -> Result:
    cleared: dict[str, str | None] = {key.variable: None for key in config_keys()}
    # The default port may be in use on the test machine.
    cleared["SS_GOVERN_LISTEN_PORT"] = "0"
    return CliRunner().invoke(app, ["server", "--check", *arguments], env={**cleared, **environ})


def ready(**fields: int) -> NodeReady:
    state = {"services": 0, "instances": 0, "sessions": 0, "entries_replayed": 0, **fields}
    identity = Identity(b"c" * 16, NodeId(1), b"u" * 16)
    return NodeReady("127.0.0.1", 7420, identity, **state, recovery_s=1.25)


def test_flags_win_over_environment_over_file(tmp_path: Path) -> None:
    """In the printed configuration, flags override the environment, which overrides the file."""
    file = tmp_path / "c.toml"
    file.write_text("data_dir = 'a'\ndurability = 'interval(9ms)'\n[session]\nttl_ms = 4000\n")
    result = check(
        *("--config", str(file), "--json", "--data-dir", "c"),
        SS_GOVERN_DATA_DIR="b",
        SS_GOVERN_SESSION_TTL_MS="6000",
    )
    shown = json.loads(result.output)
    assert (shown["data_dir"], shown["session"]["ttl_ms"]) == ("c", 6000)
    assert shown["durability"] == "interval(9ms)"


def test_a_secret_is_not_shown() -> None:
    """The printed configuration shows that a secret is set, but not its value."""
    secret = "a-secret-that-nobody-may-see"
    plain, dumped = (
        check(SS_GOVERN_CLUSTER_SECRET=secret),
        check("--cluster-secret", secret, "--json"),
    )
    assert secret not in plain.output + dumped.output
    assert "(set, not shown)" in plain.output
    assert "(set, not shown)" not in check().output


def test_every_key_is_a_flag_that_help_explains() -> None:
    """--help names each flag and its default."""
    text = CliRunner().invoke(app, ["server", "--help"]).output
    assert all(key.flag in text for key in config_keys())
    assert "[default: 7420]" in text


def test_all_configuration_errors_are_reported_together(tmp_path: Path) -> None:
    """Errors in the file, environment and flags are reported in one message, with exit code 2."""
    file = tmp_path / "c.toml"
    file.write_text("[listen]\nprot = 1\n")
    result = check(
        *("-c", str(file), "--port", "70000", "--durability", "maybe"),
        SS_GOVERN_NODE_ID="x",
    )
    assert result.exit_code == 2
    assert "4 faults in the configuration:" in result.output
    assert "c.toml:2: listen.prot = 1: unknown key; did you mean listen.port?" in result.output
    assert "flag --listen-port: listen.port = 70000: allowed: whole numbers" in result.output


def test_a_named_file_that_is_missing_is_an_error() -> None:
    """A configuration file that was named explicitly must exist."""
    result = check("--config", "nowhere.toml")
    assert result.exit_code == 2
    assert "nowhere.toml: cannot be read: No such file or directory" in result.output


def test_the_default_file_is_found(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """./ss-govern.toml is read without being named."""
    monkeypatch.chdir(tmp_path)
    Path("ss-govern.toml").write_text("[node]\nname = 'found'\n")
    assert json.loads(check("--json").output)["node"]["name"] == "found"


def test_the_banner_describes_the_node() -> None:
    """The banner shows the node's identity, addresses, data and how to stop it."""
    config = ServerConfig(node=NodeConfig(name="n7", id=7), data_dir="/d")
    text = banner(config, ready(), "")
    for words in ("n7 (id 7)", "127.0.0.1:7420", "/d", "sync", "a fresh start", "Ctrl-C"):
        assert words in text
    assert " -s " not in text
    text = banner(config, ready(services=1, instances=2, sessions=3), "x.toml")
    assert "1 service, 2 instances, 3 sessions, in 1.2 s" in text


def test_the_banner_warns_of_an_exposed_address() -> None:
    """The banner flags an externally reachable address, and its hints use a connectable one."""
    config = ServerConfig(listen=ListenConfig(host="0.0.0.0", insecure=True))
    text = banner(config, ready()._replace(host="0.0.0.0", port=7500), "")
    assert "without access control" in text
    assert "ss-govern services -s 127.0.0.1:7500" in text


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


@pytest.mark.parametrize(
    ("out", "shown"),
    [(io.StringIO(), "recovering from log  50 %\n"), (Terminal(), "recovering from log  50 %")],
    ids=["pipe", "terminal"],
)
def test_recovery_shows_progress_only_if_it_takes_longer_than_a_second(
    out: io.StringIO, shown: str
) -> None:
    """Only a slow recovery shows progress, and a terminal clears the line afterwards."""
    times = iter([0.0, 0.9, 1.5, 1.55])
    line = StartProgressLine(out, lambda: next(times))
    line.on_progress(StartProgress("snapshots", 1, 2))
    assert out.getvalue() == ""
    line.on_progress(StartProgress("log", 1, 2))
    line.on_progress(StartProgress("log", 2, 2))
    assert out.getvalue().endswith(shown)
    line.end()
    assert out.getvalue().endswith("\r\x1b[K" if out.isatty() else shown)


def test_each_reason_for_waiting_is_printed_once() -> None:
    """A cluster node that is not ready prints each reason once."""
    out = io.StringIO()
    line = StartProgressLine(out, lambda: 0.0)
    missing = "waiting for candidates 2 (10.0.0.2:7420: refused\x1b)"
    for what in (missing, missing, "waiting for the controller"):
        line.on_progress(StartProgress(what, 0, 0))
    assert out.getvalue() == (
        "waiting for candidates 2 (10.0.0.2:7420: refused\\x1b)\nwaiting for the controller\n"
    )


@pytest.mark.parametrize(
    ("cluster", "node_id", "words"),
    [
        ({"candidates": "1@h:1,2@h:2,3@h:3"}, 2, "one of the candidates 1, 2, 3; reached at h:2"),
        ({"join": "h:1,h:2"}, 4, "joins through h:1, h:2; reached at 127.0.0.1:7420"),
    ],
)
def test_the_banner_shows_the_cluster_role(
    cluster: dict[str, str], node_id: int, words: str
) -> None:
    """The banner shows whether the node votes, and its advertised address."""
    config = ServerConfig(node=NodeConfig(id=node_id), cluster=ClusterConfig(**cluster))
    assert words in banner(config, ready(), "")
    assert "cluster" not in banner(ServerConfig(), ready(), "")
