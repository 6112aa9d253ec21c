"""Parameters and bodies of requests to the open API, as types.

Requests are validated against these types first, and the OpenAPI description is generated from
them. Field names match the responses (`bodies`). The types check only size and shape; the rules of
`ssgovern.model` are checked later, where a value is used.
"""

from __future__ import annotations

from typing import Annotated, ClassVar, Literal

from pydantic import BaseModel, ConfigDict, Field, StringConstraints

from ssgovern import limits
from ssgovern.model import DEFAULT_GROUP, SHARDS
from ssgovern.server.api.http.bodies import CheckKindName, CheckStateName, StatusName

Name = Annotated[str, Field(max_length=limits.NAME_CHARS_MAX)]
Pair = Annotated[
    str,
    StringConstraints(
        pattern=r"^[^=]+=",
        max_length=limits.HTTP_HEAD_BYTES_MAX,
    ),
]


class Query(BaseModel):
    """Base class of query parameters. Used directly, it accepts none."""

    model_config = ConfigDict(frozen=True, extra="forbid", defer_build=True)

    @property
    def waits(self) -> bool:
        """Whether the answer may wait for a change."""
        return False


class PageQuery(Query):
    """Paging parameters."""

    page_size: int = Field(
        default=limits.HTTP_PAGE_DEFAULT,
        ge=1,
        le=limits.HTTP_PAGE_MAX,
        description="maximum number of results",
    )
    page_token: str = Field(
        default="",
        max_length=limits.NAME_BYTES_MAX,
        description="`next_page_token` of the previous page",
    )


class NamespacesQuery(PageQuery):
    """Parameters for listing namespaces."""

    prefix: Name = Field(default="", description="prefix of the namespace's name")


class ServicesQuery(PageQuery):
    """Parameters for listing services."""

    prefix: Name = Field(default="", description="prefix of the service's name")
    name: Name = Field(
        default="", description="a pattern of the name: * is any text, ? one character"
    )
    group: Name = Field(default="", description="empty: all groups")
    health: Literal["", "all", "some", "none"] = Field(
        default="",
        description="only services of which all, some or none of the instances take traffic",
    )
    scope: Literal["cluster", "node"] = Field(
        default="cluster", description="node: only services that the answering node holds"
    )


class InstancesQuery(PageQuery):
    """Parameters for listing instances and waiting for their changes."""

    zone: str = Field(default="", max_length=limits.ZONE_BYTES_MAX, description="empty: any")
    version: str = Field(default="", max_length=limits.VERSION_BYTES_MAX, description="empty: any")
    healthy: bool | None = Field(default=None, description="false: its last owner is gone")
    enabled: bool | None = Field(default=None, description="the switch that operators set")
    available: bool | None = Field(default=None, description="whether it takes traffic")
    metadata: list[Pair] = Field(
        default=[],
        max_length=limits.HTTP_PAIRS_MAX,
        description="key=value; if it is given more than once, instances need all pairs",
    )
    fresh: bool = Field(
        default=False,
        description="ask the shard's primary, so that no acknowledged write is missing",
    )
    after: str = Field(
        default="",
        pattern=r"^([0-9]{1,10}\.[0-9]{1,19})?$",
        description="epoch.revision that you have: with `wait`, answer when there is a newer one",
    )
    wait: str = Field(
        default="",
        pattern=r"^([0-9]{1,5}(ms|s)?)?$",
        description=f"how long to wait, as 30s or 500ms; at most {limits.HTTP_WAIT_MS // 1000}s; "
        "304 if nothing changed in that time",
    )

    @property
    def waits(self) -> bool:
        return bool(self.after and self.wait)


class ChangesQuery(Query):
    """Parameters for following the changes of a prefix."""

    group: Name = Field(default=DEFAULT_GROUP, min_length=1)
    prefix: Name = Field(default="", description="prefix of the names; empty: the whole group")
    after: str = Field(
        default="",
        max_length=limits.HTTP_POSITION_CHARS_MAX,
        pattern=r"^([0-9a-f]{8}-[A-Za-z0-9_-]+)?$",
        description="the `position` of an answer, or the id of an event; empty: send everything",
    )
    wait: str = Field(
        default="",
        pattern=r"^([0-9]{1,5}(ms|s)?)?$",
        description=f"wait this long for a change, at most {limits.HTTP_WAIT_MS // 1000}s",
    )

    @property
    def waits(self) -> bool:
        return bool(self.wait)


class InstanceQuery(Query):
    """Parameters for reading one instance."""

    fresh: bool = Field(
        default=False,
        description="ask the shard's primary, so that no acknowledged write is missing",
    )


