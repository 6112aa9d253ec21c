"""A node's configuration keys, with their types, limits and defaults.

The key `session.ttl_ms` can be set in three ways: as `ttl_ms` under `[session]` in the file, by the
variable `SS_GOVERN_SESSION_TTL_MS`, or by the flag `--session-ttl-ms`. `load.py`
reads all three. Relative paths are relative to the working directory of the process.
"""

from __future__ import annotations

import socket
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache
from typing import Annotated, Any, ClassVar, Literal, get_args, get_origin

from annotated_types import Ge, Gt, Le
from pydantic import AfterValidator, BaseModel, ConfigDict, Field, create_model
from pydantic.fields import FieldInfo

from ssgovern import limits
from ssgovern.components import with_component
from ssgovern.core.replication.messages import ACKS_ALL
from ssgovern.errors import ConfigError
from ssgovern.model.names import DEFAULT_NAMESPACE
from ssgovern.server.components import NodeComponents
from ssgovern.server.node.config import values
from ssgovern.server.node.config.topology import (
    Address,
    CandidateAddress,
    is_any,
    parse_candidates,
    parse_seeds,
)

ENV_PREFIX = "SS_GOVERN_"
LISTEN_PORT = 7420
HTTP_PORT = 7421

COPIES_MAX = 7
PROCESSES_MAX = 64
SECRET_ALLOWED = "16 to 256 letters, digits and signs without spaces; two while it is changed"


@dataclass(frozen=True, slots=True)
class Allowed:
    """Describes a key's allowed values where its type is not enough."""

    text: str
    several: bool = False
    """Whether the key accepts several values, as a list or separated by commas."""


def _host_name() -> str:
    return socket.gethostname()[: limits.CLIENT_NAME_BYTES_MAX] or "node"


def numbered_name(node_id: int) -> str:
    """Return the default name of a node that shares its machine with others."""
    suffix = f"-{node_id}"
    return _host_name()[: limits.CLIENT_NAME_BYTES_MAX - len(suffix)] + suffix


DirectoryPath = Annotated[str, AfterValidator(values.printable), Allowed("the path of a directory")]


class Section(BaseModel):
    """A table of the configuration file."""

    model_config = ConfigDict(frozen=True, extra="forbid", strict=True, defer_build=True)


class NodeConfig(Section):
    """`[node]`: this node's identity."""

    name: Annotated[
        str,
        AfterValidator(values.printable),
        Allowed(f"1 to {limits.CLIENT_NAME_BYTES_MAX} printable characters"),
        Field(max_length=limits.CLIENT_NAME_BYTES_MAX, description="display name"),
    ] = Field(default_factory=_host_name)
    id: Annotated[int, Field(ge=1, le=2**31 - 1, description="number, unique in the cluster")] = 1
    zone: Annotated[
        str,
        AfterValidator(values.line_or_nothing),
        Allowed(f"up to {limits.ZONE_BYTES_MAX} printable characters"),
        Field(
            max_length=limits.ZONE_BYTES_MAX,
            description="failure domain, such as a rack; copies are spread across zones",
        ),
    ] = ""
    machine: Annotated[
        str,
        AfterValidator(values.line_or_nothing),
        Allowed(f"up to {limits.CLIENT_NAME_BYTES_MAX} printable characters"),
        Field(
            max_length=limits.CLIENT_NAME_BYTES_MAX,
            description="nodes that name the same machine never hold the same shard",
        ),
    ] = ""


class PortSection(Section):
    """A section that configures a listening port."""

    host: str

    @property
    def hosts(self) -> tuple[str, ...]:
        """Each address to listen on."""
        return tuple(self.host.split(","))


class ProtocolSection(PortSection):
    """The keys that all protocols of other registries share. Port 0 turns a protocol off."""

    carries_credentials: ClassVar[bool] = True
    """False lets the port listen beyond loopback without TLS."""

    host: Annotated[
        str,
        AfterValidator(values.hosts_to_listen("the key port")),
        Allowed("an address or host name of this machine; several with commas", several=True),
        Field(description="address to listen on, several with commas"),
    ] = "127.0.0.1"
    port: Annotated[int, Field(ge=0, le=65535, description="port; 0: off")] = 0
    namespace: Annotated[
        str,
        AfterValidator(values.namespace),
        Allowed("the name of a namespace"),
        Field(description="namespace of requests that name none"),
    ] = DEFAULT_NAMESPACE
    anonymous_roles: Annotated[
        str,
        AfterValidator(values.role_names),
        Allowed("names of roles, separated by commas", several=True),
        Field(description="roles of clients without credentials, while access control is on"),
    ] = ""
    accept_plain: Annotated[
        bool, Field(description="with TLS, also accept plain connections, which are never admins")
    ] = False

    @property
    def shared_port(self) -> int:
        """The TCP port that all processes of a machine serve; 0 if only the first has clients."""
        return 0


