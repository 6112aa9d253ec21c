"""The mark of an instance that is a copy of one in another registry or site."""

from __future__ import annotations

from collections.abc import Mapping

ORIGIN = "ssg-origin"
"""The metadata key that marks an instance as a copy, and names the registry it came from."""
SITE_PREFIX = "site/"


def home_site(metadata: Mapping[str, str]) -> str:
    """Return the site from which a link has copied an instance; empty for any other instance."""
    origin = metadata.get(ORIGIN, "")
    return origin.removeprefix(SITE_PREFIX) if origin.startswith(SITE_PREFIX) else ""
