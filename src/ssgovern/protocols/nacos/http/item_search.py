"""The HTTP handlers that search items and show their history, as scripts and tools do.

They read from the primaries. Invariants: a listing has only the items that the caller may read, and
never the content of a secret.
"""

from __future__ import annotations

from collections.abc import Sequence

from ssgovern import limits
from ssgovern.capabilities.configuration.items_for import ItemsFor
from ssgovern.errors import LimitExceededError, NotFoundError
from ssgovern.model import ServiceKey
from ssgovern.protocols.nacos import limits as nacos_limits
from ssgovern.protocols.nacos.fields import Fields
from ssgovern.protocols.nacos.http.call import NacosCall, unsupported
from ssgovern.protocols.nacos.items import APP_LABEL, KEY_LABEL, TAGS_LABEL, md5_of, type_shown
from ssgovern.protocols.nacos.names import (
    NACOS_GROUP,
    NAMESPACES_GROUP,
    PUBLIC,
    SpelledKey,
    our_group,
    their_group,
)
from ssgovern.sdk.configuration.values import ConfigVersion
from ssgovern.server.api.foreign.http import Response, json_bytes

DECLARED_TYPE_LABEL = "nacosType"
"""Holds `text` or `html` for a tool that declared it, because the item may get another type."""
_TIMEOUT_S = limits.HTTP_FORWARD_MS / 1000.0


def matches(pattern: str, name: str) -> bool:
    """Whether a name matches a pattern in which `*` stands for any text."""
    first, *rest = pattern.split("*")
    if not rest or not name.startswith(first):
        return name == pattern
    at = len(first)
    for piece in rest[:-1]:
        at = name.find(piece, at)
        if at < 0:
            return False
        at += len(piece)
    return name[at:].endswith(rest[-1])


def _described(call: NacosCall, item: SpelledKey, version: ConfigVersion) -> dict[str, object]:
    content = version.content
    place: dict[str, object] = {"group": item.group, "tenant": item.namespace}
    if call.version == 3:
        place = {"groupName": item.group, "namespaceId": item.namespace or PUBLIC}
        place |= dict.fromkeys(("createTime", "modifyTime"), version.published_at_ms)
    return {
        "id": str(version.version),
        "dataId": item.key.service,
        **place,
        "content": (content or b"").decode(errors="replace"),
        "md5": "" if content is None else md5_of(content),
        "type": version.labels.get(DECLARED_TYPE_LABEL) or type_shown(version),
        "appName": version.labels.get(APP_LABEL, ""),
        "encryptedDataKey": version.labels.get(KEY_LABEL, ""),
    }


def _page_of[T](call: NacosCall, rows: Sequence[T]) -> tuple[dict[str, object], Sequence[T]]:
    size = min(call.fields.whole("pageSize", 0) or 100, nacos_limits.NACOS_PAGE_MAX)
    number = call.fields.whole("pageNo", 0) or 1
    return call.page_head(len(rows), size), rows[(number - 1) * size : number * size]


# --- items --------------------------------------------------------------------------------


def _words(text: str) -> set[str]:
    return {part.strip() for part in text.split(",")} - {""}


def _has_attributes(version: ConfigVersion, fields: Fields) -> bool:
    """Whether a version has the requested application, and one of the tags and of the types."""
    tags, types = (
        _words(fields.text("config_tags", "configTags")),
        _words(fields.text("types", "type")),
    )
    return (
        fields.text("appName") in ("", version.labels.get(APP_LABEL))
        and (not tags or not tags.isdisjoint(_words(version.labels.get(TAGS_LABEL, ""))))
        and (not types or type_shown(version) in types)
    )


def is_shown(call: NacosCall, key: ServiceKey, pattern: str = "*") -> bool:
    """Whether searches, exports and counts include an item.

    They omit what a cleanup script must not delete: the records of namespaces, and a service's
    own items, such as its rules, unless `pattern` asks for those. They also omit our group
    `DEFAULT_GROUP`, because a client that asks for this name reads another group.
    """
    is_namespace = (key.namespace, key.group) == (call.parts.names.public, NAMESPACES_GROUP)
    principal = call.caller.principal
    may_ask = principal is None or not principal.is_from_nacos
    is_unasked = key.service.startswith("@") and not (may_ask and pattern.startswith("@"))
    return not is_namespace and not is_unasked and key.group != NACOS_GROUP


