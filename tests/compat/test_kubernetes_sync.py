"""`ss-govern kubernetes` against a real control plane, with the chart's arguments and rights."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
import yaml
from servers.control_plane import WAIT_S, ControlPlane, KubeNamespace, control_plane, render
from support.forked import run_forked
from support.migrating import wait_serving
from support.pods import manifests
from support.processes import NodeProcess
from support.waiting import wait_until

import ssgovern.blocking
from ssgovern import Instance, Status

pytestmark = pytest.mark.timeout(900)

# The files of a pod's service account, where only this process sees them.
_AS_POD = """
mount -t tmpfs tmpfs /var/run
mkdir -p /var/run/secrets/kubernetes.io
ln -s "$1" /var/run/secrets/kubernetes.io/serviceaccount
shift
exec "$@"
"""
_SERVICE_ENTRIES = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: serviceentries.networking.istio.io}
spec:
  group: networking.istio.io
  scope: Namespaced
  names: {kind: ServiceEntry, plural: serviceentries}
  versions:
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {
      type: object, x-kubernetes-preserve-unknown-fields: true}}}
"""


@pytest.fixture(scope="module")
def plane(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ControlPlane]:
    with control_plane(tmp_path_factory.mktemp("plane")) as started:
        yield started


class SyncScene:
    """A node with access control, a namespace, and the sync that the chart runs between them."""

    def __init__(self, here: KubeNamespace, folder: Path) -> None:
        self.here, self.folder, self.log = here, folder, folder / "sync.log"
        made = run_forked("access", "init", "--data-dir", str(folder / "node"), "--json")
        self.admin = json.loads(made.stdout)["token"]
        self.node = NodeProcess(folder / "node")
        self.environment = {"SS_GOVERN_SERVER": self.node.address, "SS_GOVERN_TOKEN": self.admin}

    def start(self) -> None:
        self.node.start()
        wait_serving(self.node)
        self.grant("*")
        (self.folder / "token").write_text(self.cli("access", "tokens", "create", "--role=sync"))

    def cli(self, *arguments: str) -> str:
        done = run_forked(*arguments, env=os.environ | self.environment)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def grant(self, services: str) -> None:
        grant = f"default default/{services} read,register,write"
        self.cli("access", "roles", "set", "sync", "--grant", grant)

    def connect(self) -> ssgovern.blocking.Registry:
        return ssgovern.blocking.connect(self.node.address, token=self.admin, timeout=60)

    def install(self, *values: str) -> None:
        """Apply the chart's accounts and rights, and keep the arguments of its sync."""
        settings = ("sync.enabled=true,sync.name=east,sync.tokenSecret=t", *values)
        found = manifests(render(*settings, namespace=self.here.name).stdout)
        rights = [
            resource for (kind, _), resource in found.items() if "Role" in kind or "Account" in kind
        ]
        self.here.run("kubectl apply -f -", yaml.safe_dump_all(rights))
        pod = found["Deployment", "ss-govern-sync"]["spec"]["template"]["spec"]
        account = self.folder / "account"
        account.mkdir(exist_ok=True)
        (account / "token").write_text(self.here.token_of(pod["serviceAccountName"]))
        (account / "namespace").write_text(self.here.name)
        (account / "ca.crt").write_text(self.here.plane.ca.read_text())
        self._command = [
            *("unshare", "--mount", "sh", "-ec", _AS_POD, "sh", str(account), "env", "-i"),
            "KUBECONFIG=/nowhere",
            "KUBERNETES_SERVICE_HOST=127.0.0.1",
            f"KUBERNETES_SERVICE_PORT={self.here.plane.port}",
            f"SS_GOVERN_SERVER={self.node.address}",
            *(sys.executable, "-m", "ssgovern.cli.main"),
            *(
                argument.replace("/etc/ss-govern", str(self.folder))
                for argument in pod["containers"][0]["args"]
            ),
        ]

    def once(self, *more: str) -> subprocess.CompletedProcess[str]:
        command = [*self._command, "--once", *more]
        return subprocess.run(command, capture_output=True, text=True, timeout=WAIT_S, check=False)

    @contextmanager
    def running(self, *more: str) -> Iterator[subprocess.Popen[bytes]]:
        with self.log.open("wb") as log:
            command = [*self._command, "--interval=0.2", *more]
            process = subprocess.Popen(command, stdout=log, stderr=log)
        try:
            self.until_printed("in step")
            yield process
        finally:
            process.kill()
            process.wait()

    def until(self, found: Callable[[], object], wanted: object) -> None:
        wait_until(lambda: found() == wanted, lambda: f"{found()}\n{self.log.read_text()}", WAIT_S)

    def until_printed(self, text: str) -> None:
        self.until(lambda: text in self.log.read_text(), True)

    def deploy(self, version: str, replicas: int, **labels: str) -> None:
        labels |= {"app.kubernetes.io/name": "orders", "app.kubernetes.io/version": version}
        security = {
            "runAsNonRoot": True,
            "allowPrivilegeEscalation": False,
            "capabilities": {"drop": ["ALL"]},
            "seccompProfile": {"type": "RuntimeDefault"},
        }
        pod = {"containers": [{"name": "c", "image": "x", "securityContext": security}]}
        template = {"metadata": {"labels": labels}, "spec": pod}
        spec = {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template}
        path = f"/apis/apps/v1/namespaces/{self.here.name}/deployments"
        self.here.plane.post(path, f"orders-{version}", spec=spec)

    def serve(self, name: str, labels: dict[str, str]) -> None:
        ports = [{"name": "http", "port": 80, "targetPort": 8080}, {"name": "grpc", "port": 9000}]
        spec = {"selector": {"app.kubernetes.io/name": "orders"}, "ports": ports}
        self.here.plane.post(f"{self.here.core}/services", name, labels, spec=spec)

    def services(self) -> dict[str, Any]:
        return self.here.plane.items(f"{self.here.core}/services")

    def exported(self) -> set[tuple[str, str, int, bool]]:
        path = f"/apis/discovery.k8s.io/v1/namespaces/{self.here.name}/endpointslices"
        slices = self.here.plane.items(f"{path}?labelSelector=ss-govern/exported-by=east")
        return {
            (
                name.partition(".")[0],
                *endpoint["addresses"],
                endpoint_slice["ports"][0]["port"],
                endpoint["conditions"]["ready"],
            )
            for name, endpoint_slice in slices.items()
            for endpoint in endpoint_slice["endpoints"]
        }


