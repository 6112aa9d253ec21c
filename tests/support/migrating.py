"""Users of an old registry, and the moves that every registry must allow beside a bridge."""

from __future__ import annotations

import json
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import httpx

import ssgovern.blocking
from ssgovern import Status
from support.processes import NodeProcess
from support.waiting import wait_until

HOST = "127.0.0.2"


class SeenThere(NamedTuple):
    """An instance as a client of the old registry sees it."""

    port: int
    takes_traffic: bool
    metadata: dict[str, str]


class EurekaUser:
    """A service and an operator of Eureka."""

    kind = "eureka"

    def __init__(self, http: httpx.Client) -> None:
        self.http = http

    def register(self, service: str, port: int) -> None:
        info = {
            "instanceId": f"i-{port}",
            "hostName": HOST,
            "ipAddr": HOST,
            "app": service.upper(),
            "vipAddress": service,
            "status": "UP",
            "port": {"$": port, "@enabled": "true"},
            "dataCenterInfo": {
                "@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo",
                "name": "MyOwn",
            },
            "leaseInfo": {"durationInSecs": 600},
            "metadata": {"lane": "blue", "zone": "z1"},
        }
        self.http.post(
            f"/eureka/apps/{service.upper()}", json={"instance": info}
        ).raise_for_status()

    def switch(self, service: str, port: int, *, enabled: bool) -> None:
        value = "UP" if enabled else "OUT_OF_SERVICE"
        path = f"/eureka/apps/{service.upper()}/i-{port}/status?value={value}"
        self.http.request("DELETE" if enabled else "PUT", path).raise_for_status()

    def deregister(self, service: str, port: int) -> None:
        self.http.delete(f"/eureka/apps/{service.upper()}/i-{port}").raise_for_status()

    def seen(self, service: str) -> list[SeenThere]:
        answer = self.http.get(f"/eureka/apps/{service.upper()}")
        found = [] if answer.status_code == 404 else answer.json()["application"]["instance"]
        return [
            SeenThere(instance["port"]["$"], instance["status"] == "UP", instance["metadata"])
            for instance in found
        ]


class NacosUser:
    """A service and an operator of Nacos."""

    kind = "nacos"

    def __init__(self, http: httpx.Client) -> None:
        self.http = http

    def _send(self, method: str, service: str, port: int, **more: str) -> None:
        names = {"serviceName": service, "ip": HOST, "port": str(port), "clusterName": "z1"}
        self.http.request(method, "/nacos/v1/ns/instance", params=names | more).raise_for_status()

    def register(self, service: str, port: int) -> None:
        lasting = dict.fromkeys(
            ("preserved.heart.beat.timeout", "preserved.ip.delete.timeout"), "600000"
        )
        self._send("POST", service, port, metadata=json.dumps({"lane": "blue", **lasting}))

    def switch(self, service: str, port: int, *, enabled: bool) -> None:
        self._send("PUT", service, port, enabled=str(enabled).lower())

    def deregister(self, service: str, port: int) -> None:
        self._send("DELETE", service, port)

    def seen(self, service: str) -> list[SeenThere]:
        answer = self.http.get("/nacos/v1/ns/instance/list", params={"serviceName": service})
        return [
            SeenThere(host["port"], host["healthy"] and host["weight"] > 0, host["metadata"])
            for host in answer.json()["hosts"]
        ]

    def publish(self, name: str, content: str) -> None:
        form = {"dataId": name, "group": "DEFAULT_GROUP", "content": content}
        self.http.post("/nacos/v1/cs/configs", data=form).raise_for_status()


class ConsulUser:
    """A service and an operator of Consul."""

    kind = "consul"

    def __init__(self, http: httpx.Client) -> None:
        self.http = http

    def register(self, service: str, port: int) -> None:
        body = {
            "ID": f"i-{port}",
            "Name": service,
            "Address": HOST,
            "Port": port,
            "Tags": ["a", "b"],
            "Meta": {"lane": "blue", "zone": "z1"},
        }
        self.http.put("/v1/agent/service/register", json=body).raise_for_status()

    def switch(self, service: str, port: int, *, enabled: bool) -> None:
        path = f"/v1/agent/service/maintenance/i-{port}?enable={str(not enabled).lower()}"
        self.http.put(path).raise_for_status()

    def deregister(self, service: str, port: int) -> None:
        self.http.put(f"/v1/agent/service/deregister/i-{port}").raise_for_status()

    def seen(self, service: str) -> list[SeenThere]:
        return [
            SeenThere(
                entry["Service"]["Port"],
                all(check["Status"] == "passing" for check in entry["Checks"]),
                entry["Service"]["Meta"],
            )
            for entry in self.http.get(f"/v1/health/service/{service}").json()
        ]

    def publish(self, name: str, content: str) -> None:
        self.http.put(f"/v1/kv/{name}", content=content).raise_for_status()


OldUser = EurekaUser | NacosUser | ConsulUser


