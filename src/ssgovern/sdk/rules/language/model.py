"""Rules as immutable, hashable values.

Durations are in seconds, and shares are fractions from 0 to 1. These classes do not validate their
values; `grammar.py` does that. docs/en/guides/traffic/rules.md describes every field.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from typing import Literal, NamedTuple, TypeVar

EVERY_SERVICE = "*"
"""The `service` of every lane, and of any other document that applies to the whole namespace."""

Kind = Literal["lane", "route", "call", "limit", "breaker", "switch", "alarm", "entry", "consumer"]
GATEWAY_KINDS: tuple[Kind, ...] = ("entry", "consumer")
"""The kinds that only a gateway obeys. Their `service` is the gateway's own name."""
KINDS: tuple[Kind, ...] = (
    *("lane", "switch", "limit", "breaker", "route", "call", "alarm"),
    *GATEWAY_KINDS,
)

Patterns = tuple[str, ...]
"""Alternatives for one value: `text`, `text*`, `*text`, `*`, `10..20`, `~regex`.

A leading `!` negates a pattern. The value must fit no negated pattern, and must fit one of the
plain patterns if there are any. An empty tuple is no condition.
"""
Labels = tuple[tuple[str, Patterns], ...]
"""Conditions on labels, as (label name, patterns) pairs sorted by name. All must hold."""
Key = str
"""A property of a request: `caller`, `ip`, `path`, `lane`, `header:NAME` (in lower case),
`query:NAME` or `cookie:NAME`. A limit may also count by `key:NAME`, which the application supplies.
"""
KEY_NAME = re.compile(r"[A-Za-z0-9_.-]{1,64}")
"""The NAME of `key:NAME`. Digits stand for the position of an argument, from 0."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Match:
    """Conditions on a request, all of which must hold. `Match()` holds for every request."""

    caller: Patterns = ()
    caller_labels: Labels = ()
    method: Patterns = ()
    """In upper case."""
    path: Patterns = ()
    """These may also be templates: `/orders/{id}`, `/files/{name:path}`."""
    rpc: Patterns = ()
    headers: Labels = ()
    """Names are in lower case."""
    query: Labels = ()
    cookies: Labels = ()
    keys: Labels = ()
    """Conditions on values that the application supplies. Only limits have them."""
    ip: tuple[str, ...] = ()
    """Networks, such as `10.0.0.0/8`. The address must be in one."""
    lane: Patterns = ()
    any: tuple[Match, ...] = ()
    not_: Match | None = None


ALWAYS = Match()


@dataclass(frozen=True, slots=True, kw_only=True)
class CannedAnswer:
    """A response that a rule gives in place of the service."""

    status: int = 503
    headers: tuple[tuple[str, str], ...] = ()
    """Names are in lower case. `content-type` is included if there is a body."""
    body: bytes = b""


@dataclass(frozen=True, slots=True, kw_only=True)
class Rule:
    """The fields that rules of all kinds have."""

    name: str = ""
    note: str = ""
    on: bool = True
    until_s: float | None = None
    """The Unix time at which the rule ends."""
    order: int = 0
    match: Match = ALWAYS
    document: str = ""
    """The title of the rule's document, such as `orders.route.team-a`."""
    position: int = 0
    """The rule's place in its document, from 1."""

    @property
    def id(self) -> str:
        """A key that is unique within a service. For a named rule, it is stable across edits."""
        return f"{self.document}#{self.name or self.position}"

    def in_force(self, now_s: float) -> bool:
        """Whether the rule is on and has not ended."""
        return self.on and (self.until_s is None or now_s < self.until_s)


@dataclass(frozen=True, slots=True, kw_only=True)
class SplitSide:
    """One side of a split."""

    to: Labels
    weight: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Mirroring:
    """Copies a share of the calls to the instances that match `to`, and discards the responses."""

    to: Labels
    share: float = 1.0


@dataclass(frozen=True, slots=True, kw_only=True)
class InjectedFault:
    """A fault to inject into calls: a delay, a response that replaces the service's, or both."""

    share: float = 1.0
    delay_s: float = 0.0
    answer: CannedAnswer | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class RouteRule(Rule):
    """A rule that chooses the instances that may receive a call.

    If neither `to` nor `split` is set, every instance may receive it.
    """

    to: Labels = ()
    split: tuple[SplitSide, ...] = ()
    sticky: Key = ""
    otherwise: Literal["any", "fail"] = "any"
    mirror: Mirroring | None = None
    fault: InjectedFault | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class RetryPolicy:
    """The conditions for repeating a failed attempt."""

    on: tuple[str, ...] = ("connect", "refused", "reset", "timeout", "502", "503")
    """Any of `connect`, `refused`, `reset`, `timeout`, `marked`, and statuses such as `5xx`."""
    attempts: int = 2
    """The maximum number of attempts per call, including the first."""
    budget: float = 0.2
    methods: tuple[str, ...] = ("GET", "HEAD", "OPTIONS", "PUT", "DELETE")
    backoff_s: float = 0.025