class ListenConfig(PortSection):
    """`[listen]`: the address on which the node accepts clients and peers."""

    host: Annotated[
        str,
        AfterValidator(values.hosts_to_listen("listen.port")),
        Allowed("an address or host name of this machine; several with commas", several=True),
        Field(description="address to listen on, several with commas; :: means all"),
    ] = "127.0.0.1"
    port: Annotated[int, Field(ge=0, le=65535, description="port; 0 takes any free one")] = (
        LISTEN_PORT
    )
    insecure: Annotated[
        bool,
        Field(description="allow unauthenticated full access while no admin is set up"),
    ] = False
    trusted_network: Annotated[
        bool,
        Field(description="serve other machines without TLS: no stranger can read the traffic"),
    ] = False
    published_locally: Annotated[
        bool, Field(description="older name of listen.trusted_network, which 0.9 accepts too")
    ] = False
    advertise: Annotated[
        str,
        AfterValidator(values.advertise),
        Allowed("host:port at which clients and other nodes reach this one"),
        Field(description="host:port at which others reach this node, if not where it listens"),
    ] = ""

    @property
    def is_network_trusted(self) -> bool:
        """Whether the operator allows credentials to cross the network without TLS."""
        return self.trusted_network or self.published_locally


class HttpConfig(PortSection):
    """`[http]`: console, HTTP API, metrics and health. `load_config` sets the default port."""

    host: Annotated[
        str,
        AfterValidator(values.hosts_to_listen("http.port")),
        Allowed("an address or host name of this machine; several with commas", several=True),
        Field(description="address to listen on for HTTP, several with commas"),
    ] = "127.0.0.1"
    port: Annotated[
        int,
        Field(
            ge=0,
            le=65535,
            description="port for HTTP; 0: none. 7421 if the node listens on 7420, else 0",
        ),
    ] = 0
    public_url: Annotated[
        str,
        AfterValidator(values.public_url),
        Allowed("http:// or https://, a host and perhaps a port, and no path"),
        Field(description="the console's external URL, if it is behind a proxy"),
    ] = ""
    trusted_proxies: Annotated[
        str,
        AfterValidator(values.networks),
        Allowed("addresses and networks (10.0.0.0/8), separated by commas", several=True),
        Field(description="proxies whose X-Forwarded-For header is trusted"),
    ] = ""


class TlsConfig(Section):
    """`[tls]`: one certificate for all ports and outgoing connections. TLS is off without it."""

    cert: Annotated[
        str,
        AfterValidator(values.path_or_nothing),
        Allowed("the path of a file"),
        Field(description="certificate of this node and its chain, PEM; turns TLS on everywhere"),
    ] = ""
    key: Annotated[
        str,
        AfterValidator(values.path_or_nothing),
        Allowed("the path of a file"),
        Field(description="its key, PEM, not encrypted"),
    ] = ""
    ca: Annotated[
        str,
        AfterValidator(values.path_or_nothing),
        Allowed("the path of a file"),
        Field(description="CA of other nodes' and of clients' certificates, PEM; none: system's"),
    ] = ""
    client_auth: Annotated[
        Literal["none", "optional", "required"],
        Field(
            description="who shows a certificate: nobody, other nodes and clients that want to,"
            " or everybody"
        ),
    ] = "none"


