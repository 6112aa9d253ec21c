"""The parameters and bodies of the HTTP operations on rules."""

from __future__ import annotations

from typing import ClassVar, Literal

from pydantic import Field

from ssgovern import limits
from ssgovern.capabilities.configuration.http.bodies import ReviewWarning
from ssgovern.sdk.configuration import limits as config_limits
from ssgovern.server.api.http.bodies import Body
from ssgovern.server.api.http.parameters import Name, Query, RequestBody


class ExplainQuery(Query):
    """The call to explain."""

    caller: Name = Field(default="", description="the calling service")
    method: Name = "GET"
    path: str = Field(default="/", max_length=4096, description="with any query")
    rpc: Name = Field(default="", description="for gRPC: package.Service/Method")
    header: list[str] = Field(default=[], description="NAME=VALUE; repeatable")
    label: list[str] = Field(default=[], description="KEY=VALUE of the caller; repeatable")
    ip: Name = Field(default="", description="the caller's address")
    lane: Name = Field(default="", description="the lane that the request is in already")


class RulesRequest(RequestBody):
    """A rule document to publish."""

    in_audit: ClassVar[bool] = False

    content: str = Field(description="one YAML document, which names its kind and service")
    comment: str = Field(default="", max_length=config_limits.CONFIG_COMMENT_BYTES_MAX)
    if_version: int | None = Field(
        default=None,
        ge=0,
        le=limits.REVISION_MAX,
        description="only if this is the newest version; 0: only if the document does not exist",
    )
    dry_run: bool = Field(default=False, description="check it, and publish nothing")


class SwitchRequest(RequestBody):
    """A switch and its new state."""

    service: Name = Field(description="the service, or `*`")
    name: Name = Field(description="the switch's name; DOCUMENT#NAME if several parts have it")
    on: bool
    comment: str = Field(default="", max_length=config_limits.CONFIG_COMMENT_BYTES_MAX)


class ConsumerRequest(RequestBody):
    """A change of one consumer of a gateway."""

    in_audit: ClassVar[bool] = False

    action: Literal["add", "add-key", "revoke", "remove"]
    name: Name = Field(description="the consumer")
    gateway: Name = Field(default="gateway", description="the gateway's service")
    key_id: Name = Field(default="", description="for `revoke`: the key to end")
    note: str = Field(default="", max_length=200, description="for `add`")
    until: Name = Field(default="", description="for `add`: the last day, such as 2027-01-15")
    part: Name = Field(default="", description="for `add`: the document, if teams share a gateway")
    comment: str = Field(default="", max_length=config_limits.CONFIG_COMMENT_BYTES_MAX)


class ConsumerChanged(Body):
    """The result of changing a consumer."""

    document: str
    version: int | None = Field(description="null for a proposal")
    proposal: int | None = Field(description="the proposal that awaits approval, if any")
    key: str | None = Field(description="the new key, which cannot be read again")
    key_id: str | None
    unconfirmed: list[str] | None = Field(
        description="after `revoke` or `remove`, the gateways that may still accept the key,"
        " because they did not confirm the change within 5 s; otherwise, and for a proposal, null"
    )


class ListedConsumer(Body):
    """A client of a gateway."""

    name: str
    in_force: bool = Field(description="false if it is off or has ended")
    until_ms: int | None
    key_ids: list[str]
    note: str


class GatewayConsumers(Body):
    """The consumers of a gateway, by name."""

    consumers: list[ListedConsumer]


class StoredRules(Body):
    """The current version of a rule document."""

    document: str = Field(description="SERVICE.KIND[.PART], or lane.NAME")
    item: str = Field(description="the configuration item that holds it")
    group: str = Field(description="the group of that item")
    version: int
    trial: int | None = Field(description="the version on trial, if any")
    published_at_ms: int
    author: str
    content: str = Field(description="the YAML as it was published")


class ServiceRules(Body):
    """The documents that apply to a service."""

    documents: list[StoredRules]


class RuleShortfall(Body):
    """Why some processes are not known to enforce a rule in full."""

    cause: str = Field(description="a stable name, such as `unguarded-instance`")
    status: Literal["partly-enforced", "not-enforced", "overridden", "unknown"]
    processes: list[str]
    reason: str
    remedy: str


class RuleEnforcement(Body):
    """Whether the processes that would have to apply a rule do so."""

    rule: str = Field(description="DOCUMENT#NAME")
    status: Literal["enforced", "partly-enforced", "not-enforced", "overridden", "unknown"]
    enforcing: list[str] = Field(description="the processes that enforce it in full")
    shortfalls: list[RuleShortfall]


class CallStep(Body):
    """One step of a call."""

    step: str
    outcome: str
    rule: str = Field(description="DOCUMENT#NAME of the rule that decided; empty for a default")
    instances: list[str] | None = Field(description="the ids that are left, if the step chooses")


class CallExplained(Body):
    """How a call is decided."""

    steps: list[CallStep]
    result: str
    statuses: list[RuleEnforcement] = Field(description="of the rules in the steps")


class RuleClient(Body):
    """A client of a service."""

    session_id: str
    client_name: str
    address: str
    versions: dict[str, int] = Field(description="the applied version of each document, or 0")
    problem: str | None = Field(description="why the client ignores rules, if it does")


class RuleClients(Body):
    """The clients of a service. Clients with a problem come first."""

    total: int
    followers: list[RuleClient]
    statuses: list[RuleEnforcement] = Field(description="of the rules that are in force")


class RuleIgnorer(Body):
    """A live client that cannot obey a document."""

    client_name: str
    address: str
    reason: str


class RulesPublished(Body):
    """The result of publishing a document."""

    document: str
    version: int | None = Field(description="null for a dry run or a proposal")
    proposal: int | None = Field(description="the proposal that awaits approval, if any")
    unable_total: int
    unable: list[RuleIgnorer]
    warnings: list[str] = Field(description="such as a route that selects no running instance")
    review: list[ReviewWarning] = Field(description="the same warnings, with their codes")
    statuses: list[RuleEnforcement] = Field(
        description="what each rule's status will be once the processes have received it"
    )
