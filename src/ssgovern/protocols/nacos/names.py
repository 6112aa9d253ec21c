"""Maps Nacos's names of namespaces, groups, services and items to ours. Pure.

Invariant: responses spell names as the client did, because the client uses them as cache keys.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from ssgovern.model import DEFAULT_GROUP, ServiceKey, valid_key
from ssgovern.model.namespaces import NAMESPACES_GROUP as NAMESPACES_GROUP

PUBLIC = "public"
NACOS_GROUP = "DEFAULT_GROUP"
BRIDGE_HEADER = "ssg-bridge"
"""Marks the requests of `migrate bridge`, which are meant for a real Nacos and never for us."""


class SpelledKey(NamedTuple):
    """A service or an item: our key, and the namespace and group as the client wrote them."""

    key: ServiceKey
    namespace: str
    group: str

    @property
    def grouped(self) -> str:
        """`GROUP@@SERVICE`."""
        return f"{self.group}@@{self.key.service}"


class NacosNames(NamedTuple):
    """Translates between Nacos's names and ours, for one port.

    Methods that return a name raise InvalidArgumentError if the name is invalid.
    """

    public: str
    """The ss-govern namespace that stands for Nacos's namespace `public`."""

    def namespace(self, written: str) -> str:
        """Return the ss-govern namespace for a namespace name that a Nacos client sent."""
        return self.public if written in ("", PUBLIC) else written

    def item(self, namespace: str, group: str, name: str) -> SpelledKey:
        """Translate the name that a Nacos client gave to a configuration item."""
        key = valid_key(self.namespace(namespace), our_group(group), name)
        return SpelledKey(key, namespace, group or NACOS_GROUP)

    def service(self, namespace: str, group: str, name: str) -> SpelledKey:
        """Return the name of a service. A `GROUP@@` prefix in `name` overrides `group`."""
        inner_group, joint, service = name.partition("@@")
        if joint:
            group, name = inner_group, service
        return self.item(namespace, group, name)

    def merged_in(self, item: SpelledKey) -> Iterator[str]:
        """Describe each part of an item's name that Nacos would keep apart from its own default."""
        if item.group == DEFAULT_GROUP:
            yield f"the groups {DEFAULT_GROUP} and {NACOS_GROUP} are one"
        if item.namespace == self.public != PUBLIC:
            yield f"the namespaces {self.public} and {PUBLIC} are one"


def application_of(stated: str, service: str = "") -> str:
    """Name a client after its service if it states no name, as most do; "" if neither helps."""
    if stated not in ("", "-", "unknown"):
        return stated
    # Dubbo also registers its interfaces, whose names have colons.
    return "" if ":" in service else service.rpartition("@@")[2]


def our_group(written: str) -> str:
    """Return our name of a group."""
    return DEFAULT_GROUP if written in ("", NACOS_GROUP) else written


def their_group(group: str) -> str:
    """Return Nacos's name of one of our groups."""
    return NACOS_GROUP if group == DEFAULT_GROUP else group
