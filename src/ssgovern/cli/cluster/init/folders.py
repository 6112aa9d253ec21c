"""Builds the contents of the folders that `cluster init` writes. Writes nothing itself.

Invariants: the CA's key and the admin's credentials are only in the operator's folder, and a
gateway's folder has no secret but its own token. Paths begin with `./`, so that a folder runs where
it is; `install.sh` makes them absolute.
"""

from __future__ import annotations

import datetime
import ipaddress
import secrets
import shlex
from collections.abc import Mapping, Sequence
from importlib import resources
from pathlib import Path
from typing import NamedTuple

from ssgovern.cli.cluster.join import toml_of
from ssgovern.cli.new_secret import new_secret
from ssgovern.core.controller.access import (
    ADMIN,
    ANONYMOUS_OF_NACOS,
    ANY,
    EMPTY_ACCESS,
    AccessChange,
    Grant,
    Role,
    Token,
    User,
)
from ssgovern.model.hosts import Address, is_loopback
from ssgovern.server.node.access.passwords import hash_now
from ssgovern.server.node.access.store import content_of
from ssgovern.server.node.tls.certificates import CertifiedKey, issue, make_ca
from ssgovern.server.service.access import ACTIONS_OF_NACOS, new_token, token_hash

Folder = dict[str, bytes]
"""The contents of files, by name."""

SHARED = ("ca.pem", "cluster.secret", "config.keys")
"""The operator's files that every node has too."""
GATEWAY_PORT = 8080
WITHOUT_LOGINS = "without-logins"
_OTLP_PORTS = {"telemetry.http_port": 4318, "telemetry.grpc_port": 4317}
_SCRIPTS = ("install.sh", "start.sh")
_PORT_STEP = 10
_KEY_BYTES = 32
_GATEWAY_ROLE = Role(
    "gateway",
    (
        Grant("default", "*/*", ("read", "config-read")),
        Grant("default", "default/gateway", ("register",)),
    ),
)
_NACOS_ROLE = Role(ANONYMOUS_OF_NACOS, (Grant(ANY, f"{ANY}/{ANY}", ACTIONS_OF_NACOS),))


class Shared(NamedTuple):
    """The choices that also apply to nodes that are added later."""

    ports: Mapping[str, int]
    """The ports for other registries' clients, by section."""
    seata_networks: str
    names: Sequence[str]
    """Further names in every certificate."""
    first_token_id: str
    sentinel_networks: str = ""
    kv_group: str = ""
    """The group of Consul's keys. Empty for a cluster that keeps them in the default group."""
    leave_nacos: str = ""
    """`with-logins` or `without-logins` for a cluster that takes over the clients of a Nacos."""


class PlannedNode(NamedTuple):
    """What distinguishes one node from the others."""

    id: int
    address: Address
    zone: str = ""
    has_collector: bool = False


def founding_files(now: datetime.datetime, leave_nacos: str = "") -> tuple[Folder, str]:
    """Generate a new cluster's credentials; return the operator's files and the token's id."""
    ca = make_ca(f"ss-govern CA {secrets.token_hex(4)}", now)
    admin, gateway, collector = (new_token(secrets.token_bytes) for _ in range(3))
    password, now_ms = secrets.token_urlsafe(15), int(now.timestamp() * 1000)
    narrow = ((gateway, "gateway", "gateways"), (collector, "telemetry-collector", "collectors"))
    access = AccessChange(
        users=(User("admin", hash_now(password), (ADMIN,)),),
        tokens=tuple(
            Token(token.id, token.hash, "", (role,), f"cluster init: {users}", now_ms)
            for token, role, users in narrow
        ),
        roles=(_GATEWAY_ROLE, _NACOS_ROLE) if leave_nacos == WITHOUT_LOGINS else (_GATEWAY_ROLE,),
    )
    lines = {
        "admin.token": admin.text,
        "admin.password": password,
        "gateway.token": gateway.text,
        "collector.token": collector.text,
        "cluster.secret": new_secret(),
        "config.keys": secrets.token_hex(_KEY_BYTES),
    }
    return {
        **{name: f"{line}\n".encode() for name, line in lines.items()},
        "ca.pem": ca.cert,
        "ca.key": ca.key,
        "founding.access": content_of(EMPTY_ACCESS.changed(access)),
    }, admin.id