@dataclass(frozen=True, slots=True, kw_only=True)
class BalancePolicy:
    """The choice of one instance among the instances that the route allows."""

    by: Literal["least-loaded", "weighted-random", "round-robin", "hash"] = "least-loaded"
    key: Key = ""
    near: Literal["zone", "none"] = "zone"
    spill_at: float = 0.7
    warmup_s: float = 0.0


@dataclass(frozen=True, slots=True, kw_only=True)
class ConnectionPolicy:
    """The pool of connections to one instance."""

    max: int = 100
    idle_s: float | None = None

    def idle_limit_s(self, *, is_lasting: bool = False) -> float:
        """Return how long a connection may be idle. `is_lasting` is for HTTP/2 and outside URLs.

        An HTTP/1.1 server closes an idle connection without notice, gunicorn after only 2 s. A
        request that crosses the close is lost, so by default the caller closes first.
        """
        if self.idle_s is not None:
            return self.idle_s
        return 60.0 if is_lasting else 1.0


@dataclass(frozen=True, slots=True, kw_only=True)
class CallRule(Rule):
    """A rule that sets the time-outs, retries and balancing of calls.

    Where a field is None, the SDK's default applies.
    """

    timeout_s: float | None = None
    attempt_timeout_s: float | None = None
    retry: RetryPolicy | None = None
    balance: BalancePolicy | None = None
    connections: ConnectionPolicy | None = None


class Rate(NamedTuple):
    """A number of calls in a period."""

    calls: int
    per_s: float


@dataclass(frozen=True, slots=True, kw_only=True)
class AdaptivePolicy:
    """Adjusts the concurrency limit to keep the median latency at a target."""

    median_s: float
    loop_lag_s: float | None = None
    least: int = 4
    most: int = 1000


TOO_MANY_REQUESTS = CannedAnswer(status=429)


@dataclass(frozen=True, slots=True, kw_only=True)
class LimitRule(Rule):
    """Rejects or delays calls. Exactly one of `rate`, `concurrency` and `adaptive` is set."""

    at: Literal["callee", "caller", "gateway"] = "callee"
    by: tuple[Key, ...] = ()
    rate: Rate | None = None
    burst: int | None = None
    concurrency: int | None = None
    """0 rejects every call."""
    wait_s: float = 0.0
    adaptive: AdaptivePolicy | None = None
    shared: bool = False
    """Only with `rate`."""
    alone: Literal["last-share", "open", "closed"] = "last-share"
    answer: CannedAnswer = TOO_MANY_REQUESTS


@dataclass(frozen=True, slots=True, kw_only=True)
class FailureTest:
    """The outcomes that a breaker counts as failures."""

    status: tuple[str, ...] = ("5xx",)
    """Statuses (`503`) and classes (`5xx`)."""
    errors: tuple[str, ...] = ("connect", "timeout", "reset")
    slower_than_s: float | None = None
    marked: bool | None = None
    """Whether marked failures count, whatever marked them. For None, see below."""

    @property
    def is_marked_by_default(self) -> bool:
        """Whether a marked failure counts as a status 500 does, unless 0.9.0 has marked it."""
        return self.marked is None and ("5xx" in self.status or "500" in self.status)


@dataclass(frozen=True, slots=True, kw_only=True)
class OpenWhen:
    """The thresholds at which a breaker opens.

    At least one of `ratio` and `in_a_row` is set. Reaching either of them opens the breaker.
    """

    ratio: float | None = None
    of_at_least: int = 20
    within_s: float = 10.0
    in_a_row: int | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class ProbePolicy:
    """How an open breaker tests whether the callee has recovered.

    It either lets some real calls through, or sends GET requests to the path `http`.
    """

    calls: int = 1
    http: str = ""
    every_s: float = 2.0


