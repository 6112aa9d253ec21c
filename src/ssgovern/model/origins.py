"""Normalises web origins. An origin is a scheme, a host and any non-default port. No I/O."""

from __future__ import annotations

from urllib.parse import urlsplit

_PORTS = {"http": ":80", "https": ":443"}


def plain_origin(origin: str) -> str:
    """Return an origin in lower case and without its scheme's default port."""
    origin = origin.lower()
    return origin.removesuffix(_PORTS.get(origin.partition(":")[0], ""))


def origin_of(url: str) -> str:
    """Normalise an HTTP(S) URL to an origin. Raises ValueError if it has a path or other parts."""
    found = urlsplit(url.lower())
    if found.scheme not in _PORTS or not found.hostname or "@" in found.netloc or found.port == 0:
        raise ValueError
    if found.path not in ("", "/") or found.query or found.fragment:
        raise ValueError
    return plain_origin(f"{found.scheme}://{found.netloc}")
