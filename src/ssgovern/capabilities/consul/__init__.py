"""Serves unmodified Consul clients."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ssgovern.capability import Capability, LazyModule

if TYPE_CHECKING:
    import ssgovern.capabilities.consul.doctor
    import ssgovern.capabilities.consul.port
    import ssgovern.capabilities.consul.settings

    here = ssgovern.capabilities.consul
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
