"""Runs the health checks of instances. The registry stores the checks and their results."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ssgovern.capability import Capability, LazyModule

if TYPE_CHECKING:
    import ssgovern.capabilities.checks.metrics
    import ssgovern.capabilities.checks.native
    import ssgovern.capabilities.checks.service
    import ssgovern.capabilities.checks.settings

    here = ssgovern.capabilities.checks
else:
    here = LazyModule(__name__)


def _describe() -> Capability[here.service.CheckService, here.settings.ChecksSettings]:
    return Capability(
        "checks",
        settings=lambda: here.settings.ChecksSettings,
        service=lambda: here.service.CheckService,
        run=lambda: here.service.run,
        operations=lambda: here.native.OPERATIONS,
        metrics=lambda: here.metrics.families,
    )


CAPABILITY = _describe()
