"""Whether a caller has anything to do with a namespace."""

from __future__ import annotations

from ssgovern.model import Reach, ServiceKey
from ssgovern.model.namespaces import NamespaceNames
from ssgovern.server.service.access import Principal


def has_right_in(who: Principal | None, namespace: str, *actions: str) -> bool:
    """Whether a caller has one of these rights, by default any right, somewhere in a namespace."""
    if who is None or any(not actions or action in actions for action in who.everywhere):
        return True
    patterns = (
        ServiceKey(pattern.namespace, "", "")
        for action, reach in who.somewhere.items()
        if not actions or action in actions
        for pattern in reach.patterns
    )
    return Reach(patterns).matches(ServiceKey(namespace, "", ""))


def names_for(who: Principal | None, names: NamespaceNames) -> NamespaceNames:
    """Return the names of the namespaces in which a caller has a right."""
    if who is None or who.everywhere:
        return names
    return NamespaceNames(
        (namespace for namespace in names if has_right_in(who, namespace.id)), names.home
    )
