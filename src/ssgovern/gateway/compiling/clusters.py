"""The clusters of one service: one for each lane, destination and way of balancing.

A cluster is named after what selects its instances, never after the instances. So a change of
instances changes endpoints alone, and connections and ejections survive it. `LaneMap` selects the
instances, as it does for the SDK.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from ssgovern.gateway.compiling.model import (
    HEADER_COUNT_MAX,
    ProxyIdentity,
    ResolvedInstance,
    Resource,
    Series,
    digest,
    duration,
    extension,
)
from ssgovern.gateway.xds.resources import ADS
from ssgovern.model import Instance
from ssgovern.model.hosts import Address, without_brackets
from ssgovern.model.instance import version_of
from ssgovern.sdk.calls.plans import DEFAULT_CALL, DEFAULT_EJECTION, Destination
from ssgovern.sdk.calls.records.counts import FAILURE_MARK, FAILURE_MARK_HEADER
from ssgovern.sdk.calls.refusal import CallRefusal
from ssgovern.sdk.calls.selection.balancing import NEAR_INSTANCES_MIN, WARMUP_FLOOR, Upstream
from ssgovern.sdk.calls.selection.routing import LaneMap
from ssgovern.sdk.rules.language import model
from ssgovern.sdk.rules.language.matching import parse_address

RETRIES_AT_ONCE_MIN = 16
"""Envoy's budget bounds the retries in progress, and also those after a failure to connect."""
_CONNECT_S = 2.0
_UNLIMITED = 1 << 30
_HEAVIEST = 10_000
"""Envoy's weights are whole numbers, whose sum must fit 32 bits."""
MARKED_RESPONSE: Resource = {"name": FAILURE_MARK_HEADER, "present_match": True}
_MARKED_BY_DEFAULT: Resource = {
    "name": FAILURE_MARK_HEADER,
    "string_match": {"exact": FAILURE_MARK},
}
_FAILED_RESPONSE: Resource = {"name": ":status", "range_match": {"start": 500, "end": 600}}
_HTTP_OPTIONS = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions"
_SOCKET_MATCH = "envoy.transport_socket_match"
_TLS_PARAMETERS = {
    "tls_maximum_protocol_version": "TLSv1_3",
    # With TLS 1.2 the curve of the server's certificate must be listed too.
    "ecdh_curves": ["X25519", "P-256", "P-384", "P-521"],
}
_HOST_NAME = re.compile(r"[A-Za-z0-9_.-]{1,253}")


class Selector(NamedTuple):
    """What decides the instances of a cluster."""

    lane: str = ""
    to: model.Labels = ()
    may_fail: bool = False
    crosses_lanes: bool = False


def statistics_name(service: str) -> str:
    """Return a name for a service that has none of the separators of Envoy's statistics."""
    plain = re.sub(r"[^A-Za-z0-9_-]", "_", service)
    return plain if plain == service else f"{plain}-{digest(service)}"


