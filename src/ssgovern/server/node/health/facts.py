"""Collects one node's facts for the health checks. It judges none of them."""

from __future__ import annotations

import asyncio
from bisect import bisect_left
from collections.abc import Callable, Iterable
from concurrent.futures import Future
from dataclasses import dataclass
from typing import TYPE_CHECKING

from ssgovern.components import with_component
from ssgovern.runtime.file_reader import in_thread
from ssgovern.server.components import NodeComponents
from ssgovern.server.node.config.keys import ServerConfig
from ssgovern.server.node.config.load import ConfigFaultsError
from ssgovern.server.node.health import machine
from ssgovern.server.node.health.links import link_facts
from ssgovern.server.node.health.redaction import scrubbed, settings_of
from ssgovern.server.node.membership import identity
from ssgovern.server.node.membership.cluster import ClusterMembership
from ssgovern.server.node.membership.cluster_secrets import is_weak
from ssgovern.server.node.membership.degraded import SLOW
from ssgovern.wire.pb import health_pb2 as pb
from ssgovern.wire.pb import native_pb2

if TYPE_CHECKING:
    from ssgovern.server.api.native.server import NativeServer
    from ssgovern.server.node.membership.cluster_secrets import ClusterSecrets
    from ssgovern.server.node.metrics.histogram import Histogram
    from ssgovern.server.node.tls.ports import NodeTls
    from ssgovern.transport.descriptors import Descriptors
    from ssgovern.transport.overload import OverloadReport

_SLOW_WRITE_S = 0.1
_FILES_S = 5.0
_LATELY_MS = 600_000


@dataclass(slots=True)
class ProcessSources:
    """The facts that only the process around a node has."""

    warnings: Iterable[str] = ()
    metrics: Callable[[], str] = str
    reread: Callable[[], ServerConfig] | None = None
    """Loads the configuration as a restart would."""
    reading: Future[pb.MachineFacts] | None = None
    """The latest look at the operator's files. Callers share it while a folder hangs."""


@dataclass(frozen=True, slots=True)
class OwnFacts:
    """The parts of a node that its facts come from."""

    config: ServerConfig
    wall_ms: Callable[[], int]
    server: NativeServer
    cluster: ClusterMembership | None
    tls: NodeTls | None
    secrets: ClusterSecrets
    descriptors: Descriptors
    overload: OverloadReport
    write_times: Histogram
    process: ProcessSources

    async def collect(self, depth: int) -> pb.NodeFacts:
        """Return the facts, within about three seconds."""
        is_thorough = depth >= pb.HEALTH_DOCTOR
        request = native_pb2.StatusRequest(lately_ms=_LATELY_MS if is_thorough else 0)
        settings = settings_of(self.config)
        facts = pb.NodeFacts(
            received_ms=self.wall_ms(),
            status=self.server.status(request),
            settings=settings,
            secrets=native_pb2.AcceptedSecrets(marks=self.secrets.marks),
            descriptors_max=self.descriptors.most,
            descriptors_open=machine.descriptors_open(len(self.server)),
            expired_tokens=self.server.access.uses.refusals,
            slow=self.cluster is not None and self.cluster.member.demotion_reason == SLOW,
        )
        facts.status.details.ClearField("periods")
        machine.add_disk(facts, self.config.data_dir, identity.FILE)
        self._add_files(facts)
        if (period_ms := self.server.registry.sessions.last_protection_ms) is not None:
            started_ms, ended_ms = period_ms
            facts.protection.lasted_ms = int(ended_ms - started_ms)
            facts.protection.ended_ago_ms = max(0, int(self.server.now_ms() - ended_ms))
        for (port, shortage), episode in self.overload.recent().items():
            facts.overloads.add(shortage=shortage, port=port, turned_away=episode.turned_away)
        for capability, add in with_component(NodeComponents, lambda components: components.facts):
            add(self.server.services[capability.name], facts)
        if is_thorough:
            facts.machine.CopyFrom(await self._machine(settings))
            refused = self.server.audit.refused.facts(with_texts=depth < pb.HEALTH_BUNDLE)
            facts.refused_clients.extend(refused)
        if depth >= pb.HEALTH_BUNDLE:
            facts.metrics = self.process.metrics()
            facts.warnings.extend(self.process.warnings)
        if self.cluster is not None:
            facts.links.extend(await link_facts(self.cluster, is_thorough=is_thorough))
            # The rating needs these too, to say why a node that runs is away.
            for refusals in (self.cluster.acceptor.refusals, self.cluster.refused_registrations):
                facts.machine.rejected_nodes.update(refusals.recent())
                facts.machine.rejected_causes.update(refusals.causes())
        facts.answered_ms = self.wall_ms()
        return facts

    def _add_files(self, facts: pb.NodeFacts) -> None:
        if self.secrets.fault:
            facts.rejected_files["cluster.secret_file"] = (
                f"{self.secrets.file} {self.secrets.fault}"
            )
        if self.tls is None:
            return
        if self.tls.fault:
            facts.rejected_files["tls.cert, tls.key or tls.ca"] = self.tls.fault
        for fields in self.tls.material.chain:
            facts.certificates.add(
                subject=fields.subject,
                not_before_ms=int(fields.not_before.timestamp() * 1000),
                not_after_ms=int(fields.not_after.timestamp() * 1000),
            )

    async def _machine(self, settings: dict[str, str]) -> pb.MachineFacts:
        found, times = pb.MachineFacts(), self.write_times
        found.log_writes = times.count
        found.log_writes_slow = sum(times.counts[bisect_left(times.bounds, _SLOW_WRITE_S) + 1 :])
        found.connections_refused = self.descriptors.turned_away
        found.has_weak_secret = any(map(is_weak, self.secrets.accepted))
        found.is_access_controlled = self.server.access.enforced
        found.certificate_reloads = 0 if self.tls is None else self.tls.reloads
        process = self.process
        if process.reading is None or process.reading.done():
            process.reading = in_thread(lambda: self._read_files(settings), "facts")
        try:
            found.MergeFrom(await asyncio.wait_for(asyncio.wrap_future(process.reading), _FILES_S))
        except TimeoutError:
            found.configuration_fault = "a folder with this node's files does not respond"
        return found

    def _read_files(self, settings: dict[str, str]) -> pb.MachineFacts:
        found = machine.describe(self.config, settings)
        if self.process.reread is None:
            return found
        try:
            now = settings_of(self.process.reread())
        except ConfigFaultsError as error:
            # A fault's text may quote a value, such as a secret under a misspelt key.
            places = (
                f"{fault.source}: {fault.key or 'unreadable or no TOML'}" for fault in error.faults
            )
            found.configuration_fault = scrubbed("; ".join(places))
        else:
            reloaded = [key for key in ("cluster.secret", "config.keys") if now[f"{key}_file"]]
            changed = (key for key in now if now[key] != settings[key] and key not in reloaded)
            found.changed_settings.extend(changed)
        return found
