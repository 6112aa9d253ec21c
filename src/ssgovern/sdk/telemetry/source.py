"""Builds one governor's reports, by grouping its calls, spans, logs and samples by service.

The reporter's thread calls everything here, except `start` and the callback that receives spans. A
process without a service name reports nothing, because the services that it calls already count
those calls as coming from an unknown caller.
"""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import Iterable, Mapping
from functools import partial
from typing import Protocol

from ssgovern.model import instance_id
from ssgovern.sdk.calls.context import CallerIdentity
from ssgovern.sdk.calls.records.counts import (
    CALLEE_SIDE,
    OTHER,
    CallCounts,
    CallSeries,
    CallSpan,
)
from ssgovern.sdk.calls.records.state import GovernorState, ServedInstance
from ssgovern.sdk.calls.subscriptions.link import RegistryLink
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.telemetry import limits
from ssgovern.sdk.telemetry.abandoned import AbandonedCalls
from ssgovern.sdk.telemetry.collector_discovery import CollectorFinder, SettingsFeed
from ssgovern.sdk.telemetry.delivery import ReportSender
from ssgovern.sdk.telemetry.inbox import BoundedInbox
from ssgovern.sdk.telemetry.machine import MachineClaim, MachineSampler
from ssgovern.sdk.telemetry.messages import (
    CallKind,
    LoggedLine,
    Measurement,
    encodable,
    kind_of,
    kind_of_attempts,
    standing_of,
)
from ssgovern.sdk.telemetry.outbox import ReportOutbox
from ssgovern.sdk.telemetry.rule_samples import RuleSampler
from ssgovern.sdk.telemetry.settings import ReportSettings
from ssgovern.sdk.telemetry.statements import StatementRecorder
from ssgovern.wire.pb.telemetry_pb2 import ReportedRule

FIRST_TRACES = 5
"""The number of traces that are always sampled at startup.

Later, after an interval without a sampled trace, the next trace is always sampled.
"""


class ReportedGovernor(Protocol):
    """The part of a governor that the reporter reads."""

    counts: CallCounts
    places: dict[str, ServedInstance]

    def identity(self, service: str = "") -> CallerIdentity:
        """Return the identity of a service that this process serves; by default, its own."""

    def state(self) -> GovernorState:
        """Return the current state of the governor's breakers and limits."""

    def loads(self) -> Mapping[str, float]:
        """Return how much of its concurrency limit is in use, for each service served here.

        Services without such a limit are left out.
        """


