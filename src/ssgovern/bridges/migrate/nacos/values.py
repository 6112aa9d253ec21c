"""What an old Nacos holds, and the instances of both sides as the bridge sees them. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum
from typing import NamedTuple

from ssgovern.bridges.migrate.copies import SideInstance
from ssgovern.bridges.migrate.sides.shapes import text_in
from ssgovern.model import Instance, ServiceKey

LITERAL_PUBLIC = "tenant:public"
"""Stands for the tenant `public`, whose items Nacos 2 keeps apart from the default tenant's."""


class NacosKey(NamedTuple):
    """A service or an item. The default namespace is always spelled `public`."""

    namespace: str
    group: str
    name: str

    def __str__(self) -> str:
        return "/".join(self)

    @staticmethod
    def of_row(namespace: str, row: Mapping[str, object]) -> NacosKey:
        """Return the key of a listed item."""
        group = text_in(row.get("groupName") or row.get("group"))
        return NacosKey(namespace, group, text_in(row.get("dataId")))

    def of_service(self) -> dict[str, str]:
        """Return the parameters that name this service."""
        return {"namespaceId": self.namespace, "groupName": self.group, "serviceName": self.name}

    def of_item(self) -> dict[str, str]:
        """Return the parameters that name this item."""
        return {"namespaceId": self.namespace, "groupName": self.group, "dataId": self.name}


class NacosNamespace(NamedTuple):
    """A namespace that somebody has created."""

    id: str
    name: str = ""
    description: str = ""


class NacosHost(NamedTuple):
    """An instance in our terms, with operators' changes applied, and its address as registered."""

    instance: Instance
    ip: str


class ServiceDetail(NamedTuple):
    """The properties of a service that take requests of their own."""

    threshold: float = 0.0
    metadata: Mapping[str, str] = {}
    selector: str = ""
    """The selector's type; empty if there is none."""
    is_persistent: bool = False
    probes: tuple[str, ...] = ()
    """The clusters with a check other than a TCP probe of each instance's own port."""
    unprobed: tuple[str, ...] = ()
    """The clusters whose checks are turned off."""


class NacosService(NamedTuple):
    """A service with all its instances, also the disabled ones and those with port 0."""

    key: NacosKey
    hosts: tuple[NacosHost, ...]
    detail: ServiceDetail


class GreyRelease(NamedTuple):
    """A beta release: other content for the clients at some addresses."""

    content: bytes
    addresses: tuple[str, ...]
    data_key: str = ""


@dataclass(frozen=True, slots=True)
class ItemState:
    """Everything about an item that both Nacos and ss-govern store."""

    content: bytes = field(repr=False)
    type: str = field(default="text", compare=False)
    """Not compared, because each side derives a missing type in its own way."""
    description: str = ""
    app: str = ""
    tags: str = ""
    data_key: str = ""
    """The key of content that only clients can decrypt."""
    grey: GreyRelease | None = field(default=None, repr=False)
    is_secret: bool = field(default=False, compare=False)
    """Whether the content is in clear here, but is meant to be stored encrypted."""
    md5: str = field(default="", compare=False, repr=False)
    """Nacos's digest of the stored content."""
    extras: Mapping[str, str] = field(default_factory=dict, compare=False)
    """Nacos's `use`, `effect` and `schema`, which ss-govern does not store."""


class LeftBehind(NamedTuple):
    """Something that the bridge cannot carry as it is."""

    code: str
    subject: str
    problem: str
    remedy: str

    def __str__(self) -> str:
        return f"{self.subject}: {self.problem}; {self.remedy}"


class Lifespan(Enum):
    """What keeps an instance registered."""

    CONNECTION = "connection"
    """A Nacos client's connection. Nacos's own lists do not tell this from heartbeats."""
    HEARTBEATS = "heartbeats"
    PERSISTENT = "persistent"
    OTHER = "other"
    """A client of another protocol than Nacos's."""


@dataclass(frozen=True, slots=True)
class PlacedInstance(SideInstance):
    """An instance of any namespace and group. `service` is `NAMESPACE/GROUP/NAME`."""

    place: ServiceKey = field(kw_only=True)
    lifespan: Lifespan = field(kw_only=True)
    ip: str = field(kw_only=True)
    """The host as Nacos's clients see it: an IPv6 address may have brackets."""
    silence_s: float = field(kw_only=True, default=15.0)
    """After this time without a heartbeat, both sides call the instance unhealthy."""
    connection: str = field(kw_only=True, default="")
    """The id of the gRPC connection that has registered it at our port."""


def as_placed(side_instance: SideInstance) -> PlacedInstance:
    """Return an instance that a mirror has passed on."""
    assert isinstance(side_instance, PlacedInstance), (
        "both sides of this bridge list only such instances"
    )
    return side_instance


def shown(place: ServiceKey) -> str:
    """Return the name by which the bridge prints a service or an item, and `--skip` selects it."""
    return "/".join(place)
