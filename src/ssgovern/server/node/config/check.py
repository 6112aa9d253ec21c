"""Validation across configuration keys, and the formatting of faults.

Invariant: a fault never contains a secret's value.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from ssgovern.server.node.config.topology import (
    CANDIDATE_COUNTS,
    Address,
    CandidateAddress,
    is_any,
    is_loopback,
    parse_address,
    parse_candidates,
    parse_seeds,
)


@dataclass(frozen=True, slots=True)
class ConfigFault:
    """One configuration error: its source, key, value and explanation."""

    source: str
    key: str
    value: object
    problem: str

    def __str__(self) -> str:
        given = f"{self.key} = {_shown(self.key, self.value)}: " if self.key else ""
        return f"{self.source}: {given}{self.problem}"


@dataclass(frozen=True, slots=True)
class SourcedValue:
    """A configuration value and its source."""

    value: object
    source: str

    @property
    def is_default(self) -> bool:
        """Whether the key was left unset."""
        return self.source == "default"


def fault_of(name: str, given: SourcedValue, problem: str) -> ConfigFault:
    """Build a `ConfigFault` for a key, hiding its value if it is secret."""
    has_password = name.endswith("_url") and "@" in str(given.value)
    value = "…" if _is_secret(name) or has_password else given.value
    return ConfigFault(given.source, name, value, problem)


def contradictions(effective: Mapping[str, SourcedValue]) -> Iterator[ConfigFault]:
    """Yield conflicts between keys. `effective` omits keys that are invalid on their own."""
    yield from _http(effective)
    yield from _tls(effective)
    yield from _sso(effective)
    yield from _heartbeats(effective)
    is_clustered = any(
        _value(effective, f"cluster.{name}") for name in ("candidates", "join", "peers")
    )
    if is_clustered:
        yield from _cluster(effective)
    if _value(effective, "access.app_user"):
        if is_clustered or _value(effective, "processes") != 1:
            problem = "only a single node creates users: run `ss-govern access users add`"
            yield fault_of("access.app_user", effective["access.app_user"], problem)
        elif _value(effective, "access.app_user") == "admin":
            problem = "that name is kept for the first admin: name a new user, such as apps"
            yield fault_of("access.app_user", effective["access.app_user"], problem)
    elif _value(effective, "access.app_password"):
        problem = "set access.app_user too"
        yield fault_of("access.app_password", effective["access.app_password"], problem)
    yield from _copies(effective)


def open_nacos_port(
    effective: Mapping[str, SourcedValue], environ: Mapping[str, str]
) -> Iterator[ConfigFault]:
    """Yield the keys that let Nacos clients in without the login that the operator asks for."""
    wants_login = environ.get("NACOS_AUTH_ENABLE", "").lower() == "true"
    if not (wants_login and _value(effective, "in_container") and _value(effective, "nacos.port")):
        return
    for key in ("nacos.anonymous_roles", "listen.insecure"):
        if _value(effective, key):
            problem = "admits clients without the login of NACOS_AUTH_ENABLE: remove one of the two"
            yield fault_of(key, effective[key], problem)


def _value(effective: Mapping[str, SourcedValue], name: str) -> object:
    return effective[name].value if name in effective else None


def _http(effective: Mapping[str, SourcedValue]) -> Iterator[ConfigFault]:
    host, port = effective.get("http.host"), effective.get("http.port")
    if not (host and port and port.value):
        return
    native = effective.get("listen.port")
    if native and native.value == port.value:
        problem = f"listen.port is {native.value} as well: HTTP needs a port of its own"
        yield fault_of("http.port", port, problem)


def _tls(effective: Mapping[str, SourcedValue]) -> Iterator[ConfigFault]:
    cert, key, ca = (effective.get(f"tls.{name}") for name in ("cert", "key", "ca"))
    auth = effective.get("tls.client_auth")
    if not (cert and key and ca and auth):
        return
    if cert.value and not key.value:
        yield fault_of("tls.cert", cert, "tls.key has to name the certificate's key")
    if key.value and not cert.value:
        yield fault_of("tls.key", key, "tls.cert has to name the certificate it belongs to")
    # A CA without a certificate is a fault, unless the CA comes from SS_GOVERN_TLS_CA. The CLI
    # reads that variable too, so it may not be meant for the node.
    if ca.value and not cert.value and not ca.source.startswith("environment"):
        yield fault_of("tls.ca", ca, "without tls.cert and tls.key there is no TLS at all")
    if auth.value != "none" and not (cert.value and ca.value):
        problem = "needs tls.cert, tls.key, and tls.ca: the CA that signs those certificates"
        yield fault_of("tls.client_auth", auth, problem)


def _sso(effective: Mapping[str, SourcedValue]) -> Iterator[ConfigFault]:
    issuer = effective.get("sso.issuer")
    for name in ("sso.client_id", "sso.roles", "http.public_url"):
        needed = effective.get(name)
        if issuer and issuer.value and needed and not needed.value:
            yield fault_of("sso.issuer", issuer, f"single sign-on needs {name}: set that, too")


def _heartbeats(effective: Mapping[str, SourcedValue]) -> Iterator[ConfigFault]:
    ttl, beat = effective.get("session.ttl_ms"), effective.get("session.heartbeat_interval_ms")
    if ttl and beat and isinstance(ttl.value, int) and isinstance(beat.value, int):
        high = ttl.value // 2
        if beat.value > high:
            name, blamed = (
                ("session.ttl_ms", ttl)
                if beat.is_default
                else ("session.heartbeat_interval_ms", beat)
            )
            problem = (
                f"at least two heartbeats must fit into session.ttl_ms = {ttl.value}:"
                f" session.heartbeat_interval_ms may be at most {high}"
            )
            yield fault_of(name, blamed, problem)


def _copies(effective: Mapping[str, SourcedValue]) -> Iterator[ConfigFault]:
    copies, least = effective.get("cluster.copies"), effective.get("cluster.min_in_sync")
    acks = effective.get("cluster.acks")
    if not (copies and isinstance(copies.value, int) and copies.value):
        return
    if least and isinstance(least.value, int) and least.value > copies.value:
        problem = f"no write would ever be accepted: at most cluster.copies = {copies.value}"
        yield fault_of("cluster.min_in_sync", least, problem)
    if acks and str(acks.value).isdigit() and int(str(acks.value)) > copies.value:
        problem = f'at most cluster.copies = {copies.value}; "all" waits for all that are in sync'
        yield fault_of("cluster.acks", acks, problem)


# --- clusters --------------------------------------------------------------------------------


def _cluster(effective: Mapping[str, SourcedValue]) -> Iterator[ConfigFault]:
    """Yield faults in the configuration of a cluster node."""
    given_candidates = effective.get("cluster.candidates")
    candidates = parse_candidates(str(given_candidates.value)) if given_candidates else ()
    if given_candidates and candidates:
        yield from _candidate_list(given_candidates, candidates)
    node = effective.get("node.id")
    if _value(effective, "cluster.peers"):
        yield from _peers(effective)
    elif node and node.is_default:
        problem = "every node of a cluster needs an id of its own: set it, even if it is 1"
        yield fault_of("node.id", node, problem)
    mine = next((c.address for c in candidates if node and c.node_id == node.value), None)
    yield from _self(effective, mine)
    join = effective.get("cluster.join")
    if mine is not None and join and join.value:
        yield fault_of(
            "cluster.join",
            join,
            "this node is one of cluster.candidates, which found a cluster together: take it"
            " from that list if the cluster already exists, otherwise unset this key",
        )
    durability = effective.get("durability")
    if durability and durability.value != "sync":
        yield fault_of(
            "durability",
            durability,
            'must be "sync" on a node of a cluster, or a power'
            " cut of several nodes would lose acknowledged writes",
        )
    yield from _secret(effective, candidates)


def _peers(effective: Mapping[str, SourcedValue]) -> Iterator[ConfigFault]:
    peers = effective["cluster.peers"]
    if len(parse_seeds(str(peers.value))) not in CANDIDATE_COUNTS:
        yield fault_of("cluster.peers", peers, "name only the first 1, 3 or 5 nodes, which vote")
    if _value(effective, "listen.advertise") == "":
        problem = "set listen.advertise too, by which a node finds itself in this list"
        yield fault_of("cluster.peers", peers, problem)
    for name in ("node.id", "cluster.candidates", "cluster.join"):
        if _value(effective, name) and not effective[name].is_default:
            yield fault_of(name, effective[name], "remove this key: cluster.peers replaces it")


def _candidate_list(
    given: SourcedValue, candidates: tuple[CandidateAddress, ...]
) -> Iterator[ConfigFault]:
    name = "cluster.candidates"
    if len(candidates) not in CANDIDATE_COUNTS:
        counts = "1, 3 or 5"
        problem = f"{len(candidates)} candidates: name {counts}; all other nodes use cluster.join"
        yield fault_of(name, given, problem)
    ids = [candidate.node_id for candidate in candidates]
    if twice := [node for node in dict.fromkeys(ids) if ids.count(node) > 1]:
        yield fault_of(name, given, f"id {twice[0]} is named twice")
    addresses = [candidate.address.folded for candidate in candidates]
    if again := [a for a in dict.fromkeys(addresses) if addresses.count(a) > 1]:
        yield fault_of(name, given, f"address {again[0]} is named twice")
    if nowhere := [a for a in addresses if is_any(a.host)]:
        yield fault_of(name, given, f"nobody can dial {nowhere[0]}: name the machine's address")


def _self(effective: Mapping[str, SourcedValue], mine: Address | None) -> Iterator[ConfigFault]:
    """Yield faults in this node's advertised address."""
    host, port = effective.get("listen.host"), effective.get("listen.port")
    advertise = effective.get("listen.advertise")
    if advertise and advertise.value:
        address = parse_address(str(advertise.value))
        if mine is not None and address.folded != mine.folded:
            problem = f"cluster.candidates has this node at {mine}: the two must match"
            yield fault_of("listen.advertise", advertise, problem)
        elif is_any(address.host):
            problem = "nobody can dial that: name the machine's address"
            yield fault_of("listen.advertise", advertise, problem)
        return
    if mine is None and host and all(map(is_any, str(host.value).split(","))):
        problem = "others need an address of this node to dial: set listen.advertise"
        yield fault_of("listen.host", host, problem)
    if mine is not None and port and port.value == 0:
        problem = f"others dial this candidate at {mine}: it needs a port of its own"
        yield fault_of("listen.port", port, problem)


