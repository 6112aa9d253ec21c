"""The configuration items that store rule documents, and the rights to read them.

A document is the item `@SERVICE/ssg-rules.KIND[.PART].yaml` in the service's group, which puts it
in the service's shard. Lanes and the documents for `*` belong to the reserved service `ssg-all` in
the default group.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import NamedTuple

from ssgovern.errors import InvalidArgumentError
from ssgovern.model import DEFAULT_GROUP, ServiceKey, check_name
from ssgovern.model.names import GATEWAYS_GROUP
from ssgovern.sdk.rules.language.model import (
    EVERY_SERVICE,
    KINDS,
    RuleDocument,
    document_title,
)

PART = "[a-z0-9][a-z0-9-]{0,31}"
NAMESPACE_WIDE = "ssg-all"
MARK = "/ssg-rules."
ROLLOUT_ORDER = 1_000
"""A rollout's rules follow a team's own, unless it has taken over from one of them."""
BROWSER_STEP = "ssg-browser-step="
"""Begins the `note` of a split at which gateways keep browsers on one side. The step follows.

Older clients would skip a rule with a new field, and they ignore a note.
"""
WITHHOLDS_CREDENTIALS, KNOWS_ITS_FRONT = "withholds-credentials", "knows-its-front"
"""Features of a gateway. The second means that its operator has said what stands in front of it."""
GATEWAY_ID = "gateway-id:"
"""Begins the feature by which a gateway names its record."""
_REST = rf"({'|'.join(KINDS)})(?:\.({PART}))?"
_ITEM = re.compile(rf"@(.+){re.escape(MARK)}{_REST}\.yaml")
_TITLE = re.compile(rf"(.+)\.{_REST}")


class DocumentName(NamedTuple):
    """The identity of a document within a namespace and group."""

    service: str
    kind: str
    part: str = ""

    @classmethod
    def of(cls, document: RuleDocument) -> DocumentName:
        """Return a document's name."""
        return cls(document.service, document.kind, document.part)

    @classmethod
    def of_rollout(cls, service: str) -> DocumentName:
        """Return the name of the document through which a service's rollouts steer."""
        return cls(service, "route", "rollout")

    @classmethod
    def from_item(cls, item: str) -> DocumentName | None:
        """Return the document that an item holds, or None if it is no rule document."""
        found = _ITEM.fullmatch(item)
        if found is None or MARK in found[1]:
            return None
        service = EVERY_SERVICE if found[1] == NAMESPACE_WIDE else found[1]
        return cls(service, found[2], found[3] or "")

    @classmethod
    def from_title(cls, title: str) -> DocumentName:
        """Parse `SERVICE.KIND[.PART]` or `lane.NAME`. Raises InvalidArgumentError."""
        if re.fullmatch(rf"lane\.{PART}", title):
            return cls(EVERY_SERVICE, "lane", title.removeprefix("lane."))
        found = _TITLE.fullmatch(title)
        if found is None:
            raise InvalidArgumentError(
                f"{title!r:.200} names no document: write SERVICE.KIND[.PART] or lane.NAME, such "
                "as orders.route",
                field="document",
            )
        check_service(found[1])
        return cls(found[1], found[2], found[3] or "")

    @property
    def title(self) -> str:
        """The name that people use."""
        return document_title(*self)

    @property
    def item(self) -> str:
        """The name of the configuration item."""
        return f"{item_prefix(self.service)}{self.kind}{self.part and '.'}{self.part}.yaml"


def item_prefix(service: str) -> str:
    """Return the name prefix of the items that hold a service's rules. `service` may be `*`."""
    return f"@{NAMESPACE_WIDE if service == EVERY_SERVICE else service}{MARK}"


def item_group(service: str, group: str) -> str:
    """Return the group in which a service's rules are stored.

    That is the service's own group, except that the rules for `*` are in the default group.
    """
    return DEFAULT_GROUP if service == EVERY_SERVICE else group


def check_service(service: str) -> None:
    """Raise unless rules may be written for a service of this name."""
    if service != EVERY_SERVICE:
        check_name("service", service)
    if service == NAMESPACE_WIDE or MARK in service:
        raise InvalidArgumentError(f"the name {service} is reserved", field="service")


def gateway_records(group: str, gateway: str) -> str:
    """Return the service in `GATEWAYS_GROUP` whose instances stand for a gateway's processes."""
    return f"{group}/{gateway}/processes"


def gateway_of_records(service: str) -> str:
    """Return the gateway whose records have this name, with its group unless that is the default.

    Returns "" for any other service.
    """
    match service.split("/"):
        case [group, gateway, "processes"]:
            return gateway if group == DEFAULT_GROUP else f"{group}/{gateway}"
        case _:
            return ""


def implied_rights(action: str, services: ServiceKey) -> Iterator[tuple[str, ServiceKey]]:
    """Yield the rights that come with the right `action` on some services.

    A user who may read or register a service may also read that service's rules and the
    namespace-wide rules. The service's callers and instances need the rules in order to obey them.
    A gateway may keep its record, and a reader of its rules may read that.
    """
    namespace, group, name = services
    if action in ("read", "register"):
        yield "config-read", services._replace(service=f"@{name}{MARK}*")
        yield "config-read", ServiceKey(namespace, DEFAULT_GROUP, f"{item_prefix(EVERY_SERVICE)}*")
        records = ServiceKey(namespace, GATEWAYS_GROUP, f"{gateway_records(group, name)}*")
        yield from ((right, records) for right in dict.fromkeys(("read", action)))
    elif action == "config-read" and (name == "*" or name.startswith("@")):
        gateway = name.removeprefix("@").partition("/")[0]
        yield "read", ServiceKey(namespace, GATEWAYS_GROUP, f"{gateway_records(group, gateway)}*")
