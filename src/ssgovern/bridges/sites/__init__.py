"""Links independent clusters, so that calls stay in their site and fail over to another one."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ssgovern.capability import Capability, LazyModule

if TYPE_CHECKING:
    import ssgovern.bridges.sites.commands
    import ssgovern.bridges.sites.console
    import ssgovern.bridges.sites.doctor

    here = ssgovern.bridges.sites
else:
    here = LazyModule(__name__)


def _describe() -> Capability[None, None]:
    return Capability(
        "sites",
        console=lambda: here.console.CONSOLE,
        doctor=lambda: here.doctor.check,
        commands={
            "sites": (
                lambda: here.commands.sites,
                "Link clusters in other regions, for failover and shared configuration.",
            ),
        },
    )


CAPABILITY = _describe()