@dataclass(frozen=True, slots=True, kw_only=True)
class BreakerRule(Rule):
    """Stops calls to a failing callee.

    Among the breaker rules with the same `level`, the first one that matches a call applies.
    """

    level: Literal["instance", "method", "service"] = "instance"
    failure: FailureTest = FailureTest()
    open_when: OpenWhen = OpenWhen(ratio=0.5)
    open_for_s: float = 5.0
    longest_s: float = 60.0
    probe: ProbePolicy = ProbePolicy()
    never_more_than: float = 0.5
    fallback: str = ""
    answer: CannedAnswer | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class AutoSwitch:
    """Turns a switch on while an alarm fires."""

    alarm: str
    off_after_s: float = 60.0
    marked: bool | None = None
    """Whether marked failures may turn the switch on. With None, all but those of 0.9.0 may."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SwitchRule(Rule):
    """A rule that, while it is on, answers matching calls without sending them.

    If neither `fallback` nor `answer` is set, the answer has the status 503.
    """

    on: bool = False
    auto: AutoSwitch | None = None
    fallback: str = ""
    answer: CannedAnswer | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class AlarmCondition:
    """A threshold on a metric. Exactly one of `above` and `below` is set.

    Depending on the metric, the threshold is a number of seconds or bytes, a fraction or a count.
    """

    metric: str
    above: float | None = None
    below: float | None = None
    of_at_least: int = 1
    on: Literal["service", "route", "version", "instance", "machine"] = "service"
    only: Patterns = ()
    """The routes, versions, instances or machines to watch; empty means all."""
    lane: str = ""
    """The lane to watch, or `*` for everything. Empty watches only what is in no lane."""
    marked: bool = True
    """Whether an error ratio includes marked failures."""
    over_s: float = 0.0
    """The window of a metric of calls; 0 means the metric's default."""
    name: str = ""
    """The application's own metric, if `metric` is `counter`, `gauge` or `histogram`."""
    stat: str = ""
    """The figure of that metric that is compared with the threshold."""
    where: str = ""
    """`KEY=VALUE`, to read only the series of that metric that have this attribute."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AlarmRule(Rule):
    """Notifies people when a condition has held for some time."""

    when: AlarmCondition
    for_s: float = 60.0
    clear_after_s: float = 300.0
    level: Literal["info", "warning", "critical"] = "warning"
    tell: tuple[str, ...] = ()
    remind_s: float = 3_600.0
    hint: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class LaneEntrance:
    """Where, and under which conditions, a request that has no lane is put into this lane."""

    at: Patterns
    """The names of the calling services that assign the lane, or `gateway`."""
    match: Match = ALWAYS
    share: float = 1.0
    sticky: Key = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class LaneRule(Rule):
    """A swimlane: a request with its tag prefers its instances, in every service that it passes.

    A lane takes up a whole rule document. It does not use the `match` that it inherits from `Rule`.
    """

    enter: tuple[LaneEntrance, ...] = ()
    members: Labels = ()
    """The labels that an instance must have to belong to the lane.

    After parsing, this is never empty: by default, the label `lane` must equal the lane's name.
    """
    otherwise: Literal["baseline", "fail"] = "baseline"

    @property
    def draws_share(self) -> bool:
        """Whether the lane receives a share of ordinary users, who must not wait for a member."""
        return any(entrance.share < 1.0 for entrance in self.enter)


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyCheck:
    """Demands the API key of a consumer."""

    consumers: tuple[str, ...] = ()
    """Empty for every consumer of the gateway."""
    places: tuple[Key, ...] = ("header:x-api-key",)


@dataclass(frozen=True, slots=True, kw_only=True)
class JwtCheck:
    """Demands a signed JSON Web Token."""

    issuer: str = ""
    audiences: tuple[str, ...] = ()
    jwks: str = ""
    """A URL, `file:NAME.jwks` or a key set as JSON. If empty, the issuer names its key set."""
    places: tuple[Key, ...] = ("header:authorization",)
    consumer: str = "sub"
    """The claim that names the consumer."""
    claims: tuple[tuple[str, str], ...] = ()
    """Headers to set, each with the claim that it receives."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AskCheck:
    """Lets a service decide whether a request may pass."""

    service: str
    path: str = "/"
    copy: tuple[str, ...] = ()
    """The headers of the service's response that are set on the request."""
    timeout_s: float = 2.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Authentication:
    """The checks of an entry, all of which must pass. `keys` and `jwt` exclude each other."""

    keys: KeyCheck | None = None
    jwt: JwtCheck | None = None
    ask: AskCheck | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class HeaderEdits:
    """Changes to the headers of a request or a response. Names are in lower case."""

    set: tuple[tuple[str, str], ...] = ()
    remove: tuple[str, ...] = ()
    add: tuple[tuple[str, str], ...] = ()
    """Sent beside the values that the header has after `remove` and `set`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CorsPolicy:
    """The pages of other sites that a browser lets call an entry."""

    origins: tuple[str, ...]
    methods: tuple[str, ...] = ("*",)
    headers: tuple[str, ...] = ("*",)
    expose: tuple[str, ...] = ()
    credentials: bool = False
    max_age_s: float = 600.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Redirection:
    """Sends the client elsewhere. `to` may use the wildcards of the entry's path."""

    to: str = ""
    """Without its query and fragment. Empty for the request's own path."""
    status: int = 302
    query: str = ""
    fragment: str = ""
    keeps_query: bool = True
    scheme: str = ""
    port: int = 0
    """With `scheme`, changes the request's own origin; `to` then has none."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ForwardAddress:
    """A server that an entry reaches by its URL, not through the registry."""

    is_secure: bool
    host: str
    """An IPv6 address has no brackets."""
    port: int
    base: str = ""
    """Is put before each path. It does not end with a slash."""

    @property
    def authority(self) -> str:
        """The value of `Host`."""
        host = f"[{self.host}]" if ":" in self.host else self.host
        return host if self.port == (443 if self.is_secure else 80) else f"{host}:{self.port}"

    @property
    def origin(self) -> str:
        """The URL without its path."""
        return f"{'https' if self.is_secure else 'http'}://{self.authority}"


@dataclass(frozen=True, slots=True, kw_only=True)
class ForwardSide:
    """A service or a URL that gets a share of an entry's requests."""

    forward: str = ""
    address: ForwardAddress | None = None
    weight: int


