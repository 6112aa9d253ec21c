"""The roles that the console makes for a team's users: one for each preset and namespace. Pure.

Invariant: no preset has `config-approve`, because a role with it turns on approval for everybody.
"""

from __future__ import annotations

import hashlib
import re

from ssgovern import limits
from ssgovern.core.controller.access import ANY, Grant, Role
from ssgovern.server.service.roles import ACTIONS

_VIEWER = ("read", "config-read", "telemetry-read", "transactions-read")
_PROGRAM = ("register", "telemetry-write", "transactions-begin", "transactions-serve")
_DEVELOPER = (*_VIEWER, *_PROGRAM, "config-publish")
PRESETS = {
    "developer": _DEVELOPER,
    "operator": (*_DEVELOPER, "write", "config-read-secret", "transactions-settle"),
    "viewer": _VIEWER,
}


def role_of(preset: str, namespace: str) -> Role:
    """Return the role that gives a preset's rights in a namespace, or in a pattern of them."""
    name = f"{'everywhere' if namespace == ANY else namespace}-{preset}"
    if not re.fullmatch(r"[\w.@-]+", name) or len(name.encode()) > limits.ACCESS_NAME_BYTES_MAX:
        start = re.sub(r"[^A-Za-z0-9.-]", "_", namespace)[:36]
        name = f"{start}-{hashlib.sha256(namespace.encode()).hexdigest()[:8]}-{preset}"
    actions = tuple(each for each in ACTIONS if each in PRESETS[preset])
    return Role(name, (Grant(namespace, ANY, actions),))