@pytest.fixture
def scene(plane: ControlPlane, tmp_path: Path) -> Iterator[SyncScene]:
    name = tmp_path.name.replace("_", "-")
    made = SyncScene(plane.namespace(name), tmp_path)
    try:
        made.start()
        yield made
    finally:
        made.node.kill()


def test_import(scene: SyncScene) -> None:
    """Instances follow their pods, keep an operator's marks, and yield to a pod's own."""
    here = scene.here
    scene.install()
    scene.deploy("v1", 2)
    scene.deploy("v2", 1, lane="blue")
    scene.serve("orders", {"ss-govern/import": "true"})
    scene.serve("private", {})
    with scene.connect() as registry, scene.running() as sync:

        def instances() -> list[Instance]:
            return sorted(registry.get("orders"), key=lambda instance: instance.version)

        def states() -> list[tuple[str, Status]]:
            return [(instance.version, instance.status) for instance in instances()]

        here.settle(lambda: states() == [("v1", Status.UP)] * 2 + [("v2", Status.UP)])
        assert [service.service for service in registry.services()] == ["orders"]
        blue = instances()[2]
        pod = blue.metadata["ssg-id"].partition("/")[2]
        assert (blue.host, blue.port) == (here.pods()[pod]["status"]["podIP"], 8080)
        assert (blue.metadata["lane"], blue.zone in "abc", blue.available) == ("blue", True, True)

        scene.cli("update", "orders", blue.id, "--disable")
        here.report(pod, is_ready=False)
        scene.until(lambda: states()[2], ("v2", Status.DOWN))
        here.report(pod, is_ready=True)
        scene.until(lambda: states()[2], ("v2", Status.UP))
        assert not instances()[2].enabled

        with scene.connect() as program:
            program.register("orders", host=blue.host, port=blue.port, version="v2")
            scene.until(
                lambda: [instance.ephemeral for instance in instances()], [False, False, True]
            )
        scene.until(lambda: [instance.ephemeral for instance in instances()], [False] * 3)

        here.run("kubectl scale deployment orders-v2 --replicas=0")
        scene.until(lambda: states()[2], ("v2", Status.STOPPING))
        here.settle(lambda: len(instances()) == 2)

        here.run("kubectl annotate service orders ss-govern/port=grcp")
        scene.until_printed("has no port grcp")
        assert [instance.port for instance in instances()] == [8080] * 2
        here.run("kubectl annotate --overwrite service orders ss-govern/port=grpc")
        scene.until(
            lambda: [
                (instance.port, instance.metadata.get("protocol")) for instance in instances()
            ],
            [(9000, "grpc")] * 2,
        )

        sync.send_signal(signal.SIGTERM)
        assert sync.wait(WAIT_S) == 0
        kept = instances()
        assert [(instance.available, instance.lease_ms) for instance in kept] == [
            (True, 120_000)
        ] * 2
        # A restart writes nothing, and a sync of another cluster leaves these copies alone.
        assert "0 changes" in scene.once().stderr
        assert "0 changes" in scene.once("--name=west", "--remove-copies").stderr
        assert instances() == kept
        assert "2 changes" in scene.once("--remove-copies").stderr
        assert not instances()


