"""The response bodies of the open API, from which the OpenAPI schemas are generated.

Field names match the command line's `--json` output. This module only defines types. Fields
may be added and are never renamed, because other people's programs read them.
"""

from __future__ import annotations

from typing import Annotated, Literal

from pydantic import BaseModel, ConfigDict, Field, with_config
from typing_extensions import TypedDict

StatusName = Literal["up", "starting", "stopping", "down"]
CheckKindName = Literal["ttl", "http", "tcp", "grpc"]
CheckStateName = Literal["critical", "warning", "passing"]


class Body(BaseModel):
    """The base of every document."""

    model_config = ConfigDict(frozen=True, extra="forbid", defer_build=True)


class Problem(Body):
    """An error (RFC 9457)."""

    type: str = Field(description="a URI that names the kind of problem; there is nothing to fetch")
    title: str
    status: int = Field(description="the HTTP status")
    detail: str = Field(description="what went wrong, for people")
    code: int = Field(description="number of the kind of problem, which never changes")
    retry: str = Field(
        description="whether sending it again helps: never, same_node or after_refresh"
    )
    fields: dict[str, str] = Field(description="the values in `detail`, for programs")


class Health(Body):
    """Whether a node is alive, or ready."""

    status: Literal["ok", "not ready"]
    detail: str = Field(description="why it is not ready; empty if it is")


class ServiceSummary(Body):
    """A service in a list."""

    group: str
    service: str
    instances: int
    available: int = Field(description="instances that take traffic")
    revision: int = Field(description="revision of its last change, in its shard")


class ServicePage(Body):
    """A page of the services of a namespace, in the order of their names."""

    namespace: str
    services: list[ServiceSummary]
    next_page_token: str | None = Field(
        description="`page_token` of the next page; null: this was the last"
    )
    complete: bool = Field(description="false: only the shards that this node holds were read")


# Instances and their parts are dicts, for speed: a page can hold a thousand instances, and a
# pydantic model costs twice as much.
@with_config(ConfigDict(extra="forbid"))
class Own(TypedDict):
    """The instance's own values for fields that an operator overrode. Other fields are null."""

    weight: float | None
    metadata: dict[str, str] | None


class InstanceCheck(TypedDict):
    """A health check and its latest result. Its headers and body are never returned."""

    id: str
    kind: CheckKindName
    target: str
    interval_ms: int
    state: CheckStateName
    output: Annotated[str, Field(description="the reason for the state")]


class Instance(TypedDict):
    """One running copy of a service."""

    id: str
    host: str
    port: int
    weight: float
    status: Annotated[StatusName, Field(description="the state that the instance itself reports")]
    healthy: Annotated[
        bool, Field(description="false: its last owner is gone, or a check is critical")
    ]
    enabled: Annotated[bool, Field(description="the switch that operators set")]
    available: Annotated[
        bool, Field(description="whether it takes traffic: up, healthy, enabled, weight above 0")
    ]
    ephemeral: bool
    lease_ms: Annotated[
        int,
        Field(description="it is removed if its lease is not renewed for this long; 0: no lease"),
    ]
    zone: str
    version: str
    metadata: dict[str, str]
    revision: Annotated[int, Field(description="revision of its last change, in its shard")]
    registered_at_ms: int
    checks: list[InstanceCheck]
    own: Annotated[
        Own | None,
        Field(
            description="its own values where an operator set others; a reset restores them; "
            "null: no operator set any"
        ),
    ]


class CheckReported(Body):
    """The result of reporting a check."""

    revision: int = Field(description="revision of the instance's last change")
    instance: Instance | None = Field(description="null: the caller may not read the service")


class InstancePage(Body):
    """A page of the instances of a service, all read at one revision."""

    namespace: str
    group: str
    service: str
    epoch: int
    revision: int = Field(
        description="revision of the service's last change, in its shard; 0: not known"
    )
    total: int = Field(description="number of all instances of the service")
    instances: list[Instance]
    next_page_token: str | None = Field(
        description="`page_token` of the next page; null: this was the last"
    )


class InstanceAnswer(Body):
    """One instance."""

    instance: Instance


class Updated(Body):
    """An instance that was changed."""

    id: str
    revision: int = Field(description="revision of its last change, in its shard")
    lease_ms: int = Field(description="as `lease_ms` of an instance")
    instance: Instance | None = Field(description="null: the caller may not read the service")


class Lease(Body):
    """A lease: as long as it is renewed, its instance stays registered."""

    token: str = Field(description="send it in the Lease header to act as the instance's owner")
    ttl_ms: int = Field(description="the lease ends if it is not renewed for this long")
    expires_at_ms: int = Field(description="expiry by the node's clock; renew well before it")


class Registered(Body):
    """An instance that is registered."""

    id: str
    epoch: int
    revision: int = Field(description="revision of this registration, in its shard")
    lease: Lease | None = Field(description="null: it stays until it is deregistered")


