"""The checks that only `doctor` runs on the nodes' facts: the production checklist.

None changes the rating. A `warning` is a mistake in nearly every cluster; what a sound cluster may
intend is `advice`. The texts are in English only, like the rest of the command line.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace

from ssgovern.model.hosts import is_loopback
from ssgovern.sdk.client.values import ClusterStatus
from ssgovern.server.health.backups import advise_backups
from ssgovern.server.health.causes import rejections, remedy_for
from ssgovern.server.health.findings import Finding, Level, by_node, grouped, named, span
from ssgovern.server.health.nodes import Facts
from ssgovern.server.health.restores import check_restores
from ssgovern.server.health.tokens import check_tokens
from ssgovern.wire.pb.access_pb2 import AccessChanged
from ssgovern.wire.pb.health_pb2 import NodeFacts
from ssgovern.wire.pb.native_pb2 import AuditEntry

DISK_FREE_BYTES_LOW = 1 << 30
_DAY_MS = 86_400_000
_DESCRIPTORS_MIN = 8_000
_CONNECTIONS_MIN = 250
_ROUND_TRIP_MS_MAX = 50
_VOLATILE = ("tmpfs", "ramfs")
_REMOTE = ("nfs", "cifs", "smb", "fuse.", "ceph", "9p")
_TEMPORARY = ("/tmp/", "/var/tmp/")
_HARMFUL = ("admin", "write", "config-publish", "config-read-secret", "config-approve")
_LOOKUPS = (
    *("list_config", "groups_config", "check_config", "list_services", "subscribers"),
    *("access", "health"),
)
"""Our own commands try these requests, and work without them if they are denied."""


def check_list(status: ClusterStatus, facts: Facts) -> Iterator[Finding]:
    """Check each node and the cluster's layout. Nodes with the same fault share one finding."""
    is_clustered = len(status.nodes) > 1
    yield from _merged(
        {
            node: [
                *_storage(node_facts),
                *_process(node_facts),
                *_security(node_facts),
                *_settings(node_facts.settings, is_clustered=is_clustered),
            ]
            for node, node_facts in facts.items()
        }
    )
    yield from _layout(status, facts)
    yield from advise_backups(facts)
    yield from _refused_clients(facts)
    if is_clustered:
        yield from _replication(status)
        yield from _peers(facts)


def _refused_clients(facts: Facts) -> Iterator[Finding]:
    """This is only advice, because anybody can cause a refusal."""
    by_port: dict[str, set[str]] = {}
    for client in (client for node in facts.values() for client in node.refused_clients):
        if not (client.rules_item or client.has_stopped_listening):
            line = f"{client.name or 'a client'} at {client.address}: {client.reason or 'refused'}"
            by_port.setdefault(client.port, set()).add(line)
    remedy = "correct their credentials, or give them the right or the setting that they lack."
    for port, lines in sorted(by_port.items()):
        problem = f"the {port} port keeps refusing {len(lines)} of its clients"
        yield Finding("client-refused", "advice", problem, remedy, "; ".join(sorted(lines)[:10]))


def _merged(of_nodes: Mapping[int, Iterable[Finding]]) -> Iterator[Finding]:
    details: dict[Finding, dict[int, str]] = {}
    for node, findings in of_nodes.items():
        for node_finding in findings:
            details.setdefault(replace(node_finding, detail=""), {})[node] = node_finding.detail
    for finding, of in details.items():
        values = grouped(of)
        yield replace(
            finding,
            problem=f"{named(of)}: {finding.problem}",
            detail=by_node(of) if len(values) > 1 else next(iter(values)),
            nodes=tuple(sorted(of)),
        )