def test_copies_are_healthy_only_while_a_sync_reads_their_pods(scene: SyncScene) -> None:
    """They outlast a lease while it runs, and recover with their marks when it returns."""
    here = scene.here
    scene.install()
    scene.deploy("v1", 2)
    scene.serve("orders", {"ss-govern/import": "true"})
    with scene.connect() as registry:

        def states() -> list[tuple[bool, bool]]:
            return sorted(
                (instance.healthy, instance.enabled) for instance in registry.get("orders")
            )

        with scene.running("--ttl=2"):
            here.settle(lambda: sum(instance.available for instance in registry.get("orders")) == 2)
            scene.cli("update", "orders", registry.get("orders")[0].id, "--disable")
            before = registry.get("orders")
            time.sleep(5)
            assert registry.get("orders") == before
        scene.until(states, [(False, False), (False, True)])
        with scene.running("--ttl=2"):
            scene.until(states, [(True, False), (True, True)])
            with here.plane.outage():
                scene.until(states, [(False, False), (False, True)])
            scene.until(states, [(True, False), (True, True)])


def test_export(scene: SyncScene) -> None:
    """Services follow instances and keep their address; strangers and imports are left alone."""
    scene.install("sync.export={stock-db=5432,*}")
    scene.deploy("v1", 1)
    scene.serve("orders", {"ss-govern/import": "true"})
    scene.serve("taken", {})
    taken = scene.services()["taken"]
    with scene.connect() as registry:
        first = registry.register("Legacy_App", host="203.0.113.1", port=8080)
        for service, host, port in (
            ("Legacy_App", "203.0.113.2", 8081),
            ("Legacy_App", "127.0.0.1", 8080),
            ("Legacy_App", "web-1", 8080),
            ("stock-db", "2001:db8::1", 15432),
            ("taken", "203.0.113.9", 80),
        ):
            last = registry.register(service, host=host, port=port)
        assert "+ in Kubernetes: Service legacy-app" in scene.once("--dry-run").stdout
        assert sorted(scene.services()) == ["orders", "taken"]
        with scene.running():
            others = {
                ("legacy-app", "203.0.113.2", 8081, True),
                ("stock-db", "2001:db8::1", 15432, True),
            }
            scene.until(scene.exported, {("legacy-app", "203.0.113.1", 8080, True), *others})
            scene.until_printed("the Service taken is not ours")
            scene.until_printed("Legacy_App is exported without")
            last.deregister()
            assert scene.services()["stock-db"]["spec"]["ports"][0]["port"] == 5432
            assert scene.services()["stock-db"]["spec"]["ipFamilies"] == ["IPv6"]

            scene.here.run("kubectl label service legacy-app ss-govern/import=true")
            scene.here.settle(lambda: registry.get("orders"))
            first.update(status=Status.STOPPING)
            scene.until(scene.exported, {("legacy-app", "203.0.113.1", 8080, False), *others})
            assert sorted(summary.service for summary in registry.services()) == [
                "Legacy_App",
                "orders",
                "stock-db",
            ]
            assert len(registry.get("Legacy_App")) == 4
            assert "orders is not exported" not in scene.log.read_text()

            scene.here.run("kubectl delete service stock-db")
            scene.until(lambda: "stock-db" in scene.services(), True)
        assert "0 changes" in scene.once().stderr
    services = scene.services()
    assert scene.once().returncode == 0
    assert (scene.exported(), scene.services(), services["taken"]) == (set(), services, taken)
    scene.install("sync.export={stock-*}")
    assert scene.once().returncode == 0
    assert sorted(scene.services()) == ["orders", "stock-db", "taken"]