class ClusterConfig(Section):
    """`[cluster]`: this node's peers. Without any, it runs as a single node."""

    candidates: Annotated[
        str,
        AfterValidator(values.candidates),
        Allowed(
            "id@host:port of each, separated by commas, the same list on every node", several=True
        ),
        Field(description="the 1, 3 or 5 nodes that vote: id@host:port,id@host:port"),
    ] = ""
    join: Annotated[
        str,
        AfterValidator(values.seeds),
        Allowed("host:port of nodes of the cluster, separated by commas", several=True),
        Field(description="nodes of a running cluster, for a node that does not vote"),
    ] = ""
    peers: Annotated[
        str,
        AfterValidator(values.seeds),
        Allowed("host:port of each, separated by commas, in one order on all nodes", several=True),
        Field(description="the first 1, 3 or 5 nodes, in place of node.id, candidates and join"),
    ] = ""
    # The secret is excluded from every dump and repr, so that it never appears in logs or on
    # screens.
    secret: Annotated[
        str,
        AfterValidator(values.secret),
        Allowed(SECRET_ALLOWED),
        Field(
            exclude=True,
            repr=False,
            description="authenticates nodes; two during a rotation, the old one first;"
            " as a flag, every user of the machine can read it: better cluster.secret_file",
        ),
    ] = ""
    secret_file: Annotated[
        str,
        AfterValidator(values.path_or_nothing),
        Allowed("the path of a file"),
        Field(description="file that holds the secret, and nothing else; read when it changes"),
    ] = ""
    copies: Annotated[
        int,
        Field(
            ge=0,
            le=COPIES_MAX,
            description="copies of each shard when the cluster is founded; 0: 3 with three"
            " candidates or more, else 2",
        ),
    ] = 0
    min_in_sync: Annotated[
        int,
        Field(
            ge=0,
            le=COPIES_MAX,
            description="copies that must hold a write when the cluster is founded; with fewer,"
            " writes are refused; 0: 2 with three copies or more, else 1",
        ),
    ] = 0
    acks: Annotated[
        str,
        AfterValidator(values.acks),
        Allowed(f'"all", "primary" or a number of copies from 1 to {COPIES_MAX}'),
        Field(description="which copies hold a write before it is answered; all: all in sync"),
    ] = "all"


class AccessConfig(Section):
    """`[access]`: the credentials that exist before any have been created."""

    admin_token_hash: Annotated[
        str,
        AfterValidator(values.admin_tokens),
        Allowed(
            "what `ss-govern access init --cluster` prints, the same on every node", several=True
        ),
        Field(description="id and hash of a token that is admin on this node; not the token"),
    ] = ""
    founding_file: Annotated[
        str,
        AfterValidator(values.path_or_nothing),
        Allowed("the path of a file"),
        Field(description="first users, tokens and roles of a new cluster, from `cluster init`"),
    ] = ""
    app_user: Annotated[
        str,
        Allowed("the name of a user"),
        Field(description="a user that a single node creates, who may register and read items"),
    ] = ""
    app_password: Annotated[
        str,
        Allowed("text"),
        Field(exclude=True, repr=False, description="its password, which is set at every start"),
    ] = ""
    app_password_file: Annotated[
        str,
        AfterValidator(values.path_or_nothing),
        Allowed("the path of a file"),
        Field(description="file that holds that password, and nothing else"),
    ] = ""


class SsoConfig(Section):
    """`[sso]`: single sign-on by OpenID Connect."""

    issuer: Annotated[
        str,
        AfterValidator(values.issuer),
        Allowed("the provider's https:// URL; http:// only on loopback"),
        Field(description="the OpenID Connect provider; turns single sign-on on"),
    ] = ""
    client_id: Annotated[
        str, Allowed("text"), Field(description="this cluster's client id at the provider")
    ] = ""
    client_secret: Annotated[
        str,
        Allowed("text"),
        Field(
            exclude=True,
            repr=False,
            description="none for a public client; better sso.client_secret_file",
        ),
    ] = ""
    client_secret_file: Annotated[
        str,
        AfterValidator(values.path_or_nothing),
        Allowed("the path of a file"),
        Field(description="file that holds the client secret, and nothing else"),
    ] = ""
    client_auth: Annotated[
        Literal["auto", "client_secret_basic", "client_secret_post"],
        Field(description="how the secret is sent; auto: Basic if the provider lists it"),
    ] = "auto"
    roles: Annotated[
        str,
        AfterValidator(values.sso_roles),
        Allowed("ROLE=GROUP, separated by semicolons or lines; the group * is everybody"),
        Field(description="which group gives which role: admin=platform;reader=*"),
    ] = ""
    scopes: Annotated[
        str,
        Allowed("scopes, separated by spaces or commas", several=True),
        Field(description="what to ask for besides openid; some providers need groups"),
    ] = "profile email"
    groups_claim: Annotated[
        str,
        Allowed("a claim's name, or a path such as realm_access.roles"),
        Field(description="the claim that lists a person's groups"),
    ] = "groups"
    name_claim: Annotated[
        str,
        Allowed("a claim's name"),
        Field(description="the claim that names a new user; empty: preferred_username or email"),
    ] = ""
    ca: Annotated[
        str,
        AfterValidator(values.path_or_nothing),
        Allowed("the path of a file"),
        Field(description="CAs of the provider's certificate, in PEM; empty: the system's"),
    ] = ""


