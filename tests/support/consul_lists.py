"""The reads with which a test compares our answers to a caller without a token with Consul's."""

from __future__ import annotations

TOKENLESS_READS = {
    "catalog/services": (200, "{}"),
    "catalog/service/web": (200, "[]"),
    "catalog/connect/web": (200, "[]"),
    "catalog/nodes": (200, "[]"),
    "catalog/node/original": (200, "null"),
    "health/service/web": (200, "[]"),
    "health/connect/web": (200, "[]"),
    "health/checks/web": (200, "[]"),
    "health/state/any": (200, "[]"),
    "health/node/original": (200, "[]"),
    "agent/services": (200, "{}"),
    "agent/checks": (200, "{}"),
    "agent/members": (200, "[]"),
    "session/list": (200, "[]"),
    "session/node/original": (200, "[]"),
    "kv/a?recurse": (404, ""),
    "kv/a?keys": (404, ""),
    "kv/a/b": (403, "Permission denied"),
    "agent/self": (403, "Permission denied"),
    "agent/service/web": (403, "Permission denied"),
}
"""The status and the body, up to a colon, if the service `web` and the key `a/b` exist."""
