"""The Prometheus metrics of every node.

A scrape reads existing counters and takes a millisecond or two, however many instances there are.
Invariants: names and units follow Prometheus conventions; the only labels are roles, states, status
classes, node ids and shard numbers, so the number of series is bounded by the size of the cluster.
"""

from __future__ import annotations

import asyncio
import os
import resource
from collections.abc import Callable, Iterator
from pathlib import Path

from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
    InfoMetricFamily,
    Metric,
)
from prometheus_client.openmetrics import exposition as openmetrics

from ssgovern.server.node.metrics.histogram import Histogram
from ssgovern.server.node.node import Node
from ssgovern.version import __version__

_TEXT = "text/plain; version=0.0.4; charset=utf-8"
_OPENMETRICS = "application/openmetrics-text; version=1.0.0; charset=utf-8"

Families = Iterator[Metric]
Part = Callable[[], Families]


class Metrics:
    """Collects a node's metrics from several sources (`parts`).

    If any source raises an exception, the whole scrape fails.
    """

    def __init__(self, *parts: Part) -> None:
        self._parts = parts
        self._registry = CollectorRegistry()
        self._registry.register(self)

    def collect(self) -> Families:
        """Yield the metric families of all parts."""
        for part in self._parts:
            yield from part()

    def render(self, accept: str) -> tuple[bytes, str]:
        """Return the metrics and their media type: OpenMetrics if `accept` lists it."""
        if "application/openmetrics-text" in accept:
            body = openmetrics.generate_latest(self._registry)  # type: ignore[no-untyped-call]
            return body, _OPENMETRICS
        return generate_latest(self._registry), _TEXT


def counter(name: str, text: str, value: float) -> CounterMetricFamily:
    """Return a counter; `_total` is appended to its name."""
    return CounterMetricFamily(f"ssgovern_{name}", text, value)


def gauge(name: str, text: str, value: float) -> GaugeMetricFamily:
    """Return a gauge."""
    return GaugeMetricFamily(f"ssgovern_{name}", text, value)


def labelled(name: str, text: str, label: str, values: dict[str, float]) -> GaugeMetricFamily:
    """Return a gauge with one sample per label value."""
    family = GaugeMetricFamily(f"ssgovern_{name}", text, labels=[label])
    for key, value in values.items():
        family.add_metric([key], value)
    return family


def histogram(name: str, text: str, values: Histogram) -> HistogramMetricFamily:
    """Return a histogram family."""
    return HistogramMetricFamily(f"ssgovern_{name}", text, values.buckets(), values.sum)


# --- any node -----------------------------------------------------------------------------