class SessionConfig(Section):
    """`[session]`: client heartbeats and expiry."""

    ttl_ms: Annotated[
        int, Field(ge=1000, le=3_600_000, description="session lifetime without a heartbeat")
    ] = 5000
    heartbeat_interval_ms: Annotated[
        int, Field(ge=100, le=1_800_000, description="interval between client heartbeats")
    ] = 1000
    follower_interval_ms: Annotated[
        int,
        Field(
            ge=0,
            le=1_800_000,
            description="interval on connections that only serve subscriptions; 0: as on others",
        ),
    ] = 20_000
    close_grace_ms: Annotated[
        int,
        Field(ge=0, le=3_600_000, description="time to reconnect after a lost connection"),
    ] = 1000


class ProtectionConfig(Section):
    """`[protection]`: delays expiry when most clients fall silent or disconnect together."""

    share: Annotated[
        float, Field(gt=0.0, le=1.0, description="delay expiry if over this share falls silent")
    ] = 0.5
    sessions_min: Annotated[
        int,
        Field(ge=1, le=1_000_000, description="fewest sessions for a mass disconnect"),
    ] = 32
    hold_ms: Annotated[int, Field(ge=0, le=3_600_000, description="longest delay of expiry")] = (
        30_000
    )


class PersistentConfig(Section):
    """`[persistent]`: instances that stay registered after their process is gone."""

    remove_after: Annotated[
        str,
        AfterValidator(values.keeping),
        Allowed('"namespace=7d" or "namespace/service=12h", several with commas', several=True),
        Field(description="retention of instances whose process is gone; first match wins"),
    ] = ""


class StorageConfig(Section):
    """`[storage]`: sizes of the write-ahead log."""

    segment_bytes: Annotated[
        int, Field(ge=1 << 20, le=1 << 30, description="size at which a new segment is begun")
    ] = limits.WAL_SEGMENT_BYTES
    wal_bytes_before_snapshot: Annotated[
        int, Field(ge=1 << 20, le=1 << 40, description="size of the log that starts snapshots")
    ] = 4 * limits.WAL_SEGMENT_BYTES


class LimitsConfig(Section):
    """`[limits]`: limits on connections and instances."""

    connections_max: Annotated[int, Field(ge=1, le=1_000_000, description="connections in all")] = (
        limits.CONNECTIONS_MAX
    )
    connections_per_address_max: Annotated[
        int, Field(ge=1, le=1_000_000, description="connections from one address")
    ] = 20_000
    instance_bytes_max: Annotated[
        int,
        Field(
            ge=limits.INSTANCE_BYTES_SMALL,
            le=limits.INSTANCE_BYTES_MAX,
            description="size of one instance with its metadata",
        ),
    ] = limits.INSTANCE_BYTES_DEFAULT
    followed_max: Annotated[
        int,
        Field(
            ge=1,
            le=1_000_000,
            description="services, and as many items, followed for starters and other clients",
        ),
    ] = limits.FOREIGN_FOLLOWED_DEFAULT
    polling_programs_max: Annotated[
        int,
        Field(ge=1, le=1_000_000, description="Spring starters and other programs that poll"),
    ] = limits.POLLING_PROGRAMS_DEFAULT


class LogConfig(Section):
    """`[log]`: log output."""

    style: Annotated[
        Literal["console", "files", "json"],
        Field(description="for people, rolling files, or JSON lines on standard error"),
    ] = "console"
    dir: Annotated[DirectoryPath, Field(description="where style files writes")] = "ss-govern-log"
    level: Annotated[
        Literal["debug", "info", "warning", "error"], Field(description="minimum level to log")
    ] = "info"
    file_bytes: Annotated[
        int, Field(ge=64 << 10, le=1 << 34, description="size at which a log file is rolled")
    ] = 64 << 20
    files_kept: Annotated[
        int, Field(ge=1, le=1000, description="rolled files kept beside the one being written")
    ] = 10


