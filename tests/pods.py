"""Pods without Kubernetes: processes in the environment that the manifests describe.

Each has a network address, host names for all pods, mounted volumes, an otherwise read-only file
system, and its own user. Images, scheduling and probes are not emulated.
"""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
import urllib.request
from pathlib import Path
from typing import Any

import yaml
from hosts import Hosts

ROOT = Path(__file__).parents[1]
MANIFEST = ROOT / "deploy/kubernetes/ss-govern.yaml"
USER = "10001"
EXIT_S_MAX = 60.0

# A container's file system: only the volume is writable, and /etc has the manifests' mounts. The
# capability to read any file stands in for a world-readable interpreter.
_ENTER = f"""
mount --bind "$1/etc" /etc
mount -t tmpfs tmpfs /var/lib
mkdir /var/lib/ss-govern
mount --bind "$2" /var/lib/ss-govern
mount -o remount,bind,ro /
shift 2
exec setpriv --reuid {USER} --regid {USER} --clear-groups --no-new-privs \\
    --inh-caps=-all,+dac_read_search --ambient-caps=-all,+dac_read_search \\
    --bounding-set=-all,+dac_read_search "$@"
"""


def manifests() -> dict[tuple[str, str], Any]:
    """Return the manifests by kind and name."""
    documents = yaml.safe_load_all(MANIFEST.read_text("utf-8"))
    return {(each["kind"], each["metadata"]["name"]): each for each in documents}


class Pods:
    """The pods of the StatefulSet; each keeps its volume until that is deleted."""

    def __init__(self, root: Path, hosts: Hosts, shared: Path) -> None:
        """`shared` is the source of the Secret."""
        self._root, self._hosts = root, hosts
        self._running: dict[int, subprocess.Popen[bytes]] = {}
        found = manifests()
        self.spec = found["StatefulSet", "ss-govern"]["spec"]["template"]["spec"]
        etc = root / "etc"
        for name, files in (
            ("ss-govern", {each.name: each.read_text() for each in shared.iterdir()}),
            ("ss-govern-start", found["ConfigMap", "ss-govern"]["data"]),
        ):
            (etc / name).mkdir(parents=True)
            for file, text in files.items():
                (etc / name / file).write_text(text)
        names = "".join(
            f"{hosts.address(n + 1)} {self.name(n)}.ss-govern-nodes.test.svc\n" for n in range(5)
        )
        (etc / "hosts").write_text(f"127.0.0.1 localhost\n{names}")
        (etc / "nsswitch.conf").write_text("hosts: files\n")

    def name(self, ordinal: int) -> str:
        return f"ss-govern-{ordinal}"

    def log(self, ordinal: int) -> Path:
        return self._root / f"{self.name(ordinal)}.log"

    def volume(self, ordinal: int) -> Path:
        """Return a pod's volume, creating it on first use."""
        path = self._root / f"data-{self.name(ordinal)}"
        if not path.exists():
            path.mkdir()
            os.chown(path, int(USER), int(USER))
            # Mimic a dedicated disk.
            (path / "lost+found").mkdir(mode=0o700)
        return path

    def lose_volume(self, ordinal: int) -> None:
        """Delete the claim of a pod that is stopped."""
        shutil.rmtree(self.volume(ordinal))

    def _command(self, ordinal: int, *command: str) -> list[str]:
        (container,) = self.spec["containers"]
        variables = {each["name"]: each.get("value", "test") for each in container["env"]}
        image = {
            "PATH": f"{Path(sys.executable).parent}:/usr/bin:/bin",
            "SS_GOVERN_DATA_DIR": "/var/lib/ss-govern",
            "SS_GOVERN_LISTEN_HOST": "0.0.0.0",
            "SS_GOVERN_HTTP_HOST": "0.0.0.0",
            "HOSTNAME": self.name(ordinal),
        }
        volume = str(self.volume(ordinal))
        return [
            *self._hosts.launcher(ordinal + 1),
            *("unshare", "--mount", "sh", "-ec", _ENTER, "sh", str(self._root), volume),
            *("env", "-i", *(f"{key}={value}" for key, value in (image | variables).items())),
            *command,
        ]

    def start(self, *ordinals: int) -> None:
        (container,) = self.spec["containers"]
        for ordinal in ordinals:
            with self.log(ordinal).open("ab") as log:
                command = self._command(ordinal, *container["command"])
                self._running[ordinal] = subprocess.Popen(command, stdout=log, stderr=log)

    def is_ready(self, ordinal: int) -> bool:
        """Send the readiness probe's request."""
        (container,) = self.spec["containers"]
        probe = container["readinessProbe"]["httpGet"]
        (port,) = (p["containerPort"] for p in container["ports"] if p["name"] == probe["port"])
        with self._hosts.on(ordinal + 1):
            address = f"http://{self._hosts.address(ordinal + 1)}:{port}{probe['path']}"
            with urllib.request.urlopen(address, timeout=5) as answer:
                return bool(answer.status == 200)

    def exec(self, ordinal: int, *command: str) -> str:
        """Run a command in a pod, as `kubectl exec`; return what it prints."""
        done = subprocess.run(
            self._command(ordinal, *command), capture_output=True, text=True, check=False
        )
        if done.returncode != 0:
            raise ConnectionError(done.stdout + done.stderr)
        return done.stdout

    def stop(self, ordinal: int) -> int:
        """Stop it as Kubernetes does; return its exit code."""
        self._running[ordinal].send_signal(signal.SIGTERM)
        return self.ended(ordinal)

    def ended(self, ordinal: int) -> int:
        """Wait until it has ended; return its exit code."""
        code = self._running[ordinal].wait(EXIT_S_MAX)
        del self._running[ordinal]
        return code

    def kill(self) -> None:
        for process in self._running.values():
            process.kill()
            process.wait(EXIT_S_MAX)
