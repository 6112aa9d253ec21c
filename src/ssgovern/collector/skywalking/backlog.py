"""Holds the agents' messages for a moment, and hands them to the collector's intake as OTLP.

Agents never send a message twice, and Java's discards everything for 30 s after most errors. So
no call waits for the disk, and a message that cannot be stored is dropped and counted.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field

from ssgovern.capabilities.telemetry.limits import TELEMETRY_SENDER_IDLE_S
from ssgovern.collector.ingest.batch import LossName
from ssgovern.collector.ingest.caches import RecentTable
from ssgovern.collector.ingest.deliveries import Signal, TelemetryDelivery
from ssgovern.collector.intake import Intake
from ssgovern.collector.skywalking import limits
from ssgovern.collector.skywalking.agents import AgentName, ReportingAgent
from ssgovern.collector.skywalking.registrations import RegistryCopy
from ssgovern.collector.skywalking.translation import request_of
from ssgovern.errors import OverloadedError, SsGovernError, UnavailableError

ITEMS: dict[Signal, str] = {"traces": "spans", "logs": "logs", "metrics": "samples"}
"""The name under which the lost items of each signal are counted."""
_OVERHEAD_BYTES = 64
"""Added for each item, so that the limits also bound the number of tiny ones."""


@dataclass(slots=True)
class _Request:
    messages: list[bytes] = field(default_factory=list)
    items: int = 0
    size_bytes: int = 0


class AgentBacklog:
    """The messages that wait for translation. Use it only from the collector's event loop."""

    def __init__(self, intake: Intake, registrations: RegistryCopy) -> None:
        self._intake = intake
        self._registrations = registrations
        self._agents: RecentTable[AgentName, ReportingAgent] = RecentTable(limits.AGENTS_MAX)
        self._waiting: dict[tuple[AgentName, Signal, str], list[_Request]] = {}
        self._waiting_bytes = 0
        self._flushing = asyncio.Lock()

    def agent(self, name: AgentName) -> ReportingAgent:
        """Return what is known about an agent, and note that it still reports."""
        found = self._agents.get(name) or ReportingAgent(name)
        self._agents.put(name, found)
        return found

    def add(self, name: AgentName, signal: Signal, sender: str, message: bytes, items: int) -> None:
        """Queue a valid message that its sender may write, or count it if there is no room."""
        size_bytes = len(message) + (1 + items) * _OVERHEAD_BYTES
        if self._waiting_bytes + size_bytes > limits.WAITING_BYTES_MAX:
            self._lose(name, signal, "overload", items)
            return
        self._waiting_bytes += size_bytes
        requests = self._waiting.setdefault((name, signal, sender), [])
        if not requests or requests[-1].size_bytes + size_bytes > limits.REQUEST_BYTES_MAX:
            requests.append(_Request())
        requests[-1].messages.append(message)
        requests[-1].items += items
        requests[-1].size_bytes += size_bytes

    async def run(self) -> None:
        """Store the waiting messages regularly, until cancelled."""
        while True:
            await asyncio.sleep(limits.FLUSH_MS / 1000.0)
            self._agents.expire(int(asyncio.get_running_loop().time()), TELEMETRY_SENDER_IDLE_S)
            await self.flush()

    async def flush(self) -> None:
        """Return when every message that was added before has been stored or counted as lost."""
        async with self._flushing, asyncio.TaskGroup() as stores:
            waiting, self._waiting, self._waiting_bytes = self._waiting, {}, 0
            await self._registrations.prepare({name.namespace for name, _, _ in waiting})
            for (name, signal, sender), requests in waiting.items():
                agent, index = self.agent(name), self._registrations.index(name.namespace)
                version = index.version_of(name.service, agent.hosts(sender))
                for request in requests:
                    if body := request_of(signal, agent, version, request.messages):
                        delivery = TelemetryDelivery(signal, body, name.namespace, sender=sender)
                        stores.create_task(self._store(name, delivery, request.items), name="store")
                    # Let the ports answer between two steps.
                    await asyncio.sleep(0)

    async def _store(self, name: AgentName, delivery: TelemetryDelivery, items: int) -> None:
        try:
            with self._intake.room(delivery.signal) as reserve:
                reserve(len(delivery.body))
                await self._intake.store(delivery)
        except OverloadedError:
            self._lose(name, delivery.signal, "overload", items)
        except UnavailableError:
            self._lose(name, delivery.signal, "unstored", items)
        except SsGovernError:
            self._lose(name, delivery.signal, "invalid", items)

    def _lose(self, name: AgentName, signal: Signal, why: str, items: int) -> None:
        self._intake.lose(LossName(name.namespace, name.service, ITEMS[signal], why), items)
