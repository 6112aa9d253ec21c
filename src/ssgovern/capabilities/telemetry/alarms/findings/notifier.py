"""Sends the cluster's own findings to the receivers, and calls the heartbeats (ADR 70).

Every node with a receivers file runs this, but only the controller acts, so it needs no collector.
A node that stands alone acts as its own controller.

Invariants: sending never waits for a write to the cluster, because its failure may be the finding.
Nothing from the receivers file but the receivers' names is stored.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import closing

from ssgovern.capabilities.telemetry.alarms import FINDINGS
from ssgovern.capabilities.telemetry.alarms.delivery.outbox import SendResult
from ssgovern.capabilities.telemetry.alarms.delivery.receivers import ReceiverList
from ssgovern.capabilities.telemetry.alarms.delivery.senders import AlarmSender
from ssgovern.capabilities.telemetry.alarms.findings.open_findings import (
    KIND,
    FindingWatch,
    ToldFindings,
)
from ssgovern.capabilities.telemetry.alarms.findings.outages import ControllerContact
from ssgovern.capabilities.telemetry.alarms.findings.periodic_checks import ClusterSurvey
from ssgovern.capabilities.telemetry.alarms.items import change_record, read_record
from ssgovern.capabilities.telemetry.alarms.wording import AlarmSentence
from ssgovern.capabilities.telemetry.service import TelemetryService
from ssgovern.capabilities.telemetry.settings import TelemetrySettings
from ssgovern.errors import SsGovernError
from ssgovern.runtime.backoff import Backoff
from ssgovern.runtime.hourly_warnings import HourlyWarnings
from ssgovern.server.health.placement import stands_alone
from ssgovern.server.node.lifecycle import RunContext
from ssgovern.wire.pb.health_pb2 import NoticeFacts

log = logging.getLogger("ssgovern.alarms")

_ROUND_S_MAX = 10.0
_HEARTBEAT_TICK_S = 1.0
_STORE_S = 3.0
_BATCH_MAX = 10
"""So many titles fit into the shortest message of any chat service."""
_PAUSE_S_MAX, _WAIT_S_MAX = 600.0, 3_600.0


class FindingAnnouncer:
    """The notices of one node. Use it only from the node's event loop."""

    def __init__(self, context: RunContext[TelemetryService, TelemetrySettings]) -> None:
        self._context = context
        self._hold_s = context.settings.notice_after_s
        self._round_s = min(_ROUND_S_MAX, self._hold_s / 3)
        self.sender = AlarmSender(context.settings.receivers_file, context.runtime.wall_ms)
        self.sender.console_url = context.service.console_url
        self._contact = ControllerContact(context.config.data_dir)
        self._failures: dict[str, str] = {}
        self._backoffs: dict[str, Backoff] = {}
        self._next_s: dict[str, float] = {}
        """By receiver or heartbeat: the earliest time of the next attempt."""
        self._start_over()

    def _start_over(self) -> None:
        self._watch = FindingWatch(1000 * self._hold_s)
        self._survey = ClusterSurvey(self._context)
        self._stored: ToldFindings | None = None

    def facts(self) -> NoticeFacts:
        """Describe the receivers file, and the deliveries that fail."""
        known = self.sender.receivers()
        names = [*_asking(known), *known.heartbeats]
        failing = self._failures if self._is_controller() else {}
        failures = [
            AlarmSentence.OF_RECEIVER(name, failing[name]) for name in names if name in failing
        ]
        return NoticeFacts(
            receivers=names,
            problems=[*known.problems, *failures],
            controller_lost_ms=self._contact.lost_ms,
            controller_found_ms=self._contact.found_ms,
        )

    async def run(self) -> None:
        """Send notices and heartbeats whenever this node is the controller, until cancelled."""
        with closing(self.sender):
            async with asyncio.TaskGroup() as group:
                group.create_task(_repeat(self._round, self._round_s), name="findings")
                group.create_task(_repeat(self._beat, _HEARTBEAT_TICK_S), name="heartbeats")
                group.create_task(_repeat(self._note_contact, _HEARTBEAT_TICK_S), name="contact")

    async def _note_contact(self) -> None:
        status = self._context.health.status()
        if status.controller_heard and not stands_alone(status):
            await self._contact.on_heard(self._context.runtime.wall_ms())

    def _is_controller(self) -> bool:
        # A controller without a majority loses its own lease, and so stops calling the heartbeats.
        status = self._context.health.status()
        is_elected = status.controller_heard and status.controller_id == status.node_id
        return is_elected or stands_alone(status)

    async def _round(self) -> None:
        names = _asking(self.sender.receivers()) if self._is_controller() else []
        if not names:
            self._start_over()
            return
        await self._synchronize()
        findings = await self._survey.check()
        now_ms, wall_ms = 1000 * _now_s(), self._context.runtime.wall_ms()
        self._watch.on_checked(findings, self._survey.is_unchecked, now_ms, wall_ms)
        told = self._watch.told
        told.receivers = {
            name: told_findings for name, told_findings in told.receivers.items() if name in names
        }
        async with asyncio.TaskGroup() as group:
            for name in filter(self._is_due, names):
                group.create_task(self._tell(name))
        if self._stored is not None:
            await self._synchronize()

    async def _tell(self, name: str) -> None:
        notices = self._watch.due(name, self._context.runtime.wall_ms())[:_BATCH_MAX]
        receiver = self.sender.receivers().receivers.get(name)
        if not notices or receiver is None:
            return
        result = await self.sender.send(name, notices)
        self._note(name, result)
        if result.outcome == "sent" or (
            result.outcome == "unknown" and not receiver.repeat_if_unsure
        ):
            self._watch.on_sent(name, notices)
            self._backoffs.pop(name, None)
        else:
            first = Backoff(first_s=min(self._round_s, _PAUSE_S_MAX), most_s=_PAUSE_S_MAX)
            pause_s = self._backoffs.setdefault(name, first).next_pause_s()
            self._next_s[name] = _now_s() + max(pause_s, min(result.wait_s, _WAIT_S_MAX))

    async def _synchronize(self) -> None:
        """Read what an earlier controller has told the receivers; from then on, store changes."""
        told = self._watch.told

        def overwrite(stored: ToldFindings) -> None:
            stored.receivers = told.receivers

        try:
            async with asyncio.timeout(_STORE_S):
                registry = await self._context.cluster.registry(FINDINGS.namespace)
                if self._stored is None:
                    self._stored = await read_record(registry, FINDINGS, ToldFindings)
                    self._watch.restore(self._stored)
                elif self._stored != told:
                    await change_record(registry, FINDINGS, ToldFindings, overwrite)
                    self._stored = told.model_copy(deep=True)
        except (SsGovernError, TimeoutError) as error:
            log.info("a new controller may repeat a notice, or miss its end: %r", error)

    async def _beat(self) -> None:
        if not self._is_controller():
            return
        async with asyncio.TaskGroup() as group:
            for name, heartbeat in self.sender.receivers().heartbeats.items():
                if self._is_due(name):
                    self._next_s[name] = _now_s() + heartbeat.interval_s
                    group.create_task(self._call(name))

    async def _call(self, name: str) -> None:
        self._note(name, await self.sender.send(name, ()))

    def _is_due(self, name: str) -> bool:
        return self._next_s.get(name, 0.0) <= _now_s()

    def _note(self, name: str, result: SendResult) -> None:
        if result.outcome == "sent":
            self._failures.pop(name, None)
        elif self._failures.get(name) != result.error:
            self._failures[name] = result.error
            log.warning("the receiver %r did not accept a message: %s", name, result.error)


def _asking(known: ReceiverList) -> list[str]:
    return [name for name, receiver in known.receivers.items() if KIND in (receiver.notices or ())]


def _now_s() -> float:
    return asyncio.get_running_loop().time()


async def _repeat(step: Callable[[], Awaitable[None]], pause_s: float) -> None:
    faults = HourlyWarnings(log)
    while True:
        try:
            await step()
        except Exception as error:  # noqa: BLE001 - logged with its traceback
            # The outermost loop: a bug in reporting faults must not stop the node.
            text = "the cluster's findings were not sent; trying again"
            faults.fault(type(error), text, level=logging.ERROR, exc_info=True)
        await asyncio.sleep(pause_s)
