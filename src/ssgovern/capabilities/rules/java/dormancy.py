"""Distinguishes the documents that Sentinel and Dubbo receive from the dormant ones. Pure.

Up to 0.5.0, they received no document from outside the default group, and an upgrade alone must not
put one into force. So a node labels each such document that it publishes, and one without the label
is *dormant*. A label makes the same text a new version on the replicas of every release.
"""

from __future__ import annotations

from collections.abc import Mapping

from ssgovern.model import DEFAULT_GROUP, ServiceKey
from ssgovern.sdk.rules.language.items import DocumentName

_LABEL = "ssg-java"
_KINDS = ("limit", "breaker", "switch", "route", "call")


def labels_for(item: ServiceKey) -> dict[str, str]:
    """Return the labels that a node adds to a new version of an item."""
    name = DocumentName.from_item(item.service)
    return {_LABEL: "on"} if name and is_dormant(item.group, name, {}) else {}


def is_dormant(group: str, name: DocumentName, labels: Mapping[str, str]) -> bool:
    """Whether Sentinel and Dubbo receive a stored document only after it is published again."""
    return group != DEFAULT_GROUP and name.kind in _KINDS and _LABEL not in labels
