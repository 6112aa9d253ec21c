"""What the compiler reads and what it returns. Resources are dicts in Envoy's JSON form."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from hashlib import blake2b
from typing import Any, NamedTuple

from ssgovern.model import Instance
from ssgovern.sdk.rules.enforcers.reports import ProxyKind
from ssgovern.sdk.rules.language.model import LimitRule

Resource = dict[str, Any]
HEADERS_KIB_DEFAULT = 60
HEADER_COUNT_MAX = 1_000
"""Envoy's default of 100 refuses a response that sets many cookies."""
_DURATION_S_MAX = 3650 * 86_400.0

_FILTER_CONFIG = "type.googleapis.com/envoy.config.route.v3.FilterConfig"
ENABLED: Resource = {"@type": _FILTER_CONFIG, "config": {}}
DISABLED: Resource = {"@type": _FILTER_CONFIG, "disabled": True}
"""Values of a `typed_per_filter_config` that turn a filter on or off."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ProxyIdentity:
    """The proxy that is compiled for, and the service on whose behalf it calls."""

    kind: ProxyKind
    service: str
    labels: Mapping[str, str] = field(default_factory=dict)
    """For `caller-labels`. The label `zone` also decides which instances are near."""
    has_inbound: bool = False
    """Whether a sidecar also receives its program's requests, and draws their lanes there."""
    is_edge: bool | None = None
    """Whose lane and caller it trusts there, as in the SDK's `HeaderTrustPolicy`."""
    trust: str = ""
    """The file of CAs for instances with `secure=true`. Without it, all are called in clear."""
    headers_kib_max: int = HEADERS_KIB_DEFAULT
    """The size of a response's headers together."""


@dataclass(frozen=True, slots=True)
class ResolvedInstance(Instance):
    """An instance whose host name was replaced by one of its addresses."""

    other_hosts: tuple[str, ...] = ()
    """The name's other addresses, which Envoy tries if `host` does not connect."""


class Series(NamedTuple):
    """The calls that one group of Envoy's statistics counts."""

    service: str
    route: str
    """The `path` or `rpc` pattern of the rule that chose these calls, or ""."""
    lane: str
    version: str
    """Empty unless all instances that receive these calls have one version."""
    breaker: str = ""
    """The id of the breaker rule that watches these calls, or ""."""


class SharedLimit(NamedTuple):
    """A limit for which Envoy asks the agent. Its requests name the limit by `domain`."""

    domain: str
    rule: LimitRule


@dataclass(frozen=True, slots=True, kw_only=True)
class CompiledService:
    """What a proxy needs to call one service."""

    host: Resource
    """The virtual host, without `domains`. Its `typed_per_filter_config` enables its filters."""
    clusters: Mapping[str, Resource]
    endpoints: Mapping[str, Resource]
    """By the name of the cluster."""
    baseline: str
    """The cluster of the calls that are in no lane and match no rule. It always exists."""
    series: Mapping[str, Series]
    """By the name of a cluster, and by the `stat_prefix` of a route."""
    shared: tuple[SharedLimit, ...]
    faults: tuple[str, ...]
    """Why rules that the proxy's kind supports are not obeyed. Report them as a rejection."""
    stand_ins: tuple[str, ...] = ()
    """The lanes whose members receive other calls, for lack of an ordinary instance."""
    is_wsgi: bool = False
    """Whether an instance has the metadata `wsgi=true`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CompiledGuard:
    """What a proxy needs to apply its own service's limits to the requests that it receives."""

    table: Resource
    """Fields of the route table."""
    routes: tuple[Resource, ...]
    """Routes that an inbound listener tries before the one to its program."""
    shared: tuple[SharedLimit, ...]
    faults: tuple[str, ...]


def digest(*parts: object) -> str:
    """Return a short name for values whose `repr` is the same in every process."""
    return blake2b(ascii(parts).encode(), digest_size=6).hexdigest()


def duration(seconds: float) -> str:
    """Return a duration in protobuf's JSON form, within the bounds that Envoy accepts."""
    return f"{min(max(seconds, 0.001), _DURATION_S_MAX):.6f}s"


def extension(kind: str, /, **fields: object) -> Resource:
    """Return the settings of an extension, such as `filters.http.lua.v3.Lua`."""
    return {"@type": f"type.googleapis.com/envoy.extensions.{kind}", **fields}