class ServerConfig(Section):
    """A node's whole configuration. Frozen; built by `load_config`, or directly in tests."""

    node: NodeConfig = Field(default_factory=NodeConfig)
    listen: ListenConfig = Field(default_factory=ListenConfig)
    http: HttpConfig = Field(default_factory=HttpConfig)
    tls: TlsConfig = Field(default_factory=TlsConfig)
    cluster: ClusterConfig = Field(default_factory=ClusterConfig)
    data_dir: Annotated[DirectoryPath, Field(description="where the node keeps its data")] = (
        "ss-govern-data"
    )
    durability: Annotated[
        str,
        AfterValidator(values.durability),
        Allowed('"sync", or "interval(<n>ms)" with n from 1 to 60000'),
        Field(description="sync before an answer, or at intervals (a crash loses the last one)"),
    ] = "sync"
    processes: Annotated[
        int,
        Field(
            ge=1,
            le=PROCESSES_MAX,
            description="nodes to run on this machine, one for each core to use; each further one"
            " listens two ports higher",
        ),
    ] = 1
    in_container: Annotated[
        bool,
        Field(
            description="set by the image: ports listen on listen.host, and a single node creates"
            " its first admin"
        ),
    ] = False
    access: AccessConfig = Field(default_factory=AccessConfig)
    sso: SsoConfig = Field(default_factory=SsoConfig)
    session: SessionConfig = Field(default_factory=SessionConfig)
    protection: ProtectionConfig = Field(default_factory=ProtectionConfig)
    persistent: PersistentConfig = Field(default_factory=PersistentConfig)
    storage: StorageConfig = Field(default_factory=StorageConfig)
    limits: LimitsConfig = Field(default_factory=LimitsConfig)
    log: LogConfig = Field(default_factory=LogConfig)

    def section(self, capability: str) -> Any:
        """Return the section that a capability declares in `Capability.settings`."""
        return getattr(self, capability, None) or _sections()[capability]()

    @property
    def protocols(self) -> dict[str, ProtocolSection]:
        """The sections of the protocols that are switched on, by capability name."""
        found = {name: self.section(name) for name in _sections()}
        return {
            name: section
            for name, section in found.items()
            if isinstance(section, ProtocolSection) and section.port
        }

    @property
    def durability_interval_ms(self) -> int:
        """Milliseconds between fsyncs; 0 if every write is fsynced before it is acknowledged."""
        found = values.DURABILITY.fullmatch(self.durability)
        return int(found[1]) if found else 0

    @property
    def is_clustered(self) -> bool:
        """Whether this node is configured with peers."""
        return bool(self.cluster.candidates or self.cluster.join)

    @property
    def needs_id(self) -> bool:
        """Whether `node.bootstrap` has yet to choose this node's id and role."""
        return bool(self.cluster.peers) and not self.is_clustered

    @property
    def candidates(self) -> tuple[CandidateAddress, ...]:
        """The initial voters, sorted by id. After founding, the metadata log defines them."""
        return parse_candidates(self.cluster.candidates)

    @property
    def is_candidate(self) -> bool:
        """Whether this node votes when the cluster is founded."""
        return self._candidate_address is not None

    @property
    def seeds(self) -> tuple[Address, ...]:
        """The addresses used to find the cluster: those in `join`, then the other candidates."""
        others = (c.address for c in self.candidates if c.node_id != self.node.id)
        return tuple(dict.fromkeys([*parse_seeds(self.cluster.join), *others]))

    def advertised(self, port: int) -> str:
        """Return the host:port that others use to reach this node, given its listening `port`."""
        if self.listen.advertise:
            return self.listen.advertise
        if self._candidate_address is not None:
            return str(self._candidate_address)
        hosts = self.listen.hosts
        return str(Address(next((host for host in hosts if not is_any(host)), hosts[0]), port))

    @property
    def cluster_secrets(self) -> tuple[bytes, ...]:
        """The secrets that authenticate peers, older first. A loopback-only cluster needs none."""
        return tuple(map(str.encode, self.cluster.secret.split()))

    @property
    def admin_tokens(self) -> dict[str, bytes]:
        """The hashes of the admin tokens in this node's configuration, by token id."""
        configured = self.access.admin_token_hash
        pairs = [part.partition(":") for part in configured.split(",")] if configured else []
        return {id_: bytes.fromhex(hashed) for id_, _, hashed in pairs}

    @property
    def copies_at_founding(self) -> int:
        """The number of copies of each shard. Used only if this node founds the cluster."""
        return self.cluster.copies or (3 if len(self.candidates) >= 3 else 2)

    @property
    def min_in_sync_at_founding(self) -> int:
        """In-sync copies required to accept writes, if this node founds the cluster."""
        return self.cluster.min_in_sync or (2 if self.copies_at_founding >= 3 else 1)

    @property
    def acks(self) -> int:
        """How many in-sync copies must have a write before it is acknowledged; 0 means all."""
        words = {"all": ACKS_ALL, "primary": 1}
        return words[self.cluster.acks] if self.cluster.acks in words else int(self.cluster.acks)

    @property
    def _candidate_address(self) -> Address | None:
        mine = (c.address for c in self.candidates if c.node_id == self.node.id)
        return next(mine, None)


