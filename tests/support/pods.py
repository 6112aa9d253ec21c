"""Pods without Kubernetes: processes in the environment that the manifests describe.

Each has a network address, host names for all pods, its variables, mounted volumes, an otherwise
read-only file system, and its own user. Scheduling and Services are not emulated.
"""

from __future__ import annotations

import os
import re
import shutil
import socket
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import httpx
import yaml

from support.containers import ROOT, USER, Container, has_users
from support.hosts import Hosts

MANIFESTS = ROOT / "deploy/kubernetes"
NAMESPACE = "test"


def documented(word: str) -> str:
    """Return the manual's line that has a word. Both languages must agree on it."""
    found = {
        line
        for page in ("en/operate/kubernetes.md", "zh/operate/kubernetes.md")
        for block in (ROOT / "docs" / page).read_text("utf-8").split("```")[1::2]
        for line in block.replace("\\\n", "").splitlines()
        if word in line + "\n"
    }
    (line,) = found
    return line


def plain_manifest(variant: str) -> str:
    return (MANIFESTS / variant / "ss-govern.yaml").read_text("utf-8")


def manifests(text: str | None = None) -> dict[tuple[str, str], Any]:
    """Return manifests by kind and name; by default, the plain ones with TLS."""
    documents = yaml.safe_load_all(plain_manifest("tls") if text is None else text)
    return {
        (document["kind"], document["metadata"]["name"]): document
        for document in documents
        if document
    }


def files_in(folder: Path) -> dict[str, bytes]:
    """Return the keys of the Secret that `--from-file` makes of a folder."""
    return {path.name: path.read_bytes() for path in folder.iterdir()}


def generated_secrets(folder: Path) -> dict[str, dict[str, bytes]]:
    """Return the Secrets that `kubectl apply -k` makes of the folder from `cluster init`."""
    generators = yaml.safe_load((folder / "kustomization.yaml").read_text())["secretGenerator"]
    return {
        secret["name"]: {
            file.partition("=")[0]: (folder / file.rpartition("=")[2]).read_bytes()
            for file in secret["files"]
        }
        for secret in generators
    }


class Pods:
    """Pods by name, each on a host of its own. A pod keeps its volume until that is deleted."""

    def __init__(
        self,
        root: Path,
        hosts: Hosts,
        found: dict[tuple[str, str], Any],
        names: Sequence[str],
        secrets: dict[str, dict[str, bytes]],
    ) -> None:
        self._root = root
        self.hosts, self.manifests, self.secrets = hosts, found, secrets
        self.numbers = {name: number for number, name in enumerate(names, 1)}
        self.containers: dict[str, Container] = {}

    def _workload(self, name: str) -> Any:
        keys = [(kind, name.rpartition("-")[0]) for kind in ("Deployment", "StatefulSet")]
        return next((self.manifests[key]["spec"] for key in keys if key in self.manifests), {})

    def _container(self, name: str) -> Any:
        (container,) = self._workload(name)["template"]["spec"]["containers"]
        return container

    def logs(self) -> str:
        return "\n".join(
            f"{n}: {container.log.read_text()[-2000:]}" for n, container in self.containers.items()
        )

    def _volume(self, claim: str) -> Path:
        path = self._root / claim
        if not path.exists():
            path.mkdir()
            if has_users():
                os.chown(path, USER, USER)
            # Mimic a dedicated disk.
            (path / "lost+found").mkdir(mode=0o700)
        return path

    def lose_volume(self, name: str) -> None:
        """Delete the data's claim of a pod that is stopped."""
        shutil.rmtree(self._volume(f"data-{name}"))

    def _files(self, source: Any) -> dict[str, bytes]:
        if "projected" in source:
            parts = source["projected"]["sources"]
            return {path: text for part in parts for path, text in self._files(part).items()}
        if "configMap" in source:
            texts = self.manifests["ConfigMap", source["configMap"]["name"]]["data"]
            return {path: text.encode() for path, text in texts.items()}
        secret = source["secret"]
        keys = self.secrets[secret.get("secretName") or secret["name"]]
        if "items" not in secret:
            return keys
        items = [
            item for item in secret["items"] if item["key"] in keys or not secret.get("optional")
        ]
        return {item["path"]: keys[item["key"]] for item in items}

    def _projected(self, folder: Path, source: Any) -> Path:
        """Write a Secret's files with the links and the group that a kubelet gives them."""
        shutil.rmtree(folder, ignore_errors=True)
        (folder / "..1").mkdir(parents=True)
        (folder / "..data").symlink_to("..1")
        for file, content in self._files(source).items():
            (folder / file).symlink_to(f"..data/{file}")
            (folder / file).write_bytes(content)
            (folder / file).chmod(0o440)
            if has_users():
                os.chown(folder / file, 0, USER)
        return folder

    def start(self, *names: str) -> None:
        for name in names:
            self._start(name, self._workload(name)["template"]["spec"], self._container(name))

    def _start(self, name: str, pod: Any, spec: Any) -> None:
        number = self.numbers[name]
        container = Container(self._root / name, self.hosts.launcher(number))
        self.containers[name] = container
        sources = {volume["name"]: volume for volume in pod["volumes"] if "emptyDir" not in volume}
        for mount in spec["volumeMounts"]:
            claim, source = f"{mount['name']}-{name}", sources.get(mount["name"])
            folder = self._projected(self._root / claim, source) if source else self._volume(claim)
            container.mounts[mount["mountPath"]] = folder
        for other, host in self.numbers.items():
            if service := self._workload(other).get("serviceName"):
                container.hosts[f"{other}.{service}.{NAMESPACE}.svc"] = self.hosts.address(host)
        fields = {
            "metadata.name": name,
            "metadata.namespace": NAMESPACE,
            "metadata.labels['topology.kubernetes.io/zone']": "",
            "spec.nodeName": f"host-{number}",
        }

        def expanded(text: str) -> str:
            return re.sub(r"\$\((\w+)\)", lambda found: container.variables[found[1]], text)

        for variable in spec["env"]:
            source = variable.get("valueFrom")
            value = (
                fields[source["fieldRef"]["fieldPath"]] if source else expanded(variable["value"])
            )
            container.variables[variable["name"]] = value
        with self.hosts.on(number):
            for sysctl in pod["securityContext"].get("sysctls", ()):
                Path("/proc/sys", *sysctl["name"].split(".")).write_text(sysctl["value"])
        container.start([*map(expanded, spec.get("args", ()))], spec.get("command"))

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
            address = f"{probe['scheme'].lower()}://{host}:{port}{probe['path']}"
            headers = {header["name"]: header["value"] for header in probe.get("httpHeaders", ())}
            try:
                return httpx.get(address, headers=headers, verify=False, trust_env=False).is_success
            except httpx.TransportError as error:
                raise ConnectionError(error) from error

    def exec(self, name: str, *command: str, given: str = "") -> str:
        """Run a command in a pod, as `kubectl exec`; return what it prints."""
        return self.containers[name].exec(*command, given=given)

    def stop(self, name: str) -> int:
        """Stop it as Kubernetes does; return its exit code."""
        return self.containers[name].stop()

    def kill(self) -> None:
        for container in self.containers.values():
            container.kill()
