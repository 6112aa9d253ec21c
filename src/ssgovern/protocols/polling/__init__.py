"""The long polls by which a program without the SDK follows services and configuration items."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ssgovern.capability import Capability, LazyModule

if TYPE_CHECKING:
    import ssgovern.protocols.polling.items.operation
    import ssgovern.protocols.polling.operations
    import ssgovern.protocols.polling.service

    here = ssgovern.protocols.polling
else:
    here = LazyModule(__name__)


def _describe() -> Capability[here.service.PollingService, None]:
    return Capability(
        "polling",
        service=lambda: here.service.PollingService,
        run=lambda: here.service.run,
        http=lambda: (*here.operations.OPERATIONS, here.items.operation.POLL_ITEMS),
    )


CAPABILITY = _describe()