class ServiceClusters:
    """Builds the clusters that a service's routes ask for."""

    def __init__(
        self,
        proxy: ProxyIdentity,
        service: str,
        lanes: Sequence[model.LaneRule],
        instances: Iterable[Instance],
    ) -> None:
        self.clusters: dict[str, Resource] = {}
        self.endpoints: dict[str, Resource] = {}
        self.series: dict[str, Series] = {}
        self.stand_ins: set[str] = set()
        """The lanes whose members are in a cluster only because it has no other instance."""
        self._proxy, self._service = proxy, service
        # One endpoint that is no address would make Envoy reject the whole list.
        self._upstreams = [
            Upstream(instance, 0.0)
            for instance in instances
            if parse_address(without_brackets(instance.host))
        ]
        self._server_names = sorted(
            {self._server_name(upstream.instance) for upstream in self._upstreams} - {""}
        )
        self._map = LaneMap(service, self._upstreams, lanes)
        populated = (name for name, found in self._map.members.items() if found)
        self.lanes = sorted({*self._map.strict, *populated})
        """The lanes whose calls reach other instances than calls in no lane."""

    def name_of(
        self,
        selector: Selector,
        call: model.CallRule = DEFAULT_CALL,
        breaker: model.BreakerRule = DEFAULT_EJECTION,
    ) -> str:
        """Return the name of a cluster, and build the cluster if it is new."""
        balance = call.balance or model.BalancePolicy()
        settings = self._grpc_settings if self._proxy.kind == "grpc" else self._envoy_settings
        fields = settings(call, balance, breaker)
        # A new name makes a new cluster, so no request reaches an instance before its TLS settings.
        secured = [self._server_names] * bool(self._server_names)
        marked = [] if breaker.failure.is_marked_by_default else [bool(breaker.failure.marked)]
        identity = digest(selector, balance.near, call.connections, fields, *secured, *marked)
        name = f"{statistics_name(self._service)}_{identity}"
        if name in self.clusters:
            return name
        refusal = CallRefusal("route", self._service) if selector.may_fail else None
        destination = Destination(selector.to, refusal, crosses_lanes=selector.crosses_lanes)
        found = self._map.candidates(selector.lane, destination, ())
        chosen = [] if isinstance(found, CallRefusal) else found
        members = [upstream.instance for upstream in chosen]
        self.stand_ins.update(self._map.stand_ins(selector.lane, destination, chosen))
        if self._proxy.kind != "grpc":
            speakers = members or [upstream.instance for upstream in self._upstreams]
            fields["typed_extension_protocol_options"] = self._protocol(speakers, call, breaker)
            if secured:
                fields["transport_socket_matches"] = [
                    _tls(server_name, self._proxy.trust, speakers)
                    for server_name in self._server_names
                ]
        self.clusters[name] = {
            "name": name,
            "type": "EDS",
            "eds_cluster_config": {"eds_config": ADS},
            **fields,
        }
        self.endpoints[name] = {"cluster_name": name, "endpoints": self._groups(members, balance)}
        versions = {version_of(member) for member in members}
        version = versions.pop() if len(versions) == 1 else ""
        self.series[name] = Series(self._service, "", selector.lane, version)
        return name

    def _protocol(
        self, instances: list[Instance], call: model.CallRule, breaker: model.BreakerRule
    ) -> Resource:
        is_grpc, is_url = _is_grpc(instances), self._service.startswith(("http://", "https://"))
        policy = call.connections or model.ConnectionPolicy()
        version = "http2_protocol_options" if is_grpc else "http_protocol_options"
        options = extension(
            _HTTP_OPTIONS.removeprefix("envoy.extensions."),
            common_http_protocol_options={
                "idle_timeout": duration(policy.idle_limit_s(is_lasting=is_grpc or is_url)),
                "max_headers_count": HEADER_COUNT_MAX,
                "max_response_headers_kb": self._proxy.headers_kib_max,
            },
            explicit_http_config={version: {}},
        )
        # A matcher replaces Envoy's own test of a response, which also reads gRPC's status.
        if (breaker.failure.marked or breaker.failure.is_marked_by_default) and not is_grpc:
            headers = (
                _FAILED_RESPONSE,
                MARKED_RESPONSE if breaker.failure.marked else _MARKED_BY_DEFAULT,
            )
            rules = [{"http_response_headers_match": {"headers": [header]}} for header in headers]
            options["outlier_detection"] = {"error_matcher": {"or_match": {"rules": rules}}}
        return {_HTTP_OPTIONS: options}

    def _server_name(self, instance: Instance) -> str:
        """Return the name that an instance's certificate must have, or "" if it speaks no TLS."""
        labels = instance.metadata
        if not (self._proxy.trust and labels.get("secure", "").lower() == "true"):
            return ""
        # One name that is no host would make Envoy reject every cluster.
        named = (labels.get(label, "") for label in ("server-name", "host"))
        return next(filter(_HOST_NAME.fullmatch, named), without_brackets(instance.host))

    @staticmethod
    def _envoy_settings(
        call: model.CallRule, balance: model.BalancePolicy, breaker: model.BreakerRule
    ) -> Resource:
        # Envoy's random balancer ignores weights.
        policy = {"least-loaded": "LEAST_REQUEST", "hash": "RING_HASH"}.get(balance.by)
        budget = {"value": 100.0 * (call.retry or model.RetryPolicy()).budget}
        limits = dict.fromkeys(
            ("max_connections", "max_pending_requests", "max_requests"), _UNLIMITED
        )
        retries = {"budget_percent": budget, "min_retry_concurrency": RETRIES_AT_ONCE_MIN}
        in_a_row = breaker.open_when.in_a_row
        fields: Resource = {
            "lb_policy": policy or "ROUND_ROBIN",
            "connect_timeout": duration(_CONNECT_S),
            "circuit_breakers": {"thresholds": [limits | {"retry_budget": retries}]},
            "common_lb_config": {
                # Ejected instances get calls only if all are ejected.
                "healthy_panic_threshold": {"value": 1},
                # By default, an ejection or a new weight may wait a second after the last change.
                "update_merge_window": "0s",
            },
            "outlier_detection": _ejection(breaker)
            | {"consecutive_5xx": in_a_row or 1, "enforcing_consecutive_5xx": 100 * bool(in_a_row)},
        }
        if call.connections is not None:
            most = {"max_connections": call.connections.max}
            fields["circuit_breakers"]["per_host_thresholds"] = [most]
        if balance.warmup_s and balance.by != "hash":
            start = {
                "slow_start_window": duration(balance.warmup_s),
                "min_weight_percent": {"value": 100.0 * WARMUP_FLOOR},
            }
            fields[f"{fields['lb_policy'].lower()}_lb_config"] = {"slow_start_config": start}
        return fields

    @staticmethod
    def _grpc_settings(
        _: model.CallRule, balance: model.BalancePolicy, breaker: model.BreakerRule
    ) -> Resource:
        # Python's gRPC rejects a cluster with LEAST_REQUEST, and every call then fails.
        return {
            "lb_policy": "RING_HASH" if balance.key.startswith("header:") else "ROUND_ROBIN",
            "circuit_breakers": {"thresholds": [{"max_requests": _UNLIMITED}]},
            "outlier_detection": _ejection(breaker),
        }

    def _groups(self, members: list[Instance], balance: model.BalancePolicy) -> list[Resource]:
        """Return the endpoints by locality. Near instances have the first priority."""
        zone = self._proxy.labels.get("zone") if balance.near == "zone" else None
        if sum(instance.zone == zone for instance in members) < NEAR_INSTANCES_MIN:
            zone = None
        # Within a locality, gRPC's round robin ignores weights.
        by_weight = self._proxy.kind == "grpc" and not balance.key.startswith("header:")
        heaviest = max((instance.weight for instance in members), default=1.0)
        groups: dict[tuple[int, int, str], list[Resource]] = {}
        # gRPC rejects a list that has an address twice.
        for _, instance in sorted(
            {str(Address(member.host, member.port).folded): member for member in members}.items()
        ):
            weight = max(1, round(instance.weight / heaviest * _HEAVIEST))
            priority = int(bool(zone) and instance.zone != zone)
            member: Resource = {"endpoint": _address(instance.host, instance.port)}
            member |= {"load_balancing_weight": weight}
            others = instance.other_hosts if isinstance(instance, ResolvedInstance) else ()
            apart = ""
            if others and self._proxy.kind != "grpc":
                member["endpoint"]["additional_addresses"] = [
                    _address(host, instance.port) for host in others
                ]
                # Envoy reads these again for a known endpoint only if its locality changes.
                apart = f"-{digest(others)}"
            if name := self._server_name(instance):
                member["metadata"] = {"filter_metadata": {_SOCKET_MATCH: {"name": name}}}
            groups.setdefault((priority, weight * by_weight, apart), []).append(member)
        return [
            {
                "locality": {"sub_zone": f"{priority}-{weight}{apart}"},
                "priority": priority,
                "load_balancing_weight": weight * len(found) or 1,
                "lb_endpoints": found,
            }
            for (priority, weight, apart), found in sorted(groups.items())
        ]


