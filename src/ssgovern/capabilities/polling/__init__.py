"""The long polls by which a program without the SDK follows services and configuration items."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ssgovern.capability import Capability, LazyModule

if TYPE_CHECKING:
    import ssgovern.capabilities.polling.operations
    import ssgovern.capabilities.polling.service

    here = ssgovern.capabilities.polling
else:
    here = LazyModule(__name__)


def _describe() -> Capability[here.service.PollingService, None]:
    return Capability(
        "polling",
        service=lambda: here.service.PollingService,
        run=lambda: here.service.run,
        operations=lambda: here.service.OPERATIONS,
        http=lambda: here.operations.OPERATIONS,
        metrics=lambda: here.service.PollingService.families,
        facts=lambda: here.service.PollingService.add_facts,
    )


CAPABILITY = _describe()
