"""What an old Nacos holds, under Nacos's own names. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from ssgovern.model import Instance


class NacosKey(NamedTuple):
    """A service or an item. The default namespace is always spelled `public`."""

    namespace: str
    group: str
    name: str

    def __str__(self) -> str:
        return "/".join(self)


class NacosNamespace(NamedTuple):
    """A namespace. Clients can also use one that nobody has created."""

    id: str
    name: str = ""
    description: str = ""
    is_created: bool = False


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