def _address(host: str, port: int) -> Resource:
    return {"address": {"socket_address": {"address": without_brackets(host), "port_value": port}}}


def _is_grpc(instances: list[Instance]) -> bool:
    return {instance.metadata.get("protocol", "").lower() for instance in instances} == {"grpc"}


def _tls(name: str, trust: str, instances: list[Instance]) -> Resource:
    """Return the settings for the instances whose certificate must be for a name or an address."""
    address = parse_address(name)
    subject = {
        "san_type": "IP_ADDRESS" if address else "DNS",
        "matcher": {"exact": str(address or name)},
    }
    context = extension(
        "transport_sockets.tls.v3.UpstreamTlsContext",
        sni="" if address else name,
        common_tls_context={
            "tls_params": _TLS_PARAMETERS,
            "alpn_protocols": ["h2" if _is_grpc(instances) else "http/1.1"],
            "validation_context": {
                "trusted_ca": {"filename": trust},
                "match_typed_subject_alt_names": [subject],
            },
        },
    )
    socket = {"name": "tls", "typed_config": context}
    return {"name": statistics_name(name), "match": {"name": name}, "transport_socket": socket}


def _ejection(breaker: model.BreakerRule) -> Resource:
    when = breaker.open_when
    return {
        "interval": duration(when.within_s),
        "base_ejection_time": duration(breaker.open_for_s),
        "max_ejection_time": duration(max(breaker.longest_s, breaker.open_for_s)),
        "max_ejection_percent": int(100 * breaker.never_more_than),
        "enforcing_success_rate": 0,
        # gRPC would eject one instance even at a maximum of 0 %.
        "enforcing_failure_percentage": 100 if when.ratio and breaker.never_more_than else 0,
        # gRPC ejects only above the threshold, which 100 % could never be.
        "failure_percentage_threshold": min(99, max(1, round(100 * (when.ratio or 1.0)))),
        "failure_percentage_request_volume": when.of_at_least,
        "failure_percentage_minimum_hosts": 1,
    }
