"""The parameters and bodies of `pollServices`."""

from __future__ import annotations

from typing import ClassVar, Literal

from pydantic import Field

from ssgovern import limits
from ssgovern.server.api.http.bodies import Body
from ssgovern.server.api.http.parameters import Ask, Metadata, Name, Query

SERVICES_MAX = 256
"""The most services that one program follows."""

Patterns = list[str]
Conditions = dict[str, Patterns]


class FollowQuery(Query):
    """How long to wait."""

    wait: str = Field(
        default="",
        pattern=r"^([0-9]{1,5}(ms|s)?)?$",
        description=f"wait this long for a change, at most {limits.HTTP_WAIT_MS // 1000}s",
    )

    @property
    def waits(self) -> bool:
        return bool(self.wait)


class FollowedAsk(Ask):
    """A service to follow."""

    service: Name
    own: bool = Field(default=False, description="the program's own service: send only its lanes")
    applied: str = Field(default="", max_length=64, description="the `tag` that its calls obey")
    fault: str = Field(
        default="",
        max_length=limits.REJECTION_CHARS_MAX,
        description="why it skips a rule of that `tag`; publishers see this",
    )


class FollowAsk(Ask):
    """A program, and everything that it follows."""

    in_audit: ClassVar[bool] = False

    id: str = Field(min_length=8, max_length=64, description="random, and new for each process")
    name: Name = Field(min_length=1, description="names the program to operators")
    host: Name = Field(default="", description="its machine; decides which trials include it")
    labels: Metadata = Field(default={}, description="its `version`, `zone` and metadata")
    features: list[Name] = Field(
        default=[],
        max_length=32,
        description="the kinds of rules that it obeys (lane, switch, route, call), and `timeouts` "
        "and `retries` if it obeys those of a `call` rule. `no-timeouts:CLIENT` and "
        "`no-retries:CLIENT` name an exception, and `off:SETTING` a setting that turns both on",
    )
    services: list[FollowedAsk] = Field(
        default=[], max_length=SERVICES_MAX, description="none: the program stops following"
    )


class FollowedInstance(Body):
    """An instance that is up, enabled and has a weight."""

    id: str
    host: str
    port: int
    weight: float
    healthy: bool = Field(description="false: call it only as a last resort")
    zone: str
    labels: dict[str, str] = Field(description="its metadata, `version`, `zone` and `host`")


class FollowedMatch(Body):
    """Conditions on a request, all of which must hold."""

    values: Conditions = Field(
        description="patterns by key: method, path, rpc, caller, lane, header:NAME, query:NAME, "
        "cookie:NAME or label:NAME (of the caller)"
    )
    ip: list[str] = Field(description="networks, of which one must hold the sender's address")
    any: list[FollowedMatch]
    none: list[FollowedMatch]


class _FollowedRule(Body):
    id: str
    until_ms: int | None = Field(description="ignore the rule from this Unix time on")


class FollowedEntrance(Body):
    """Where a request enters a lane."""

    at: Patterns
    match: FollowedMatch
    share: float
    sticky: str


class FollowedLane(_FollowedRule):
    """A lane."""

    name: str
    members: Conditions
    enter: list[FollowedEntrance]
    otherwise: Literal["baseline", "fail"]


class FollowedSwitch(_FollowedRule):
    """A switch that is on, with its answer."""

    match: FollowedMatch
    status: int
    headers: dict[str, str]
    body: str = Field(description="Base64")


class FollowedSide(Body):
    """One side of a split."""

    to: Conditions
    weight: int


class FollowedRoute(_FollowedRule):
    """A route. One without a split has a single side."""

    match: FollowedMatch
    split: list[FollowedSide]
    sticky: str
    otherwise: Literal["any", "fail"]


class FollowedRetry(Body):
    """When a failed attempt is repeated."""

    on: list[str] = Field(description="connect, refused, reset, timeout, a status or a class (5xx)")
    attempts: int = Field(description="the most attempts of one call, including the first")
    budget: float = Field(description="the most retries, as a fraction of the calls")
    methods: list[str] = Field(description="the methods that are safe to repeat")
    backoff_ms: int


class FollowedCall(_FollowedRule):
    """A `call` rule."""

    match: FollowedMatch
    near: Literal["zone", "none"]
    hash: str = Field(description="the key to balance by; empty: at random by weight")
    timeout_ms: int | None = Field(description="for the whole call, including its retries")
    attempt_timeout_ms: int | None
    retry: FollowedRetry | None


class FollowedRules(Body):
    """The rules in force, each kind in the order in which it is tried."""

    lanes: list[FollowedLane]
    switches: list[FollowedSwitch]
    routes: list[FollowedRoute]
    calls: list[FollowedCall]
    sent_labels: list[str] = Field(description="the caller's labels to send as `ssg-labels`")


class FollowedService(Body):
    """The instances of a service with its rules, at one revision."""

    service: str
    own: bool
    tag: str = Field(description="send it as `applied` once calls obey this; valid on any node")
    problem: str | None = Field(description="why the service cannot be followed; keep its last")
    instances: list[FollowedInstance]
    rules: FollowedRules


class FollowedServices(Body):
    """The services that differ from what the program has applied."""

    services: list[FollowedService]
