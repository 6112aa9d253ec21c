"""The HTTP handlers that read, publish and listen to configuration items."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from urllib.parse import quote, unquote

from ssgovern import limits
from ssgovern.capabilities.configuration.cached_items import CachedItem
from ssgovern.capabilities.configuration.items_for import READ
from ssgovern.errors import InvalidArgumentError, LimitExceededError, NotFoundError, SsGovernError
from ssgovern.protocols.nacos import limits as nacos_limits
from ssgovern.protocols.nacos.config_listeners import changed_items, open_readable
from ssgovern.protocols.nacos.fields import Fields
from ssgovern.protocols.nacos.followers import ListeningClient, listening_client
from ssgovern.protocols.nacos.http import item_search, transfer
from ssgovern.protocols.nacos.http.call import NO_RESOURCE, NacosCall, coded, unsupported
from ssgovern.protocols.nacos.items import (
    KEY_LABEL,
    identity_of,
    md5_of,
    read_publication,
    type_shown,
)
from ssgovern.protocols.nacos.names import NacosNames, SpelledKey
from ssgovern.server.api.foreign.http import TEXT, Response, text_response
from ssgovern.server.api.topics.copies import ItemCopy

_WORD, _LINE = "\x02", "\x01"
_EARLY_MS = 500
"""A long poll ends this much before the client's timeout."""
_NO_CACHE = {"cache-control": "no-cache,no-store"}


async def read(call: NacosCall) -> Response:
    """Return the version of an item that applies to this client.

    In API version 1, the same route also serves exports, searches, details and beta reads.
    """
    fields = call.fields
    is_v2 = fields.flag("exportV2", default=False)
    if call.version == 1 and (is_v2 or fields.flag("export", default=False)):
        return await transfer.export(call, is_v2=is_v2)
    if call.version == 1 and fields.has("search"):
        return await item_search.search(call)
    if call.version == 1 and fields.text("show") == "all":
        return await item_search.details(call)
    if call.version == 1 and fields.flag("beta", default=False):
        return await item_search.beta(call)
    identity = call.parts.items.followers.identity_for(_client_of(call), call.item().key)
    try:
        version, content = await call.parts.items.used(call.caller, call.item().key, identity)
    except NotFoundError as error:
        if call.version < 3:
            raise
        return coded(200, NO_RESOURCE, "resource not found", error.message)
    data_key, is_beta = version.labels.get(KEY_LABEL, ""), version.audience is not None
    if call.version == 1:
        headers = {"content-md5": md5_of(content), "config-type": type_shown(version), **_NO_CACHE}
        headers["last-modified"] = version.published_at.strftime("%a, %d %b %Y %H:%M:%S GMT")
        if data_key:
            headers["encrypted-data-key"] = quote(data_key, safe="+/=")
        if is_beta:
            headers["isbeta"] = "true"
        return Response(200, content, TEXT, headers)
    text = content.decode(errors="replace")
    if call.version == 2:
        return call.json(text)
    return call.json(
        {
            "content": text,
            "md5": md5_of(content),
            "contentType": type_shown(version),
            "lastModified": version.published_at_ms,
            "encryptedDataKey": data_key,
            "beta": is_beta,
        }
    )


async def publish(call: NacosCall) -> Response:
    """Publish a version. In API version 1, the same route also serves imports."""
    if call.version == 1 and call.fields.flag("import", default=False):
        return await transfer.import_(call)
    if call.fields.flag("clone", default=False):
        raise unsupported("cloning here", "use `ss-govern config copy`")
    item, headers = call.item(), call.request.headers
    in_headers = {name: headers.get(name.lower()) for name in ("casMd5", "betaIps")}
    wanted = read_publication(Fields({**in_headers, **call.fields.values}))
    if kind := call.fields.text("type").lower():
        # Terraform must read back the type that it wrote. Unlike a client, it also sends `desc`.
        is_declared = kind in ("text", "html") and wanted.description is not None
        declared = {item_search.DECLARED_TYPE_LABEL: kind if is_declared else ""}
        wanted = wanted._replace(labels={**wanted.labels, **declared})
    await call.parts.items.publish(call.caller, item, wanted)
    return call.json(value=True)


async def delete(call: NacosCall) -> Response:
    """Delete an item or, with `beta=true`, end its trial."""
    if call.fields.has("delType"):
        raise unsupported("deleting by ids", "name group and dataId")
    key, items = call.item().key, call.parts.items
    if call.fields.has("tag"):
        raise InvalidArgumentError("releases by tag are not supported", field="tag")
    if not call.fields.flag("beta", default=False):
        await items.delete(call.caller, key)
        return call.json(value=True)
    await items.abandon_trial(call.caller, key)
    return call._replace(version=1).json({"code": 200, "message": "stop beta ok", "data": True})


