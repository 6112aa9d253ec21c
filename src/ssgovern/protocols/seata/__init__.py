"""Serves unmodified Seata clients from the transaction coordinator."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ssgovern.capability import Capability, LazyModule

if TYPE_CHECKING:
    import ssgovern.protocols.seata.discovery
    import ssgovern.protocols.seata.doctor
    import ssgovern.protocols.seata.port
    import ssgovern.protocols.seata.settings

    here = ssgovern.protocols.seata
else:
    here = LazyModule(__name__)


def _describe() -> Capability[here.discovery.SeataCluster, here.settings.SeataSettings]:
    return Capability(
        "seata",
        service=lambda: here.discovery.SeataCluster,
        settings=lambda: here.settings.SeataSettings,
        run=lambda: here.port.run,
        doctor=lambda: here.doctor.check,
        derived_items=lambda: here.discovery.GroupMappings,
    )


CAPABILITY = _describe()