def _storage(facts: NodeFacts) -> Iterator[Finding]:
    machine, move = facts.machine, "put data_dir on a local disk that survives a restart."
    where = f"{machine.data_path} on {machine.file_system}"
    if machine.file_system in _VOLATILE:
        yield Finding("data-dir", "warning", "the data is only in memory", move, where)
    elif machine.file_system.startswith(_REMOTE):
        yield Finding("data-dir", "warning", "the data is on a network file system", move, where)
    elif machine.file_system == "overlay" or machine.data_path.startswith(_TEMPORARY):
        yield Finding("data-dir", "advice", "the data is in a temporary place", move, where)
    if facts.disk_free_bytes < 5 << 30 and not facts.disk_fault:
        level: Level = "warning" if facts.disk_free_bytes < DISK_FREE_BYTES_LOW else "advice"
        problem, free = "the disk has less than 5 GiB free", f"{facts.disk_free_bytes >> 20} MiB"
        yield Finding("disk-space", level, problem, "free some space, or enlarge the disk.", free)
    if machine.log_writes_slow >= max(3, machine.log_writes / 10):
        # Only advice: a busy processor lengthens the measured time too.
        yield Finding(
            "disk-slow",
            "advice",
            "the disk syncs slowly",
            "give data_dir an SSD that other programs do not keep busy.",
            f"{machine.log_writes_slow} of {machine.log_writes} writes took over 100 ms",
        )


def _process(facts: NodeFacts) -> Iterator[Finding]:
    machine, status = facts.machine, facts.status
    if 0 < facts.descriptors_max < _DESCRIPTORS_MIN or machine.connections_refused:
        yield Finding(
            "descriptors",
            "warning" if facts.descriptors_max < 2_048 or machine.connections_refused else "advice",
            "the limit of file descriptors is low",
            "raise LimitNOFILE= of the unit, or `ulimit -Hn`, above the number of clients.",
            (
                f"{facts.descriptors_max} can be used for connections;"
                f" {machine.connections_refused} clients were rejected"
            ),
        )
    if 0 < machine.memory_bytes_max < status.resident_bytes * 1.5:
        used = f"{status.resident_bytes >> 20} of {machine.memory_bytes_max >> 20} MiB"
        remedy = "raise MemoryMax= of the unit, or the container's limit."
        yield Finding("memory", "warning", "the process is near its memory limit", remedy, used)
    if status.details.loop_stall_ms >= 1_000:
        problem, remedy = (
            "the process stalled recently",
            "give the node a CPU core of its own, and make sure that it does not swap.",
        )
        yield Finding("stalls", "advice", problem, remedy, span(status.details.loop_stall_ms))
    if status.sessions_protected:
        yield Finding(
            "mass-expiry",
            "warning",
            "many clients stopped sending heartbeats at once, so their instances expire late",
            "check the network between clients and nodes; see `ss-govern sessions`.",
        )
    if not machine.is_supervised:
        remedy = (
            "run the node under a supervisor, such as systemd, so that it restarts after a failure."
        )
        yield Finding(
            "supervisor", "advice", "the process was not started by a known supervisor", remedy
        )
    if machine.configuration_fault:
        yield Finding(
            "configuration-file",
            "warning",
            "a restart would fail with the current configuration",
            "run `ss-govern server --check` with that configuration, and correct it.",
            machine.configuration_fault,
        )
    if machine.changed_settings:
        yield Finding(
            "restart-pending",
            "warning",
            "the configuration has changed since the node started",
            "restart the node to apply it, or undo the change.",
            ", ".join(machine.changed_settings),
        )


