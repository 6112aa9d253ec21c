"""`cluster init`: write a folder for each machine of a secure cluster, and one for the operator.

Contacts no node. Invariant: everything is validated before the first file is written, and no file
is overwritten; `--add` only appends to the operator's list of nodes.
"""

from __future__ import annotations

import datetime
import ipaddress
import json
import os
import re
import shlex
import tomllib
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

import click

from ssgovern.cli.exits import EXIT_OK
from ssgovern.errors import ConfigError
from ssgovern.limits import PROCESS_ID_STEP
from ssgovern.model.hosts import Address, is_any, is_loopback, parse_address
from ssgovern.runtime.container import check_writable

if TYPE_CHECKING:
    from ssgovern.cli.cluster.init.folders import Folder, PlannedNode, Shared

_PORTS = {
    "nacos": 8848,
    "eureka": 8761,
    "consul": 8500,
    "zookeeper": 2181,
    "dns": 8600,
    "seata": 8091,
    "sentinel": 8858,
    "spring-config": 8888,
    "skywalking": 11800,
}
_OPERATOR, _GATEWAY, _KUBERNETES = "operator", "gateway", "kubernetes"
_NODES, _CHOICES = "nodes", "cluster.json"

_HELP = """\b
Examples:
  ss-govern cluster init 10.0.0.1 10.0.0.2 10.0.0.3
  ss-govern cluster init a.example b.example c.example --collector --gateway --ports nacos,dns
  ss-govern cluster init 10.0.0.1 10.0.0.2 10.0.0.3 --leave-nacos with-logins
  ss-govern cluster init 10.0.0.4 --add                 one more node, later
  ss-govern cluster init 10.0.1.1 10.0.1.2 10.0.1.3 --out new --keys-from cluster/operator
  ss-govern cluster init --kubernetes prod --ports nacos    for the Helm chart
\b
An ADDRESS is the HOST or HOST:PORT at which clients and the other nodes reach a node. Its console
is one port higher. The first three nodes vote; of fewer, only the first. TLS, access control and
the encryption of secret items are on. Copy each folder to its machine, and run its install.sh
(systemd) or start.sh (foreground). The folder `operator` stays with you.
"""
_CHART_STEPS = """\
To be notified when a node fails, name a receiver in {folder}/receivers.toml.
Then install the cluster, from a checkout and with your own image:
  kubectl create namespace {namespace}
  kubectl apply -k {folder}
  helm install {release} deploy/helm/ss-govern -n {namespace} -f {folder}/values.yaml \\
      --set image.repository=REGISTRY/ss-govern,priority=1000
Without rights to the whole cluster, omit priority. Then, or before Kubernetes 1.30, add
updateGuard=false.
"""
_CHART_RENEWAL = """\
To renew the certificate of a running cluster, copy it into the folder from which you installed the
cluster, and apply that folder. The pods need no restart:
  cp {folder}/node.pem {folder}/node.key {installed}
  kubectl apply -k {installed}
Do not apply {folder} to a running cluster, because it lacks your receivers and later changes.

Only if the cluster is lost, install it from {folder} and restore its backup, as
docs/en/operate/kubernetes.md describes.
"""
_CREDENTIALS = """\
The console's user is admin, and its password is in {operator}/admin.password.
Browsers and clients must trust {operator}/ca.pem. Back up {operator}."""
_PLAIN = """\
The Nacos port accepts plain connections beside TLS, so applications need no new settings. Whoever
can read the network can read their passwords and items. A plain connection is never an admin.
Once all clients use TLS, remove nacos.accept_plain from the nodes' settings."""
_LEAVING_NACOS = {
    "with-logins": "Before the switch, run `ss-govern migrate import-users`.",
    "without-logins": """\
As at your Nacos, whoever reaches that port needs no login to change any instance, and to read and
publish every ordinary item and the secrets from Nacos. Rules, other secrets and administration stay
closed. Once all clients log in, remove nacos.anonymous_roles too.""",
}
_REBUILT = """\
{operator} has the cluster's secrets, a NEW CA and a new admin token. To make them valid:
1. Replace ca.pem on every node, gateway and client by {operator}/ca.pem, which holds both CAs.
   Do this before you renew a certificate or add a node.
2. Set this under [access] in ss-govern.toml, and restart the nodes one at a time:
   admin_token_hash = "{line}"
3. Correct the ids in {operator}/nodes, if `ss-govern cluster status` shows other ones."""


