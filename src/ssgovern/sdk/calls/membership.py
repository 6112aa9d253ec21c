"""The key by which a caller shows a service that it belongs to the cluster (ADR 112). Pure.

It derives from the cluster's random id, which only clients of the nodes learn. Each service has its
own key, so a key that one service reveals is useless at the others. The starter's `Membership`
computes the same.
"""

from __future__ import annotations

from functools import lru_cache
from hashlib import sha256

MEMBER_HEADER = "ssg-member"


def cluster_key(cluster_id: bytes) -> str:
    """Return the key from which those of the services derive; "" while the id is not known."""
    return sha256(b"ssg-member/" + cluster_id).hexdigest()[:32] if cluster_id else ""


@lru_cache(maxsize=1024)
def member_key(cluster_id: bytes, service: str) -> str:
    """Return the key for calls to `name` or `GROUP@@name`; "" while the id is not known."""
    # Proxies and Spring's balancer change the case of names.
    text = f"{cluster_key(cluster_id)}/{service.rpartition('@@')[2].lower()}"
    return sha256(text.encode()).hexdigest()[:32] if cluster_id else ""