@contextmanager
def user_of(kind: str, port: int) -> Iterator[OldUser]:
    """Yield a user of the old registry on this port."""
    with httpx.Client(
        base_url=f"http://127.0.0.1:{port}",
        headers={"accept": "application/json"},
        trust_env=False,
        verify=False,
        timeout=60,
    ) as http:
        yield {"eureka": EurekaUser, "nacos": NacosUser, "consul": ConsulUser}[kind](http)


class BridgeRuns:
    """Starts the command between one old registry and one namespace of ours."""

    def __init__(self, old: OldUser, ours: NodeProcess, namespace: str, folder: Path) -> None:
        self.log = folder / f"{namespace}.log"
        self._command = [
            *(sys.executable, "-m", "ssgovern.cli.main", "migrate", f"from-{old.kind}"),
            *(str(old.http.base_url), "--server", ours.address, "--namespace", namespace),
            *(("--nacos-namespace", "public") if old.kind == "nacos" else ()),
        ]

    def once(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [*self._command, *arguments],
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
        )

    @contextmanager
    def running(self, *arguments: str) -> Iterator[subprocess.Popen[bytes]]:
        with self.log.open("ab") as log:
            command = [*self._command, "--interval", "0.1", *arguments]
            process = subprocess.Popen(command, stdout=log, stderr=log)
        try:
            yield process
        finally:
            process.kill()
            process.wait()

    def printed(self) -> str:
        return self.log.read_text()

    def until(self, found: Callable[[], object], wanted: object) -> None:
        wait_until(lambda: found() == wanted, lambda: f"{found()}\n{self.printed()}")


def move_and_go_back(old: OldUser, node: NodeProcess, folder: Path) -> str:
    """Move a service over and back beside two bridges; return their output."""
    runs = BridgeRuns(old, node, old.kind, folder)
    legacy, modern = f"{old.kind}-legacy", f"{old.kind}-modern"
    only = ("--service", f"{old.kind}-*")

    with ssgovern.blocking.connect(node.address, namespace=old.kind) as sdk:

        def here(service: str) -> list[tuple[int, bool, bool]]:
            found = sdk.get(service)
            return sorted(
                (instance.port, instance.available, "ssg-origin" in instance.metadata)
                for instance in found
            )

        def there(service: str, *, with_idle: bool = True) -> list[tuple[int, bool]]:
            found = [
                sighting for sighting in old.seen(service) if with_idle or sighting.takes_traffic
            ]
            return sorted((sighting.port, "ssg-origin" in sighting.metadata) for sighting in found)

        for port in (8001, 8002):
            old.register(legacy, port)
        old.register(f"unwanted-{old.kind}", 8003)
        pairs = {"lane": "green", "dotted.key": "1"}
        sdk.register(modern, host=HOST, port=9001, instance_id="m", zone="z_2", metadata=pairs)
        wait_until(lambda: len(old.seen(legacy)) == 2)

        with runs.running(*only) as first, runs.running(*only):
            runs.until(lambda: here(legacy), [(8001, True, True), (8002, True, True)])
            runs.until(lambda: there(modern, with_idle=False), [(9001, True)])
            copy = sdk.get(legacy)[0]
            assert (copy.host, copy.zone, copy.metadata["lane"]) == (HOST, "z1", "blue")
            assert copy.metadata.get("tags") == ("a,b" if old.kind == "consul" else None)
            assert old.seen(modern)[0].metadata["lane"] == "green"

            old.switch(legacy, 8001, enabled=False)
            runs.until(lambda: [instance.enabled for instance in sdk.get(legacy)], [False, True])
            old.switch(legacy, 8001, enabled=True)
            runs.until(lambda: here(legacy), [(8001, True, True), (8002, True, True)])

            changes: list[tuple[dict[str, Any], dict[str, Any]]] = [
                ({"enabled": False}, {"enabled": True}),
                ({"status": Status.DOWN}, {"status": Status.UP}),
                ({"weight": 0}, {"weight": 300}),
            ]
            for stop, resume in changes:
                sdk.update(modern, "m", **stop)
                runs.until(lambda: there(modern, with_idle=False), [])
                sdk.update(modern, "m", **resume)
                runs.until(lambda: there(modern, with_idle=False), [(9001, True)])

            first.send_signal(signal.SIGINT)
            assert first.wait(60) == 0

            # The instance moves under the same id and address, and leaves its registration behind.
            sdk.register(legacy, host=HOST, port=8001, instance_id="i-8001", status=Status.STARTING)
            runs.until(lambda: here(legacy), [(8001, False, False), (8002, True, True)])
            sdk.update(legacy, "i-8001", status=Status.UP)
            old.deregister(legacy, 8001)
            runs.until(lambda: there(legacy, with_idle=False), [(8001, True), (8002, False)])
            assert here(legacy) == [(8001, True, False), (8002, True, True)]

            old.register(legacy, 8001)
            sdk.deregister(legacy, "i-8001")
            runs.until(lambda: here(legacy), [(8001, True, True), (8002, True, True)])
            runs.until(lambda: there(legacy), [(8001, False), (8002, False)])

            old.deregister(legacy, 8002)
            runs.until(lambda: here(legacy), [(8001, True, True)])

        # Both bridges are gone, and a new one finds nothing to do.
        again = runs.once(*only, "--dry-run")
        assert (again.returncode, again.stdout) == (0, ""), again
        assert (here(legacy), there(modern)) == ([(8001, True, True)], [(9001, True)])
        assert [service.service for service in sdk.services(group="default")] == [legacy, modern]

        assert runs.once(*only, "--remove-copies").returncode == 0
        runs.until(lambda: (here(legacy), there(modern)), ([], []))
        assert (here(modern), there(legacy)) == ([(9001, True, False)], [(8001, False)])
    assert "cannot" not in runs.printed()
    return runs.printed()


