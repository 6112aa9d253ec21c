"""Serves unmodified Consul clients."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ssgovern.capability import Capability, LazyModule

if TYPE_CHECKING:
    import ssgovern.protocols.consul.doctor
    import ssgovern.protocols.consul.port
    import ssgovern.protocols.consul.settings

    here = ssgovern.protocols.consul
else:
    here = LazyModule(__name__)


def _describe() -> Capability[None, here.settings.ConsulSettings]:
    return Capability(
        "consul",
        settings=lambda: here.settings.ConsulSettings,
        run=lambda: here.port.run,
        doctor=lambda: here.doctor.check,
    )


CAPABILITY = _describe()
