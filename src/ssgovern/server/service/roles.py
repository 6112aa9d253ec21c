"""The rights and the predefined roles of the installed capabilities."""

from __future__ import annotations

from collections.abc import Mapping
from types import MappingProxyType

from ssgovern.components import installed
from ssgovern.core.controller.access import ADMIN, ANY, AccessState, Grant, Role
from ssgovern.server.components import NodeComponents

ACTIONS = (
    *(action for components in installed(NodeComponents).values() for action in components.actions),
    ADMIN,
)
"""All actions that a role can grant, in display order. No action implies another."""


def _everywhere(name: str, *actions: str) -> Role:
    return Role(name, (Grant(ANY, ANY, actions),))


BUILT_IN: Mapping[str, Role] = MappingProxyType(
    {
        role.name: role
        for role in (
            *(
                _everywhere(name, *actions)
                for components in installed(NodeComponents).values()
                for name, actions in components.roles.items()
            ),
            _everywhere(ADMIN, *ACTIONS),
        )
    }
)
"""Predefined, immutable roles."""


def role_named(state: AccessState, name: str) -> Role | None:
    """Return a built-in or custom role."""
    return BUILT_IN.get(name) or state.roles.get(name)