def _secret(
    effective: Mapping[str, SourcedValue], candidates: tuple[CandidateAddress, ...]
) -> Iterator[ConfigFault]:
    secret, file = effective.get("cluster.secret"), effective.get("cluster.secret_file")
    if secret is None or secret.value or (file and file.value):
        return
    admin = effective.get("access.admin_token_hash")
    if admin and admin.value:
        problem = "access control requires cluster.secret to authenticate nodes: set that, too"
        yield fault_of("access.admin_token_hash", admin, problem)
    hosts = [candidate.address.host for candidate in candidates]
    for name in ("cluster.join", "cluster.peers"):
        hosts += [seed.host for seed in parse_seeds(str(_value(effective, name) or ""))]
    if listen := effective.get("listen.host"):
        hosts += str(listen.value).split(",")
    reached = next((host for host in hosts if not is_loopback(host)), None)
    if reached is not None:
        yield ConfigFault(
            secret.source,
            "cluster.secret",
            "",
            f"needed, because other machines are reached ({reached}): make one with"
            " `ss-govern cluster secret`, and give every node the same, best by"
            " cluster.secret_file",
        )


# --- formatting --------------------------------------------------------------------------------


def _is_secret(key: str) -> bool:
    # Match loosely, so that the value of a misspelt secret key is hidden too.
    name = key.upper().replace("_", ".")
    return any(word in name for word in ("SECRE", "CONFIG.KEY", "PASSW")) and "FILE" not in name


def _shown(key: str, value: object) -> str:
    if _is_secret(key) and value:
        return "…"
    text = json.dumps(value, ensure_ascii=False, default=str)
    return text if len(text) <= 80 else text[:77] + "..."