@click.command(epilog=_HELP)
@click.argument("addresses", metavar="ADDRESS...", nargs=-1)
@click.option(
    *("-o", "--out"),
    type=click.Path(path_type=Path, file_okay=False),
    default="cluster",
    show_default=True,
    metavar="DIR",
    help="Where to write the folders.",
)
@click.option("--collector", is_flag=True, help="Collect telemetry on the first of these nodes.")
@click.option("--gateway", is_flag=True, help="Also write a folder for gateways.")
@click.option(
    "--ports",
    default="",
    metavar="NAME[=PORT],...",
    help=f"Serve the clients of {', '.join(_PORTS)}.",
)
@click.option(
    "--leave-nacos",
    type=click.Choice(list(_LEAVING_NACOS), case_sensitive=False),
    help="Take over the running clients of a Nacos, which log in or do not: open the Nacos port,"
    " and accept plain connections there beside TLS.",
)
@click.option(
    "--seata-networks",
    default="",
    metavar="CIDR,...",
    help="The networks that may use Seata's port, whose clients have no credentials.",
)
@click.option(
    "--sentinel-networks",
    default="",
    metavar="CIDR,...",
    help="The networks that may send Sentinel's heartbeats, which have no credentials.",
)
@click.option("--zones", default="", metavar="ZONE,...", help="The zone of each node, in order.")
@click.option(
    "--names",
    default="",
    metavar="HOST,...",
    help="Further names for all certificates, such as a load balancer's.",
)
@click.option("--add", is_flag=True, help="Add nodes or the gateway to the cluster in DIR.")
@click.option(
    "--id",
    "first_id",
    type=click.IntRange(1, PROCESS_ID_STEP - 1),
    help="With --add: the new node's id, if `cluster join` has used the next one.",
)
@click.option(
    "--keys-from",
    type=click.Path(path_type=Path, exists=True, file_okay=False),
    metavar="DIR",
    help="To restore a backup on new machines: reuse the CA, keys and credentials in DIR, the"
    " folder `operator` of the lost cluster.",
)
@click.option(
    "--rebuild-from",
    type=click.Path(path_type=Path, exists=True, file_okay=False),
    metavar="DIR",
    help="Write only the folder `operator` of a running cluster, if it is lost. DIR is a copy of a"
    " node's /etc/ss-govern. Repeat the cluster's addresses, --ports and --names.",
)
@click.option(
    "--kubernetes",
    metavar="NAMESPACE[/RELEASE]",
    help="Instead of addresses: write the Secrets and values of the Helm chart. The release is"
    " called ss-govern by default.",
)
@click.option(
    "--compose",
    type=click.Path(path_type=Path, file_okay=False),
    metavar="DIR",
    help="Instead of addresses: fill the shared volume of three-nodes.yaml, unless that is done.",
)
@click.option("--debug", is_flag=True, help="Show a traceback on errors.")
def init(
    addresses: tuple[str, ...],
    out: Path,
    collector: bool,
    gateway: bool,
    ports: str,
    leave_nacos: str | None,
    seata_networks: str,
    sentinel_networks: str,
    zones: str,
    names: str,
    add: bool,
    first_id: int | None,
    keys_from: Path | None,
    rebuild_from: Path | None,
    kubernetes: str | None,
    compose: Path | None,
    debug: bool,  # noqa: ARG001 - read by `cli.app`
) -> int:
    """Write the files of a secure cluster: a folder for each node, and one for you."""
    try:
        from ssgovern.cli.cluster.init import containers, folders
    except ModuleNotFoundError as error:
        raise click.ClickException(
            f"this command needs the package {error.name}: pip install '.[server]' in a checkout"
        ) from error

    given = _addresses(addresses)
    if (kubernetes or compose) and (given or zones or add or (compose and (kubernetes or ports))):
        raise click.UsageError(
            "--kubernetes or --compose takes no addresses, --zones or --add, and --compose takes no"
            " --ports: set those in the chart's values, or in the compose file. There each node"
            " needs a port of its own, as in three-nodes-nacos.yaml"
        )
    if kubernetes:
        given, collector = containers.pod_addresses(*_release(kubernetes)), True
    elif compose:
        if os.path.exists(compose / "cluster.toml"):
            click.echo(f"{compose} is set up already.")
            return EXIT_OK
        check_writable(compose)
        given = list(containers.COMPOSE_NODES)
    if not given and (collector or not (add and gateway)):
        raise click.UsageError("name the nodes' addresses, such as 10.0.0.1 10.0.0.2 10.0.0.3")
    if zones and len(_listed(zones)) != len(given):
        raise click.UsageError(f"--zones needs one zone for each of the {len(given)} addresses")
    if rebuild_from and (add or keys_from or gateway):
        raise click.UsageError("--rebuild-from cannot go with --add, --keys-from or --gateway")
    now = datetime.datetime.now(datetime.UTC)
    if add:
        if ports or seata_networks or sentinel_networks or names or leave_nacos:
            raise click.UsageError("an added node gets the --ports and --names of the first ones")
        if keys_from:
            raise click.UsageError("--keys-from is for a new cluster; --add uses the keys in --out")
        hint = "--add needs the --out of the first `cluster init`"
        operator, shared, known = _read_operator(out / _OPERATOR, hint, gateway=gateway)
    else:
        if first_id is not None:
            raise click.UsageError("--id needs --add")
        if keys_from:
            hint = "--keys-from needs the folder `operator` that `cluster init` wrote"
            operator, old, _ = _read_operator(keys_from, hint, gateway=gateway)
            token_id, kv_group = old.first_token_id, old.kv_group
            if leave_nacos == folders.WITHOUT_LOGINS != old.leave_nacos:
                raise click.UsageError(
                    "the lost cluster has no role for Nacos's clients without logins: use"
                    " --leave-nacos with-logins, and set nacos.anonymous_roles yourself"
                )
            if kubernetes:
                hint = "put a token with that role there, from `ss-govern access tokens create`"
                operator |= _read(keys_from, hint, "collector.token", "gateway.token")
        elif rebuild_from:
            hint = "--rebuild-from needs a copy of a node's /etc/ss-govern"
            operator, token_id = folders.rebuilt_files(
                _read(rebuild_from, hint, *folders.SHARED), now
            )
            kv_group = _kv_group_in(rebuild_from / "ss-govern.toml")
        else:
            operator, token_id = folders.founding_files(now, leave_nacos or "")
            kv_group = "consul"
        seata, sentinel = (
            ",".join(_listed(networks)) for networks in (seata_networks, sentinel_networks)
        )
        served = _ports(ports, seata=seata, sentinel=sentinel)
        if leave_nacos:
            served.setdefault("nacos", _PORTS["nacos"])
        if "skywalking" in served and not collector:
            raise click.UsageError("--ports skywalking needs --collector, which serves that port")
        kv_group = kv_group if "consul" in served else ""
        shared = folders.Shared(
            served, seata, _listed(names), token_id, sentinel, kv_group, leave_nacos or ""
        )
        known = []
    first_id = first_id or 1 + max((node.id for node in known), default=0)
    new = [
        folders.PlannedNode(
            first_id + n, address, _listed(zones)[n] if zones else "", collector and n == 0
        )
        for n, address in enumerate(given)
    ]
    nodes = [*known, *new]
    _check_together(nodes, shared)
    candidates = [] if add else new[: 3 if len(new) >= 3 else 1]
    made = {
        f"node-{node.id}": folders.node_folder(node, nodes, candidates, shared, operator, now)
        for node in new
        if not (rebuild_from or kubernetes or compose)
    }
    if kubernetes and not rebuild_from:
        made[_KUBERNETES] = containers.chart_folder(
            *_release(kubernetes), shared, operator, now, has_gateway=gateway
        )
    elif gateway:
        made[_GATEWAY] = folders.gateway_folder(nodes, operator)
    if not add:
        made[_OPERATOR] = operator | {
            "env": folders.operator_settings(out.absolute() / _OPERATOR, nodes),
            _CHOICES: json.dumps(shared._asdict(), indent=2).encode(),
        }
    volume = {compose: containers.compose_folder(shared, operator, now)} if compose else {}
    _write(out, made, volume, new, is_added=add)
    if rebuild_from:
        line = folders.first_token_hash(operator, shared)
        click.echo(_REBUILT.format(operator=out / _OPERATOR, line=line))
        return EXIT_OK
    if shared.kv_group and not add:
        click.echo(
            f"Consul's keys are the items of the group {shared.kv_group}. Pass `--kv-group"
            f" {shared.kv_group}` to `migrate from-consul`.\n"
        )
    if leave_nacos:
        click.echo(f"{_PLAIN}\n{_LEAVING_NACOS[leave_nacos]}\n")
    if kubernetes:
        namespace, release = _release(kubernetes)
        folder = shlex.quote(str(out / _KUBERNETES))
        if keys_from:
            beside = keys_from.parent / _KUBERNETES
            installed = shlex.quote(str(beside)) if beside.is_dir() else "INSTALLED_FOLDER"
            click.echo(_CHART_RENEWAL.format(folder=folder, installed=installed))
        else:
            click.echo(_CHART_STEPS.format(folder=folder, namespace=namespace, release=release))
    if kubernetes or compose:
        click.echo(_CREDENTIALS.format(operator=out / _OPERATOR))
        return EXIT_OK
    _print_steps(out, new, shared, gateway_port=folders.GATEWAY_PORT if gateway else 0, add=add)
    if keys_from:
        click.echo(
            "\nBefore you run any install.sh, restore the backup on the machine of node-1:\n"
            "  ss-govern restore FILE --data-dir /var/lib/ss-govern   (with start.sh: node-1/data)"
            "\nAdd --access-from OLD_DATA_DIR, or --revive-credentials if the old data is lost."
        )
    return EXIT_OK


