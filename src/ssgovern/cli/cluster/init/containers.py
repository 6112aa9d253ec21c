"""Builds the files that all nodes of a cluster of containers share. Writes nothing itself.

These nodes have one configuration and one certificate, and choose their ids by `cluster.peers`.
Invariant: a collector or gateway gets no cluster secret and no token but its own.
"""

from __future__ import annotations

import datetime
from collections.abc import Sequence

import yaml  # type: ignore[import-untyped]

from ssgovern.cli.cluster.init import folders
from ssgovern.cli.cluster.init.folders import Folder, Shared
from ssgovern.cli.cluster.join import toml_of
from ssgovern.model.hosts import Address

COMPOSE_NODES = tuple(Address("127.0.0.1", port) for port in (7420, 7430, 7440))
"""The addresses in deploy/compose/three-nodes.yaml."""
_MOUNT = "/etc/ss-govern"


def pod_addresses(namespace: str, release: str) -> list[Address]:
    """Return the addresses of the chart's first three nodes."""
    return [Address(f"{release}-{n}.{release}-nodes.{namespace}.svc", 7420) for n in range(3)]


def compose_folder(shared: Shared, operator: Folder, now: datetime.datetime) -> Folder:
    """Return the contents of the volume that the nodes of the compose file mount."""
    own = {**folders.tls_settings(_MOUNT), "backup.dir": "/var/lib/ss-govern-backups"}
    if shared.leave_nacos:
        # Without this, a container keeps a port with anonymous roles on its loopback address.
        own["nacos.host"] = "0.0.0.0"
    return _node_files(shared, operator, own, (), now)


def chart_folder(
    namespace: str,
    release: str,
    shared: Shared,
    operator: Folder,
    now: datetime.datetime,
    *,
    has_gateway: bool,
) -> Folder:
    """Return the chart's values, and its Secrets for `kubectl apply -k`."""
    domains = ("", f".{namespace}", f".{namespace}.svc", f".{namespace}.svc.cluster.local")
    services = (release, f"{release}-collector", f"*.{release}-nodes", f"*.{release}-collector")
    hosts = [service + domain for service in services for domain in domains]
    folder = _node_files(shared, operator, {}, hosts, now)
    tls = {"tls.crt": "node.pem", "tls.key": "node.key", "ca.crt": "ca.pem"}
    secrets = {
        release: [name for name in folder if name not in tls.values()],
        f"{release}-tls": [f"{key}={name}" for key, name in tls.items()],
    }
    for role in ("collector", "gateway"):
        folder[f"{role}.token"] = operator[f"{role}.token"]
        secrets[f"{release}-{role}"] = [f"token={role}.token"]
    kustomization = {
        "namespace": namespace,
        "generatorOptions": {"disableNameSuffixHash": True},
        "secretGenerator": [{"name": name, "files": files} for name, files in secrets.items()],
    }
    ports = dict(shared.ports)
    collecting: dict[str, str | int] = {"receivers_file": f"{_MOUNT}/receivers.toml"}
    if "skywalking" in ports:
        collecting["skywalking_port"] = ports.pop("skywalking")
    values = {
        "fullnameOverride": release,
        "existingSecret": release,
        "tls": {"existingSecret": f"{release}-tls"},
        "backups": {"enabled": True},
        "protocols": ports,
        "collector": {"tokenSecret": f"{release}-collector", "settings": collecting},
        "gateway": {"enabled": has_gateway, "tokenSecret": f"{release}-gateway"},
    }
    return {**folder, "kustomization.yaml": _yaml(kustomization), "values.yaml": _yaml(values)}


def _node_files(
    shared: Shared,
    operator: Folder,
    own: dict[str, str],
    hosts: Sequence[str],
    now: datetime.datetime,
) -> Folder:
    settings = {**folders.shared_settings(_MOUNT, shared, operator), **own}
    # Only commands that an operator runs inside a node's container read the admin's token.
    folder = {name: operator[name] for name in (*folders.SHARED, "admin.token")}
    if "founding.access" in operator:
        settings["access.founding_file"] = f"{_MOUNT}/founding.access"
        folder["founding.access"] = operator["founding.access"]
    return {
        **folder,
        **folders.certificate("node", hosts, shared, operator, now),
        **folders.packaged("receivers.toml"),
        # This file comes last, because it marks the folder as complete.
        "cluster.toml": ("# The same for every node.\n" + toml_of(settings)).encode(),
    }


def _yaml(document: object) -> bytes:
    return str(yaml.safe_dump(document, sort_keys=False)).encode()