class ReportSource:
    """Collects one governor's telemetry and delivers it to its cluster's collectors."""

    def __init__(
        self, governor: ReportedGovernor, link: RegistryLink, registry: Registry, now_s: float
    ) -> None:
        self.governor = governor
        self.namespace = registry.namespace
        self.finder = CollectorFinder()
        self.claim = MachineClaim()
        self.settings = ReportSettings()
        self.statements = StatementRecorder(governor.counts)
        self.link = link
        self.has_had_calls = self.has_had_lines = False
        self._courier = ReportSender(self.finder)
        self._registry = registry
        self._feed: SettingsFeed | None = None
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._spans = BoundedInbox[CallSpan](limits.REPORT_INBOX_MAX)
        self._outboxes: dict[str, ReportOutbox] = {}
        self._rule_samplers: dict[str, RuleSampler] = {}
        self._abandoned: dict[str, AbandonedCalls] = {}
        self._machine: MachineSampler | None = None
        self._machine_name = encodable(socket.gethostname())
        self._collected_s = now_s
        self._traces_due = FIRST_TRACES
        self._has_traced = False

    def __repr__(self) -> str:
        return f"<ReportSource {self.namespace} {self._outboxes}>"

    @property
    def service(self) -> str:
        """The service that the process as a whole belongs to; "" if it has no name."""
        return self.governor.identity().name

    @property
    def is_filling(self) -> bool:
        """Whether the outboxes are so full that they should be sent before the interval ends."""
        return any(outbox.is_filling for outbox in self._outboxes.values())

    def start(self, settings: ReportSettings) -> None:
        """Begin to look for collectors and to take spans."""
        self.link.soon(self._follow, "collectors", self.finder)
        self.configure(settings)

    def stop_following(self) -> None:
        """Cancel this source's tasks on the client's loop.

        They must be cancelled explicitly, because the client may stay open.
        """
        for task in list(self._tasks.values()):
            self.link.soon(task.cancel)

    def detach(self) -> None:
        """Stop receiving spans, and let another process report the machine's metrics."""
        self.governor.counts.span_sink = None
        self.claim.release()

    def configure(self, own: ReportSettings) -> None:
        """Apply the process's own settings, and those of the configuration centre."""
        identity, feed = self.governor.identity(), self._feed
        if identity.name and (feed is None or feed.service != identity.name):
            self._feed = feed = SettingsFeed(identity.name, identity.labels)
            self.link.soon(self._follow, "report settings", feed)
        self.settings = own.changed(feed.changes) if own.enabled and feed and feed.changes else own
        self.statements.service = identity.name
        self.governor.counts.span_sink = self._on_span if self.settings.enabled else None
        self._set_share()

    def _follow(self, name: str, follower: CollectorFinder | SettingsFeed) -> None:
        if name in self._tasks:
            self._tasks[name].cancel()
        self._tasks[name] = self.link.spawn(partial(follower.run, self._registry), name)

    # --- taking in -------------------------------------------------------------------------

    def _on_span(self, span: CallSpan) -> None:
        self._spans.put(span)
        if not span.parent_id and span.kept == "sampled":
            self._has_traced = True
            if self._traces_due > 0:
                self._traces_due -= 1
                self._set_share()

    def _set_share(self) -> None:
        share = self.settings.trace_share if self.settings.enabled else 0.0
        self.governor.counts.sample_share = 1.0 if share and self._traces_due > 0 else share

    def gather(self, now_s: float) -> None:
        """Move new spans into the outboxes, and sample the current load."""
        spans, dropped = self._spans.take()
        for span in spans:
            if service := self._owner_of(span):
                self._outbox(service).add_span(span)
        self.lose("spans", dropped)
        for inbox in (self.statements.examples, self.statements.spans):
            statements, dropped = inbox.take()
            for statement in statements:
                self._outbox(statement.service).add_statement(statement)
            self.lose("spans", dropped)
        if self.settings.enabled and self.settings.samples:
            for service, load in self.governor.loads().items():
                self._rule_samplers.setdefault(service, RuleSampler()).note_load(load)
            if not self.has_had_calls and self._machine is None and not self._outboxes:
                # Start a new sampler now, so that the first report has an earlier reading to
                # compute rates from.
                self._machine = MachineSampler()
                self._machine.read(now_s)

    def add_line(self, line: LoggedLine) -> None:
        """Add a log line."""
        if service := line.service or self.service:
            self._outbox(service).add_line(line)
            self.has_had_lines = True

    def lose(self, what: str, count: int) -> None:
        """Count items that were dropped before their service was known."""
        if count and self.service:
            self._outbox(self.service).lose(what, count)

    def collect(self, now_s: float, wall_s: float, process: Iterable[Measurement] | None) -> None:
        """End the current reporting interval, and queue what was measured in it for sending.

        `process` holds the measurements of this process. If it is None, only the interval's calls
        are queued.
        """
        period_s, self._collected_s = max(now_s - self._collected_s, 1e-3), now_s
        # Give the interval the timestamp of its midpoint. The collector groups data into fixed time
        # steps, and the interval's end already belongs to the next step.
        time_ms = round((wall_s - min(period_s, self.settings.interval) / 2.0) * 1000.0)
        drained, attempts = self.governor.counts.drain(), self.governor.counts.drain_attempts()
        decided = self.governor.counts.drain_rules()
        self.statements.forget_unused(now_s)
        self.has_had_calls |= bool(drained)
        if not self._has_traced:
            self._traces_due = max(1, self._traces_due)
        self._has_traced = False
        if not self.settings.enabled:
            self.claim.release()
            return
        own = self.service
        by_service: dict[str, list[CallSeries]] = {
            name: [] for name in (own, *self._rule_samplers) if name
        }
        for series in drained:
            if service := self._owner_of(series):
                by_service.setdefault(service, []).append(series)
        tried: dict[str, list[tuple[CallKind, dict[int, int]]]] = {}
        for key, cells in attempts.items():
            if service := own if key[0] == OTHER else key[0]:
                by_service.setdefault(service, [])
                tried.setdefault(service, []).append((kind_of_attempts(key), cells))
        for service, calls in by_service.items():
            outbox = self._outbox(service)
            state = self.governor.state() if service == own else None
            histograms = self._abandoned.setdefault(service, AbandonedCalls()).settled(
                [(kind_of(call), call.cells) for call in calls] + tried.get(service, [])
            )
            histograms += standing_of(state.called if state else (), attempts)
            if histograms:
                outbox.add_calls(time_ms, histograms)
            if process is not None and self.settings.samples:
                sampler = self._rule_samplers.setdefault(service, RuleSampler())
                outbox.add_readings(time_ms, [*process, *sampler.read(calls, state, period_s)])
        for (service, rule, is_at_caller), (passed, refused) in decided.items():
            if owner := own if is_at_caller else service:
                counted = ReportedRule(
                    time_ms=time_ms,
                    callee=encodable(service) if is_at_caller else "",
                    source=self.governor.counts.source,
                    rule=encodable(rule),
                    passed=passed,
                    refused=refused,
                )
                self._outbox(owner).add_rule(counted)
        if process is not None and own:
            self._outbox(own).add_readings(time_ms, self._read_machine(now_s))

    def _read_machine(self, now_s: float) -> list[Measurement]:
        # Only one process reports the machine's samples: the one that holds the claim. Processes of
        # different clusters may share a machine, and each cluster needs its own samples. So the
        # claim's name includes the cluster's id. Collectors of two clusters may have the same id.
        collector = min((endpoint.id for endpoint in self.finder.endpoints), default="")
        cluster = collector and f"{self.finder.cluster_id.hex()} {collector}"
        is_able = self.settings.samples and self._courier.is_accepted and cluster
        if is_able and self.claim.acquire(f"{cluster} {self.namespace} {self._machine_name}"):
            self._machine = self._machine or MachineSampler()
            return self._machine.read(now_s)
        self.claim.release()
        self._machine = None
        return []

    def _owner_of(self, call: CallSeries | CallSpan) -> str:
        service = call.callee if call.side == CALLEE_SIDE else call.caller
        return self.service if service == OTHER else service

    def _outbox(self, service: str) -> ReportOutbox:
        if service not in self._outboxes:
            self._outboxes[service] = ReportOutbox(os.urandom(16))
        return self._outboxes[service]

    # --- sending ---------------------------------------------------------------------------

    def deliver(self, *, is_last: bool = False) -> bool:
        """Try to send all outboxes; return whether they are empty."""
        outcomes = [
            self._courier.deliver(outbox, self._sender(service), is_last=is_last)
            for service, outbox in self._outboxes.items()
        ]
        return all(outcomes)

    def _sender(self, service: str) -> dict[str, str]:
        place = self.governor.places.get(service) or ServedInstance()
        instance = place.instance_id or self._machine_name
        if place.port and not place.instance_id:
            instance = instance_id(place.host or self.finder.local_host or instance, place.port)
        return {
            "namespace": self.namespace,
            "service": service,
            # Append the PID, because the workers of a server share one registered instance.
            "instance": f"{instance}#{os.getpid()}",
            "version": encodable(self.governor.identity(service).labels.get("version", "")),
            "machine": self._machine_name,
        }