def _security(facts: NodeFacts) -> Iterator[Finding]:
    machine, settings = facts.machine, facts.settings
    level: Level = "advice" if _is_local(settings["listen.host"]) else "warning"
    if not machine.is_access_controlled:
        problem, remedy = "access control is off", "`ss-govern access init` turns it on."
        yield Finding("access-off", level, problem, remedy)
    elif settings["listen.insecure"] == "true":
        remedy = "remove it: with an empty data_dir, the node would start without access control."
        yield Finding("access-off", "warning", "listen.insecure is set", remedy)
    if not settings["tls.cert"]:
        if "true" in map(settings.get, ("listen.trusted_network", "listen.published_locally")):
            level = "advice"
        remedy = (
            "tokens and secrets cross the network unencrypted. Set tls.cert, tls.key and tls.ca."
        )
        if settings.get("cluster.peers"):
            remedy += " With the Helm chart, set tls.existingSecret instead; all nodes must stop."
        if level == "warning":
            remedy += " From 0.10 on, a node needs either TLS or listen.trusted_network."
        yield Finding("tls-off", level, "TLS is off", remedy)
    if facts.certificates:
        left_ms = (
            min(certificate.not_after_ms for certificate in facts.certificates) - facts.answered_ms
        )
        # A node that has reloaded its certificate before probably gets new ones automatically.
        is_urgent = left_ms < 7 * _DAY_MS and not machine.certificate_reloads
        if 0 < left_ms < 30 * _DAY_MS:
            yield Finding(
                "certificate-expiry",
                "warning" if is_urgent else "advice",
                "a certificate expires within 30 days",
                "renew it; nodes reload the files without a restart.",
                f"in {span(left_ms)}",
            )
    for key in machine.exposed:
        can, flag = ("read or write", "-R ") if key == "data_dir" else ("read", "")
        problem, remedy = (
            f"every user of the machine can {can} {key}",
            f"run `chmod {flag}o-rwx` on it.",
        )
        yield Finding("file-permissions", "warning", problem, remedy, settings[key])
    rotate = "run `ss-govern cluster secret --rotate`, which prints the next step of a rotation."
    if machine.has_weak_secret:
        yield Finding("weak-secret", "warning", "the cluster secret is easily guessed", rotate)
    if len(facts.secrets.marks) > 1:
        yield Finding(
            "secret-rotation",
            "advice",
            "two cluster secrets are accepted, so a rotation is unfinished",
            rotate,
        )
    if settings["access.admin_token_hash"]:
        remedy = (
            "replace it, wherever a program or a file admin.token has it, by a token from"
            " `ss-govern access tokens create --role admin`. On Kubernetes, that includes the"
            " Secret, and a collector without collector.tokenSecret must then restart. Only then"
            " remove access.admin_token_hash from every node, and restart them in turn."
        )
        yield Finding("first-token", "advice", "the first admin token still works", remedy)
    if "admin=*" in settings["sso.roles"].replace(" ", "").replace("\n", ";").split(";"):
        problem, remedy = "everybody who can sign on is an admin", "name a group in sso.roles."
        yield Finding("sso-roles", "warning", problem, remedy)
    for key, value in sorted(settings.items()):
        is_list = key == "http.trusted_proxies" or key.endswith(".allowed_networks")
        if is_list and any(part.strip().endswith("/0") for part in value.split(",")):
            remedy = "list only your own networks."
            yield Finding("any-address", "warning", f"{key} trusts every address", remedy, value)


def _settings(settings: Mapping[str, str], *, is_clustered: bool) -> Iterator[Finding]:
    def odd(key: str, level: Level, effect: str) -> Finding:
        problem = f"{key} = {settings[key]}: {effect}"
        return Finding("setting", level, problem, "remove the setting, unless you intend this.")

    if is_clustered and settings["cluster.acks"] in ("primary", "1"):
        yield odd("cluster.acks", "warning", "a failover can lose acknowledged writes")
    if settings["durability"] != "sync":
        yield odd("durability", "warning", "a power cut loses the latest acknowledged writes")
    if (ttl_ms := int(settings["session.ttl_ms"])) < 3_000:
        yield odd("session.ttl_ms", "warning", "a short pause of a client removes its instances")
    elif ttl_ms > 120_000:
        yield odd(
            "session.ttl_ms",
            "warning",
            "the instances of a dead machine keep receiving calls for that long",
        )
    for key, off in (("protection.share", "1.0"), ("protection.hold_ms", "0")):
        if settings[key] == off:
            yield odd(key, "warning", "a network fault can expire all instances at once")
    for key in ("limits.connections_max", "limits.connections_per_address_max"):
        if int(settings[key]) < _CONNECTIONS_MIN:
            yield odd(key, "warning", "clients beyond that number are rejected")
    if int(settings["storage.wal_bytes_before_snapshot"]) > 8 << 30:
        yield odd("storage.wal_bytes_before_snapshot", "warning", "the log fills the disk")
    if settings["config.versions_kept"] == "1" and settings["config.days_kept"] == "0":
        yield odd("config.versions_kept", "warning", "no configuration can be rolled back")
    if settings["log.level"] == "debug":
        yield odd("log.level", "advice", "the log slows the node and fills its disk")
    if settings["log.level"] == "error":
        yield odd("log.level", "advice", "warnings are lost")
    if _is_local(settings["listen.host"]):
        return
    for key, value in sorted(settings.items()):
        section, _, name = key.partition(".")
        if (
            name == "host"
            and value
            and _is_local(value)
            and settings.get(f"{section}.port", "0") != "0"
        ):
            yield Finding(
                "loopback",
                "advice" if section == "http" else "warning",
                f"{key} = {value}: other machines cannot reach {section}.port",
                f"set {key} to an address of the machine, unless a local proxy serves it.",
            )


