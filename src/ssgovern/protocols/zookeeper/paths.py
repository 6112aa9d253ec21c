"""Maps ZooKeeper's paths to services, instances and configuration items. Pure.

Services and items have the names that Dubbo gives them on the Nacos port, so that a consumer on
either port finds the providers of both.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import lru_cache
from urllib.parse import quote_plus, unquote_plus

from ssgovern.errors import InvalidArgumentError, LimitExceededError
from ssgovern.model import ServiceKey, valid_key
from ssgovern.model.topics import under
from ssgovern.protocols.zookeeper.settings import ZooKeeperSettings
from ssgovern.protocols.zookeeper.wire import Code, RequestRefusedError

PROVIDERS, CONSUMERS = "providers", "consumers"
METADATA_GROUP, CONFIG_GROUP = "dubbo-metadata", "zookeeper-config"
NESTED = "___"
"""Stands for the `$` of a nested interface in our names, as Dubbo writes it for Nacos."""
_OLD_RULES = "configurators", "routers"
_ITEM_GROUPS = {"mapping": "mapping", "metadata": METADATA_GROUP}
_OLD_MAPPING_GROUP = "dubbo2-mapping"
"""Dubbo 2.7 lists applications as children, and Curator fills their parent with an address, which
Dubbo 3 would read as an application.
"""
_CACHED_PLACES_MAX, _CACHED_PATH_CHARS_MAX = 4096, 200


@dataclass(frozen=True, slots=True)
class FixedFolder:
    """A folder that always exists. The two roots of services also list these."""

    children: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class InstancePath:
    """A folder of instances, which always exists; with `name`, one instance in it."""

    folder: str
    category: str
    """`providers` or `consumers` of an interface; empty for an application."""
    subject: str
    """The interface or the application."""
    name: str = ""


@dataclass(frozen=True, slots=True)
class ItemPath:
    """An item. With an empty name it is the folder of a group, which always exists."""

    key: ServiceKey


type Place = FixedFolder | InstancePath | ItemPath | None


def category_of(service: str) -> str:
    """Return `providers` or `consumers` for a service of a Dubbo interface, else nothing."""
    category, colon, _ = service.partition(":")
    return category if colon and category in (PROVIDERS, CONSUMERS) else ""


def is_name(name: str) -> bool:
    """Whether ZooKeeper's clients accept this as one part of a path."""
    return name not in ("", ".", "..") and "/" not in name and name.isprintable()


class Layout:
    """The tree of one port."""

    def __init__(self, settings: ZooKeeperSettings) -> None:
        self.namespace, self.group = settings.namespace, settings.group
        self.dubbo, self.services = settings.dubbo_root, settings.services_root
        self._config = settings.config_root
        self._cached_place = lru_cache(_CACHED_PLACES_MAX)(self._place)
        self._fixed: dict[str, tuple[str, ...]] = {}
        leaves = (f"{self.dubbo}/{folder}" for folder in ("config/dubbo", *_ITEM_GROUPS))
        # Curator watches /zookeeper/config, and would take server addresses from its content.
        for leaf in (*leaves, self.services, self._config, "/zookeeper/config"):
            path = leaf
            self._fixed.setdefault(path, ())
            while path:
                path, _, name = path.rpartition("/")
                self._fixed[path or "/"] = tuple(sorted({*self._fixed.get(path or "/", ()), name}))

    def place(self, path: str) -> Place:
        """Return the meaning of a path; None if nothing can exist there."""
        # After a change, every watcher reads the same folder.
        return self._cached_place(path) if len(path) < _CACHED_PATH_CHARS_MAX else self._place(path)

    def _place(self, path: str) -> Place:
        if path != "/" and not (path.startswith("/") and all(map(is_name, path.split("/")[1:]))):
            raise RequestRefusedError(Code.BAD_ARGUMENTS, "the path is malformed")
        try:
            if f"{path}/".startswith(f"{self._config}/"):
                return self._item(CONFIG_GROUP, path[len(self._config) + 1 :])
            if path.startswith(f"{self.services}/"):
                return self._in_services(*path[len(self.services) + 1 :].split("/"))
            if path.startswith(f"{self.dubbo}/") and path != f"{self.dubbo}/config":
                return self._in_dubbo(*path[len(self.dubbo) + 1 :].split("/"))
        except InvalidArgumentError, LimitExceededError:
            return None
        return FixedFolder(self._fixed[path]) if path in self._fixed else None

    def key(self, service: str) -> ServiceKey:
        """Return the key of a service. Raises if the name is invalid."""
        return valid_key(self.namespace, self.group, service)

    def topic_of(self, place: InstancePath) -> ServiceKey:
        """Return the service of a folder. An interface has one for each version and group."""
        if not place.category:
            return self.key(place.subject)
        prefix = f"{place.category}:{place.subject.replace('$', NESTED)}:"
        return under(ServiceKey(self.namespace, self.group, prefix))

    def folder_of(self, service: str) -> str | None:
        """Return the folder of a service's instances; None if its name fits no path."""
        if category := category_of(service):
            name = quote_plus(service.split(":")[1].replace(NESTED, "$"))
            is_free = is_name(name) and name != "config" and name not in _ITEM_GROUPS
            return f"{self.dubbo}/{name}/{category}" if is_free else None
        return f"{self.services}/{service}" if is_name(service) else None

    def _item(self, group: str, name: str) -> ItemPath:
        return ItemPath(valid_key(self.namespace, group, name or "-")._replace(service=name))

    def _in_services(self, application: str, *rest: str) -> Place:
        self.key(application)
        if category_of(application) or len(rest) > 1:
            return None
        return InstancePath(f"{self.services}/{application}", "", application, *rest)

    def _in_dubbo(self, first: str, *rest: str) -> Place:
        if first == "config":
            group = _OLD_MAPPING_GROUP if rest[0] == "mapping" else rest[0]
            return self._item(group, "/".join(rest[1:]))
        if first in _ITEM_GROUPS:
            name = "/".join(rest)
            return self._item(
                _ITEM_GROUPS[first], name.replace("$", NESTED) if first == "mapping" else name
            )
        interface = unquote_plus(first)
        self.key(interface)
        if (
            ":" in interface
            or NESTED in interface
            or "_$" in interface
            or quote_plus(interface) != first
        ):
            return None
        if not rest:
            return FixedFolder(tuple(sorted((PROVIDERS, CONSUMERS, *_OLD_RULES))))
        if rest[0] in (PROVIDERS, CONSUMERS) and len(rest) <= 2:
            return InstancePath(f"{self.dubbo}/{first}/{rest[0]}", rest[0], interface, *rest[1:])
        return FixedFolder() if rest[0] in _OLD_RULES and len(rest) == 1 else None