async def listed(call: NacosCall) -> list[tuple[SpelledKey, ConfigVersion]]:
    """Return the readable items that match the request's dataId, group and attributes."""
    namespace, fields = call.namespace, call.fields
    pattern, groups = fields.text("dataId") or "*", fields.text("group", "groupName") or "*"
    configuration = await ItemsFor.client(call.parts.context, call.caller).configuration(namespace)
    named = [our_group(groups)]
    if "*" in groups:
        existing = await configuration.groups(timeout=_TIMEOUT_S)
        named = [candidate for candidate in existing if matches(groups, their_group(candidate))]
    found = []
    for group in named:
        prefix = pattern.partition("*")[0]
        for config_item in await configuration.items(prefix, group=group, timeout=_TIMEOUT_S):
            key = ServiceKey(namespace, group, config_item.name)
            is_wanted = matches(pattern, config_item.name) and _has_attributes(
                config_item.version, fields
            )
            if is_wanted and is_shown(call, key, pattern):
                item = SpelledKey(key, call.written_namespace, their_group(group))
                found.append((item, config_item.version))
    return found


async def search(call: NacosCall) -> Response:
    """Return a page of matching items with their contents."""
    if call.fields.text("config_detail", "configDetail"):
        raise unsupported("a search by content here", "use the console's search")
    head, page = _page_of(call, await listed(call))
    most = nacos_limits.NACOS_PAGE_BYTES_MAX
    if sum(version.size_bytes for _, version in page) > most:
        raise LimitExceededError(f"the page exceeds {most} bytes: lower pageSize", limit=most)
    rows = []
    for item, found in page:
        read = call.parts.items.read
        version = found if found.secret else await read(call.caller, item.key, found.version)
        rows.append(_described(call, item, version))
    return call.json({**head, "pageItems": rows})


async def names(call: NacosCall) -> Response:
    """Return a namespace's items without their contents."""
    return call.json([_described(call, *entry) for entry in await listed(call)])


async def details(call: NacosCall) -> Response:
    """Return an item's present version with its attributes."""
    item = call.item()
    version = await call.parts.items.read(call.caller, item.key)
    oldest = (await call.parts.items.history(call.caller, item.key) or [version])[-1]
    more = {
        **dict.fromkeys(("createIp", "use", "effect", "schema"), ""),
        "createTime": oldest.published_at_ms,
        "desc": version.description,
        "configTags": version.labels.get(TAGS_LABEL, ""),
        "createUser": version.author,
        "modifyTime": version.published_at_ms,
    }
    return call.json(_described(call, item, version) | more)


async def beta(call: NacosCall) -> Response:
    """Return an item's version on trial."""
    item = call.item()
    version = await call.parts.items.trial(call.caller, item.key)
    if call.version == 3:
        if version is None or version.audience is None:
            raise NotFoundError("Config is not in beta.", name=item.key.service)
        addresses = ",".join(version.audience.names)
        rule = {"type": "beta", "version": "1.0.0", "expr": addresses, "priority": 2**31 - 1}
        gray = {"grayName": "beta", "grayRule": json_bytes(rule).decode()}
        return call.json(_described(call, item, version) | gray | {"createUser": version.author})
    answer: dict[str, object] = {"code": 200, "message": "query beta ok", "data": None}
    if version is not None and version.audience is not None:
        addresses = ",".join(version.audience.names)
        answer["data"] = {**_described(call, item, version), "betaIps": addresses}
    return call.json(answer)


# --- history ------------------------------------------------------------------------------


def _entry(call: NacosCall, item: SpelledKey, version: ConfigVersion) -> dict[str, object]:
    time = version.published_at.isoformat(timespec="milliseconds")
    return _described(call, item, version) | {
        "lastId": -1,
        "srcIp": "",
        "grayName": "" if version.audience is None else "beta",
        "extInfo": "",
        "srcUser": version.author,
        "opType": "D" if version.deleted else "I" if version.version == 1 else "U",
        "publishType": "formal" if version.audience is None else "gray",
        "createdTime": time,
        "lastModifiedTime": time,
    }


async def history(call: NacosCall) -> Response:
    """Return the version `nid` with its content, or else a page of versions, newest first."""
    item, items = call.item(), call.parts.items
    if number := call.fields.whole("nid", 0):
        return call.json(_entry(call, item, await items.read(call.caller, item.key, number)))
    head, page = _page_of(call, await items.history(call.caller, item.key))
    return call.json({**head, "pageItems": [_entry(call, item, version) for version in page]})


async def previous(call: NacosCall) -> Response:
    """Return an item's second newest version, not counting trial versions."""
    item, items = call.item(), call.parts.items
    versions = [
        version for version in await items.history(call.caller, item.key) if not version.audience
    ]
    if len(versions) < 2:
        raise NotFoundError(f"{item.key.service} has no earlier version", name=item.key.service)
    return call.json(
        _entry(call, item, await items.read(call.caller, item.key, versions[1].version))
    )