def test_a_missing_namespace_is_reported(scene: SyncScene) -> None:
    """A running sync names a mistyped namespace of either direction."""
    scene.install("sync.export={legacy}")
    with scene.connect() as registry:
        registry.register("legacy", host="203.0.113.1", port=8080)
        mistyped = "--export-to=shpo", "--import-from=sohp"
        with scene.running(*mistyped, f"--kubeconfig={scene.here.plane.kubeconfig}"):
            assert 'namespaces "shpo" not found' in scene.log.read_text()
            assert scene.log.read_text().count("no Service in the namespace sohp") == 1


def test_nothing_is_removed_while_a_side_cannot_be_read(scene: SyncScene) -> None:
    """Outages and lost rights on either side leave all copies, and the sync then catches up."""
    here = scene.here
    scene.install("sync.export={legacy*}")
    scene.deploy("v1", 2)
    scene.serve("orders", {"ss-govern/import": "true"})
    with scene.connect() as registry, scene.running():
        registry.register("legacy", host="203.0.113.1", port=8080)
        here.settle(lambda: sum(instance.available for instance in registry.get("orders")) == 2)
        exported = {("legacy", "203.0.113.1", 8080, True)}
        scene.until(scene.exported, exported)
        with here.plane.outage():
            scene.until_printed("cannot read Kubernetes")
            registry.register("legacy", host="203.0.113.2", port=8080)
        exported.add(("legacy", "203.0.113.2", 8080, True))
        scene.until(scene.exported, exported)
        scene.until_printed("Kubernetes answers again")

        scene.node.send(signal.SIGSTOP)
        scene.until_printed("cannot read ss-govern")
        assert scene.exported() == exported
        scene.node.send(signal.SIGCONT)
        scene.until_printed("ss-govern answers again")
        assert "- in ss-govern" not in scene.log.read_text()

    with scene.connect() as registry:
        registry.register("legacy-b", host="203.0.113.3", port=8080)
        scene.grant("legacy-b")
        refused = scene.once("--export=legacy*")
        assert (refused.returncode != 0, "legacy" in refused.stderr) == (True, True)
        assert scene.exported() == exported

        scene.grant("*")
        here.run(f"kubectl delete rolebinding ss-govern-sync-import.{here.name}")
        refused = scene.once()
        assert (refused.returncode, 'cannot list resource "pods"' in refused.stderr) == (1, True)
        assert len(registry.get("orders")) == 2


