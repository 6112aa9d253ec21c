"""Finds the API server and the credentials as kubectl does: in a kubeconfig, or else in the pod.

Invariant: no error holds a token, a key or a line of a kubeconfig.
"""

from __future__ import annotations

import asyncio
import base64
import json
import os
import ssl
import tempfile
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import yaml  # type: ignore[import-untyped]

from ssgovern.bridges.migrate.sides.side import OldRegistryDownError
from ssgovern.errors import ConfigError
from ssgovern.model import instance_id

_POD_FILES = Path("/var/run/secrets/kubernetes.io/serviceaccount")
_PATH_KEYS = ("certificate-authority", "client-certificate", "client-key", "tokenFile")
_PLUGIN_S_MAX = 120


@dataclass(slots=True)
class KubeAccess:
    """An API server, and a user of it."""

    server: str
    namespace: str
    tls: ssl.SSLContext
    cluster: Mapping[str, Any]
    user: Mapping[str, Any] = field(repr=False)
    _issued: str = field(default="", repr=False)
    _issuing: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def token(self) -> str:
        """Return the bearer token, if there is one. A file is read each time, as it rotates."""
        if self.user.get("exec"):
            async with self._issuing:
                self._issued = self._issued or await _run_plugin(self.user["exec"])
            return self._issued
        if path := self.user.get("tokenFile"):
            try:
                return Path(path).read_text("ascii", "replace").strip()
            except OSError as error:
                raise OldRegistryDownError(f"cannot read {path}: {error.strerror}") from None
        return str(self.user.get("token") or "").strip()

    def on_rejected(self, token: str) -> None:
        """Forget a plug-in's token that has expired."""
        if token == self._issued:
            self._issued = ""


def find_access(kubeconfig: str | None, context: str | None) -> KubeAccess:
    """Return the access that the options and the environment name. Raises ConfigError."""
    listed = os.environ.get("KUBECONFIG") or os.path.expanduser("~/.kube/config")
    files = [Path(part) for part in listed.split(os.pathsep) if os.path.isfile(part)]
    if kubeconfig:
        files = [Path(kubeconfig)]
    host = os.environ.get("KUBERNETES_SERVICE_HOST")
    if not (files or (host and not context)):
        raise ConfigError("there is no kubeconfig, and this is not a pod: pass --kubeconfig")
    source = ", ".join(map(str, files or [_POD_FILES]))
    try:
        return _from_files(files, context) if files else _from_pod(host or "")
    except ssl.SSLError:
        raise ConfigError(f"{source}: a certificate or key is invalid") from None
    except OSError as error:
        raise ConfigError(f"cannot read {error.filename or source}: {error.strerror}") from None
    except yaml.YAMLError, ValueError, LookupError, TypeError, AttributeError:
        raise ConfigError(f"{source} is no valid kubeconfig; try `kubectl config view`") from None


def _from_pod(host: str) -> KubeAccess:
    port = int(os.environ.get("KUBERNETES_SERVICE_PORT") or 443)
    cluster = {
        "server": f"https://{instance_id(host, port)}",
        "certificate-authority": str(_POD_FILES / "ca.crt"),
    }
    namespace = (_POD_FILES / "namespace").read_text("utf-8").strip()
    return _access(cluster, {"tokenFile": str(_POD_FILES / "token")}, namespace)


def _from_files(files: list[Path], wanted: str | None) -> KubeAccess:
    # The first file that defines a name wins, and a path is relative to its file.
    named: dict[tuple[str, str], dict[str, Any]] = {}
    for file in files:
        document = yaml.safe_load(file.read_bytes()) or {}
        wanted = wanted or document.get("current-context")
        for kind in ("context", "cluster", "user"):
            for named_entry in document.get(f"{kind}s") or ():
                entry = named_entry[kind] or {}
                entry |= {
                    key: str(file.parent / entry[key]) for key in _PATH_KEYS if entry.get(key)
                }
                if os.sep in (command := (entry.get("exec") or {}).get("command", "")):
                    entry["exec"]["command"] = str(file.absolute().parent / command)
                named.setdefault((kind, named_entry["name"]), entry)
    if (context := named.get(("context", wanted or ""))) is None:
        known = ", ".join(name for kind, name in named if kind == "context") or "none"
        raise ConfigError(f"choose a context with --context; the kubeconfig has {known}")
    user = named.get(("user", context.get("user", "")), {})
    if unknown := sorted(user.keys() & {"auth-provider", "password", "as"}):
        raise ConfigError(
            f"the kubeconfig's `{unknown[0]}` is not supported: use a token or `exec`"
        )
    return _access(
        named["cluster", context["cluster"]], user, context.get("namespace") or "default"
    )


def _access(cluster: Mapping[str, Any], user: Mapping[str, Any], namespace: str) -> KubeAccess:
    def content(entry: Mapping[str, Any], key: str) -> bytes:
        if inline := entry.get(f"{key}-data"):
            return base64.b64decode(inline)
        return Path(entry[key]).read_bytes() if entry.get(key) else b""

    tls = ssl.create_default_context(
        cadata=content(cluster, "certificate-authority").decode() or None
    )
    # The CAs of many clusters lack the key identifiers that Python demands by default.
    tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
    if cluster.get("insecure-skip-tls-verify") is True:
        tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    if certificate := content(user, "client-certificate"):
        # `ssl` loads keys only from files.
        with tempfile.NamedTemporaryFile() as pair:
            pair.write(certificate + b"\n" + content(user, "client-key"))
            pair.flush()
            tls.load_cert_chain(pair.name)
    return KubeAccess(cluster["server"].rstrip("/"), namespace, tls, cluster, user)


async def _run_plugin(plugin: Mapping[str, Any]) -> str:
    """Return the token that a kubeconfig's `exec` prints, as those of EKS, GKE and AKS do."""
    command = str(plugin.get("command"))
    request = {"apiVersion": plugin.get("apiVersion"), "kind": "ExecCredential"}
    variables = {variable["name"]: variable["value"] for variable in plugin.get("env") or ()}
    variables["KUBERNETES_EXEC_INFO"] = json.dumps(request | {"spec": {"interactive": False}})
    try:
        child = await asyncio.create_subprocess_exec(
            command,
            *map(str, plugin.get("args") or ()),
            env=os.environ | variables,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
        )
    except OSError as error:
        raise OldRegistryDownError(f"cannot run {command}: {error.strerror}") from None
    try:
        async with asyncio.timeout(_PLUGIN_S_MAX):
            output, _ = await child.communicate()
        return str(json.loads(output)["status"]["token"])
    except TimeoutError, ValueError, LookupError, TypeError:
        raise OldRegistryDownError(f"the kubeconfig's command {command} printed no token") from None
    finally:
        if child.returncode is None:
            child.kill()
            await child.wait()
