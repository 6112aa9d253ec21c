"""A real Kubernetes control plane on loopback. No kubelet runs: `settle` reports for it."""

from __future__ import annotations

import itertools
import json
import os
import secrets
import ssl
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import httpx
import pytest
from installers.registries import REGISTRIES, has_registry
from support.pods import ROOT
from support.ports import free_port
from support.waiting import wait_until

BIN = REGISTRIES / "kubernetes/env/bin"
CHART = ROOT / "deploy/helm/ss-govern"
IMAGE = "image.repository=registry.example/ss-govern"
CHOICES = "settings.listen.trusted_network=true,collector.tokenSecret=collector"
"""The values that the chart requires besides the image, for a cluster without TLS."""
ZONES = {f"host-{number}": zone for number, zone in enumerate("aaabbc")}
WAIT_S = 400.0
MANAGER = "system:kube-controller-manager"
_CONTROLLERS = (
    "deployment,replicaset,statefulset,endpointslice,serviceaccount,disruption,garbagecollector,"
    "persistentvolume-binder,pvc-protection"
)


def render(*values: str, namespace: str = "test") -> subprocess.CompletedProcess[str]:
    """Run `helm template`. Each value is `KEY=VALUE`."""
    if not has_registry("kubernetes"):
        pytest.skip("Kubernetes is not installed: it needs micromamba")
    command = [str(BIN / "helm"), "template", "ss-govern", str(CHART), "-n", namespace]
    settings = [f"--set={value}" for value in (IMAGE, CHOICES, *values)]
    return subprocess.run([*command, *settings], capture_output=True, text=True, check=False)


