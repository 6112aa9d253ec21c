"""The section `[checks]` of a node's configuration."""

from __future__ import annotations

import re
from ipaddress import ip_network
from typing import Annotated

from pydantic import AfterValidator, Field

from ssgovern.server.node.config.keys import Allowed, Section

_NAME = re.compile(r"(\*\.)?([a-z0-9_-]+\.)*[a-z][a-z0-9_-]*\.?")


def _targets(text: str) -> str:
    """Check networks and host names, and join them by commas."""
    found = (part.strip().lower() for part in text.split(",") if part.strip())
    return ",".join(host if _NAME.fullmatch(host) else str(ip_network(host)) for host in found)


class ChecksSettings(Section):
    """`[checks]`: what the health checks of instances may probe."""

    allowed_networks: Annotated[
        str,
        AfterValidator(_targets),
        Allowed(
            "networks (10.0.0.0/8) and host names (*.example.com), separated by commas",
            several=True,
        ),
        Field(description="what checks may probe besides the address that registered them"),
    ] = ""