# --- what was given --------------------------------------------------------------------------


def _listed(text: str) -> list[str]:
    return text.replace(",", " ").split()


def _addresses(texts: Sequence[str]) -> list[Address]:
    found: list[Address] = []
    for text in _listed(" ".join(texts)):
        try:
            address = parse_address(text).folded
        except ValueError as error:
            raise click.UsageError(f"{text!r} is not HOST or HOST:PORT. {error}") from None
        if is_any(address.host) or not 0 < address.port < 65535:
            raise click.UsageError(f"nobody can dial {text}: name the machine's address")
        if any(
            other.host == address.host and abs(other.port - address.port) < 2 for other in found
        ):
            raise click.UsageError(f"{text} is taken: each node needs its port and the next one")
        found.append(address)
    return found


def _release(text: str) -> tuple[str, str]:
    """Return the namespace and the name of a Helm release."""
    match = re.fullmatch(r"([a-z0-9][-a-z0-9]{0,62})(?:/([a-z][-a-z0-9]{0,41}))?", text)
    if match is None:
        raise click.UsageError(
            "--kubernetes: expected NAMESPACE or NAMESPACE/RELEASE, in small letters, digits and"
            " hyphens"
        )
    return match[1], match[2] or "ss-govern"


def _ports(text: str, **networks: str) -> dict[str, int]:
    ports = {}
    for name, _, port in (pair.partition("=") for pair in _listed(text.lower())):
        if name not in _PORTS or (port and not (port.isdecimal() and 0 < int(port) < 65536)):
            raise click.UsageError(f"--ports: expected NAME or NAME=PORT, of {', '.join(_PORTS)}")
        ports[name] = int(port or _PORTS[name])
    for name, allowed in networks.items():
        if (name in ports) != bool(allowed):
            raise click.UsageError(
                f"--ports {name} and --{name}-networks go together: {name.title()}'s clients send"
                " no credentials, so name the applications' networks, such as 10.1.0.0/16"
            )
        for network in _listed(allowed):
            try:
                ipaddress.ip_network(network)
            except ValueError as error:
                raise click.UsageError(f"--{name}-networks: {error}") from None
    return ports


