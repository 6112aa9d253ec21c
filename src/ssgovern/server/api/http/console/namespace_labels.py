"""Shows a namespace by its name wherever the console names one."""

from __future__ import annotations

from contextvars import ContextVar

from ssgovern.model.namespaces import NamespaceNames

_NONE = NamespaceNames()
CURRENT_NAMES: ContextVar[NamespaceNames] = ContextVar("namespace names", default=_NONE)
"""The names that the user may see. Set for each request, because all users share the templates."""


def namespace_label(id_: str) -> str:
    """Return a namespace's name, or else its id. Templates have it as the filter `namespace`."""
    return CURRENT_NAMES.get().label(id_)


def with_namespace_labels(text: str) -> str:
    """Name the namespaces in a key such as `NAMESPACE/GROUP/NAME`, or in a role's name."""
    return CURRENT_NAMES.get().in_text(text)
