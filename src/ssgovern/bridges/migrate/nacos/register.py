"""What ss-govern knows of the move from one Nacos: its report, its bridges, and its end.

A bridge enters itself before it looks for the end, and `finish` notes the end before it looks for
bridges. So no bridge starts unnoticed while a move is being finished.
"""

from __future__ import annotations

import hashlib

from ssgovern.cli.doctor.bridges import REPORTS, BridgeReport, bridge_reports
from ssgovern.errors import NotFoundError, PermissionDeniedError
from ssgovern.model.names import SYSTEM_NAMESPACE
from ssgovern.runtime.real import RealRuntime
from ssgovern.sdk.client.registrations.registrar import InstanceRef, LeaseRegistrar
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.wire.codec import instance_to_wire

_RUNNING = REPORTS._replace(service="ssg-running-bridges")


class MoveRegister:
    """Kept in `ssg-system`, so the client needs the right `admin`."""

    def __init__(self, client: ClusterClient, origin: str) -> None:
        self.client, self._registrar, self.origin = client, LeaseRegistrar(client), origin
        self._end = f"ssg-bridges/finished-{hashlib.sha256(origin.encode()).hexdigest()[:12]}"
        """An item and not an instance, because only admins can write the items there."""

    async def reports(self) -> dict[str, BridgeReport]:
        """Return the reports of all moves that are not finished, by origin."""
        return {
            report.origin: report for report in await bridge_reports(await self.client.registry())
        }

    async def store(self, report: BridgeReport) -> None:
        """Replace this move's report."""
        await self._registrar.register(REPORTS, instance_to_wire(report.to_instance()), None)

    async def remove_report(self) -> None:
        """Remove this move's report, which ends its findings."""
        await self._registrar.deregister(InstanceRef(REPORTS, self.origin))

    async def enter(self) -> None:
        """Count this process as a running bridge for as long as its session lasts."""
        registry = await self.client.registry(_RUNNING.namespace)
        await registry.register(
            _RUNNING.service,
            group=_RUNNING.group,
            host="bridge.invalid",
            port=1,
            instance_id=RealRuntime().random_bytes(16).hex(),
            metadata={"origin": self.origin},
        )

    async def count_running(self) -> int:
        """Return the number of this move's bridges that have a session."""
        registry = await self.client.registry(_RUNNING.namespace)
        listed = await registry.get(_RUNNING.service, group=_RUNNING.group)
        return sum(instance.metadata.get("origin") == self.origin for instance in listed)

    async def is_finished(self) -> bool:
        """Whether the point of no return has passed."""
        items = (await self.client.registry(SYSTEM_NAMESPACE)).configuration
        try:
            await items.get(self._end)
        except NotFoundError:
            return False
        return True

    async def note_finished(self) -> None:
        """Pass the point of no return. Running bridges stop within a second."""
        items = (await self.client.registry(SYSTEM_NAMESPACE)).configuration
        await items.publish(self._end, self.origin, type="text")


async def find_move(client: ClusterClient, names: list[str]) -> MoveRegister:
    """Return the move that has begun under one of a Nacos's names, or else a new one."""
    moves = [MoveRegister(client, f"nacos/{name}") for name in sorted(names)]
    try:
        for move in moves:
            if await move.is_finished() or move.origin in await move.reports():
                return move
    except PermissionDeniedError:
        raise PermissionDeniedError("this command needs a token with the role admin") from None
    return moves[0]
