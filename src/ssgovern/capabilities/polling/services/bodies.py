"""The parameters and bodies of `pollServices` and `shareLimits`."""

from __future__ import annotations

from typing import Annotated, ClassVar, Literal

from pydantic import Field

from ssgovern import limits
from ssgovern.server.api.http.bodies import Body
from ssgovern.server.api.http.parameters import Metadata, Name, Query, RequestBody

SERVICES_MAX = 256
"""The most services that one program follows."""

Patterns = list[str]
Conditions = dict[str, Patterns]
Digest = Annotated[str, Field(pattern=r"^[0-9a-f]{32}$")]
ProgramId = Annotated[
    str, Field(min_length=8, max_length=64, description="random, and new for each process")
]
_BATCH_MAX = 256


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


class PolledServiceRequest(RequestBody):
    """A service to follow."""

    service: Name
    own: bool = Field(
        default=False, description="the program's own service: send only its lanes and limits"
    )
    applied: str = Field(default="", max_length=64, description="the `tag` that its calls obey")
    fault: str = Field(
        default="",
        max_length=limits.REJECTION_CHARS_MAX,
        description="why it skips a rule of that `tag`; publishers see this",
    )


class ServicesState(RequestBody):
    """A program, and the services that it follows."""

    name: Name = Field(min_length=1, description="names the program to operators")
    host: Name = Field(default="", description="its machine; decides which trials include it")
    labels: Metadata = Field(default={}, description="its `version`, `zone` and metadata")
    features: list[Name] = Field(
        default=[],
        max_length=32,
        description="the kinds of rules that it obeys (lane, switch, route, call), and `timeouts` "
        "and `retries` if it obeys those of a `call` rule. `no-timeouts:CLIENT` and "
        "`no-retries:CLIENT` name an exception, and `off:SETTING` a setting that turns both on. "
        "With `full`, it also receives limits, breakers, faults and warm-up, and must obey them",
    )
    services: list[PolledServiceRequest] = Field(
        default=[], max_length=SERVICES_MAX, description="none: the program stops following"
    )


class ServicesPollRequest(ServicesState):
    """A program, and everything that it follows."""

    in_audit: ClassVar[bool] = False

    id: ProgramId


class FollowedInstance(Body):
    """An instance that is up, enabled and has a weight."""

    id: str
    host: str
    port: int
    weight: float
    healthy: bool = Field(description="false: call it only as a last resort")
    zone: str
    labels: dict[str, str] = Field(description="its metadata, `version`, `zone` and `host`")
    registered_at_ms: int | None = Field(description="for warm-up; only with the feature `full`")