class Deregistered(Body):
    """The result of a deregistration."""

    removed: bool = Field(description="false: there was none")
    epoch: int
    revision: int
    may_return: bool = Field(
        description="its program, if it still runs, can register it again by itself and get calls"
    )
    stays_disabled: bool = Field(
        description="an instance that registers under this id gets no calls until it is enabled"
    )


class Renewed(Body):
    """A lease whose time to live was restarted."""

    ttl_ms: int
    expires_at_ms: int


class RenewalResult(Body):
    """The result for one lease."""

    renewed: bool
    ttl_ms: int = Field(description="0: it was not renewed")
    problem: Problem | None = Field(description="why it was not renewed; null: it was")


class Renewals(Body):
    """The results for leases, in the order of the request."""

    results: list[RenewalResult]


class ServiceChange(Body):
    """The changes of one service."""

    namespace: str
    group: str
    service: str
    shard: int
    epoch: int
    revision: int
    since: int = Field(
        description="revision that these changes follow; 0: `upserted` is the whole list"
    )
    upserted: list[Instance] = Field(
        description="instances that were added or changed, each complete"
    )
    removed: list[str] = Field(description="ids of instances that were removed")


class Changes(Body):
    """The changes of all services of a pattern."""

    reset: list[int] = Field(
        description="shards that are sent in full: first discard your services of these shards"
    )
    services: list[ServiceChange]
    position: str = Field(description="value for `after` in the next request")
    more: bool = Field(description="more changes are waiting: send the next request at once")


class Subscriber(Body):
    """A client that follows a service."""

    session_id: str
    client_name: str
    is_name_guessed: bool = Field(description="it is named after the only program at its address")
    address: str
    node_id: int = Field(description="the node it is connected to")
    says: bool = Field(
        description="it reports what it has applied; other protocols' clients do not"
    )
    epoch: int
    revision: int = Field(
        description="revision up to which it has applied the service; 0: not reported"
    )
    behind_ms: int = Field(description="for how long it has lacked a change; 0: it has all")
    disconnected: bool = Field(
        description="its connection is lost, and its session has not ended yet"
    )
    rejection: str | None = Field(description="why it does not use the newest list")


class Subscribers(Body):
    """The subscribers of a service, and how far each has applied its changes."""

    namespace: str
    group: str
    service: str
    subscribers: list[Subscriber]
    complete: bool = Field(
        description="false: there are more subscribers, or a node did not answer"
    )


class Drained(Body):
    """The result of a drain."""

    applied: bool = Field(
        description="every live subscriber knows that the instance is out of service"
    )
    removed: bool = Field(description="the instance was then deregistered")
    stays_disabled: bool = Field(
        description="an instance that registers under this id gets no calls until it is enabled"
    )
    epoch: int
    revision: int = Field(description="revision at which it went out of service")
    subscribers: int
    lacking: list[Subscriber] = Field(
        description="some subscribers that do not know yet; needs the right *read*"
    )
    lacking_total: int
    rejected: list[Subscriber] = Field(
        description="some subscribers that rejected the change; needs the right *read*"
    )
    rejected_total: int
    silent_total: int = Field(description="subscribers that do not report what they have applied")
    unconfirmed_ports: list[str] = Field(
        description="ports of other registries, whose callers confirm nothing"
    )
    disabled_for_ms: int = Field(
        description="how long it had been disabled before, which counts towards their caches' time"
    )
    unreachable_nodes: list[int] = Field(
        description="nodes that did not answer for their subscribers"
    )
    doubts: list[str] = Field(
        description="why running subscribers may be missing, such as a node's restart"
    )


class Decided(Body):
    """A decision of the cluster's controller."""

    sentence: str


class FailedNode(Body):
    """A node that did not answer, and whose data is therefore missing from the result."""

    node_id: int
    detail: str


class Session(Body):
    """A client's session or a lease, merged from all nodes."""

    id: str
    client_name: str = Field(description="empty: it is not connected")
    address: str
    connected: bool
    connected_ms: int = Field(description="for how long it has been connected")
    heard_ms: int = Field(description="how long ago a node last heard from it")
    lease: bool = Field(description="it is renewed by requests and has no connection")
    ttl_ms: int
    instances: int
    subscriptions: int
    protected: bool = Field(description="protection is delaying its expiry")
    nodes: list[int] = Field(description="ids of the nodes that know it")


class SessionPage(Body):
    """A page of the sessions, in the order of their ids."""

    sessions: list[Session]
    total: int = Field(
        description="sessions of all nodes; one that several nodes know counts several times"
    )
    next_page_token: str | None = Field(
        description="`page_token` of the next page; null: this was the last"
    )
    failed_nodes: list[FailedNode]


class FieldChange(Body):
    """The old and new value of a changed field. Long values are truncated."""

    name: str
    before: str
    after: str