@dataclass(frozen=True, slots=True, kw_only=True)
class EntryRule(Rule):
    """Exposes something at a gateway.

    Exactly one of `forward`, `address`, `sides`, `answer`, `redirect` and `fault` is set.
    """

    hosts: tuple[str, ...] = ()
    """Those of its document, in lower case, such as `*.example.com`. Empty for every host."""
    forward: str = ""
    address: ForwardAddress | None = None
    sides: tuple[ForwardSide, ...] = ()
    answer: CannedAnswer | None = None
    redirect: Redirection | None = None
    fault: str = ""
    """Why this release cannot read the entry. Its requests are then rejected."""
    strip: str = ""
    rewrite: str = ""
    """Without its query."""
    rewrite_query: str = ""
    rewrites_back: bool = False
    """Whether `Location` and the paths of cookies get the client's prefix again."""
    auth: Authentication = Authentication()
    allow: tuple[str, ...] = ()
    deny: tuple[str, ...] = ()
    https_only: bool = False
    request_headers: HeaderEdits = HeaderEdits()
    response_headers: HeaderEdits = HeaderEdits()
    cors: CorsPolicy | None = None
    compress: bool = False
    odd_paths: bool = False
    """Whether a path may have `%2F` or `;` after one of the match's prefixes."""
    sticky: bool = False
    """Whether a cookie keeps each client at its side and its instance."""
    body_bytes_max: int | None = None
    timeout_s: float | None = None
    """Only for URLs, since a service has its `call` rules."""

    @property
    def target(self) -> str:
        """The one service or origin that requests are forwarded to, or ""."""
        return self.address.origin if self.address else self.forward

    @property
    def branches(self) -> tuple[EntryRule, ...]:
        """For each side, the entry that forwards only there. Without sides, the entry itself."""
        branches = (
            replace(self, sides=(), forward=side.forward, address=side.address)
            for side in self.sides
        )
        return tuple(branches) or (self,)


@dataclass(frozen=True, slots=True, kw_only=True)
class ConsumerRule(Rule):
    """A client of a gateway that has API keys."""

    keys: tuple[str, ...]
    """Digests, each as `sha256:` and 64 hexadecimal digits."""


def captured_path(match: Match) -> str:
    """Return the pattern whose wildcards a rewrite can use, or "" if there is not exactly one."""
    wanted = [pattern for pattern in match.path if pattern[:1] != "!"]
    return wanted[0] if len(wanted) == 1 and wanted[0][:1] != "~" else ""


def swapped_prefixes(entry: EntryRule) -> tuple[str, str] | None:
    """Return the start of a path that an entry removes, and the one that it puts in its place.

    Return None if its `rewrite` does more than that.
    """
    base = entry.address.base if entry.address else ""
    if not entry.rewrite:
        return entry.strip, base
    paths = captured_path(entry.match), entry.rewrite
    if not all(path.endswith("/*") and not {*path[:-1]} & {*"*{"} for path in paths):
        return None
    return paths[0][:-2], base + paths[1][:-2]


