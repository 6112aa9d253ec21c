"""A Dubbo service's interfaces on its page, and the search for an interface.

Dubbo registers each interface as a service. If it registers only its application, the definitions
that it publishes as items are the source. Invariant: everything is read with the user's rights.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

from markupsafe import Markup

from ssgovern import limits
from ssgovern.capabilities.clients.console.page import search_for
from ssgovern.capabilities.configuration.console.searches import find
from ssgovern.capabilities.configuration.item import CONFIG
from ssgovern.capabilities.configuration.items_for import ItemsFor
from ssgovern.errors import NotFoundError, PermissionDeniedError, SsGovernError
from ssgovern.model import Instance, ServiceKey
from ssgovern.model.instance import DUBBO_PREFIXES, is_of_dubbo
from ssgovern.model.topics import topic_of
from ssgovern.server.api.http.console.calls import ConsoleCall
from ssgovern.server.api.http.console.query_cache import STILL_WAITING
from ssgovern.server.api.http.console.rendering import service_url
from ssgovern.server.api.http.console.site import SearchHit, Site, place_of
from ssgovern.wire.codec import key_from_wire
from ssgovern.wire.pb.configuration_pb2 import FindConfigRequest

_PROVIDERS, _CONSUMERS = DUBBO_PREFIXES
_NESTED = "___"
"""Stands for `$` in the names of services and items."""
_ROUTES = ".condition-router"
_MAPPINGS_MAX = 12


@dataclass(slots=True)
class DubboInterface:
    """One version of an interface. Providers and consumers are addresses by application."""

    name: str
    version: str
    group: str
    url: str = ""
    methods: set[str] = field(default_factory=set)
    providers: dict[str, set[str]] = field(default_factory=dict)
    consumers: dict[str, set[str]] = field(default_factory=dict)


class DubboInterfaces(NamedTuple):
    """What the panel shows."""

    found: list[DubboInterface]
    is_from_definitions: bool
    is_incomplete: bool


async def panel(site: Site, call: ConsoleCall, key: ServiceKey) -> Markup:
    """Render the interfaces of a Dubbo application, or the one that a service stands for."""
    cache_key = "dubbo-interfaces", key, call.who and call.who.credential
    found = await call.queries.briefly(cache_key, partial(_read, site, call, key))
    if isinstance(found, SsGovernError):
        # A slow result comes with the next update, and most services have no interfaces.
        is_slow = found.message == STILL_WAITING
        return (
            Markup() if is_slow else call.renderer.piece("dubbo_fault", call.renderer.fault(found))
        )
    return Markup() if found is None else call.renderer.piece("dubbo_interfaces", found)


async def _read(site: Site, call: ConsoleCall, key: ServiceKey) -> DubboInterfaces | None:
    registry = await site.backend.cluster_client.registry(key.namespace)

    async def instances(service: str) -> list[Instance]:
        may_read = site.allows(call, "read", key._replace(service=service))
        return list(await registry.get(service, group=key.group)) if may_read else []

    try:
        own, is_cut = await instances(key.service), False
    except SsGovernError:
        # The list of instances shows this fault, and the service may not be one of Dubbo's.
        return None
    if key.service.startswith(DUBBO_PREFIXES):
        names = [key.service.partition(":")[2]]
    elif own := [instance for instance in own if is_of_dubbo(instance.metadata)]:
        services = await (await search_for(site, call)).services_of(key.service)
        mine = (
            service_key.service
            for service_key in services
            if service_key[:2] == key[:2] and service_key.service.startswith(_PROVIDERS)
        )
        names = sorted(service.removeprefix(_PROVIDERS) for service in mine)
    else:
        return None
    found: dict[str, DubboInterface] = {}
    for name in names[: limits.CONSOLE_ROWS_MAX]:
        interface = found[name] = _interface(name)
        interface.url = service_url(key._replace(service=_PROVIDERS + name))
        for prefix, side in ((_PROVIDERS, interface.providers), (_CONSUMERS, interface.consumers)):
            for instance in await instances(prefix + name):
                address = instance.address if prefix == _PROVIDERS else instance.host
                side.setdefault(instance.metadata.get("application", ""), set()).add(address)
                interface.methods |= _methods(instance.metadata) if prefix == _PROVIDERS else set()
    if not names:
        found, is_cut = await _defined(site, call, key, own)
    # Only consumers follow an interface's routes, whereas its providers also follow each other.
    by_topic = {
        key._replace(service=_PROVIDERS + name): dubbo_interface
        for name, dubbo_interface in found.items()
    }
    for name, interface in found.items():
        for item in (name + _ROUTES, name.replace(_NESTED, "$") + _ROUTES):
            by_topic[topic_of(CONFIG, ServiceKey(key.namespace, "dubbo", item))] = interface
    followers = await (await search_for(site, call)).by_topics(by_topic)
    for program in followers.programs:
        routes = [by_topic[topic_of(CONFIG, service_key)] for service_key in program.listens]
        lists = (by_topic[service_key] for service_key in program.subscribes)
        for interface in (
            *routes,
            *(
                dubbo_interface
                for dubbo_interface in lists
                if program.application not in dubbo_interface.providers
            ),
        ):
            if program.application or not any(
                program.address in consumer for consumer in interface.consumers.values()
            ):
                interface.consumers.setdefault(program.application, set()).add(program.address)
    is_cut = is_cut or len(names) > len(found) or followers.more or bool(followers.failed)
    return DubboInterfaces(list(found.values()), not names, is_cut)


def _interface(name: str) -> DubboInterface:
    """Parse `INTERFACE:VERSION:GROUP`."""
    interface, version, group, *_ = (*name.split(":", 2), "", "")
    return DubboInterface(interface.replace(_NESTED, "$"), version, group)


def _methods(parameters: Mapping[str, str]) -> set[str]:
    return set(parameters.get("methods", "").split(",")) - {""}


async def _defined(
    site: Site, call: ConsoleCall, key: ServiceKey, own: Iterable[Instance]
) -> tuple[dict[str, DubboInterface], bool]:
    """Return the interfaces that an application has published, and whether there may be more."""
    request = FindConfigRequest(namespace=key.namespace, name=f"provider*{key.service}")
    contents, is_cut = await _contents(
        site, call, request, (f":provider:{key.service}", f"/provider/{key.service}")
    )
    found = {}
    for content in contents.values():
        # Any client can publish such an item, so a malformed one must not raise.
        with suppress(ValueError, TypeError, KeyError, AttributeError, RecursionError):
            stated = json.loads(content)["parameters"]
            parts = stated["interface"], stated.get("version", ""), stated.get("group", "")
            interface = _interface(name := ":".join(parts).replace("$", _NESTED))
            interface.methods, interface.providers = (
                _methods(stated),
                {key.service: {instance.address for instance in own}},
            )
            found[name] = interface
    return found, is_cut


async def _contents(
    site: Site, call: ConsoleCall, request: FindConfigRequest, endings: tuple[str, ...] = ("",)
) -> tuple[dict[ServiceKey, bytes], bool]:
    """Read the items that a search finds, and return whether it was cut."""
    items, contents = ItemsFor.request(site, call.scope), {}
    request.page_size = request.page_size or limits.CONSOLE_ROWS_MAX
    found = await find(call, items, request)
    if isinstance(found, PermissionDeniedError):
        return {}, False
    if isinstance(found, SsGovernError):
        raise found
    for key in (
        key_from_wire(item.item) for item in found.items if item.item.service.endswith(endings)
    ):
        with suppress(NotFoundError):
            contents[key] = (await items.version(key)).content
    return contents, len(found.items) == request.page_size


async def hits(site: Site, call: ConsoleCall, text: str) -> list[SearchHit]:
    """Find interfaces by name. One without a service of its own leads to its applications."""
    reach = None if site.access is None else site.access.reach(call.who, "read")
    keys = [counts.key for counts in site.summary.within(reach).lines]
    wanted, found = text.replace("$", _NESTED).casefold(), []
    for key in keys:
        if key.service.startswith(_PROVIDERS) and wanted in key.service.split(":")[1].casefold():
            interface = _interface(key.service.removeprefix(_PROVIDERS))
            place = " · ".join(filter(None, (interface.version, interface.group, place_of(key))))
            found.append(SearchHit(interface.name, service_url(key), place))
    request = FindConfigRequest(group="mapping", name=wanted, page_size=_MAPPINGS_MAX)
    for item, content in (await _contents(site, call, request))[0].items():
        applications = content.decode(errors="replace").split(",")
        found += [
            SearchHit(_interface(item.service).name, f"{service_url(key)}#dubbo-interfaces", place)
            for key in keys
            if key.namespace == item.namespace and key.service in applications
            for place in [f"{key.service} · {place_of(key)}"]
        ]
    return found
