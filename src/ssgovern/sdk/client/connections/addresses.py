"""Parses node addresses given by callers."""

from __future__ import annotations

import os
import re
from collections.abc import Sequence

from ssgovern.errors import InvalidArgumentError
from ssgovern.model.hosts import DEFAULT_PORT, Address, parse_address
from ssgovern.sdk.client import arguments

__all__ = ["DEFAULT_PORT", "Address", "parse_addresses"]

DEFAULT_ADDRESS = f"127.0.0.1:{DEFAULT_PORT}"
VARIABLE = "SS_GOVERN_SERVER"
_WEB_ADDRESS = re.compile(r"(?i)https?://(\[[^]]*\]|[^/:@]+)(:[0-9]+)?(/|$)")


def parse_addresses(addresses: str | Sequence[str] | None) -> list[Address]:
    """Parse `host`, `host:port`, `[::1]:port`; several in a list or separated by commas.

    If `addresses` is None, use the environment variable `SS_GOVERN_SERVER`, or else a node on this
    machine.
    """
    if addresses is None:
        addresses = os.environ.get(VARIABLE, "").strip() or DEFAULT_ADDRESS
    texts = (
        addresses.split(",")
        if isinstance(addresses, str)
        else arguments.texts("addresses", addresses)
    )
    parsed = [_parse(text.strip()) for text in texts if text.strip()]
    if not parsed:
        raise InvalidArgumentError(f"no address in {addresses!r}", field="addresses")
    return list(dict.fromkeys(parsed))


def _parse(text: str) -> Address:
    try:
        return parse_address(text)
    except ValueError as error:
        why = str(error) or "expected host, host:port or [IPv6]:port"
        if found := _WEB_ADDRESS.match(text):
            why = (
                "it is a URL, such as the console's, but clients use a node's own port: by default "
                f"write {found[1]}:{DEFAULT_PORT}"
            )
        raise InvalidArgumentError(f"address {text!r}: {why}", field="addresses") from None
