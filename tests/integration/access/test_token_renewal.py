"""Programs change to a replaced token file while they run, so a revocation finds none of them."""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.guarded_ports import GuardedPorts, guarded_ports
from support.ports import free_port
from support.proxies import Traffic, get, running_site
from support.roles import token_with
from support.tutorials import blocks
from support.waiting import wait_until

import ssgovern.blocking
from ssgovern import PermissionDeniedError
from ssgovern.capabilities.telemetry import limits
from ssgovern.collector.membership import CollectorMembership
from ssgovern.sdk.telemetry.collectors import COLLECTORS, find_collectors
from ssgovern.wire.pb.telemetry_pb2 import CollectorAddress


@pytest.fixture(scope="module")
def site() -> Iterator[GuardedPorts]:
    with guarded_ports() as started:
        yield started


def sessions_of(site: GuardedPorts, token: str) -> int:
    listed = json.loads(site.run("access tokens list --json"))
    return sum(entry["sessions"] for entry in listed if entry["id"] in token)


def test_a_client_keeps_its_connection_and_never_trades_a_good_token_for_a_bad_one(
    site: GuardedPorts,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    """Only a token with other rights costs a new connection, and those rights then hold."""
    old, new = (token_with(site.env, "admin") for _ in range(2))
    (file := tmp_path / "token").write_text(old)
    monkeypatch.setenv("SS_GOVERN_TOKEN_FILE", str(file))
    with ssgovern.blocking.connect(site.node.address, timeout=60) as registry:
        registry.register("renewed", host="10.0.0.1", port=1)
        since = registry.connection.since
        file.write_text(new)
        wait_until(lambda: (sessions_of(site, old), sessions_of(site, new)) == (0, 1))
        site.run(f"access tokens revoke {old} --yes")
        assert len(registry.get("renewed")) == 1
        assert registry.connection.since == since

        file.write_text(weak := token_with(site.env, "weak", "default default/renewed read"))
        wait_until(lambda: (sessions_of(site, new), sessions_of(site, weak)) == (0, 1))
        with pytest.raises(PermissionDeniedError):
            registry.get("another")

        file.write_text(old)
        wait_until(lambda: "was not accepted, so the old one stays in use" in caplog.text)
        assert len(registry.get("renewed")) == 1
        assert sessions_of(site, weak) == 1
    assert old not in caplog.text


def test_a_collector_stays_listed_when_its_old_token_is_revoked(
    site: GuardedPorts, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: its registration named the old token until the next regular admission."""
    old, new = (token_with(site.env, "telemetry-collector") for _ in range(2))
    (file := tmp_path / "token").write_text(old)
    monkeypatch.setenv("SS_GOVERN_TOKEN_FILE", str(file))
    monkeypatch.setattr(limits, "TELEMETRY_RIGHTS_MS", 600_000)

    def renew() -> None:
        file.write_text(new)
        wait_until(lambda: sessions_of(site, old) == 0)
        site.run(f"access tokens revoke {old} --yes")

    async def listed() -> list[str]:
        connecting = ssgovern.connect(site.node.address, namespace=COLLECTORS.namespace, timeout=60)
        async with connecting as registry:
            membership = CollectorMembership(registry)
            await membership.admit(CollectorAddress(id="renewed", host="127.0.0.1", port=1))
            await membership.register({}, ephemeral=True)
            running = asyncio.create_task(membership.run())
            await asyncio.to_thread(renew)
            found = await find_collectors(registry.capability("telemetry"))
            running.cancel()
            return [collector.id for collector in found]

    assert "renewed" in asyncio.run(listed())


@pytest.mark.long
@pytest.mark.timeout(300)
def test_the_manuals_renewal_moves_every_program_and_loses_no_count(site: GuardedPorts) -> None:
    """Regression: programs kept the old token until it was refused, and reporters lost counts."""
    file, template = site.path / "cart.token", site.path / "list.j2"
    rights = "* */* read,register,write,config-read,telemetry-collect"
    file.write_text(old := token_with(site.env, "programs", rights))
    template.write_text("nothing")
    web, port, cart = free_port(), free_port(), free_port()
    site.apply("{kind: entry, service: gateway, rules: [{forward: cart}]}", options="")
    admin = site.env
    own = {"SS_GOVERN_TOKEN": "", "SS_GOVERN_REPORT": "on", "SS_GOVERN_REPORT_INTERVAL": "1"}
    own["SS_GOVERN_TOKEN_FILE"] = str(file)
    python = sys.executable, "-m", "http.server", "-b", "127.0.0.1", "-d", site.path / "www", cart
    (site.path / "www").mkdir()
    with running_site() as west:
        programs = [
            (
                *("telemetry", "--dir", site.path / "counts", "--free-bytes=0"),
                *("--http-port", web, "--grpc-port", free_port(), "--token-file", file),
            ),
            ("run", "cart", "--port", cart, "--", *python),
            ("gateway", "--port", port, "--concurrency", 1, "--token-file", file),
            ("config", "render", template, "--out", site.path / "list"),
            (
                *("sites", "link", f"east={site.node.address}", f"--site-token-file=east={file}"),
                *("--name=west", "-s", west.node.address),
            ),
        ]
        for arguments in programs:
            before, site.env = sessions_of(site, old), admin | own
            started, site.env = site.start(*arguments), admin
            wait_until(lambda before=before: sessions_of(site, old) > before, started.said)
        wait_until(lambda: get(port, "/")[0] == 200)
        replace, revoke = (
            text.replace("service.default.default.cart", "programs")
            for _, text in blocks("en/operate/access-control.md")
            if "$old" in text or text.startswith("old=")
        )

        def shell(script: str) -> str:
            path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
            options = {"cwd": site.path, "env": admin | {"PATH": path}, "text": True}
            return subprocess.check_output(["sh", "-ec", f"exec 2>&1; {script}"], **options)

        def counted() -> int:
            edges = json.loads(site.run("telemetry topology --json"))["edges"]
            return sum(edge["calls"] for edge in edges if edge["callee"] == "cart")

        wait_until(lambda: counted() == 1)
        with Traffic(port) as traffic:
            old_id = shell(f"{replace} echo $old").split()[-1]
            wait_until(lambda: sessions_of(site, old) == 0)
            assert "by" not in shell(f"old={old_id}; {revoke}").splitlines()[0]
            traffic.goes_on()
        assert sessions_of(site, file.read_text()) >= len(programs)
        wait_until(lambda: counted() == 1 + traffic.answers.total(), counted)