class NodeMetrics:
    """The metrics common to single nodes and cluster nodes."""

    def __init__(self, node: Node) -> None:
        self._node = node

    def __call__(self) -> Families:
        """Yield the metric families; during recovery, only `ready`."""
        node = self._node
        yield gauge("ready", "1 if clients may be sent to this node", not node.not_ready())
        if not node.listening:
            return
        status = node.status()
        yield InfoMetricFamily(
            "ssgovern_node",
            "Identity and version of this node",
            {
                "version": __version__,
                "node_id": str(status.node_id),
                "node_name": status.node_name,
                "cluster_id": status.cluster_id.hex(),
            },
        )
        yield from self._registry()
        yield from self._events()
        yield from self._clients()
        yield from self._log()
        yield from self._loop()

    def _registry(self) -> Families:
        registry, sessions = self._node.registry, self._node.registry.sessions
        services, instances = registry.totals()
        yield gauge("services", "Services that have instances here", services)
        yield gauge("instances", "Instances in shards that are held here", instances)
        yield counter("registrations", "Registrations accepted", registry.registrations)
        yield counter("deregistrations", "Deregistrations accepted", registry.deregistrations)
        yield counter("updates", "Instance updates accepted", registry.updates)
        yield gauge("sessions", "Sessions known here", len(sessions))
        yield gauge("leases", "Sessions that are HTTP leases", len(registry.leases))
        yield counter("lease_renewals", "Leases renewed", registry.leases.renewals)
        yield counter("session_expirations", "Sessions that expired here", registry.expirations)
        yield gauge(
            "sessions_protected", "Sessions that protection keeps from expiring", sessions.held
        )
        yield gauge(
            "session_ends_suspended",
            "Session ends waiting for a shard to accept writes",
            registry.ends_due,
        )

    def _events(self) -> Families:
        events, observing = self._node.registry.events, self._node.server.observing
        yield counter("events", "Instance events recorded", events.last)
        yield gauge("events_kept", "Instance events still in memory", len(events))
        yield gauge("events_readers", "Requests that wait for an event", observing.waiting)

    def _clients(self) -> Families:
        node = self._node
        push = node.drivers.push
        yield counter("audit_lost", "Audit entries that could not be written", node.audit.lost)
        yield gauge("connections", "Native connections", len(node.server))
        yield counter("heartbeats", "Heartbeats received from clients", node.server.heartbeats)
        yield gauge("subscriptions", "Subscriptions", node.push.subscriptions.count)
        relayed = 0 if node.home is None else len(node.home.copies)
        yield gauge("relayed_topics", "Topics of other nodes that it serves to clients", relayed)
        yield counter("pushes", "Snapshots and deltas sent to subscribers", node.push.pushes)
        yield histogram(
            "push_delay_seconds",
            "Time from a commit until it is sent to up-to-date subscribers",
            push.delays,
        )
        yield histogram(
            "push_applied_delay_seconds",
            "Time from a commit until a subscriber applied it, as reported by the subscriber",
            push.applied_delays,
        )
        yield gauge(
            "push_applied_lag_max_seconds",
            "Age of the oldest change that a subscriber has not reported as applied",
            node.push.applied.longest_lag_s(asyncio.get_running_loop().time()),
        )
        yield gauge(
            "push_applied_waits",
            "Requests that wait until all subscribers have applied something",
            node.push.applied.waits,
        )
        yield gauge(
            "push_services_waiting",
            "Services with a change that has not been pushed yet",
            node.push.waiting,
        )
        yield gauge(
            "push_connections_behind",
            "Writable connections with pending pushes",
            len(node.server.lacking),
        )

    def _log(self) -> Families:
        log, snapshots = self._node.drivers.log, self._node.drivers.snapshots
        size_bytes, segments = log.wal_size
        entries, entry_bytes = log.uncommitted
        yield counter("entries_committed", "Entries committed by this node", log.entries)
        yield gauge("uncommitted_entries", "Entries that wait to be committed", entries)
        yield gauge("uncommitted_bytes", "Bytes of entries that wait to be committed", entry_bytes)
        yield counter("wal_batches", "Batches of entries written to the log", log.batches)
        yield histogram("wal_batch_entries", "Entries written together", log.batch_sizes)
        yield gauge("wal_bytes", "Bytes of the log on disk", size_bytes)
        yield gauge("wal_segments", "Files of the log", segments)
        yield histogram(
            "wal_write_seconds", "Writing a batch to the log, with its sync", log.write_times
        )
        yield gauge(
            "wal_last_write_seconds", "Writing the last batch, with its sync", log.last_write_s
        )
        yield gauge("writes_refused", "1 while the disk rejects writes", bool(log.writes_refused))
        yield counter("snapshots", "Snapshots of shards written", snapshots.taken)

    def _loop(self) -> Families:
        sessions = self._node.drivers.sessions
        yield gauge(
            "loop_stall_max_seconds",
            "Longest event loop stall since startup",
            sessions.stall_ms_max / 1000.0,
        )
        yield counter(
            "loop_stalled_seconds",
            "Total event loop stall time, sampled four times a second",
            sessions.stalled_s,
        )


# --- the process --------------------------------------------------------------------------


class ProcessMetrics:
    """Process metrics, under the standard Prometheus names."""

    def __init__(self, started_wall_s: float, resident_bytes: Callable[[], int]) -> None:
        self._started_wall_s = started_wall_s
        self._resident_bytes = resident_bytes

    def __call__(self) -> Families:
        """Yield the metric families.

        This never lists the open file descriptors: with 100,000, that would stall the event loop.
        """
        used = resource.getrusage(resource.RUSAGE_SELF)
        cpu_s = used.ru_utime + used.ru_stime
        yield CounterMetricFamily("process_cpu_seconds", "CPU time, user and system", cpu_s)
        resident = self._resident_bytes()
        yield GaugeMetricFamily("process_resident_memory_bytes", "Resident memory", resident)
        yield GaugeMetricFamily(
            "process_start_time_seconds", "Start time, in Unix time", self._started_wall_s
        )
        most, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        yield GaugeMetricFamily("process_max_fds", "File descriptor limit", most)
        if (count := _open_files()) > 0:
            yield GaugeMetricFamily("process_open_fds", "Open file descriptors", count)


def _open_files() -> int:
    """Return the number of open files, or 0 if it cannot be read cheaply (Linux before 6.2)."""
    directory = Path("/proc/self/fd")
    return os.stat(directory).st_size if directory.exists() else 0
