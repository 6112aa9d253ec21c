"""Answers DNS queries for services, under `ssg.` and `consul.`."""

from __future__ import annotations

from ssgovern.capability import Capability

_HERE = "ssgovern.capabilities.dns"

CAPABILITY = Capability(
    "dns", settings=f"{_HERE}.settings:DnsSettings", serve=f"{_HERE}.port:serve"
)
