"""Answers DNS queries for services, under `ssg.` and `consul.`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ssgovern.capability import Capability, LazyModule

if TYPE_CHECKING:
    import ssgovern.protocols.dns.port
    import ssgovern.protocols.dns.settings

    here = ssgovern.protocols.dns
else:
    here = LazyModule(__name__)


def _describe() -> Capability[None, here.settings.DnsSettings]:
    return Capability(
        "dns",
        settings=lambda: here.settings.DnsSettings,
        run=lambda: here.port.run,
    )


CAPABILITY = _describe()
