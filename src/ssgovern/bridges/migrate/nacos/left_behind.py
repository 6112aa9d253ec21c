"""Names what the bridge cannot carry from a Nacos as it is, each with its remedy. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping

from ssgovern import limits
from ssgovern.bridges.migrate.nacos.values import (
    LITERAL_PUBLIC,
    ItemState,
    LeftBehind,
    NacosKey,
    NacosService,
)
from ssgovern.errors import InvalidArgumentError, SsGovernError
from ssgovern.model import ServiceKey
from ssgovern.model.copies import origin_of
from ssgovern.model.names import GATEWAYS_GROUP, LINK_REPORTS_GROUP, SYSTEM_NAMESPACE
from ssgovern.protocols.nacos.names import NACOS_GROUP, NAMESPACES_GROUP, PUBLIC, NacosNames
from ssgovern.sdk.configuration.content import check_size

UNSEEN = "releases by tag, and beta releases of items without a regular version"
"""What no interface of Nacos lists."""


def our_keys(
    keys: Iterable[NacosKey], names: NacosNames, *, are_items: bool = False
) -> tuple[dict[ServiceKey, NacosKey], list[LeftBehind]]:
    """Return Nacos's keys by our name for each, and the keys that get no name."""
    found: dict[ServiceKey, NacosKey] = {}
    left = []
    # If two names become one, the usual spelling is carried.
    for key in sorted(
        keys, key=lambda nacos_key: (nacos_key.namespace != PUBLIC, nacos_key.group != NACOS_GROUP)
    ):
        namespace = PUBLIC if key.namespace == LITERAL_PUBLIC else key.namespace
        try:
            ours = names.item(namespace, key.group, key.name).key
        except InvalidArgumentError as error:
            left.append(LeftBehind("name", str(key), error.message, "rename it in Nacos"))
            continue
        if is_reserved(ours, is_item=are_items):
            problem = "ss-govern reserves this name for itself"
            left.append(LeftBehind("name", str(key), problem, "rename it in Nacos"))
        elif (first := found.setdefault(ours, key)) is not key:
            problem = f"it has the same name in ss-govern as {first}"
            left.append(LeftBehind("name-clash", str(key), problem, "rename one of them in Nacos"))
    return found, left


def our_namespaces(ids: Iterable[str], names: NacosNames) -> list[str]:
    """Return our names of those namespaces of Nacos that can have one."""
    return [
        key.namespace
        for key in our_keys((NacosKey(namespace_id, "a", "a") for namespace_id in ids), names)[0]
    ]


def is_reserved(key: ServiceKey, *, is_item: bool) -> bool:
    """Whether a name belongs to ss-govern itself, so that the bridge copies it in no direction."""
    if key.namespace == SYSTEM_NAMESPACE or key.group in (GATEWAYS_GROUP, LINK_REPORTS_GROUP):
        return True
    return is_item and (key.service.startswith("@") or key.group == NAMESPACES_GROUP)


def left_of_services(services: Iterable[NacosService]) -> Iterator[LeftBehind]:
    """Name the properties of services that ss-govern does not have. See also `our_keys`."""
    for key, hosts, detail in services:
        if detail.selector:
            problem = f"its {detail.selector} selector is not carried"
            yield LeftBehind("selector", str(key), problem, "write a route rule in its place")
        if detail.probes:
            problem = f"the check of its cluster {detail.probes[0]} becomes a TCP probe"
            remedy = "after `migrate finish`, register its instances with a check of their own"
            yield LeftBehind("probe", str(key), problem, remedy)
        own = [instance for instance, _ in hosts if instance.port and not origin_of(instance)]
        if any(instance.weight == limits.WEIGHT_MAX for instance in own):
            problem = "weights above 100 count as 100"
            yield LeftBehind("weight", str(key), problem, "scale its weights down in Nacos")
        if (
            len(own) > 1
            and (most := Counter(instance.id for instance in own).most_common(1)[0])[1] > 1
        ):
            problem = f"{most[0]} is registered {most[1]} times, and gets one copy"
            remedy = "move this service together with its callers"
            yield LeftBehind("same-address", str(key), problem, remedy)


def left_of_items(items: Mapping[NacosKey, ItemState]) -> Iterator[LeftBehind]:
    """Name the items and attributes that ss-govern does not store. See also `our_keys`."""
    for key, item in items.items():
        try:
            check_size(item.content)
        except SsGovernError as error:
            yield LeftBehind("size", str(key), error.message, "split the item in Nacos")
        if item.extras:
            problem = f"its attribute {' and '.join(item.extras)} is not carried"
            yield LeftBehind("attribute", str(key), problem, "move the text into its description")
