"""The gateway and proxies for any language: Envoy carries requests, and an agent steers it."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ssgovern.capability import Capability, LazyModule

if TYPE_CHECKING:
    import ssgovern.gateway.commands.gateway
    import ssgovern.gateway.commands.proxy
    import ssgovern.gateway.console

    here = ssgovern.gateway
else:
    here = LazyModule(__name__)


def _describe() -> Capability[None, None]:
    return Capability(
        "proxy",
        commands={
            "gateway": (
                lambda: here.commands.gateway.gateway,
                "Expose services to requests from outside, through Envoy.",
            ),
            "proxy": (
                lambda: here.commands.proxy.proxy,
                "Govern the HTTP calls of a program in any language.",
            ),
        },
        console=lambda: here.console.CONSOLE,
    )


CAPABILITY = _describe()