class SubscribersQuery(Query):
    """Parameters for listing subscribers."""

    lacking: str = Field(
        default="",
        pattern=r"^([0-9]{1,10}\.[0-9]{1,19})?$",
        description="epoch.revision: only subscribers that have not reported that they applied it",
    )
    limit: int = Field(
        default=limits.HTTP_PAGE_DEFAULT,
        ge=1,
        le=limits.HTTP_PAGE_MAX,
        description="maximum number of results",
    )


class SessionsQuery(Query):
    """Parameters for listing sessions."""

    id_prefix: str = Field(
        default="", pattern=r"^([0-9a-f]{2}){0,16}$", description="prefix of the id, in hexadecimal"
    )
    client_name: str = Field(
        default="",
        max_length=limits.CLIENT_NAME_BYTES_MAX,
        description="only clients with this text in their name",
    )
    page_size: int = Field(
        default=limits.HTTP_PAGE_DEFAULT,
        ge=1,
        le=limits.SESSIONS_PAGE_MAX,
        description="maximum number of results",
    )
    page_token: str = Field(
        default="",
        pattern=r"^([0-9a-f]{2}){0,16}$",
        description="`next_page_token` of the previous page",
    )


class EventsQuery(Query):
    """Parameters for listing events."""

    namespace: Name = Field(default="", description="empty: all namespaces")
    group: Name = Field(default="", description="empty: all groups")
    service: Name = Field(default="", description="empty: all services")
    cluster: bool = Field(default=False, description="also decisions about nodes and shards")
    limit: int = Field(
        default=limits.HTTP_PAGE_DEFAULT,
        ge=1,
        le=limits.EVENTS_PAGE_MAX,
        description="return this many of the newest",
    )


AuditText = Annotated[str, Field(max_length=limits.AUDIT_TEXT_CHARS_MAX)]


class AuditQuery(Query):
    """Parameters for listing audit entries."""

    who: str = Field(
        default="",
        max_length=limits.AUDIT_TEXT_CHARS_MAX,
        description="only entries of this user or token, by the exact name; empty: all",
    )
    about_namespace: AuditText = Field(default="", description="only entries about this namespace")
    about_item: AuditText = Field(
        default="", description="only about items whose names contain this"
    )
    about_service: AuditText = Field(
        default="", description="only about this service and its rules"
    )
    outcome: AuditText = Field(default="", description="ok, failed, or the name of an error")
    bookkeeping: bool = Field(
        default=False, description="also list the nodes' writes to their own state"
    )
    page_size: int = Field(
        default=limits.HTTP_PAGE_DEFAULT,
        ge=1,
        le=limits.AUDIT_PAGE_MAX,
        description="maximum number of results",
    )
    page_token: str = Field(
        default="",
        max_length=limits.NAME_BYTES_MAX,
        description="`next_page_token` of the previous page",
    )


# --- bodies -------------------------------------------------------------------------------


class RequestBody(BaseModel):
    """Base class of request bodies."""

    model_config = ConfigDict(frozen=True, extra="forbid", allow_inf_nan=False, defer_build=True)
    in_audit: ClassVar[bool] = True
    """Whether the audit records the fields. False if any of them is a secret."""
    null_is_absent: ClassVar[bool] = True
    """Treat null as an omitted field, as many clients send it that way."""


Metadata = Annotated[dict[str, str], Field(max_length=limits.METADATA_PAIRS_MAX)]
Weight = Annotated[float, Field(ge=0.0, le=limits.WEIGHT_MAX)]
Ttl = Annotated[int, Field(ge=limits.LEASE_TTL_MS_MIN, le=limits.LEASE_TTL_MS_MAX)]
Id = Annotated[int, Field(ge=1, le=(1 << 31) - 1)]


Streak = Annotated[int, Field(ge=0, le=limits.CHECK_STREAK_MAX)]


class HealthCheckRequest(RequestBody):
    """A health check that the registry runs."""

    id: str = Field(default="", max_length=limits.CHECK_ID_BYTES_MAX, description="empty: the kind")
    kind: CheckKindName
    target: str = Field(
        default="",
        max_length=limits.CHECK_TARGET_BYTES_MAX,
        description="http: a URL or a path; tcp: host:port; grpc: host:port/service. The address "
        "defaults to that of the instance",
    )
    interval_ms: int = Field(
        default=10_000,
        ge=limits.CHECK_INTERVAL_MS_MIN,
        le=limits.CHECK_INTERVAL_MS_MAX,
        description="time between probes; for ttl, the time to live of a report",
    )
    timeout_ms: int = Field(
        default=0, ge=0, le=limits.CHECK_TIMEOUT_MS_MAX, description="0: 10 seconds"
    )
    method: str = Field(default="", max_length=16, description="empty: GET")
    # The audit log shows a check by its `repr`, so `repr=False` keeps these fields out of it.
    headers: Metadata = Field(default={}, repr=False)
    body: str = Field(default="", max_length=limits.CHECK_REQUEST_BYTES_MAX, repr=False)
    tls: bool = Field(default=False, description="for tcp and grpc")
    tls_skip_verify: bool = False
    failures_before_critical: Streak = 0
    passes_before_passing: Streak = 0
    state: CheckStateName = Field(default="critical", description="until the first result")


