"""Presents one Envoy to the SDK's reporter as a governor, so that it needs no way of its own.

The reporter's thread reads Envoy's statistics at the very end of each interval. Envoy sends its
spans and abandoned requests to the agent, so it needs neither a collector's address nor a token.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections import Counter
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path

import grpc
import httpx
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import ExportLogsServiceRequest
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest

from ssgovern.errors import UnavailableError
from ssgovern.gateway.agent.proxy_driver import ProxyDriver
from ssgovern.gateway.agent.source import AgentContext
from ssgovern.gateway.envoy.supervisor import EnvoySupervisor
from ssgovern.gateway.reporting import statistics
from ssgovern.gateway.reporting.call_counts import Called, ProxyTally, routes_by_cluster
from ssgovern.gateway.reporting.rule_statistics import RuleStatistics
from ssgovern.gateway.reporting.spans import call_span
from ssgovern.sdk.calls.context import CallerIdentity
from ssgovern.sdk.calls.records.counts import AttemptKey, CallCounts, CallSeries
from ssgovern.sdk.calls.records.state import CalledInstance, GovernorState, ServedInstance
from ssgovern.sdk.calls.subscriptions.link import RegistryLink
from ssgovern.sdk.telemetry.reporter import configure_reporting, report_for

_logger = logging.getLogger("ssgovern.reporter")

_TICK_S = 0.25
_READ_S = 5.0
_MERGE_S = 0.05
"""Durations that Envoy has not merged after this long are read with the next interval."""
_SPAN_BYTES_PER_TICK_MAX = 128 << 10
"""About 1,000 spans a second; more are dropped. Any client can ask for its request's trace."""
_ABANDONED_KINDS_MAX = 20_000
"""Beyond this, an interval's abandoned requests of new kinds lose their duration and entry."""
_LOGS_SERVICE = "opentelemetry.proto.collector.logs.v1.LogsService"
_TRACE_SERVICE = "opentelemetry.proto.collector.trace.v1.TraceService"


class EnvoyCounts(CallCounts):
    """Counts that are read from Envoy whenever the reporter's thread drains them."""

    source = "proxy"

    def __init__(self, context: AgentContext, admin_socket: Path, steering: ProxyDriver) -> None:
        super().__init__()
        self.sample_share = 0.0
        self.pid: int | None = None
        self._socket, self._steering = str(admin_socket), steering
        self._own = context.key.service, context.labels.get("version", "")
        self._read_pid: int | None = None
        self._totals: statistics.Totals = {}
        self._tally = ProxyTally(*self._own)
        self._of_rules = RuleStatistics()
        self._abandoned: Counter[statistics.Abandoned] = Counter()
        self.standing: tuple[CalledInstance, ...] = ()
        """The ejected and the silent instances that the last `drain` found."""

    def add_abandoned(self, request: statistics.Abandoned) -> None:
        """Count a request whose caller has left. Any thread may call this."""
        with self.lock:
            if len(self._abandoned) >= _ABANDONED_KINDS_MAX and request not in self._abandoned:
                request = request._replace(cell=0, entry="")
            self._abandoned[request] += 1

    def skip_earlier(self) -> None:
        """Leave out the calls so far, which an earlier agent has reported. Raises HTTPError."""
        _, hosts = self._read()
        self._tally.begin_at(statistics.read_hosts(hosts))
        self.drain_rules()

    def drain(self) -> list[CallSeries]:
        """Return the calls since the last drain. If Envoy does not answer, they come later."""
        try:
            grown, hosts = self._read()
        except httpx.HTTPError as error:
            _logger.debug("Envoy's statistics cannot be read: %r", error)
            self.standing = ()
            return []
        with self.lock:
            abandoned, self._abandoned = self._abandoned, Counter()
        steering, tally = self._steering, self._tally
        called = {
            callee.host["name"]: Called(callee, steering.instances_of(name))
            for name, callee in steering.callees.copy().items()
        }
        entries = dict.fromkeys(entry.id for entry in steering.rules.entries)
        tally.add_received(grown, entries)
        tally.add_sent(routes_by_cluster(grown), statistics.read_hosts(hosts), called)
        tally.add_abandoned(abandoned, entries)
        self.standing = tuple(tally.standing(grown, abandoned, statistics.read_ejected(hosts)))
        for key, count in (+tally.watched).items():
            self.passed[*key, True] += count
        tally.watched.clear()
        series, tally.series = tally.series, {}
        return [CallSeries(*key, cells) for key, cells in series.items() if cells]

    def drain_attempts(self) -> dict[AttemptKey, dict[int, int]]:
        """Return the attempts that the last `drain` found."""
        attempts, self._tally.attempts = self._tally.attempts, {}
        return {key: cells for key, cells in attempts.items() if cells}

    def _read(self) -> tuple[dict[str, statistics.Responses], str]:
        """Return the statistics that have grown, and the hosts of the clusters among them."""
        if (pid := self.pid) not in (None, self._read_pid):
            self._read_pid, self._totals, self._tally = pid, {}, ProxyTally(*self._own)
            self._of_rules = RuleStatistics()
        with httpx.HTTPTransport(uds=self._socket, verify=False) as transport:
            get = partial(_get, transport)
            get(statistics.MERGE_PATH)
            time.sleep(_MERGE_S)  # noqa: TID251 - never on the loop's thread
            totals = statistics.read_totals(text := get(statistics.STATISTICS_PATH))
            clusters = routes_by_cluster(grown := statistics.growth(self._totals, totals))
            hosts = get(statistics.hosts_path(clusters)) if clusters else ""
        self._totals = totals
        decided = self._of_rules.growth(text, self._steering.compiler.counted)
        for (callee, rule, outcome), count in decided.items():
            counts = self.passed if outcome == "passed" else self.refused
            counts[callee or self._own[0], rule, bool(callee)] += count
        return grown, hosts


