"""Elects one leader for a service, with the locks on items that Consul's keys use too."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ssgovern.capability import Capability, LazyModule

if TYPE_CHECKING:
    import ssgovern.capabilities.election.console
    import ssgovern.capabilities.election.http
    import ssgovern.capabilities.election.service

    here = ssgovern.capabilities.election
else:
    here = LazyModule(__name__)


def _describe() -> Capability[here.service.ElectionService, None]:
    return Capability(
        "election",
        service=lambda: here.service.ElectionService,
        run=lambda: here.service.run,
        operations=lambda: here.service.OPERATIONS,
        http=lambda: here.http.OPERATIONS,
        console=lambda: here.console.CONSOLE,
    )


CAPABILITY = _describe()