def test_istio(scene: SyncScene) -> None:
    """A ServiceEntry has the available instances with their versions, and goes with the last."""
    scene.install("sync.export={legacy},sync.istio=true,sync.import=false")
    assert "--istio needs Istio" in scene.once().stderr
    scene.here.run(
        "kubectl apply -f -; kubectl wait --for=condition=Established --timeout=180s crd --all",
        _SERVICE_ENTRIES,
    )
    path = f"/apis/networking.istio.io/v1/namespaces/{scene.here.name}/serviceentries"

    def endpoints() -> list[Any]:
        entries = scene.here.plane.items(path).values()
        return [
            (endpoint["address"], endpoint["labels"])
            for entry in entries
            for endpoint in entry["spec"]["endpoints"]
        ]

    with scene.running():
        with scene.connect() as registry:
            registry.register("legacy", host="203.0.113.1", port=8080, version="v1")
            second = registry.register("legacy", host="web-2.example", port=8080)
            scene.until(endpoints, [("203.0.113.1", {"version": "v1"}), ("web-2.example", {})])
            assert "0 changes" in scene.once().stderr
            second.update(status=Status.DOWN)
            scene.until(endpoints, [("203.0.113.1", {"version": "v1"})])
        scene.until(lambda: scene.here.plane.items(path), {})


def test_a_rollout_scales_deployments(scene: SyncScene) -> None:
    """A rollout of imported pods starts one version and stops the other, with the chart's role."""
    here = scene.here
    here.run("kubectl create serviceaccount ci")
    scene.install(
        f"scaler.subjects[0].kind=ServiceAccount,scaler.subjects[0].name=ci,scaler.subjects[0].namespace={here.name}"
    )
    credential = json.dumps({"status": {"token": here.token_of("ci")}})
    plugin = {
        "command": "printenv",
        "args": ["SAID"],
        "env": [{"name": "SAID", "value": credential}],
    }
    scene.environment["KUBECONFIG"] = str(here.plane.kubeconfig_of({"exec": plugin}, here.name))
    scene.node.kill(signal.SIGTERM)
    scene.node.arguments = (
        "--telemetry-start=always",
        "--telemetry-http-port=0",
        "--telemetry-grpc-port=0",
    )
    scene.node.start()
    wait_serving(scene.node)
    scene.deploy("v1", 2)
    scene.deploy("v2", 0)
    scene.serve("orders", {"ss-govern/import": "true"})
    command = [sys.executable, "-m", "ssgovern.cli.main"]
    with scene.running(), scene.connect() as registry:

        def versions() -> list[str]:
            return [instance.version for instance in registry.get("orders")]

        here.settle(lambda: sum(instance.available for instance in registry.get("orders")) == 2)
        with ssgovern.blocking.connect(
            scene.node.address, namespace="ssg-system", token=scene.admin, timeout=60
        ) as system:
            scene.until(
                lambda: [instance.available for instance in system.get("ssg-telemetry")], [True]
            )
        options = ["--to=v2", "--blue-green", "--grace=0s", "--watch=0s"]
        script = f"--exec={' '.join(command)} kubernetes scale"
        with subprocess.Popen(
            [*command, "rollout", "start", "orders", *options, script],
            env=os.environ | scene.environment,
        ) as rollout:
            try:
                here.settle(lambda: "v2" in versions() or rollout.poll() is not None)
                scene.cli("rollout", "promote", "orders", "--all")
                here.settle(lambda: rollout.poll() is not None)
            finally:
                rollout.kill()
        assert rollout.returncode == 0
        here.settle(lambda: versions() == ["v2", "v2"])
    missing = run_forked(
        "kubernetes", "scale", "orders", "v3", "1", env=os.environ | scene.environment
    )
    assert "orders-v1 (v1), orders-v2 (v2)" in missing.stderr