@cache
def _sections() -> dict[str, type[Section]]:
    return {
        capability.name: section
        for capability, section in with_component(
            NodeComponents, lambda components: components.settings
        )
    }


@cache
def with_all_sections() -> type[ServerConfig]:
    """Return `ServerConfig`, extended by the sections of all capabilities."""
    fields: dict[str, Any] = {
        name: (section, Field(default_factory=section)) for name, section in _sections().items()
    }
    if taken := sorted(
        fields.keys() & dir(ServerConfig) | fields.keys() & ServerConfig.model_fields
    ):
        raise ConfigError(f"a capability cannot have the section [{taken[0]}]: the name is in use")
    return create_model("ServerConfig", __base__=ServerConfig, **fields)


# --- the keys ------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class ConfigKey:
    """One key, with its names in the file, the environment and the flags."""

    name: str
    kind: type
    allowed: str
    description: str
    default: object
    choices: tuple[str, ...] = ()
    """The allowed values if the key is an enumeration; otherwise empty."""
    several: bool = False
    """Whether the configuration file may give the value as a list."""
    is_secret: bool = False
    """Whether the value must be kept out of all output."""

    @property
    def variable(self) -> str:
        """The name of this key's environment variable."""
        return ENV_PREFIX + self.name.replace(".", "_").replace("-", "_").upper()

    @property
    def flag(self) -> str:
        """The `ss-govern server` flag that sets this key."""
        return "--" + self.name.replace(".", "-").replace("_", "-")


def config_keys() -> tuple[ConfigKey, ...]:
    """Return all keys: the node's own first, then those of each capability."""
    return tuple(_keys_of(with_all_sections(), ""))


def _keys_of(section: type[BaseModel], prefix: str) -> Iterator[ConfigKey]:
    for name, field in section.model_fields.items():
        kind = field.annotation
        if isinstance(kind, type) and issubclass(kind, BaseModel):
            yield from _keys_of(kind, f"{prefix}{name}.")
        else:
            yield ConfigKey(
                prefix + name,
                kind if isinstance(kind, type) else str,
                _allowed(field),
                field.description or "",
                field.get_default(call_default_factory=True, validated_data={}),
                get_args(field.annotation) if get_origin(field.annotation) is Literal else (),
                any(isinstance(item, Allowed) and item.several for item in field.metadata),
                is_secret=bool(field.exclude),
            )


def _allowed(field: FieldInfo) -> str:
    if get_origin(field.annotation) is Literal:
        *most, last = (f'"{choice}"' for choice in get_args(field.annotation))
        return f"{', '.join(most)} or {last}"
    if field.annotation is bool:
        return "true or false"
    for item in field.metadata:
        if isinstance(item, Allowed):
            return item.text
    low = next((i.ge for i in field.metadata if isinstance(i, Ge)), None)
    above = next((i.gt for i in field.metadata if isinstance(i, Gt)), None)
    high = next(i.le for i in field.metadata if isinstance(i, Le))
    if low is None:
        return f"numbers above {above:g} and up to {high:g}"
    return f"whole numbers from {low} to {high}"