def _is_local(hosts: str) -> bool:
    return all(map(is_loopback, hosts.split(",")))


def _layout(status: ClusterStatus, facts: Facts) -> Iterator[Finding]:
    machines = {node.machine or node.node_id for node in status.nodes}
    if len(machines) < 3:
        remedy = "for production, use three machines, so that the cluster survives the loss of one."
        yield Finding("too-few-nodes", "advice", "there are fewer than three machines", remedy)
        return
    host_names = {node: node_facts.machine.host_name for node, node_facts in facts.items()}
    voters = [node for node in status.nodes if node.candidate]
    zones = {node.node_id: node.zone for node in status.nodes}
    remedy = "put the candidates into three zones, and set node.zone on every node."
    most = max(Counter(node.zone for node in voters).values(), default=0)
    if any(zones.values()) and not all(zones.values()):
        yield Finding("zones", "warning", "only some nodes have a zone", remedy, by_node(zones))
    elif most > len(voters) / 2:
        problem = "most candidates are in one zone, whose loss would stop the cluster"
        yield Finding("zones", "advice", problem, remedy, by_node(zones))
    hosts = {node.node_id: host_names.get(node.node_id, "") for node in voters}
    for host, ids in grouped(hosts).items():
        if host and len(ids) > 1:
            problem = f"{named(ids)} are candidates, and seem to share a machine"
            yield Finding(
                "one-machine",
                "advice",
                problem,
                "run each candidate on its own machine.",
                host,
                tuple(ids),
            )
    addresses = {node.node_id: node.address for node in status.nodes}
    local = [node for node, at in addresses.items() if is_loopback(host_of(at))]
    if 0 < len(local) < len(addresses):
        problem = f"other machines cannot reach {named(local)} at a loopback address"
        remedy = "set listen.advertise to an address of the machine."
        yield Finding("loopback", "warning", problem, remedy, by_node(addresses), tuple(local))


def host_of(address: str) -> str:
    """Return the host of `host:port` or `[host]:port`."""
    return address.rpartition(":")[0].strip("[]")


def _replication(status: ClusterStatus) -> Iterator[Finding]:
    def odd(name: str, level: Level, effect: str, better: str) -> Finding:
        problem = f"{name} is {getattr(status, name)}: {effect}"
        return Finding(
            "cluster-setting", level, problem, f"run `ss-govern cluster settings {better}`."
        )

    usual = "--copies 3 --min-in-sync 2"
    if len({node.machine or node.node_id for node in status.nodes}) >= 3:
        if 1 < status.copies == status.min_in_sync:
            yield odd("min_in_sync", "warning", "one stopped node stops writes", usual)
        elif status.copies > 1 == status.min_in_sync:
            yield odd("min_in_sync", "warning", "a write may be on only one disk", usual)
    if status.fence_after_ms > 30_000:
        effect = "a dead node's shards stay unavailable for that long"
        yield odd("fence_after_ms", "warning", effect, "--fence-after-ms 5000")
    if 0 < status.lost_after_ms < 20_000:
        effect = "even a restart makes the cluster copy the node's shards"
        yield odd("lost_after_ms", "advice", effect, "--lost-after-ms 60000")