def path_prefixes(match: Match) -> list[str]:
    """Return the texts, each ending with `/`, after which any rest of a path fits a match."""
    if match.any or match.not_ or match.rpc or any(pattern[:1] == "!" for pattern in match.path):
        return []
    starts = (pattern[:-1] for pattern in match.path or ("/*",) if pattern.endswith("/*"))
    return [start for start in starts if start[0] == "/" and not {*start} & {*"*{;%"}]


def matches_of(rule: Rule) -> Iterator[Match]:
    """Yield the matches of a rule, at any depth."""
    left = (
        [entrance.match for entrance in rule.enter] if isinstance(rule, LaneRule) else [rule.match]
    )
    while left:
        match = left.pop()
        yield match
        left += [*match.any, *([] if match.not_ is None else [match.not_])]


def key_names(rules: Iterable[Rule]) -> tuple[str, ...]:
    """Return the names of the application's keys that rules match on or count by."""
    names: set[str] = set()
    for rule in rules:
        names.update(name for match in matches_of(rule) for name, _ in match.keys)
        by = rule.by if isinstance(rule, LimitRule) else ()
        names.update(key.removeprefix("key:") for key in by if key.startswith("key:"))
    return tuple(sorted(names))


def paths_of(rule: Rule) -> Iterator[str]:
    """Yield the path patterns of a rule, at any depth of its matches."""
    return (path for match in matches_of(rule) for path in match.path)


@dataclass(frozen=True, slots=True, kw_only=True)
class RuleDocument:
    """The rules of one kind for one service, stored as one configuration item."""

    kind: Kind
    service: str
    part: str = ""
    """Distinguishes documents of the same kind and service. For a lane, it is the lane's name."""
    rules: tuple[Rule, ...] = ()

    @property
    def title(self) -> str:
        """`SERVICE.KIND[.PART]`, or `lane.NAME`."""
        return document_title(self.service, self.kind, self.part)


def document_title(service: str, kind: str, part: str) -> str:
    """Return the name by which people and `Rule.document` refer to a document."""
    return ".".join(
        segment for segment in ("" if kind == "lane" else service, kind, part) if segment
    )


def in_order(documents: Iterable[RuleDocument]) -> list[Rule]:
    """Return the rules in the order in which they are tried.

    A service's own rules come before the rules for all services (`*`). Within each of these groups,
    rules are sorted by `order`, then by their document's `part`, then by their position in the
    document.
    """
    ranked = [
        ((document.service == EVERY_SERVICE, rule.order, document.part, rule.position), rule)
        for document in documents
        for rule in document.rules
    ]
    return [rule for _, rule in sorted(ranked, key=lambda entry: entry[0])]


_R = TypeVar("_R", bound=Rule)


@dataclass(frozen=True, slots=True, kw_only=True)
class RuleSet:
    """The rules in force for one service, by kind, each kind sorted by `in_order`.

    Rules that are off or have ended are left out, so code that uses the set need not check for
    them. Alarms are left out too: collectors read them from the documents.
    """

    lanes: tuple[LaneRule, ...] = ()
    switches: tuple[SwitchRule, ...] = ()
    limits: tuple[LimitRule, ...] = ()
    breakers: tuple[BreakerRule, ...] = ()
    routes: tuple[RouteRule, ...] = ()
    calls: tuple[CallRule, ...] = ()
    entries: tuple[EntryRule, ...] = ()
    consumers: tuple[ConsumerRule, ...] = ()
    ends_s: float | None = None
    """The Unix time at which the next rule ends. The set must then be rebuilt."""

    @classmethod
    def of(cls, documents: Iterable[RuleDocument], now_s: float) -> RuleSet:
        """Build the set from the documents of one service and of its namespace."""
        rules = [rule for rule in in_order(documents) if rule.in_force(now_s)]

        def only(kind: type[_R]) -> tuple[_R, ...]:
            return tuple(rule for rule in rules if isinstance(rule, kind))

        return cls(
            lanes=only(LaneRule),
            switches=only(SwitchRule),
            limits=only(LimitRule),
            breakers=only(BreakerRule),
            routes=only(RouteRule),
            calls=only(CallRule),
            entries=only(EntryRule),
            consumers=only(ConsumerRule),
            ends_s=min((r.until_s for r in rules if r.until_s is not None), default=None),
        )


NO_RULES = RuleSet()
