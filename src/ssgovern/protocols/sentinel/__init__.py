"""Takes the place of Sentinel's dashboard: reads the figures of applications into telemetry."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ssgovern.capability import Capability, LazyModule

if TYPE_CHECKING:
    import ssgovern.protocols.sentinel.port
    import ssgovern.protocols.sentinel.settings

    here = ssgovern.protocols.sentinel
else:
    here = LazyModule(__name__)


def _describe() -> Capability[None, here.settings.SentinelSettings]:
    return Capability(
        "sentinel", settings=lambda: here.settings.SentinelSettings, run=lambda: here.port.run
    )


CAPABILITY = _describe()
