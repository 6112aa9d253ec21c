"""The roles that the console makes for a team's users: one for each preset and namespace. Pure.

Invariant: no preset has `config-approve`, because a role with it turns on approval for everybody.
"""

from __future__ import annotations

from ssgovern.core.controller.access import ANY, Grant, Role
from ssgovern.model.namespaces import role_name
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
    actions = tuple(action for action in ACTIONS if action in PRESETS[preset])
    return Role(role_name(namespace, preset), (Grant(namespace, ANY, actions),))