def _check_together(nodes: Sequence[PlannedNode], shared: Shared) -> None:
    if len({is_loopback(node.address.host) for node in nodes}) > 1:
        raise click.UsageError("other machines cannot reach a loopback address: name its own")
    if len({node.id for node in nodes}) < len(nodes):
        raise click.UsageError("that --id has been used, and ids are never reused")
    for node in nodes:
        ports = [node.address.port, node.address.port + 1, *shared.ports.values()]
        if twice := [port for port in ports if ports.count(port) > 1]:
            raise click.UsageError(f"{node.address.host} would use the port {twice[0]} twice")


# --- files -----------------------------------------------------------------------------------


def _read(folder: Path, hint: str, *needed: str) -> Folder:
    """Read the needed files, and those that only a rebuilt folder lacks."""
    optional = ("gateway.token", "collector.token", "admin.password", "founding.access")
    try:
        names = (*needed, *(name for name in optional if (folder / name).exists()))
        return {name: (folder / name).read_bytes() for name in names}
    except OSError as error:
        raise ConfigError(f"cannot read {error.filename}: {error.strerror}; {hint}") from None


def _kv_group_in(file: Path) -> str:
    """Return a node's `consul.kv_group`; empty if it has none, or only its secrets were copied."""
    try:
        settings = tomllib.loads(file.read_text()) if file.exists() else {}
    except (OSError, ValueError) as error:
        raise ConfigError(f"cannot read {file}: {error}") from None
    return str(settings.get("consul", {}).get("kv_group", ""))


