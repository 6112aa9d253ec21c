"""Assembles the alarms of a collector."""

from __future__ import annotations

import asyncio
import logging
from pathlib import Path

from pydantic import ValidationError

from ssgovern.capabilities.telemetry.alarms.bodies import ReceiverChange, ReceiverTest
from ssgovern.capabilities.telemetry.alarms.delivery import added_receivers
from ssgovern.capabilities.telemetry.alarms.delivery.senders import AlarmSender
from ssgovern.capabilities.telemetry.settings import TelemetrySettings
from ssgovern.collector.alarms.cluster_adapter import RealAlarmCluster
from ssgovern.collector.alarms.evaluator import AlarmEvaluator
from ssgovern.collector.federation import Federation
from ssgovern.collector.membership import CollectorMembership
from ssgovern.errors import InvalidArgumentError, SsGovernError
from ssgovern.runtime import Runtime
from ssgovern.sdk.configuration.namespaces import namespace_names

log = logging.getLogger("ssgovern.alarms")

_CONSOLE_S = 20.0
"""How often the console's address is asked for: the node that gave it may have stopped."""


class CollectorAlarms:
    """The alarms of one collector. Use this object only from the collector's event loop."""

    def __init__(
        self, settings: TelemetrySettings, membership: CollectorMembership, runtime: Runtime
    ) -> None:
        self._membership = membership
        self._runtime = runtime
        self._added = Path(settings.dir) / added_receivers.FILE_NAME
        self._sender = AlarmSender(settings.receivers_file, runtime.wall_ms, added=self._added)
        self._changing = asyncio.Lock()

    async def run(self, federation: Federation) -> None:
        """Evaluate alarms whenever this collector is the evaluator, until cancelled.

        The collector must have registered before this is called.
        """
        membership, runtime = self._membership, self._runtime
        cluster = RealAlarmCluster(membership.registry, federation.ask, runtime.wall_ms)
        incarnation = runtime.random_bytes(8).hex()
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._follow_console(cluster), name="console address")
                await AlarmEvaluator(membership.own.id, incarnation, cluster, self._sender).run()
        finally:
            self._sender.close()

    async def _follow_console(self, cluster: RealAlarmCluster) -> None:
        while True:
            try:
                self._sender.console_url = await cluster.console_url() or self._sender.console_url
                self._sender.names = await namespace_names(self._membership.registry)
            except SsGovernError as error:
                log.debug("messages keep the last known console address and names: %s", error)
            await asyncio.sleep(_CONSOLE_S)

    async def test_json(self, receiver: bytes) -> bytes:
        """Send a test message to a receiver at a node's request; return the result as JSON."""
        outcome, error, _ = await self._sender.send_test(receiver.decode(errors="replace"))
        status = "failed" if outcome == "retry" else outcome
        result = ReceiverTest(collector=self._membership.own.id, status=status, error=error)
        return result.model_dump_json().encode()

    async def change_json(self, body: bytes) -> bytes:
        """Store or remove a receiver at a node's request."""
        try:
            change = ReceiverChange.model_validate_json(body)
        except ValidationError:
            raise InvalidArgumentError("this is no change of a receiver") from None
        if self._sender.is_of_operator(change.name):
            raise InvalidArgumentError(
                f"{change.name} is defined in telemetry.receivers_file: change it there"
            )
        async with self._changing:
            await asyncio.get_running_loop().run_in_executor(
                None, added_receivers.change_receiver, self._added, change
            )
        return b"{}"
