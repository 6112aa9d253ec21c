"""Pods without Kubernetes: processes in the environment that the manifests describe.

Each has a network address, host names for all pods, its variables, mounted volumes, an otherwise
read-only file system, and its own user. Images, scheduling and Services are not emulated.
"""

from __future__ import annotations

import os
import re
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import urllib.request
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import yaml

from support.hosts import Hosts

ROOT = Path(__file__).parents[2]
MANIFEST = ROOT / "deploy/kubernetes/ss-govern.yaml"
NAMESPACE = "test"
USER = 10001
EXIT_S_MAX = 60.0

# A container's file system: only the volume is writable, and /etc has the manifests' mounts.
_ENTER = """
mount --bind "$1" /etc
mount -t tmpfs tmpfs /var/lib
mkdir /var/lib/ss-govern
mount --bind "$2" /var/lib/ss-govern
mount -o remount,bind,ro /
cd /var/lib/ss-govern
shift 2
exec "$@"
"""
# The capability to read any file stands in for a world-readable interpreter.
_AS_USER = (
    f"setpriv --reuid {USER} --regid {USER} --clear-groups --no-new-privs"
    " --inh-caps=-all,+dac_read_search --ambient-caps=-all,+dac_read_search"
    " --bounding-set=-all,+dac_read_search"
)
_IMAGE = {
    "PATH": f"{Path(sys.executable).parent}:/usr/bin:/bin",
    "SS_GOVERN_DATA_DIR": "/var/lib/ss-govern",
    "SS_GOVERN_LISTEN_HOST": "0.0.0.0",
    "SS_GOVERN_HTTP_HOST": "0.0.0.0",
}


def manifests(text: str | None = None) -> dict[tuple[str, str], Any]:
    """Return manifests by kind and name; by default, the plain ones."""
    documents = yaml.safe_load_all(MANIFEST.read_text("utf-8") if text is None else text)
    return {(each["kind"], each["metadata"]["name"]): each for each in documents if each}


def files_in(folder: Path) -> dict[str, str]:
    """Return the keys of the Secret that `--from-file` makes of a folder."""
    return {each.name: each.read_text() for each in folder.iterdir()}


def _has_users() -> bool:
    """Whether other users exist: the user namespace of `make compat` has only root."""
    return int(Path("/proc/self/uid_map").read_text().split()[2]) > USER