class ControlPlane:
    """etcd, the API server, controllers and the scheduler, with hosts in three zones."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self._folder, self._stack = folder, stack
        self.port, self._etcd = free_port(), f"http://127.0.0.1:{free_port()}"
        self.ca = folder / "certs/apiserver.crt"
        self._token = secrets.token_hex(16)
        self._addresses = (f"192.0.2.{number}" for number in itertools.cycle(range(1, 200)))
        self.kubeconfig = self.kubeconfig_of({"token": self._token}, "default")

    def _spawn(self, program: str, *arguments: str) -> subprocess.Popen[bytes]:
        with (self._folder / f"{program}.log").open("ab") as log:
            command = [str(BIN / program), *arguments]
            process = subprocess.Popen(command, cwd=self._folder, stdout=log, stderr=log)
        self._stack.callback(process.wait)
        self._stack.callback(process.kill)
        return process

    def start(self) -> None:
        subprocess.run(["openssl", "genrsa", "-out", self._folder / "sa.key", "2048"], check=True)
        # All controllers are one user, as without --use-service-account-credentials.
        users = {self._token: "admin", (own := secrets.token_hex(16)): MANAGER}
        lines = (f"{token},{user},{user},system:masters\n" for token, user in users.items())
        (self._folder / "tokens.csv").write_text("".join(lines))
        peer = f"http://127.0.0.1:{free_port()}"
        self._spawn(
            "etcd",
            *("--data-dir=etcd", "--unsafe-no-fsync", f"--initial-cluster=default={peer}"),
            *(f"--listen-client-urls={self._etcd}", f"--advertise-client-urls={self._etcd}"),
            *(f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}"),
        )
        self._start_api_server()
        kubeconfig = self.kubeconfig_of({"token": own}, "default")
        client = (f"--kubeconfig={kubeconfig}", "--secure-port=0", "--leader-elect=false")
        self._spawn("kube-controller-manager", *client, f"--controllers={_CONTROLLERS}")
        self._spawn("kube-scheduler", *client)
        room = {"cpu": "64", "memory": "256Gi", "pods": "110"}
        for host, zone in ZONES.items():
            labels = {"kubernetes.io/hostname": host, "topology.kubernetes.io/zone": zone}
            status = {"capacity": room, "conditions": [{"type": "Ready", "status": "True"}]}
            self.post("/api/v1/nodes", host, labels, status=status)
        for number in range(70):
            volume = {"capacity": {"storage": "10Gi"}, "accessModes": ["ReadWriteOnce"]}
            spec = {**volume, "hostPath": {"path": "/unused"}}
            self.post("/api/v1/persistentvolumes", f"volume-{number}", spec=spec)

    def _start_api_server(self) -> None:
        self._api_server = self._spawn(
            "kube-apiserver",
            *(f"--etcd-servers={self._etcd}", "--cert-dir=certs", f"--secure-port={self.port}"),
            *("--bind-address=127.0.0.1", "--advertise-address=127.0.0.1"),
            "--endpoint-reconciler-type=none",
            "--service-cluster-ip-range=198.51.100.0/24,2001:db8:1::/112",
            *("--token-auth-file=tokens.csv", "--authorization-mode=RBAC"),
            *("--service-account-key-file=sa.key", "--service-account-signing-key-file=sa.key"),
            f"--service-account-issuer=https://127.0.0.1:{self.port}",
            "--disable-admission-plugins=TaintNodesByCondition",
            # The first is on by default from 1.35. The others need a newer etcd than this one.
            "--feature-gates=PodTopologyLabelsAdmission=true,WatchList=false,"
            "SizeBasedListCostEstimate=false",
        )

        def is_ready() -> bool:
            try:
                with self._client() as http:
                    return http.get("/readyz").is_success
            except httpx.TransportError:
                return False

        wait_until(is_ready, (self._folder / "kube-apiserver.log").read_text, WAIT_S)
        self.http = self._stack.enter_context(self._client())

    def _client(self) -> httpx.Client:
        return httpx.Client(
            base_url=f"https://127.0.0.1:{self.port}",
            verify=ssl.create_default_context(cafile=self.ca),
            headers={"authorization": f"Bearer {self._token}"},
            timeout=60,
            trust_env=False,
        )

    @contextmanager
    def outage(self) -> Iterator[None]:
        """Kill the API server, and start it again afterwards."""
        self._api_server.kill()
        self._api_server.wait()
        try:
            yield
        finally:
            self._start_api_server()

    def kubeconfig_of(self, user: dict[str, Any], namespace: str) -> Path:
        """Write a kubeconfig, with a relative path to the CA."""
        server = f"https://127.0.0.1:{self.port}"
        cluster = {"server": server, "certificate-authority": "certs/apiserver.crt"}
        context = {"cluster": "t", "user": "t", "namespace": namespace}
        parts = {"cluster": cluster, "user": user, "context": context}
        document = {f"{kind}s": [{"name": "t", kind: part}] for kind, part in parts.items()}
        path = self._folder / f"kubeconfig-{secrets.token_hex(4)}"
        path.touch(0o600)
        path.write_text(json.dumps({"apiVersion": "v1", "current-context": "t", **document}))
        return path

    def post(self, path: str, name: str, labels: dict[str, str] | None = None, **body: Any) -> Any:
        answer = self.http.post(path, json={"metadata": {"name": name, "labels": labels}, **body})
        assert answer.is_success, answer.text
        return answer.json()

    def items(self, path: str) -> dict[str, Any]:
        found = self.http.get(path).raise_for_status().json()["items"]
        return {resource["metadata"]["name"]: resource for resource in found}

    def namespace(self, name: str) -> KubeNamespace:
        """Create a namespace that admits only pods of the strictest security level."""
        self.post("/api/v1/namespaces", name, {"pod-security.kubernetes.io/enforce": "restricted"})
        return KubeNamespace(self, name, self._addresses)


class KubeNamespace:
    """A namespace, and its administrator."""

    def __init__(self, plane: ControlPlane, name: str, addresses: Iterator[str]) -> None:
        self.plane, self.name, self._addresses = plane, name, addresses
        self.core = f"/api/v1/namespaces/{name}"
        self._kubeconfig = plane.kubeconfig_of(
            json.loads(plane.kubeconfig.read_text())["users"][0]["user"], name
        )

    def attempt(self, command: str, given: str = "") -> subprocess.CompletedProcess[str]:
        """Run a line of a shell in the repository, with kubectl and helm."""
        home = str(self._kubeconfig.parent)
        variables = {"PATH": f"{BIN}:{os.defpath}", "HOME": home, "KUBECONFIG": self._kubeconfig}
        return subprocess.run(
            ["sh", "-ec", command],
            input=given,
            env={key: str(value) for key, value in variables.items()},
            cwd=ROOT,
            capture_output=True,
            text=True,
            check=False,
        )

    def run(self, command: str, given: str = "") -> str:
        done = self.attempt(command, given)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def token_of(self, account: str) -> str:
        path = f"{self.core}/serviceaccounts/{account}/token"
        return str(self.plane.post(path, account, spec={})["status"]["token"])

    def pods(self, app: str = "") -> dict[str, Any]:
        selector = f"?labelSelector=app.kubernetes.io/name={app}" if app else ""
        return self.plane.items(f"{self.core}/pods{selector}")

    def report(self, pod: str, *, is_ready: bool, address: str = "") -> None:
        """Write a pod's status. It has been so for long, so that `minReadySeconds` has passed."""
        ready = {
            "type": "Ready",
            "status": str(is_ready),
            "lastTransitionTime": "2020-01-01T00:00:00Z",
        }
        status: dict[str, Any] = {"phase": "Running", "conditions": [ready]}
        if address:
            status |= {"podIP": address, "podIPs": [{"ip": address}]}
        headers = {"content-type": "application/merge-patch+json"}
        path = f"{self.core}/pods/{pod}/status"
        answer = self.plane.http.patch(path, json={"status": status}, headers=headers)
        assert answer.status_code in (200, 404), answer.text

    def settle(self, condition: Callable[[], object], *, may_end: bool = True) -> None:
        """Start the scheduled pods and end the deleted ones, until a condition holds."""

        def has_settled() -> bool:
            for name, pod in self.pods().items():
                if "deletionTimestamp" in pod["metadata"]:
                    if may_end:
                        only = {
                            "gracePeriodSeconds": 0,
                            "preconditions": {"uid": pod["metadata"]["uid"]},
                        }
                        self.plane.http.request("DELETE", f"{self.core}/pods/{name}", json=only)
                elif "nodeName" in pod["spec"] and "podIP" not in pod["status"]:
                    self.report(name, is_ready=True, address=next(self._addresses))
            return bool(condition())

        wait_until(has_settled, lambda: self.run("kubectl get pods,events"), WAIT_S)

    def roll_out(self, count: int) -> dict[str, Any]:
        """Wait until this many nodes run their StatefulSet's present template; return the pods."""

        def is_done() -> bool:
            path = f"/apis/apps/v1/namespaces/{self.name}/statefulsets"
            found = self.plane.items(path)["ss-govern"]
            assert found["spec"]["replicas"] == count
            status = found["status"]
            counts = {status.get(key) for key in ("replicas", "updatedReplicas", "readyReplicas")}
            is_seen = status.get("observedGeneration") == found["metadata"]["generation"]
            return is_seen and counts == {count}

        self.settle(is_done)
        return self.pods("ss-govern")


@contextmanager
def control_plane(folder: Path) -> Iterator[ControlPlane]:
    if not has_registry("kubernetes"):
        pytest.skip("Kubernetes is not installed: it needs micromamba")
    with ExitStack() as stack:
        plane = ControlPlane(folder, stack)
        plane.start()
        yield plane
