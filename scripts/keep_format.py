"""Write the data directories that tests open in every later version: run it before a release.

    python scripts/keep_format.py tests/formats/VERSION [NAME...]

writes these archives, or the named ones, with the version that is installed:

- `alone`, `three`: one node and a cluster, with instances, an operator's override, configuration,
  and writes through the Consul and Eureka ports. `alone` also has proposals.
- `processes`: a machine with two processes, and a rule document of each kind.
- `transactions`: unfinished transactions of each pattern and outcomes, in a snapshot and the WAL.
- `secrets`: a secret item whose first versions were published in clear.
- `telemetry`, `metrics`: a collector's directory with calls and records, and one with applications'
  own metrics.

`test_old_directories.py` and `test_old_telemetry.py` check their content.
"""

from __future__ import annotations

import asyncio
import json
import signal
import subprocess
import sys
import tarfile
import tempfile
import time
import urllib.request
from collections.abc import Callable
from functools import partial
from pathlib import Path

import keep_telemetry_format

import ssgovern
from ssgovern import CheckState, HealthCheck
from ssgovern.capabilities.configuration.approval_switch import set_approval
from ssgovern.capabilities.rules.store import RuleStore
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.sdk.transactions.client import Coordinator
from ssgovern.wire.pb import transactions_pb2 as pb

PORTS = (17690, 17692, 17694)
"""Stored in the cluster's metadata, so the test has to use the same ports."""
CONSUL_PORT, EUREKA_PORT = 17696, 17697
SMALL = "[storage]\nsegment_bytes = 1048576\n"
LEASE_MS = 3_600_000
PROCESSES_PORT = 17680
COMMAND = (sys.executable, "-m", "ssgovern.cli.main")
NO_COLLECTOR = ("--telemetry-start", "never")
RULES = Path(__file__).resolve().parent.parent / "tests" / "formats" / "rules.yaml"


def configuration(number: int, nodes: int) -> str:
    port = PORTS[number - 1]
    text = f"{SMALL}[listen]\nport = {port}\n[http]\nport = {port + 1}\n"
    if number == 1:
        text += f"[consul]\nport = {CONSUL_PORT}\n[eureka]\nport = {EUREKA_PORT}\n"
    if nodes == 1:
        return text
    candidates = ",".join(f"{n + 1}@127.0.0.1:{PORTS[n]}" for n in range(nodes))
    text += f'[node]\nid = {number}\nname = "n{number}"\n'
    return f'{text}[cluster]\ncandidates = "{candidates}"\n'


async def fill(token: str | None) -> None:
    async with ssgovern.connect(f"127.0.0.1:{PORTS[0]}", token=token, timeout=60.0) as registry:
        for name in ("a", "b"):
            await registry.register(
                "orders", port=8080, host="10.0.0.1", instance_id=name, ephemeral=False,
                weight=50.0, metadata={"lane": "gray"},
            )  # fmt: skip
        await registry.update("orders", "b", enabled=False, any_owner=True)
        await registry.register("orders", port=8081, host="10.0.0.1", instance_id="gone")
        for text in ("1", "2"):
            await registry.configuration.publish("orders.json", text)
        for text in ("password: in-clear", "password: ${PASSWORD}"):
            await registry.configuration.publish("purged.yaml", text)
        await registry.configuration.purge("purged.yaml")
        checks = [
            HealthCheck.ttl(LEASE_MS / 1000),
            HealthCheck.http("/", interval=3600, headers={"X-Key": "private"}),
        ]
        checked = await registry.register(
            "checked", port=PORTS[0] + 1, host="127.0.0.1", instance_id="c", ephemeral=False,
            checks=checks,
        )  # fmt: skip
        await checked.report_check(CheckState.WARNING, "slow")


async def end_logins(token: str) -> None:
    """Leave a user whose logins have ended."""
    async with ssgovern.connect(f"127.0.0.1:{PORTS[0]}", token=token, timeout=60.0) as admin:
        administration = AccessAdministration(admin)
        await administration.set_user("ann", create=True, password="the first password")
        await administration.set_user("ann", password="the second password")


async def propose(token: str) -> None:
    """Leave a refused, an approved and an open proposal of one item."""
    connect = partial(ssgovern.connect, f"127.0.0.1:{PORTS[0]}", namespace="prod", timeout=60.0)
    async with connect(token=token) as admin:
        administration = AccessAdministration(admin)
        await set_approval(administration, "prod", 0, on=True)
        made = await administration.create_token(roles=["config-publisher"])
        async with connect(token=made.token) as author:
            publish = partial(author.configuration.publish, "reviewed.txt")
            await admin.configuration.refuse(
                "reviewed.txt", (await publish("1")).proposal, comment="too small"
            )
            await admin.configuration.approve("reviewed.txt", (await publish("2")).proposal)
            await publish("3")