def _peers(facts: Facts) -> Iterator[Finding]:
    far = {
        link.node_id: f"{link.round_trip_us // 1000} ms from node {node}"
        for node, node_facts in facts.items()
        for link in node_facts.links
        if link.round_trip_us > _ROUND_TRIP_MS_MAX * 1000
    }
    if far:
        yield Finding(
            "latency",
            "advice",
            "the network between nodes is slow, and every write waits for it",
            "keep a cluster in one region; link regions with `ss-govern sites`.",
            by_node(far),
            tuple(sorted(far)),
        )
    rejected = {
        node: why
        for node_facts in facts.values()
        for node, why in node_facts.machine.rejected_nodes.items()
    }
    causes = {
        n: c for node_facts in facts.values() for n, c in node_facts.machine.rejected_causes.items()
    }
    explained = rejections(facts)
    for node, why in sorted(rejected.items()):
        problem = f"a process that connected as node {node} was rejected"
        remedy = (
            remedy_for(causes.get(node, "")) or "correct that process's configuration, or stop it."
        )
        if node in explained:
            remedy = explained[node].remedy
        yield Finding("rejected-node", "warning", problem, remedy, why, (node,))


def check_access(
    state: AccessChanged, built_in: Mapping[str, Iterable[str]], facts: Facts, now_ms: int
) -> Iterator[Finding]:
    """Check tokens, and the roles of anonymous clients. `built_in` maps roles to their actions."""
    actions = {
        role.name: {a for grant in role.grants for a in grant.actions} for role in state.roles
    }
    actions |= {name: set(names) for name, names in built_in.items()}
    yield from _merged(
        {node: _anonymous(node_facts.settings, actions) for node, node_facts in facts.items()}
    )
    yield from _merged(
        {node: _plain_ports(node_facts.settings) for node, node_facts in facts.items()}
    )
    yield from check_tokens(state.tokens, facts, now_ms)
    yield from check_restores(state)


def check_denials(entries: Iterable[AuditEntry], now_ms: int) -> Iterator[Finding]:
    """Name those who were repeatedly denied the same action in the last hour.

    The console does not count: a person sees the denial there, and may only have followed a link.
    """
    denied = Counter(
        (entry.who, entry.action)
        for entry in entries
        if entry.outcome == "permission_denied"
        and now_ms - entry.time_ms < _DAY_MS / 24
        and entry.action not in _LOOKUPS
        and entry.way != "console"
    )
    if often := [f"{who}: {what}, {n} times" for (who, what), n in denied.most_common(5) if n > 2]:
        problem = "clients were repeatedly denied a request in the last hour"
        remedy = "see `ss-govern audit`; if they need the right, give them a role that has it."
        yield Finding("denied", "advice", problem, remedy, "; ".join(often))


def _plain_ports(settings: Mapping[str, str]) -> Iterator[Finding]:
    for key, value in sorted(settings.items()):
        section, _, name = key.partition(".")
        is_on = name == "accept_plain" and value.lower() == "true" and settings.get("tls.cert")
        if is_on and settings[f"{section}.port"] != "0":
            problem = f"the {section} port accepts connections without TLS"
            remedy = f"once all its clients use TLS, remove {key}."
            yield Finding("plain-port", "advice", problem, remedy)


def _anonymous(settings: Mapping[str, str], actions: Mapping[str, set[str]]) -> Iterator[Finding]:
    for key, value in sorted(settings.items()):
        section, _, name = key.partition(".")
        if name != "anonymous_roles" or not value or settings[f"{section}.port"] == "0":
            continue
        for role in map(str.strip, value.split(",")):
            problem = f"{key} gives the role {role} to clients without credentials"
            if role not in actions:
                remedy = "no such role exists: create it, or correct the name."
                yield Finding("anonymous", "warning", problem, remedy)
            else:
                level: Level = "advice" if actions[role].isdisjoint(_HARMFUL) else "warning"
                remedy = (
                    "unless you intend this, give those clients credentials, or name a role"
                    " with fewer rights."
                )
                yield Finding("anonymous", level, problem, remedy)
