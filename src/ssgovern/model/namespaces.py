"""The names that people give to namespaces. Programs, ports and rights use only ids."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from ssgovern import limits
from ssgovern.model.names import DEFAULT_NAMESPACE, SYSTEM_NAMESPACE

PRODUCTION_PREFIX = "ssg-production/"
"""With a namespace's id, names the item of `SYSTEM_NAMESPACE` that marks it as production."""
REVIEWER_ACTIONS = ("read", "config-read", "config-approve")
"""What the role `NAMESPACE-reviewer` grants, which exists while approval is switched on."""
NAMESPACES_GROUP = "nacos-namespaces"
"""Has an item for each named namespace, in the namespace that stands for Nacos's `public`."""
NAMESPACE_NAME_CHARS_MAX = 128
NAMESPACE_DESCRIPTION_CHARS_MAX = 256

_SHORT_ID_CHARS = 8
_ID_IN_TEXT = re.compile(r"[0-9a-fA-F]{8}(?:-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}|^[^/\s]+(?=/)")


def may_be_mistaken(namespace: str) -> bool:
    """Whether a grant's namespace is one particular id that somebody has chosen."""
    return namespace not in ("", DEFAULT_NAMESPACE, SYSTEM_NAMESPACE) and "*" not in namespace


def role_name(namespace: str, purpose: str) -> str:
    """Return the name of the role that ss-govern makes for a namespace, such as `prod-viewer`."""
    name = f"{'everywhere' if namespace == '*' else namespace}-{purpose}"
    if re.fullmatch(r"[\w.@-]+", name) and len(name.encode()) <= limits.ACCESS_NAME_BYTES_MAX:
        return name
    start = re.sub(r"[^A-Za-z0-9.-]", "_", namespace)[:36]
    return f"{start}-{hashlib.sha256(namespace.encode()).hexdigest()[:8]}-{purpose}"


class NamedNamespace(NamedTuple):
    """A namespace as people know it."""

    id: str
    name: str = ""
    """Empty if people know it by its id."""
    description: str = ""
    is_production: bool = False


class NamespaceNames:
    """The namespaces that have a name, a description or the mark for production."""

    def __init__(self, named: Iterable[NamedNamespace] = (), home: str = DEFAULT_NAMESPACE) -> None:
        self.home = home
        """The namespace that holds `NAMESPACES_GROUP`."""
        self._by_id = {namespace.id: namespace for namespace in named}
        self._ids: dict[str, list[str]] = {}
        for namespace in self._by_id.values():
            self._ids.setdefault(namespace.name, []).append(namespace.id)

    def __iter__(self) -> Iterator[NamedNamespace]:
        return iter(self._by_id.values())

    def __contains__(self, id_: str) -> bool:
        return id_ in self._by_id

    def of(self, id_: str) -> NamedNamespace:
        """Describe any namespace."""
        return self._by_id.get(id_) or NamedNamespace(id_)

    def ids_named(self, name: str) -> list[str]:
        """Return the namespaces with a name. Nacos allows several."""
        return self._ids.get(name, []) if name else []

    def label(self, id_: str) -> str:
        """Return the name, or else the id. One that could mean another namespace is qualified."""
        if not (name := self.of(id_).name):
            return f"{id_} (ID)" if self.ids_named(id_) else id_
        is_unique = len(self._ids[name]) == 1 and name not in self and name != DEFAULT_NAMESPACE
        return name if is_unique else f"{name} ({id_[:_SHORT_ID_CHARS]})"

    def with_id(self, id_: str) -> str:
        """Return `NAME (ID)`, or the id alone."""
        return f"{name} ({id_})" if (name := self.of(id_).name) else id_

    def in_text(self, text: str) -> str:
        """Replace ids by labels where they cannot be other words: UUIDs, and a path's start."""
        return _ID_IN_TEXT.sub(lambda found: self.label(found[0]), text) if self._by_id else text
