"""Serves unmodified clients of Spring Cloud Config."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ssgovern.capability import Capability, LazyModule

if TYPE_CHECKING:
    import ssgovern.protocols.spring_config.port
    import ssgovern.protocols.spring_config.settings

    here = ssgovern.protocols.spring_config
else:
    here = LazyModule(__name__)


def _describe() -> Capability[None, here.settings.SpringConfigSettings]:
    return Capability(
        "spring-config",
        settings=lambda: here.settings.SpringConfigSettings,
        run=lambda: here.port.run,
    )


CAPABILITY = _describe()