def rebuilt_files(of_node: Folder, now: datetime.datetime) -> tuple[Folder, str]:
    """Like `founding_files`, for a running cluster. A node has no CA key and no admin's token."""
    fresh, token_id = founding_files(now)
    trusted = of_node["ca.pem"].rstrip() + b"\n" + fresh["ca.pem"]
    private = {name: fresh[name] for name in ("ca.key", "admin.token")}
    return {**of_node, **private, "ca.pem": trusted}, token_id


def operator_settings(folder: Path, nodes: Sequence[PlannedNode]) -> bytes:
    """Return the script that points the command line at the cluster."""
    variables = {
        "SS_GOVERN_SERVER": _servers(nodes),
        "SS_GOVERN_TLS_CA": str(folder / "ca.pem"),
        "SS_GOVERN_TOKEN_FILE": str(folder / "admin.token"),
    }
    lines = [f"export {name}={shlex.quote(value)}\n" for name, value in variables.items()]
    return "".join(["unset SS_GOVERN_TOKEN\n", *lines]).encode()


def node_folder(
    node: PlannedNode,
    nodes: Sequence[PlannedNode],
    candidates: Sequence[PlannedNode],
    shared: Shared,
    operator: Folder,
    now: datetime.datetime,
) -> Folder:
    """Return the files of one of `nodes`. `candidates` is empty if the cluster exists already."""
    host = node.address.host
    listen = host if is_loopback(host) else _any_host(nodes)
    others = [other for other in nodes if other.address != node.address]
    # Nodes that share a host, as in a trial, cannot share its ports.
    shift = _PORT_STEP * sum(other.address.host == host and other.id < node.id for other in others)
    settings: dict[str, str | int | None] = {
        "data_dir": "./data",
        "node.id": node.id,
        "node.name": f"node-{node.id}",
        "node.zone": node.zone or None,
        "listen.host": listen,
        "listen.port": node.address.port,
        "listen.advertise": str(node.address),
        "http.host": listen,
        "http.port": node.address.port + 1,
        **shared_settings(".", shared, operator),
        **tls_settings("."),
        "telemetry.start": "always" if node.has_collector else "never",
        # A few copies survive the loss of a disk; one on every node of a large cluster is waste.
        "backup.dir": "./backups" if node in candidates else None,
    }
    folder = {name: operator[name] for name in SHARED}
    if node in candidates:
        settings["cluster.candidates"] = ",".join(f"{n.id}@{n.address}" for n in candidates)
        settings["cluster.copies"] = 1 if len(nodes) == 1 else None
        if "founding.access" in operator:
            settings["access.founding_file"] = "./founding.access"
            folder["founding.access"] = operator["founding.access"]
    else:
        settings["cluster.join"] = _servers(candidates or others)
    if node.has_collector and shift:
        settings |= {key: port + shift for key, port in _OTLP_PORTS.items()}
    for name, port in shared.ports.items():
        if name != "skywalking":
            settings |= {f"{name}.host": listen, f"{name}.port": port + shift}
        elif node.has_collector:
            settings["telemetry.skywalking_port"] = port + shift
    if "dns" in shared.ports:
        # An answer over UDP must come from the address that was asked.
        settings["dns.host"] = host if _is_ip(host) else listen
    head = "# `ss-govern server --help` lists all keys.\n"
    return {
        **folder,
        "ss-govern.toml": (head + toml_of(settings)).encode(),
        **certificate(f"node-{node.id}", [host], shared, operator, now),
        **packaged("ss-govern.service", "receivers.toml", *_SCRIPTS),
    }


