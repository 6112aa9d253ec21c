"""Serves unmodified Nacos clients."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ssgovern.capability import Capability, LazyModule

if TYPE_CHECKING:
    import ssgovern.protocols.nacos.doctor
    import ssgovern.protocols.nacos.port
    import ssgovern.protocols.nacos.settings

    here = ssgovern.protocols.nacos
else:
    here = LazyModule(__name__)


def _describe() -> Capability[None, here.settings.NacosSettings]:
    return Capability(
        "nacos",
        settings=lambda: here.settings.NacosSettings,
        run=lambda: here.port.run,
        doctor=lambda: here.doctor.check,
    )


CAPABILITY = _describe()
