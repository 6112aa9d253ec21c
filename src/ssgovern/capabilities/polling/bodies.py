"""The bodies of `pollAll`, `openStream` and `getReporting`.

`pollAll` joins `pollServices`, `pollItems` and the renewal of a lease.
"""

from __future__ import annotations

from typing import Any, ClassVar, Literal

from pydantic import Field, JsonValue

from ssgovern import limits
from ssgovern.capabilities.polling.items.bodies import ItemsState, PolledItem
from ssgovern.capabilities.polling.services.bodies import (
    SERVICES_MAX,
    FollowedService,
    FollowQuery,
    PolledServiceRequest,
    ProgramId,
    ServicesState,
)
from ssgovern.server.api.http.bodies import Body, Problem
from ssgovern.server.api.http.parameters import Name, RequestBody


class HeldLease(RequestBody):
    """The lease of the program's instance, which each poll renews."""

    service: Name = Field(description="in the group of the path")
    token: str = Field(max_length=64)
    host: Name = Field(default="", description="the instance's, for a stream's expiry protection")
    port: int = Field(default=0, ge=0, le=65_535)


class ProgramState(RequestBody):
    """Everything that a program follows and holds. With no part, the program leaves."""

    services: ServicesState | None = None
    items: ItemsState | None = None
    lease: HeldLease | None = None
    last_node: int = Field(
        default=0, ge=0, lt=1 << 63, description="the `node` of its last answer without `resend`"
    )


class StateChanges(RequestBody):
    """What has changed since the state of the preceding `serial`. Other changes need a `state`."""

    services: list[PolledServiceRequest] = Field(
        default=[], max_length=SERVICES_MAX, description="added ones, and those with another tag"
    )
    items: ItemsState | None = None


class PollRequest(RequestBody):
    """A program, and its state if that has changed."""

    in_audit: ClassVar[bool] = False

    id: ProgramId
    serial: int = Field(
        ge=1, lt=1 << 63, description="higher for each request with `state` or `changes`"
    )
    state: ProgramState | None = Field(
        default=None, description="leave it out if it is that of `serial`, which was answered"
    )
    changes: StateChanges | None = Field(default=None, description="instead of `state`")

    @property
    def only_confirms(self) -> bool:
        """Whether it asks for nothing new."""
        services = () if self.changes is None else self.changes.services
        return self.state is None and all(service.applied for service in services)


class ChangedService(FollowedService):
    """A service. With `since`, `instances` has only the added and the changed ones."""

    since: str = Field(default="", description="the tag of the list to which the changes apply")
    removed: list[str] = Field(default=[], description="the ids of the instances that have left")


class PolledChanges(Body):
    """What the program lacks."""

    node: int
    resend: bool = Field(description="this node lacks the state of `serial`: send it again")
    move: bool = Field(description="this node has more than its share of programs: poll another")
    services: list[ChangedService]
    items: list[PolledItem] = Field(description="use all of them together")
    items_problem: Problem | None = Field(description="the error that `pollItems` would return")
    lease_age_ms: int | None = Field(description="the time since this node last renewed the lease")
    lease_lost: bool = Field(description="the lease is unknown or has expired: register again")
    reporting: str = Field(
        default="", description="the `tag` that `getReporting` would return; empty if it is unknown"
    )


class StreamQuery(FollowQuery):
    """How a stream is kept alive."""

    wait: str = Field(
        default="5s",
        pattern=r"^([1-9][0-9]{2,3}ms|[1-9]s)$",
        description="how often the node renews the program's lease; a third of its `ttl_ms`",
    )
    timeout_ms: int = Field(
        default=5_000,
        ge=limits.LEASE_TTL_MS_MIN,
        le=limits.LEASE_TTL_MS_MAX,
        description="after this silence, the program counts as dead; send a frame every second",
    )
    name: Name = Field(default="", description="names the program if a proxy prevents the upgrade")

    @property
    def waits(self) -> bool:
        return False


class StreamRequest(RequestBody):
    """A program's message: a `poll`, or else a request below the path of its namespace."""

    request: int = Field(ge=0, lt=1 << 63, description="repeated in the response")
    poll: PollRequest | None = None
    reporting: str | None = Field(
        default=None,
        max_length=64,
        description="of the last poll; without it, each gets a response",
    )
    applied_ago_ms: int = Field(
        default=0, ge=0, le=3_600_000, description="since the first push that the poll confirms"
    )
    method: Literal["GET", "PUT", "POST", "DELETE"] = "GET"
    path: str = Field(default="", max_length=2_000, pattern=r"^[A-Za-z0-9%/_.~:@*-]*$")
    lease: str = Field(default="", max_length=64, pattern=r"^[A-Za-z0-9_-]*$")
    body: JsonValue = None


class StreamResponse(Body):
    """A node's message. A poll gets none until the program lacks something."""

    request: int
    status: int = Field(description="206 pushes further instances, and leaves the poll open")
    body: Any = Field(description="that of the HTTP response")


class ReportTarget(Body):
    """A collector that the nodes have admitted. No other may receive a program's token."""

    id: str
    host: str
    port: int
    mapped_port: int = Field(description="try this port first, if it is not 0")
    is_at_node: bool = Field(description="use the host at which the program reaches the node")
    is_available: bool


class Reporting(Body):
    """The collectors, and the report settings of one service."""

    collectors: list[ReportTarget]
    tls: bool = Field(description="whether the collectors speak TLS")
    settings: dict[str, str] = Field(description="those that the configuration centre has")
    problem: str = Field(description="why an item with settings is ignored; empty if none is")
    tag: str = Field(default="", description="ask again when `pollAll` has another `reporting`")