class FollowedMatch(Body):
    """Conditions on a request, all of which must hold."""

    values: Conditions = Field(
        description="patterns by key: method, path, rpc, caller, lane, header:NAME, query:NAME, "
        "cookie:NAME, label:NAME (of the caller) or, with the feature `keys`, key:NAME"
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


class FollowedAnswer(Body):
    """A response that stands in for that of the service."""

    status: int
    headers: dict[str, str]
    body: str = Field(description="Base64")


class FollowedSwitch(FollowedAnswer, _FollowedRule):
    """A switch that is on, with its answer."""

    match: FollowedMatch
    fallback: str = Field(description="comes before the answer; only with the feature `full`")


class FollowedRate(Body):
    """A number of calls in a period."""

    calls: int
    per_s: float
    burst: int


class FollowedAdaptive(Body):
    """The latency that a limit keeps, and the bounds of its concurrency."""

    median_s: float
    least: int
    most: int


class FollowedLimit(_FollowedRule):
    """A limit. Exactly one of `rate`, `concurrency` and `adaptive` is set."""

    match: FollowedMatch
    at: Literal["callee", "caller", "gateway"]
    by: list[str]
    rate: FollowedRate | None
    concurrency: int | None
    adaptive: FollowedAdaptive | None
    wait_s: float
    shared: bool = Field(description="count it with `shareLimits`")
    alone: Literal["last-share", "open", "closed"]
    answer: FollowedAnswer


class FollowedBreaker(_FollowedRule):
    """A breaker."""

    match: FollowedMatch
    level: Literal["instance", "method", "service"]
    status: list[str] = Field(description="the statuses and classes (5xx) that are failures")
    errors: list[str]
    slower_than_s: float | None
    marked: bool = Field(description="whether a response with the header ssg-failed is a failure")
    marked_by_default: bool = Field(description="whether one with `ssg-failed: 2` is, even so")
    ratio: float | None
    of_at_least: int
    within_s: float
    in_a_row: int | None
    open_for_s: float
    longest_s: float
    probe_calls: int
    probe_http: str
    probe_every_s: float
    never_more_than: float
    fallback: str
    answer: FollowedAnswer | None


class FollowedFault(Body):
    """A fault that a route injects."""

    share: float
    delay_s: float
    answer: FollowedAnswer | None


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
    fault: FollowedFault | None = Field(description="only with the feature `full`")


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
    hash: str = Field(description="the key to balance by; empty: see `by`")
    by: str = Field(description="as in the rule; without the feature `full`, `weighted-random`")
    spill_calls: float | None = Field(description="calls in flight from which other zones help")
    warmup_s: float
    timeout_ms: int | None = Field(description="for the whole call, including its retries")
    attempt_timeout_ms: int | None
    retry: FollowedRetry | None


class FollowedRules(Body):
    """The rules in force, each kind in the order in which it is tried."""

    lanes: list[FollowedLane]
    switches: list[FollowedSwitch]
    routes: list[FollowedRoute]
    calls: list[FollowedCall]
    limits: list[FollowedLimit]
    breakers: list[FollowedBreaker]
    full: bool = Field(description="whether these are the rules for the feature `full`")
    sent_labels: list[str] = Field(description="the caller's labels to send as `ssg-labels`")


class FollowedService(Body):
    """The instances of a service with its rules, at one revision."""

    service: str
    own: bool
    cluster_key: str = Field(description="the source of the header `ssg-member`; keep it private")
    tag: str = Field(description="send it as `applied` once calls obey this; valid on any node")
    problem: str | None = Field(description="why the service cannot be followed; keep its last")
    instances: list[FollowedInstance]
    rules: FollowedRules


class FollowedServices(Body):
    """The services that differ from what the program has applied."""

    services: list[FollowedService]


class ShareReportRequest(RequestBody):
    """A program's demand for a limit that is divided into shares, in millionths of the limit."""

    limit: Digest = Field(description="BLAKE2b of the rule's id")
    demand: int = Field(ge=0, lt=2**63)
    held: int = Field(ge=0, lt=2**32, description="its present share")
    leaves: bool = False


class TakeQuotaRequest(RequestBody):
    """One call under a limit that is counted call by call, with the program's own estimate."""

    counter: Digest = Field(description="BLAKE2b of the call's key, with `limit` as the salt")
    calls_per_s: float
    burst: float
    wait_s: float = 0.0
    used: float = 0.0
    asked: float = 0.0
    share: float = 1.0
    taken: int = Field(default=0, ge=0, lt=2**32, description="calls admitted without a request")


class ShareLimitsRequest(RequestBody):
    """The requests of a polling program for the shared limits of one service."""

    in_audit: ClassVar[bool] = False

    id: str = Field(min_length=8, max_length=64, description="that of its poll at this node")
    service: Name
    side: Literal["callee", "caller"]
    reports: list[ShareReportRequest] = Field(default=[], max_length=_BATCH_MAX)
    takes: list[TakeQuotaRequest] = Field(default=[], max_length=_BATCH_MAX)


class SharedGrant(Body):
    """A program's share for the next second, in millionths of the limit."""

    share: int
    due: int = Field(description="the share that it gets once the other holders have less")
    holders: int = Field(description="0: it has got no share")
    contended: bool
    cold: bool
    recovering: bool


class SharedDecision(Body):
    """The decision on one call, and its counter."""

    admitted: bool
    used: float
    asked: float


class SharedLimitsAnswer(Body):
    """The primary's answers, in the order of the requests."""

    grants: list[SharedGrant]
    decisions: list[SharedDecision]