def send(method: str, port: int, path: str, value: object, token: str | None) -> None:
    headers = {"content-type": "application/json"}
    if token:
        headers["authorization"] = f"Bearer {token}"
    url, body = f"http://127.0.0.1:{port}{path}", json.dumps(value).encode()
    request = urllib.request.Request(url, body, headers, method=method)
    deadline = time.monotonic() + 60
    while True:
        try:
            with urllib.request.urlopen(request, timeout=30) as answer:
                answer.read()
        except OSError:
            # The other ports open after the native one.
            if time.monotonic() > deadline:
                raise
            time.sleep(0.2)
        else:
            return


def fill_over_http(token: str | None) -> None:
    """Write through the other ports. The leases outlive the pause between two versions."""
    path = "/api/v1/namespaces/default/services/default/billing/instances/leased"
    send("PUT", PORTS[0] + 1, path, {"host": "10.0.0.2", "port": 80, "ttl_ms": LEASE_MS}, token)
    send("PUT", CONSUL_PORT, "/v1/kv/shop/limit?flags=7", 42, token)
    service = {"ID": "s", "Name": "stock", "Address": "10.0.0.3", "Port": 80, "Tags": ["a,b"]}
    check = {"CheckID": "alive", "Notes": "kept", "TTL": "1h", "Status": "passing"}
    send("PUT", CONSUL_PORT, "/v1/agent/service/register", service | {"Check": check}, token)
    info = {
        "instanceId": "e",
        "app": "USERS",
        "hostName": "users.example.com",
        "ipAddr": "10.0.0.4",
        "status": "UP",
        "port": {"$": 80, "@enabled": "true"},
        "homePageUrl": "http://users.example.com/home",
        "dataCenterInfo": {"name": "MyOwn"},
        "leaseInfo": {"durationInSecs": LEASE_MS // 1000},
    }
    send("POST", EUREKA_PORT, "/eureka/apps/USERS", {"instance": info}, token)
    send("PUT", EUREKA_PORT, "/eureka/apps/USERS/e/metadata?tier=gold", None, token)
    drained = info | {"instanceId": "drained", "app": "DRAINED", "vipAddress": "drained"}
    send("POST", EUREKA_PORT, "/eureka/apps/DRAINED", {"instance": drained}, token)
    path = "/api/v1/namespaces/default/services/default/drained/instances/drained/drain"
    send("POST", PORTS[0] + 1, path, {"deregister": True, "grace_ms": 0}, token)


def keep(target: Path, nodes: int) -> None:
    """Start the nodes, fill them, stop them, and pack their directories."""
    with tempfile.TemporaryDirectory() as scratch:
        root = Path(scratch)
        token: str | None = None
        if nodes == 1:
            done = subprocess.run(
                [*COMMAND, "access", "init", "--json", "--data-dir", str(root / "node-1")],
                check=True, capture_output=True, text=True,
            )  # fmt: skip
            token = json.loads(done.stdout)["token"]
            (root / "token").write_text(token)
        running = []
        for number in range(1, nodes + 1):
            file = root / f"{number}.toml"
            file.write_text(configuration(number, nodes))
            data = root / f"node-{number}"
            server = [*COMMAND, "server", "--config", str(file), "--data-dir", str(data)]
            running.append(subprocess.Popen([*server, *NO_COLLECTOR], stdout=subprocess.DEVNULL))
        try:
            asyncio.run(fill(token))
            if token:
                asyncio.run(propose(token))
                asyncio.run(end_logins(token))
            fill_over_http(token)
            # Replicas apply the last entries a moment later.
            time.sleep(2.0)
        finally:
            for process in running:
                process.send_signal(signal.SIGTERM)
            for process in running:
                process.wait(60)
        pack(root, target)


async def publish_rules() -> None:
    async with ssgovern.connect(f"127.0.0.1:{PROCESSES_PORT}", timeout=120.0) as registry:
        store = RuleStore(registry)
        for text in RULES.read_text().split("---\n"):
            await store.publish(await store.check(text))
        for number in range(8):
            await registry.register(f"s{number}", port=80, host="10.0.0.1", ephemeral=False)
        while True:
            status = await registry.cluster_status()
            if len(status.nodes) == 2 and all(n.holds for n in status.nodes) and not status.moves:
                return
            await asyncio.sleep(0.5)


def keep_processes(target: Path) -> None:
    """Pack the directory of a machine whose two processes share the shards."""
    with tempfile.TemporaryDirectory() as scratch:
        root = Path(scratch)
        (root / "1.toml").write_text(f'{SMALL}[node]\nname = "n1"\nmachine = "box"\n')
        server = [
            *(*COMMAND, "server", "--processes", "2", "--config", str(root / "1.toml")),
            *("--data-dir", str(root / "machine"), "--listen-port", str(PROCESSES_PORT)),
            *("--http-port", "0", *NO_COLLECTOR),
        ]
        with subprocess.Popen(server, stdout=subprocess.DEVNULL) as process:
            try:
                asyncio.run(asyncio.wait_for(publish_rules(), 300))
            finally:
                process.send_signal(signal.SIGTERM)
        pack(root, target)


async def transact(name: str) -> None:
    """Leave a committing AT transaction, an undoing one with its lock, a saga and a message."""
    async with ssgovern.connect(f"127.0.0.1:{PORTS[0]}", timeout=60.0) as registry:
        coordinator, steps = Coordinator(registry.capability("transactions")), [("stock", b"1")]
        for commit in (True, False):
            xid = await coordinator.begin(name, 60)
            number = (await coordinator.join(xid, "db", pb.AT, rows=[f"{name}:1"])).number
            await coordinator.report(xid, number, "db", skip=False, payload=b"reported")
            await coordinator.decide(xid, commit=commit)
        await coordinator.begin_steps(f"{name}-saga", steps, 3600)
        await coordinator.begin_steps(f"{name}-message", steps, 3600, check_resource="shop")
        await coordinator.decide(f"{name}-message", commit=True)
        await coordinator.begin_steps(f"{name}-answered", [("card", b"1")], 3600)
        answer = pb.Answer(namespace="default", id=f"{name}-answered", number=1, resource="card")
        answer.result, answer.value = pb.OK, b'"charge"'
        await coordinator.client.ask(
            "finish", pb.FinishRequest(answers=[answer]), pb.FinishResponse
        )
        await coordinator.begin_steps(f"{name}-settled", steps, 3600)
        for action in (pb.InterveneRequest.ABORT, pb.InterveneRequest.SETTLE):
            await coordinator.intervene(f"{name}-settled", action)


def keep_transactions(target: Path) -> None:
    """Pack a node that was stopped once, which writes snapshots, and then killed."""
    with tempfile.TemporaryDirectory() as scratch:
        root = Path(scratch)
        (root / "1.toml").write_text(f"{SMALL}[listen]\nport = {PORTS[0]}\n[http]\nport = 0\n")
        server = [*COMMAND, "server", "--config", str(root / "1.toml"), *NO_COLLECTOR]
        server += ["--data-dir", str(root / "node-1")]
        for name, ending in (("snapshot", signal.SIGTERM), ("wal", signal.SIGKILL)):
            with subprocess.Popen(server, stdout=subprocess.DEVNULL) as process:
                try:
                    asyncio.run(transact(name))
                finally:
                    process.send_signal(ending)
        pack(root, target)


async def make_secret() -> None:
    async with ssgovern.connect(f"127.0.0.1:{PORTS[0]}", timeout=60.0) as registry:
        for number in range(1, 7):
            await registry.configuration.publish("db.txt", f"Hush-{number}", secret=number == 6)


def keep_secrets(target: Path) -> None:
    """Pack a node with an item that was published in clear before it became secret."""
    with tempfile.TemporaryDirectory() as scratch:
        root = Path(scratch)
        (root / "keys").write_text("0a" * 32)
        (root / "1.toml").write_text(f"{SMALL}[listen]\nport = {PORTS[0]}\n[http]\nport = 0\n")
        server = [*COMMAND, "server", "--config", str(root / "1.toml"), *NO_COLLECTOR]
        server += ["--data-dir", str(root / "node-1"), "--config-keys-file", str(root / "keys")]
        with subprocess.Popen(server, stdout=subprocess.DEVNULL) as process:
            try:
                asyncio.run(make_secret())
            finally:
                process.send_signal(signal.SIGTERM)
        pack(root, target)


def pack(root: Path, target: Path) -> None:
    with tarfile.open(target, "w:xz") as archive:
        for path in sorted(root.iterdir()):
            if path.suffix != ".toml":
                archive.add(path, path.name)


def main() -> None:
    writers: dict[str, Callable[[Path], None]] = {
        "alone": partial(keep, nodes=1),
        "three": partial(keep, nodes=3),
        "processes": keep_processes,
        "transactions": keep_transactions,
        "secrets": keep_secrets,
        "telemetry": keep_telemetry_format.keep,
        "metrics": partial(keep_telemetry_format.keep, has_metrics=True),
    }
    folder = Path(sys.argv[1])
    folder.mkdir(parents=True, exist_ok=True)
    for name in sys.argv[2:] or writers:
        target = folder / f"{name}.tar.xz"
        writers[name](target)
        print(f"{target}: {target.stat().st_size} bytes")


if __name__ == "__main__":
    main()