async def stop_beta(call: NacosCall) -> Response:
    """End an item's trial, if it has one."""
    await call.parts.items.abandon_trial(call.caller, call.item().key)
    return call.json(value=True)


async def listeners(call: NacosCall) -> Response:
    """Return the MD5 that the Nacos clients at each address have of an item, on all nodes."""
    md5s = await call.parts.items.listeners(call.caller, call.item().key)
    if call.version == 1:
        # The misspelling is Nacos's.
        return call.json({"collectStatus": 200, "lisentersGroupkeyStatus": md5s})
    return call.json({"queryType": "config", "listenersStatus": md5s})


# --- long polling -------------------------------------------------------------------------


def read_listened(names: NacosNames, text: str) -> dict[SpelledKey, str]:
    """Parse a long poll's `Listening-Configs` field. Raises InvalidArgumentError.

    Returns each item that the client listens to, with the MD5 of the content that it has.
    """
    most = nacos_limits.NACOS_SUBSCRIPTIONS_MAX
    # Nacos decodes this field a second time, so some clients encode its separators twice.
    text = unquote(text)
    if text.count(_LINE) > most:
        raise LimitExceededError(f"listen to at most {most} items in one request", limit=most)
    known = {}
    for line in filter(None, text.split(_LINE)):
        words = line.split(_WORD, 4)
        if len(words) not in (3, 4):
            raise InvalidArgumentError(
                "each entry needs a dataId, a group, an MD5 and optionally a tenant",
                field="Listening-Configs",
            )
        name, group, md5, *tenant = words
        known[names.item("".join(tenant), group, name)] = md5
    return known


def _client_of(call: NacosCall) -> ListeningClient:
    address, app = call.caller.address, call.request.headers.get("client-appname", "")
    return listening_client("", address, app, identity_of(address))


def on_refused(call: NacosCall, error: SsGovernError) -> None:
    """Report the items of a read or a long poll that was refused."""
    # The refusal is the response, also to a request that names no valid item.
    with suppress(InvalidArgumentError, LimitExceededError):
        listened = call.fields.text("Listening-Configs")
        for item in read_listened(call.parts.names, listened) if listened else [call.item()]:
            call.parts.items.on_refused(_client_of(call), item.key, error)


async def listen(call: NacosCall) -> Response:
    """Return the items whose MD5 differs from the client's, waiting for a change if asked to."""
    parts, caller, headers = call.parts, call.caller, Fields(call.request.headers)
    known = read_listened(parts.names, call.fields.required("Listening-Configs"))
    wait_ms = min(headers.whole("long-pulling-timeout", 0), 2 * limits.HTTP_WAIT_MS) - _EARLY_MS
    if headers.flag("long-pulling-timeout-no-hangup", default=False):
        wait_ms = 0
    until_s = asyncio.get_running_loop().time() + wait_ms / 1000.0
    client = _client_of(call)
    compare = partial(changed_items, parts.items, caller, client, known)
    woken = asyncio.Event()
    opened: dict[SpelledKey, CachedItem] = {}

    def add(item: SpelledKey, copy: CachedItem) -> None:
        opened[item] = copy
        copy.topic.observers[woken.set] = None
        parts.items.followers.add(client, copy)

    def check() -> None:
        for item in opened:
            parts.context.access.check(caller.principal, READ, *item.key)

    try:
        excess = await open_readable(parts.items, caller, client, known, add)
        call.request.topics = [ItemCopy.topic(key.key) for key in opened]
        changed = await compare(opened)
        if excess is not None and not changed:
            # The client polls again, at its next node. Each poll reports the other items' changes.
            raise excess
        if not changed and wait_ms > 0:
            async with call.request.waiting(wait_ms, check):
                with suppress(TimeoutError):
                    async with asyncio.timeout_at(until_s):
                        while not changed:
                            await woken.wait()
                            woken.clear()
                            changed = await compare(opened)
    finally:
        for copy in opened.values():
            copy.topic.observers.pop(woken.set, None)
            parts.items.followers.remove_later(client, copy.key)
    lines = (
        _WORD.join(filter(None, (key.key.service, key.group, key.namespace))) + _LINE
        for key in changed
    )
    return text_response(quote("".join(lines), safe=""))._replace(headers=_NO_CACHE)
