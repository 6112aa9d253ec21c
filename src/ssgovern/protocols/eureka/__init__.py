"""Serves unmodified Eureka clients."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ssgovern.capability import Capability, LazyModule

if TYPE_CHECKING:
    import ssgovern.protocols.eureka.addresses
    import ssgovern.protocols.eureka.port
    import ssgovern.protocols.eureka.settings

    here = ssgovern.protocols.eureka
else:
    here = LazyModule(__name__)


def _describe() -> Capability[None, here.settings.EurekaSettings]:
    return Capability(
        "eureka",
        settings=lambda: here.settings.EurekaSettings,
        run=lambda: here.port.run,
        instance_demands=lambda: here.addresses.demands_of,
    )


CAPABILITY = _describe()