class CheckReportRequest(RequestBody):
    """The result of a TTL check."""

    state: CheckStateName = "passing"
    output: str = Field(default="", description="the reason; it is cut if it is long")


class InstanceRequest(RequestBody):
    """An instance to register."""

    host: str = Field(min_length=1, max_length=limits.HOST_BYTES_MAX)
    port: int = Field(ge=1, le=65535)
    weight: Weight = 100.0
    status: StatusName = "up"
    zone: str = Field(default="", max_length=limits.ZONE_BYTES_MAX)
    version: str = Field(default="", max_length=limits.VERSION_BYTES_MAX)
    metadata: Metadata = {}
    ephemeral: bool = Field(
        default=True,
        description="it is removed when its lease ends; false: it stays until deregistered",
    )
    ttl_ms: Ttl = Field(
        default=limits.LEASE_TTL_MS_DEFAULT,
        description="time to live of the lease, which ends without renewal",
    )
    checks: list[HealthCheckRequest] = Field(
        default=[],
        max_length=limits.CHECKS_PER_INSTANCE_MAX,
        description="it is unhealthy while one is critical",
    )
    remove_after_ms: int = Field(
        default=0,
        ge=0,
        le=(1 << 32) - 1,
        description="if it is not ephemeral: remove it after being unhealthy this long; 0: never",
    )


class NewInstanceRequest(InstanceRequest):
    """An instance to register, with an optional id."""

    id: str = Field(
        default="", max_length=limits.INSTANCE_ID_CHARS_MAX, description="empty: host:port"
    )


class InstancePatchRequest(RequestBody):
    """A merge patch for an instance (RFC 7396); omitted fields stay unchanged."""

    null_is_absent = False

    weight: Weight = Field(default=0.0)
    status: StatusName = Field(
        default="up", description="the state that the instance itself reports"
    )
    enabled: bool = Field(
        default=True,
        description="the operators' switch, which holds when the instance registers again",
    )
    metadata: (
        Annotated[dict[str, str | None], Field(max_length=2 * limits.METADATA_PAIRS_MAX)] | None
    ) = Field(
        default=None, description="pairs to set, or to remove with the value null; null: remove all"
    )
    reset: bool = Field(
        default=False,
        description="first revert the weight and metadata that operators set",
    )


class RenewalRequest(RequestBody):
    """One lease to renew."""

    in_audit = False

    namespace: Name
    group: Name
    service: Name = Field(description="a service in which the lease keeps an instance")
    lease: str = Field(max_length=limits.HTTP_LEASE_CHARS_MAX, description="the token of the lease")


class RenewalBatchRequest(RequestBody):
    """Leases to renew."""

    in_audit = False

    leases: list[RenewalRequest] = Field(max_length=limits.HTTP_RENEWALS_MAX)


class DrainRequest(RequestBody):
    """How to take an instance out of traffic."""

    timeout_ms: int = Field(
        default=15_000, ge=0, le=limits.HTTP_WAIT_MS, description="how long to wait for subscribers"
    )
    grace_ms: int | None = Field(
        default=None,
        ge=0,
        le=limits.HTTP_GRACE_MS,
        description="pause after they have confirmed. By default, 40 or 70 s if other registries'"
        " clients cache the list and the request has no lease",
    )
    deregister: bool = Field(
        default=False, description="also remove it once every live subscriber knows"
    )


class NodeRequest(RequestBody):
    """A node of the cluster."""

    node: Id


class TransferRequest(RequestBody):
    """A shard and its next primary."""

    shard: int = Field(ge=0, lt=SHARDS)
    to: Id = Field(description="id of the node")


class ClusterSettingsRequest(RequestBody):
    """Settings of the cluster; omitted fields stay unchanged."""

    copies: int | None = Field(default=None, ge=1, le=100)
    min_in_sync: int | None = Field(default=None, ge=1, le=100)
    moves_max: int | None = Field(default=None, ge=0, le=1_000_000)
    fence_after_ms: int | None = Field(default=None, ge=0, le=86_400_000)
    lost_after_ms: int | None = Field(default=None, ge=0, le=31_536_000_000 // 10)