class Event(Body):
    """Something that happened to an instance, or was decided about the cluster."""

    kind: str = Field(
        description="registered, replaced, deregistered, updated, expired, left, unhealthy, "
        "out_of_service, in_service, cluster, or missed: no node remembers the events here"
    )
    time_ms: int = Field(description="time by the clock of the node that decided it; 0: not known")
    namespace: str
    group: str
    service: str
    instance_id: str
    address: str
    shard: int
    epoch: int
    revision: int
    session_id: str = Field(description="session that sent the request")
    changes: list[FieldChange]
    reason: str = Field(description="for a cluster event: the decision and its reason")


class EventPage(Body):
    """The newest events, oldest first."""

    events: list[Event]
    failed_nodes: list[FailedNode]


class AuditEntry(Body):
    """A change, or a rejected request."""

    node_id: int = Field(description="id of the node that got the request")
    number: int = Field(description="rises by one with each entry of a node")
    time_ms: int = Field(description="time by the clock of that node")
    who: str
    origin: str = Field(description="address that the request came from")
    way: str = Field(description="native, http or console")
    operation: str = Field(description="the same at every interface, such as config.publish")
    subject: str = Field(description="what the operation is about, such as an item")
    action: str
    target: str
    outcome: str = Field(description="ok, or the name of the error")
    detail: str
    changes: list[FieldChange]


class AuditPage(Body):
    """A page of the audit, the newest entries first."""

    entries: list[AuditEntry]
    next_page_token: str | None = Field(
        description="`page_token` of the next page; null: this was the last"
    )
    failed_nodes: list[FailedNode]
    stopped_at_ms: int | None = Field(
        description="if a node's search ran out of time: entries before this time may be missing"
    )


class Namespace(Body):
    """An environment, isolated from all others."""

    namespace: str


class NamespacePage(Body):
    """A page of the namespaces that have services, in the order of their names."""

    namespaces: list[Namespace]
    next_page_token: str | None = Field(
        description="`page_token` of the next page; null: this was the last"
    )


class HealthFinding(Body):
    """One thing that is wrong with the cluster, and what to do."""

    check: str = Field(description="a stable name, such as clock-skew")
    level: Literal["bad", "degraded", "warning", "advice"] = Field(
        description="only bad and degraded change the cluster's health"
    )
    problem: str
    remedy: str
    detail: str = Field(description="paths, fingerprints and values; only for admins")
    nodes: list[int]


class Cluster(Body):
    """The cluster, as the node that answers knows it."""

    cluster_id: str
    node_id: int = Field(description="the node that answers")
    controller_id: int = Field(description="0: none is known, or the node stands alone")
    controller_heard: bool = Field(
        description="the answering node has heard from the controller within its lease"
    )
    term: int
    map_version: int
    metadata_index: int
    candidates: list[int]
    copies: int
    min_in_sync: int
    moves_max: int = Field(description="0 on a standalone node, like the next two")
    fence_after_ms: int = Field(description="a node that is silent for this long is replaced")
    lost_after_ms: int = Field(
        description="when a node is away for this long, its shards are copied elsewhere"
    )
    nodes: int
    nodes_live: int
    shards: int
    shards_unavailable: int
    shards_below_copies: int
    moves: int
    health: Literal["good", "degraded", "bad"] = Field(
        description="bad: requests fail; degraded: they soon may"
    )
    sentence: str = Field(description="the reasons for `health`")
    findings: list[HealthFinding]


class ClusterNode(Body):
    """A node of the cluster."""

    id: int
    name: str
    address: str = Field(description="address of its native port; empty on a standalone node")
    zone: str
    live: bool
    leaving: bool
    lost: bool
    candidate: bool
    primaries: int
    holds: int
    in_sync: int
    version: str = Field(description="of its software; empty if the node does not answer")


class ClusterNodes(Body):
    """All nodes, in the order of their ids."""

    map_version: int
    nodes: list[ClusterNode]


class Shard(Body):
    """The nodes that have one shard."""

    shard: int
    epoch: int
    primary: int = Field(description="0: none at present")
    holders: list[int]
    in_sync: list[int]
    incoming: int = Field(description="node that the shard is being copied to; 0: none")
    outgoing: int = Field(description="node that will drop its copy; 0: none")
    successor: int = Field(description="node that the shard is being handed over to; 0: none")


class Shards(Body):
    """The shard map."""

    map_version: int
    shards: list[Shard]


class NodeStatus(Body):
    """The status of one node."""

    node_id: int
    node_name: str
    cluster_id: str
    version: str
    uptime_ms: int
    services: int
    instances: int
    sessions: int
    sessions_protected: int
    connections: int
    subscriptions: int
    entries_committed: int
    wal_bytes: int
    wal_segments: int
    wal_batches: int
    wal_sync_us: int = Field(description="duration of the last write and sync, in microseconds")
    writes_refused: str = Field(description="why writes are refused; empty: they are accepted")
    map_version: int
    loop_stall_ms_max: int
    pushes: int
    expirations: int
    resident_bytes: int
    durability: str
    hot_path: str = Field(description="`compiled`, or `pure Python` with the reason")
    ready: bool
    not_ready: str = Field(description="why it is not ready; empty: it is")
