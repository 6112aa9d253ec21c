"""What ss-govern knows of the move from one Nacos: its report, its bridges, and its end.

A bridge enters itself before it looks for the end, and `finish` notes the end before it looks for
bridges. So no bridge starts unnoticed while a move is being finished.
"""

from __future__ import annotations

from ssgovern.cli.doctor.bridges import REPORTS, BridgeReport, bridge_reports
from ssgovern.model import Instance
from ssgovern.runtime.real import RealRuntime
from ssgovern.sdk.client.registering.registrar import InstanceRef, Registrar
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.wire.codec import instance_to_wire

_RUNNING = REPORTS._replace(service="ssg-running-bridges")
_FINISHED = REPORTS._replace(service="ssg-finished-bridges")


class MoveRegister:
    """Instances in `ssg-system`, so the client needs the right `admin`."""

    def __init__(self, client: ClusterClient, origin: str) -> None:
        self._client, self._registrar, self.origin = client, Registrar(client), origin

    async def reports(self) -> dict[str, BridgeReport]:
        """Return the reports of all moves that are not finished, by origin."""
        return {each.origin: each for each in await bridge_reports(await self._client.registry())}

    async def store(self, report: BridgeReport) -> None:
        """Replace this move's report."""
        await self._registrar.register(REPORTS, instance_to_wire(report.to_instance()), None)

    async def remove_report(self) -> None:
        """Remove this move's report, which ends its findings."""
        await self._registrar.deregister(InstanceRef(REPORTS, self.origin))

    async def enter(self) -> None:
        """Count this process as a running bridge for as long as its session lasts."""
        registry = await self._client.registry(_RUNNING.namespace)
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
        listed = await self._instances(_RUNNING.service)
        return sum(each.metadata.get("origin") == self.origin for each in listed)

    async def is_finished(self) -> bool:
        """Whether the point of no return has passed."""
        return any(each.id == self.origin for each in await self._instances(_FINISHED.service))

    async def note_finished(self) -> None:
        """Pass the point of no return. Running bridges stop within a second."""
        mark = Instance(self.origin, "bridge.invalid", 1, ephemeral=False)
        await self._registrar.register(_FINISHED, instance_to_wire(mark), None)

    async def _instances(self, service: str) -> list[Instance]:
        registry = await self._client.registry(REPORTS.namespace)
        return list(await registry.get(service, group=REPORTS.group))