def shared_settings(folder: str, shared: Shared, operator: Folder) -> dict[str, str | bool | None]:
    """Return the settings of every node, on a machine or in a container. `folder` has its files."""
    settings: dict[str, str | bool | None] = {
        "cluster.secret_file": f"{folder}/cluster.secret",
        "access.admin_token_hash": first_token_hash(operator, shared),
        "config.keys_file": f"{folder}/config.keys",
        "telemetry.receivers_file": f"{folder}/receivers.toml",
    }
    if shared.leave_nacos:
        settings["nacos.accept_plain"] = True
    if shared.leave_nacos == WITHOUT_LOGINS:
        settings["nacos.anonymous_roles"] = ANONYMOUS_OF_NACOS
    if "dns" in shared.ports:
        settings["dns.anonymous_roles"] = "reader"
    if "consul" in shared.ports and shared.kv_group:
        settings["consul.kv_group"] = shared.kv_group
    if "seata" in shared.ports:
        settings["seata.allowed_networks"] = shared.seata_networks
        settings["seata.anonymous_roles"] = "transactions-client"
    if "sentinel" in shared.ports:
        settings["sentinel.allowed_networks"] = shared.sentinel_networks
    return settings


def tls_settings(folder: str) -> dict[str, str]:
    """Return the settings that name the files of `certificate`, and the CA."""
    files = {"tls.cert": "node.pem", "tls.key": "node.key", "tls.ca": "ca.pem"}
    return {key: f"{folder}/{name}" for key, name in files.items()}


def certificate(
    name: str, hosts: Sequence[str], shared: Shared, operator: Folder, now: datetime.datetime
) -> Folder:
    """Issue a node's certificate, and return its two files."""
    ca = CertifiedKey(operator["ca.pem"], operator["ca.key"])
    names = list(dict.fromkeys((*hosts, *shared.names, "localhost", "127.0.0.1")))
    own = issue(ca, name, names, now, server=True)
    return {"node.pem": own.cert, "node.key": own.key}


def gateway_folder(nodes: Sequence[PlannedNode], operator: Folder) -> Folder:
    """Return the files of a gateway, which any number of machines may use."""
    settings = f"""\
# For HTTPS, add --certificates DIR --tls-port 443. See `ss-govern gateway --help`.
# Once installed, apply changes with `sh /etc/ss-govern-gateway/install.sh`: unlike a plain restart,
# that also allows or forbids ports below 1024.
GATEWAY_OPTIONS="--host {_any_host(nodes)} --port {GATEWAY_PORT}"
SS_GOVERN_SERVER="{_servers(nodes)}"
SS_GOVERN_TLS_CA="./ca.pem"
SS_GOVERN_TOKEN_FILE="./gateway.token"
SS_GOVERN_STATE_DIR="./data"
"""
    return {
        **{name: operator[name] for name in ("ca.pem", "gateway.token")},
        "gateway.env": settings.encode(),
        **packaged("ss-govern-gateway.service", *_SCRIPTS),
    }


def first_token_hash(operator: Folder, shared: Shared) -> str | None:
    """Return the first token's line, unless the operator has replaced that token."""
    start = f"ssg_{shared.first_token_id}_"
    token = operator["admin.token"].decode(errors="replace").strip()
    if not token.startswith(start):
        return None
    return f"{shared.first_token_id}:{token_hash(token.removeprefix(start)).hex()}"


def _is_ip(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def _servers(nodes: Sequence[PlannedNode]) -> str:
    return ",".join(dict.fromkeys(str(node.address) for node in nodes))


def _any_host(nodes: Sequence[PlannedNode]) -> str:
    return "::" if any(":" in node.address.host for node in nodes) else "0.0.0.0"


def packaged(*names: str) -> Folder:
    """Return files that are the same for every cluster."""
    files = resources.files(__package__) / "files"
    return {name: (files / name).read_bytes() for name in names}