def _get(transport: httpx.HTTPTransport, path: str) -> str:
    # A client's response is a reference cycle, which would keep megabytes until a collection.
    timeout = {"timeout": httpx.Timeout(_READ_S).as_dict()}
    request = httpx.Request("GET", f"http://envoy{path}", extensions=timeout)
    response = transport.handle_request(request)
    response.request = request
    response.read()
    return response.raise_for_status().text


class ProxyReporter:
    """The `ReportedGovernor` of one Envoy."""

    def __init__(
        self,
        context: AgentContext,
        admin_socket: Path,
        steering: ProxyDriver,
        place: ServedInstance,
    ) -> None:
        self._counts = EnvoyCounts(context, admin_socket, steering)
        self.counts: CallCounts = self._counts
        self.places = {context.key.service: place}
        self._context, self._steering = context, steering
        self._room_bytes, self._has_dropped = _SPAN_BYTES_PER_TICK_MAX, False

    def identity(self, service: str = "") -> CallerIdentity:
        """Return the service on whose behalf the proxy calls."""
        return CallerIdentity(self._context.key.service, self._context.labels)

    def state(self) -> GovernorState:
        """Return no breakers or limits, since Envoy holds them."""
        return GovernorState((), (), (), (), (), self._counts.standing)

    def loads(self) -> Mapping[str, float]:
        """Return no loads."""
        return {}

    async def begin(self, envoy: EnvoySupervisor) -> None:
        """Note what an Envoy that was adopted has counted already."""
        self._counts.pid = envoy.pid
        if envoy.is_adopted:
            try:
                await asyncio.to_thread(self._counts.skip_earlier)  # noqa: TID251
            except httpx.HTTPError as error:
                self._context.announce(f"earlier calls may be counted twice: {error!r}")

    async def run(self, envoy: EnvoySupervisor) -> None:
        """Report, and keep Envoy's share of traces current, until cancelled."""
        counts, link = self._counts, RegistryLink(self._context.registry, {})
        # The agent's own samples and log would pass for those of its service.
        configure_reporting(samples=False, log_level="off")
        report_for(self, link, link.open())
        told = None
        while True:
            counts.pid, self._room_bytes = envoy.pid, _SPAN_BYTES_PER_TICK_MAX
            if told != (wanted := (counts.pid, counts.sample_share)):
                share = f"{{numerator:%20{round(wanted[1] * 10_000)},denominator:%20TEN_THOUSAND}}"
                with suppress(UnavailableError):
                    await envoy.admin(f"/runtime_modify?tracing.random_sampling={share}", "POST")
                    told = wanted
            await asyncio.sleep(_TICK_S)

    def handlers(self) -> list[grpc.GenericRpcHandler]:
        """Return the gRPC services that receive Envoy's spans and abandoned requests."""

        async def export_logs(body: bytes, _: object) -> bytes:
            for resource in ExportLogsServiceRequest.FromString(body).resource_logs:
                for line in (
                    record for scope in resource.scope_logs for record in scope.log_records
                ):
                    if request := statistics.read_abandoned(line.body.string_value):
                        self._counts.add_abandoned(request)
            return b""

        async def export_spans(body: bytes, _: object) -> bytes:
            if self._room_bytes > 0:
                self._room_bytes -= len(body)
                self._add_spans(ExportTraceServiceRequest.FromString(body))
            elif not self._has_dropped:
                self._has_dropped = True
                self._context.announce("some spans are dropped: there are over 1,000 a second")
            return b""

        return [
            grpc.method_handlers_generic_handler(
                service, {"Export": grpc.unary_unary_rpc_method_handler(export)}
            )
            for service, export in ((_TRACE_SERVICE, export_spans), (_LOGS_SERVICE, export_logs))
        ]

    def _add_spans(self, request: ExportTraceServiceRequest) -> None:
        if (sink := self._counts.span_sink) is None:
            return
        callees = self._steering.callees.values()
        clusters = {k: v for callee in callees for k, v in callee.series.items()}
        for resource in request.resource_spans:
            for span in (sent_span for scope in resource.scope_spans for sent_span in scope.spans):
                sink(call_span(span, self._context.key.service, clusters))