def _read_operator(
    folder: Path, hint: str, *, gateway: bool
) -> tuple[Folder, Shared, list[PlannedNode]]:
    from ssgovern.cli.cluster.init.folders import SHARED, PlannedNode, Shared

    hint += "; --rebuild-from replaces a lost folder"
    files = _read(folder, hint, _CHOICES, _NODES, *SHARED, "ca.key", "admin.token")
    if gateway:
        files |= _read(folder, "copy it from a gateway's machine", "gateway.token")
    try:
        shared = Shared(**json.loads(files.pop(_CHOICES)))
        pairs = [line.split("@") for line in files.pop(_NODES).decode().split()]
        return files, shared, [PlannedNode(int(n), parse_address(at)) for n, at in pairs]
    except ValueError, TypeError:
        raise ConfigError(f"{_CHOICES} or {_NODES} in {folder} is damaged: restore it") from None


def _write(
    out: Path,
    made: Mapping[str, Folder],
    volumes: Mapping[Path, Folder],
    new: Sequence[PlannedNode],
    *,
    is_added: bool,
) -> None:
    check_writable(out)
    if taken := [out / name for name in made if os.path.lexists(out / name)]:
        how = "move it away" if is_added else "pass --add to add nodes, or choose another --out"
        raise ConfigError(f"{taken[0]} exists, and nothing was written: {how}")
    try:
        out.mkdir(mode=0o700, parents=True, exist_ok=True)
        for place, folder in (
            {out / name: files for name, files in made.items()} | {**volumes}
        ).items():
            place.mkdir(mode=0o700, exist_ok=place in volumes)
            # The command is often run in a checkout, from which secrets must not be committed.
            for file, content in {**folder, ".gitignore": b"*\n"}.items():
                path = place / file
                path.touch(0o700 if file.endswith(".sh") else 0o600, exist_ok=False)
                path.write_bytes(content)
        with (out / _OPERATOR / _NODES).open("a", encoding="utf-8") as listed:
            listed.writelines(f"{node.id}@{node.address}\n" for node in new)
    except OSError as error:
        raise ConfigError(
            f"cannot write {error.filename or out}: {error.strerror}; delete the unfinished"
            f" folders ({', '.join(made)}) before you try again"
        ) from None


def _print_steps(
    out: Path, new: Sequence[PlannedNode], shared: Shared, *, gateway_port: int, add: bool
) -> None:
    operator = out / _OPERATOR
    for node in new:
        collector = ", with the collector" if node.has_collector else ""
        click.echo(f"{out / f'node-{node.id}'}    for {node.address}{collector}")
    if gateway_port:
        click.echo(f"{out / _GATEWAY}   for each gateway's machine; it serves port {gateway_port}")
    if not add:
        click.echo(f"{operator}  for you alone: the CA's key and the admin's credentials")
    first, host = (f"node-{new[0].id}", new[0].address.host) if new else (_GATEWAY, "HOST")
    target = f"[{host}]" if ":" in host else host
    click.echo(f"""
Copy each folder to its machine, and start it (without systemd: start.sh):
  scp -r {shlex.quote(str(out / first))} {target}: && ssh -t {host} sudo sh {first}/install.sh
Then check the cluster:
  . {shlex.quote(str(operator / "env"))} && ss-govern doctor
""")
    if add:
        click.echo(f"The secrets are those in {operator}; update them there after a rotation.")
        if new:
            click.echo("Give each new node the same receivers.toml as the others.")
            click.echo("Add its address to the settings of Spring starters and Nacos clients too.")
        return
    console = Address(host, new[0].address.port + 1)
    click.echo(f"Console: https://{console}, user admin, password in {operator}/admin.password")
    click.echo(f"Browsers and clients must trust {operator}/ca.pem. Back up {operator}.")
    click.echo(
        "Each voting node writes a daily backup to /var/lib/ss-govern-backups (with start.sh:"
        " ./backups).\nCopy those files off the machines too: a backup there is lost with them."
    )
    click.echo("To be notified when a node fails, name a receiver in each node's receivers.toml.")
    if "dns" in shared.ports:
        click.echo("DNS has no credentials: whoever reaches its port can look up every service.")
    if len(new) < 3:
        click.echo("Only a cluster of three nodes or more survives the loss of any one.")
