"""The marks of an instance or item that is a copy of one in another registry or site."""

from __future__ import annotations

import re
from collections.abc import Mapping

from ssgovern.model.instance import Instance

ORIGIN = "ssg-origin"
"""The metadata key that marks an instance as a copy, and names the registry it came from."""
ORIGINAL_ID = "ssg-id"
DIGEST = "ssg-digest"
"""The metadata key of the original's hash.

The bridge detects changes by this hash. It cannot compare fields, because a registry may drop or
alter the fields of a copy.
"""
MARKS = (ORIGIN, ORIGINAL_ID, DIGEST)
"""These keys are spelled so that every registry accepts them."""
FROM_NACOS_LABEL = "ssg-from-nacos"
"""The label of a secret item that came from Nacos. Users from Nacos may use no other secret."""
SITE_PREFIX = "site/"
_COPY_ID = re.compile(r"copy-.*-[0-9]+-[0-9a-f]{12}")
UNKNOWN_ORIGIN = "?"
"""Stands in for the origin if an operator has removed a copy's marks.

Such an instance is still recognised as a copy by the form of its id.
"""


def home_site(metadata: Mapping[str, str]) -> str:
    """Return the site from which a link has copied an instance; empty for any other instance."""
    origin = metadata.get(ORIGIN, "")
    return origin.removeprefix(SITE_PREFIX) if origin.startswith(SITE_PREFIX) else ""


def origin_of(instance: Instance) -> str:
    """Return the registry from which an instance was copied; empty if it is not a copy."""
    origin = instance.metadata.get(ORIGIN, "")
    return origin or (UNKNOWN_ORIGIN if _COPY_ID.fullmatch(instance.id) else "")


def site_of(instance: Instance) -> str:
    """Return the site from which an instance was copied; empty if it belongs to this site.

    A copy whose marks an operator has removed has the site `UNKNOWN_ORIGIN`.
    """
    origin = origin_of(instance)
    if origin == UNKNOWN_ORIGIN:
        return origin
    return origin.removeprefix(SITE_PREFIX) if origin.startswith(SITE_PREFIX) else ""
