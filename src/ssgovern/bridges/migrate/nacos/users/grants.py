"""Translates Nacos's permissions into grants. Pure.

A permission's resource is `NAMESPACE:GROUP:TYPE/NAME`, which Nacos reads as a regular expression
with `*` for any text. Invariant: a resource that has no exact translation gives no grant.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from fnmatch import fnmatchcase

from ssgovern.bridges.migrate.nacos.users.accounts import NacosPermission
from ssgovern.core.controller.access import ANY, Grant
from ssgovern.model import DEFAULT_GROUP
from ssgovern.protocols.nacos.names import NACOS_GROUP, PUBLIC

_ACTIONS = {
    ("naming", "r"): ("read",),
    ("naming", "w"): ("register", "write"),
    ("config", "r"): ("config-read",),
    ("config", "w"): ("config-publish",),
}
_ALL = tuple(action for actions in _ACTIONS.values() for action in actions)
OF_ADMIN = Grant(ANY, f"{ANY}/{ANY}", _ALL)
"""What Nacos's admin role becomes."""
_RESOURCE = re.compile(
    r"(?P<namespace>[\w.*-]{0,128})"
    r"(:(?P<group>[\w.*-]{1,128})(:(\*|(?P<type>naming|config|\*)/(?P<name>[\w.:*-]{1,256})))?)?"
)


def grants_of(permission: NacosPermission, public: str) -> list[Grant]:
    """Return the grants of a permission; none if it cannot be translated."""
    found = _RESOURCE.fullmatch(permission.resource)
    # A resource with fewer than three parts matches only if its last `*` covers the others.
    if found is None or not (found["name"] or permission.resource.endswith(ANY)):
        return []
    actions = tuple(
        action
        for (type_, letter), some in _ACTIONS.items()
        if found["type"] in (None, ANY, type_) and letter in permission.action
        for action in some
    )
    return [
        Grant(namespace, f"{group}/{found['name'] or ANY}", actions)
        for namespace in _patterns(found["namespace"] or PUBLIC, PUBLIC, public)
        for group in _patterns(found["group"] or ANY, NACOS_GROUP, DEFAULT_GROUP)
        if actions
    ]


def merged(grants: Iterable[Grant]) -> list[Grant]:
    """Return one grant for each pair of patterns, in a stable order."""
    actions: dict[tuple[str, str], set[str]] = {}
    for grant in grants:
        actions.setdefault((grant.namespace, grant.service), set()).update(grant.actions)
    return [
        Grant(*key, tuple(action for action in _ALL if action in actions[key]))
        for key in sorted(actions)
    ]


def _patterns(pattern: str, theirs: str, ours: str) -> list[str]:
    """Translate a pattern of namespaces or groups, whose default has another name here."""
    if pattern == theirs:
        return [ours]
    has_theirs, has_ours = fnmatchcase(theirs, pattern), fnmatchcase(ours, pattern)
    if has_ours and not has_theirs:
        return []
    return [pattern, ours] if has_theirs and not has_ours else [pattern]