def bring_configuration(old: NacosUser | ConsulUser, node: NodeProcess, folder: Path) -> str:
    """Copy configuration while both sides change it; return the bridge's output."""
    runs = BridgeRuns(old, node, f"{old.kind}-items", folder)
    # Our Consul port, which plays Consul here, checks the syntax of a key that ends in `.json`.
    app, odd = f"{old.kind}-app.yaml", "nacos-odd.json" if old.kind == "nacos" else "consul-odd"
    with ssgovern.blocking.connect(node.address, namespace=f"{old.kind}-items") as sdk:

        def texts() -> dict[str, str]:
            return {
                item.name: sdk.configuration.get(item.name).text
                for item in sdk.configuration.items()
            }

        old.publish(app, "a: 1")
        old.publish(odd, "not JSON")
        old.publish(f"unwanted-{old.kind}", "x")
        with runs.running("--service", "none", "--config", f"{old.kind}-*"):
            runs.until(texts, {app: "a: 1", odd: "not JSON"})
            old.publish(app, "a: 2")
            runs.until(texts, {app: "a: 2", odd: "not JSON"})

            sdk.configuration.publish(app, "a: ours")
            sdk.configuration.delete(odd)
            old.publish(app, "a: 3")
            runs.until(lambda: "it was changed in ss-govern" in runs.printed(), True)
            runs.until(lambda: "it was deleted in ss-govern" in runs.printed(), True)
            assert texts() == {app: "a: ours"}

            old.publish(app, "a: ours")
            runs.until(lambda: "equal on both sides" in runs.printed(), True)
            old.publish(app, "a: 4")
            runs.until(texts, {app: "a: 4"})
    return runs.printed()


def hold_locks(old: OldUser, ours: OldUser, node: NodeProcess, folder: Path) -> None:
    """Ask for locks and a semaphore on both sides of a bridge, which also copies a folder."""
    runs, only = BridgeRuns(old, node, "default", folder), ("--service", "none")

    def acquire(side: OldUser, key: str) -> str:
        session = str(side.http.put("/v1/session/create", json={"LockDelay": "1ms"}).json()["ID"])
        assert side.http.put(f"/v1/kv/{key.format(session)}?acquire={session}").json() is True
        return session

    old.http.put("/v1/kv/shop-api/folder/").raise_for_status()
    session = acquire(old, "locks/a leader")
    for side, key in ((old, "locks/pool/{}"), (old, "locks/theirs"), (ours, "locks/ours")):
        acquire(side, key)
    assert runs.once("--once", *only, "--config", "shop-api/*").returncode == 0
    assert ours.http.get("/v1/kv/shop-api/?keys").json() == ["shop-api/folder/"]

    def grants(key: str) -> bool:
        asking = ours.http.put("/v1/session/create").json()["ID"]
        lock = {"KV": {"Verb": "lock", "Key": f"{key}/txn", "Session": asking}}
        is_granted = ours.http.put(f"/v1/kv/{key}?acquire={asking}").json() is True
        assert ours.http.put("/v1/txn", json=[lock]).status_code == (200 if is_granted else 409)
        return is_granted

    held = acquire(ours, "held")
    with runs.running(*only):
        runs.until(lambda: "in step" in runs.printed(), True)
        assert not grants("locks/a leader")
        assert ours.http.put(f"/v1/kv/held?acquire={held}").json() is True
    assert not grants("locks/a leader")
    with runs.running(*only, "--move-lock", "locks/*"):
        runs.until(lambda: runs.printed().count("in step"), 2)
        assert not grants("other")
        acquire(ours, "locks/a leader")
        acquire(ours, "locks/pool/{}")
        runs.until(lambda: "error: locks/a leader is held both" in runs.printed(), True)
        runs.until(lambda: "error: locks/pool/ is held both" in runs.printed(), True)
        old.http.put(f"/v1/session/destroy/{session}").raise_for_status()
        runs.until(lambda: "locks/a leader is no longer held on both" in runs.printed(), True)
    assert runs.printed().count("error:") == 2
    assert runs.once("--dry-run", *only).returncode == 1
    assert runs.once("--remove-copies", *only).returncode == 0
    assert grants("other")


def wait_serving(node: NodeProcess, *ports: int) -> None:
    def answers(port: int) -> bool:
        with socket.create_connection(("127.0.0.1", port)):
            return True

    wait_until(lambda: all(map(answers, (node.port, *ports))), node.said)