class Pods:
    """Pods by name, each on a host of its own. A pod keeps its volume until that is deleted."""

    def __init__(
        self,
        root: Path,
        hosts: Hosts,
        found: Mapping[tuple[str, str], Any],
        names: Sequence[str],
        secrets: Mapping[str, Mapping[str, str]],
    ) -> None:
        self._root, self.hosts, self._found, self._secrets = root, hosts, found, secrets
        self.numbers = {name: number for number, name in enumerate(names, 1)}
        self._running: dict[str, subprocess.Popen[bytes]] = {}

    def _workload(self, name: str) -> Any:
        owner = name.rpartition("-")[0]
        return (self._found.get(("Deployment", owner)) or self._found["StatefulSet", owner])["spec"]

    def _container(self, name: str) -> Any:
        (container,) = self._workload(name)["template"]["spec"]["containers"]
        return container

    def log(self, name: str) -> Path:
        return self._root / f"{name}.log"

    def logs(self) -> str:
        return "\n".join(f"{it}: {self.log(it).read_text()[-2000:]}" for it in self._running)

    def volume(self, name: str) -> Path:
        """Return a pod's volume, creating it on first use."""
        path = self._root / f"data-{name}"
        if not path.exists():
            path.mkdir()
            if _has_users():
                os.chown(path, USER, USER)
            # Mimic a dedicated disk.
            (path / "lost+found").mkdir(mode=0o700)
        return path

    def lose_volume(self, name: str) -> None:
        """Delete the claim of a pod that is stopped."""
        shutil.rmtree(self.volume(name))

    def _files(self, source: Any) -> dict[str, str]:
        if "projected" in source:
            parts = source["projected"]["sources"]
            return {path: text for each in parts for path, text in self._files(each).items()}
        if "configMap" in source:
            return dict(self._found["ConfigMap", source["configMap"]["name"]]["data"])
        secret = source["secret"]
        keys = self._secrets[secret.get("secretName") or secret["name"]]
        return {each["path"]: keys[each["key"]] for each in secret.get("items", ())} or dict(keys)

    def _mount(self, name: str) -> None:
        """Fill the pod's /etc, with the links that a kubelet makes."""
        etc = self._root / f"etc-{name}"
        shutil.rmtree(etc, ignore_errors=True)
        volumes = {it["name"]: it for it in self._workload(name)["template"]["spec"]["volumes"]}
        for mount in self._container(name)["volumeMounts"]:
            if mount["mountPath"] != _IMAGE["SS_GOVERN_DATA_DIR"]:
                folder = etc / Path(mount["mountPath"]).relative_to("/etc")
                (folder / "..1").mkdir(parents=True)
                (folder / "..data").symlink_to("..1")
                for file, text in self._files(volumes[mount["name"]]).items():
                    (folder / "..1" / file).write_text(text)
                    (folder / file).symlink_to(f"..data/{file}")
        lines = [
            f"{self.hosts.address(number)} {pod}.{service}.{NAMESPACE}.svc\n"
            for pod, number in self.numbers.items()
            if (service := self._workload(pod).get("serviceName"))
        ]
        (etc / "hosts").write_text("".join(["127.0.0.1 localhost\n", *lines]))
        (etc / "nsswitch.conf").write_text("hosts: files\n")

    def _command(self, name: str, command: Sequence[str]) -> list[str]:
        fields = {
            "metadata.name": name,
            "metadata.namespace": NAMESPACE,
            "metadata.labels['topology.kubernetes.io/zone']": "",
            "spec.nodeName": f"host-{self.numbers[name]}",
        }
        variables: dict[str, str] = {}

        def expanded(text: str) -> str:
            return re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], text)

        for each in self._container(name)["env"]:
            source = each.get("valueFrom")
            value = fields[source["fieldRef"]["fieldPath"]] if source else expanded(each["value"])
            variables[each["name"]] = value
        everything = {**_IMAGE, "HOSTNAME": name, **variables}
        return [
            *self.hosts.launcher(self.numbers[name]),
            *("unshare", "--mount", "sh", "-ec", _ENTER, "sh"),
            *(str(self._root / f"etc-{name}"), str(self.volume(name))),
            *(_AS_USER.split() if _has_users() else ()),
            *("env", "-i", *(f"{key}={value}" for key, value in everything.items())),
            *map(expanded, command),
        ]

    def start(self, *names: str) -> None:
        for name in names:
            self._mount(name)
            security = self._workload(name)["template"]["spec"]["securityContext"]
            with self.hosts.on(self.numbers[name]):
                for each in security.get("sysctls", ()):
                    Path("/proc/sys", *each["name"].split(".")).write_text(each["value"])
            container = self._container(name)
            words = [*container.get("command", ["ss-govern"]), *container.get("args", ())]
            with self.log(name).open("ab") as log:
                self._running[name] = subprocess.Popen(
                    self._command(name, words), stdout=log, stderr=log
                )

    def is_ready(self, name: str) -> bool:
        """Run the readiness probe. Like a kubelet, it verifies no certificate."""
        container = self._container(name)
        probe = (
            container["readinessProbe"].get("httpGet") or container["readinessProbe"]["tcpSocket"]
        )
        (port,) = (p["containerPort"] for p in container["ports"] if p["name"] == probe["port"])
        host = self.hosts.address(self.numbers[name])
        with self.hosts.on(self.numbers[name]):
            if "path" not in probe:
                socket.create_connection((host, port), timeout=5).close()
                return True
            tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
            address = f"{probe['scheme'].lower()}://{host}:{port}{probe['path']}"
            with urllib.request.urlopen(address, timeout=5, context=tls) as answer:
                return bool(answer.status == 200)

    def exec(self, name: str, *command: str, given: str = "") -> str:
        """Run a command in a pod, as `kubectl exec`; return what it prints."""
        done = subprocess.run(
            self._command(name, command), input=given, capture_output=True, text=True, check=False
        )
        if done.returncode != 0:
            raise ConnectionError(done.stdout + done.stderr)
        return done.stdout

    def stop(self, name: str) -> int:
        """Stop it as Kubernetes does; return its exit code."""
        self._running[name].send_signal(signal.SIGTERM)
        return self.ended(name)

    def ended(self, name: str) -> int:
        """Wait until it has ended; return its exit code."""
        code = self._running[name].wait(EXIT_S_MAX)
        del self._running[name]
        return code

    def kill(self) -> None:
        """Kill all processes in the pods' networks: Envoy would outlive its agent."""
        for name, process in self._running.items():
            network = self.hosts.launcher(self.numbers[name])[-1]
            listed = subprocess.run(
                ["ip", "netns", "pids", network], capture_output=True, check=True
            )
            for pid in listed.stdout.split():
                with suppress(ProcessLookupError):
                    os.kill(int(pid), signal.SIGKILL)
            process.kill()
            process.wait(EXIT_S_MAX)
