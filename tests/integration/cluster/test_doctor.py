"""`ss-govern doctor` and the health rating, against real nodes."""

from __future__ import annotations

import asyncio
import json
import secrets
import socket
import subprocess
from datetime import UTC, datetime
from pathlib import Path

from support.clusters import Cluster, is_whole, until_open, until_status
from support.forked import run_forked
from support.guarded_clusters import init
from support.ports import free_port
from support.processes import NodeProcess
from support.waiting import wait_until

from ssgovern.server.node.tls.certificates import issue, make_ca


def checks_of(done: subprocess.CompletedProcess[str]) -> list[str]:
    return [
        finding["check"]
        for finding in json.loads(done.stdout)["findings"]
        if finding["level"] != "advice"
    ]


def key_file(path: Path, *keys: str) -> str:
    path.touch(0o600)
    path.write_text("\n".join(keys))
    return str(path)


def test_a_bundle_holds_no_planted_secret_and_needs_an_admin(tmp_path: Path) -> None:
    """Keys, tokens, passwords in URLs and items' content stay out, also from the warnings."""
    admin, key = init("-d", str(tmp_path / "node"))["token"], secrets.token_hex(32)
    node = NodeProcess(
        tmp_path / "node",
        *("--config-keys-file", key_file(tmp_path / "keys", key), "--http-port", str(free_port())),
        *("--sso-client-secret", "hush-client", "--telemetry-start", "never"),
        *("--telemetry-forward-url", "https://otlp.example/hush-path"),
    )
    node.start()

    def run(*words: str, token: str = admin) -> subprocess.CompletedProcess[str]:
        shown = ("--server", node.address, "--timeout", "50", "--token", token)
        return run_forked(*words, *shown, cwd=tmp_path)

    try:
        for name, options in (("plain.txt", ()), ("secret.txt", ("--secret",))):
            (tmp_path / name).write_text("hush-content")
            assert run("config", "publish", name, *options).returncode == 0
        created = run("access", "tokens", "create", "--role", "reader", "--json")
        reader = json.loads(created.stdout)["token"]
        sound = run("doctor", "--json")
        assert (sound.returncode, checks_of(sound)) == (0, [])

        key_file(tmp_path / "keys", key, "hush-no-key")
        assert run("doctor", "--bundle").returncode == 1
        assert "already exists" in run("doctor", "--bundle").stderr
        limited = run("doctor", "--json", "--bundle", "limited.json", token=reader)
        rejected = run("doctor", "--json", token=admin[:-2] + "!!")
    finally:
        node.kill()
    text = (tmp_path / "ss-govern-bundle.json").read_text()
    assert [
        secret for secret in ("hush", key, admin, reader, "fingerprint") if secret in text
    ] == []
    facts = json.loads(text)["nodes"][0]["facts"]
    assert facts["settings"]["config.keys"] == "(withheld)"
    assert any("keeping the previous keys" in line for line in facts["warnings"])
    assert any(line.startswith("ssgovern_ready") for line in facts["metrics"])
    assert checks_of(limited) == ["file-rejected", "not-checked"]
    assert str(tmp_path) not in limited.stdout + (tmp_path / "limited.json").read_text()
    assert (rejected.returncode, checks_of(rejected)) == (3, ["reach-token"])
    assert checks_of(run("doctor", "--json")) == ["reach-port"]


def test_a_node_with_other_keys_is_named_and_stops_a_rotation(tmp_path: Path) -> None:
    """Regression: the status said GOOD, and `rotate-key` called a needed key unneeded."""
    old, new = secrets.token_hex(32), secrets.token_hex(32)
    cluster = Cluster(tmp_path, 3)
    files = {number: tmp_path / f"{number}.keys" for number in cluster.nodes}
    for number, node in cluster.nodes.items():
        node.arguments += (
            "--config-keys-file",
            key_file(files[number], new if number == 3 else old),
        )

    def run(*words: str) -> subprocess.CompletedProcess[str]:
        shown = ("--server", ",".join(cluster.addresses), "--timeout", "50")
        return run_forked(*words, *shown, cwd=tmp_path)

    async def formed() -> None:
        async with cluster.connect() as registry:
            await until_status(registry, is_whole(3))

    try:
        cluster.start()
        asyncio.run(formed())
        status = run("cluster", "status", "--json")
        assert "keys-differ" in checks_of(status)
        assert json.loads(status.stdout)["health"] == "degraded"
        assert "first keys differ" in run("config", "rotate-key").stderr

        for file in files.values():
            key_file(file, new, old)
        assert "Verified on 3 nodes" in run("config", "rotate-key").stdout
    finally:
        cluster.kill()


def test_a_hung_node_is_not_blamed_on_tls(tmp_path: Path) -> None:
    """The kernel accepts connections for a stopped process."""
    ca = tmp_path / "ca.pem"
    ca.write_bytes(make_ca("ca", datetime.now(UTC)).cert)
    with socket.create_server(("127.0.0.1", 0)) as hung:
        options = ("--server", f"127.0.0.1:{hung.getsockname()[1]}", "--tls-ca", str(ca))
        shown = run_forked("doctor", "--json", "--timeout", "3", *options, cwd=tmp_path)
    assert (shown.returncode, checks_of(shown)) == (3, ["reach-silent"])


def test_a_program_with_an_expired_token_is_a_fault(tmp_path: Path) -> None:
    """Regression: `doctor` exited with 0 while the token kept a service out."""
    admin = init("-d", str(tmp_path / "node"))["token"]
    node = NodeProcess(tmp_path / "node", "--telemetry-start", "never")
    node.start()

    def run(*words: str, token: str = admin) -> subprocess.CompletedProcess[str]:
        shown = ("--server", node.address, "--timeout", "50", "--token", token)
        return run_forked(*words, *shown, cwd=tmp_path)

    try:
        # The node rejects a token that expires while the command is still connecting.
        create = "access", "tokens", "create", "--role", "reader", "--json", "--expires"
        attempts = (run(*create, f"{seconds}s") for seconds in (1, 2, 4, 8, 16))
        created = next(process for process in attempts if "expired already" not in process.stderr)
        token = json.loads(created.stdout)["token"]
        wait_until(lambda: "has expired" in run("status", token=token).stderr)
        shown = run("doctor", "--json")
        assert (shown.returncode, checks_of(shown)) == (1, ["token-refused"])
        assert run("access", "tokens", "revoke", token.split("_")[1]).returncode == 0
        assert run("doctor").returncode == 0
    finally:
        node.kill()


def test_a_node_that_requires_tls_is_recognized_without_it(tmp_path: Path) -> None:
    """The step that failed is TLS, both without a CA and without a client's certificate."""
    ca = make_ca("ca", datetime.now(UTC))
    own = issue(ca, "node", ["127.0.0.1"], datetime.now(UTC), server=True)
    files = {"ca": ca.cert, "cert": own.cert, "key": own.key}
    flags = [f"--tls-{n}={key_file(tmp_path / n, text.decode())}" for n, text in files.items()]
    node = NodeProcess(tmp_path / "node", *flags, "--tls-client-auth=required")
    node.arguments += ("--telemetry-start", "never")
    node.start()
    try:
        asyncio.run(until_open(node.port))
        for options in ((), (flags[0],)):
            shown = run_forked(
                "doctor", "--json", "--server", node.address, "--timeout", "2", *options
            )
            assert checks_of(shown) == ["reach-tls"]
    finally:
        node.kill()
