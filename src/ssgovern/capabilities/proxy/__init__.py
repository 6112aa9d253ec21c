"""The gateway and proxies for any language: Envoy carries requests, and an agent steers it."""

from __future__ import annotations

from ssgovern.capability import Capability


def _describe() -> Capability[None, None]:
    return Capability("proxy")


CAPABILITY = _describe()
