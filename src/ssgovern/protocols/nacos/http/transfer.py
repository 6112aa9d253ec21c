"""The HTTP handlers that export and import items as zip files.

Invariants: an export has every matching item that the caller may list, or fails. An import checks
all names, sizes and rights before it publishes anything.
"""

from __future__ import annotations

import asyncio
import io
import json
import zipfile

from ssgovern.capabilities.configuration import guards
from ssgovern.capabilities.configuration.content.layouts import METADATA, METADATA_V1, Packed
from ssgovern.capabilities.configuration.content.zips import (
    Archive,
    ArchiveOptions,
    Unpacked,
    naming,
)
from ssgovern.capabilities.configuration.items_for import ItemsFor
from ssgovern.errors import InvalidArgumentError, LimitExceededError
from ssgovern.model import ServiceKey
from ssgovern.protocols.nacos import limits
from ssgovern.protocols.nacos.http import item_search
from ssgovern.protocols.nacos.http.call import NacosCall, unsupported
from ssgovern.protocols.nacos.items import (
    APP_LABEL,
    KEY_LABEL,
    TAGS_LABEL,
    Publication,
    type_shown,
)
from ssgovern.protocols.nacos.names import SpelledKey
from ssgovern.server.api.foreign.http import Response
from ssgovern.server.service.guards import SOMEWHERE

_ABORT, _SKIP, _OVERWRITE = _POLICIES = "ABORT", "SKIP", "OVERWRITE"
_EMPTY = 100005
"""Nacos's code for an import without items."""


def _check_total(size_bytes: int) -> None:
    if size_bytes > (most := limits.NACOS_PAGE_BYTES_MAX):
        raise LimitExceededError(
            f"the items exceed {most >> 20} MiB: use `ss-govern config export` and `import`",
            limit=most,
        )


def _app_key(group: str, name: str) -> str:
    """Return the key of an item's application in the older metadata file."""
    return f"{group}.{'~'.join(name.rsplit('.', 1))}.app"


async def export(call: NacosCall, *, is_v2: bool) -> Response:
    """Return the matching items as a zip file, in Nacos's older or newer layout."""
    if call.fields.has("ids"):
        raise unsupported("an export by ids", "name group and dataId")
    listed = await item_search.listed(call)
    _check_total(sum(version.size_bytes for _, version in listed))
    file, entries, apps = io.BytesIO(), [], []
    with zipfile.ZipFile(file, "w", zipfile.ZIP_DEFLATED) as archive:
        for item, found in listed:
            name, version = (
                item.key.service,
                await call.parts.items.read(call.caller, item.key, found.version),
            )
            archive.writestr(f"{item.group}/{name}", version.content or b"")
            app = version.labels.get(APP_LABEL, "")
            entry = {"group": item.group, "dataId": name, "type": type_shown(version)}
            entry |= {"desc": version.description, "appName": app}
            entries.append(entry | {"configTags": version.labels.get(TAGS_LABEL, "")})
            if app:
                apps.append(f"{_app_key(item.group, name)}={app}\r\n")
        if is_v2:
            # YAML parsers also accept JSON.
            archive.writestr(METADATA, json.dumps({"metadata": entries}, ensure_ascii=False))
        elif apps:
            archive.writestr(METADATA_V1, "".join(apps))
    headers = {"content-disposition": "attachment;filename=nacos_config_export.zip"}
    return Response(200, file.getvalue(), "application/zip", headers)


def _publication(packed: Packed, app: str, content: bytes) -> Publication:
    # Our own exports write all labels as `NAME=VALUE` in place of Nacos's tags.
    labels = dict(packed.labels or {})
    if labels and not any(labels.values()):
        labels = {TAGS_LABEL: ",".join(labels)}
    if app:
        labels[APP_LABEL] = app
    labels.setdefault(KEY_LABEL, "")
    return Publication(content, packed.type or "text", packed.description, labels, [], "")


def _unpack(archive: Archive, packed: Packed) -> Unpacked | None:
    """Read an item. UTF-8 keeps its bytes, as in Nacos, also in the older layout."""
    exact = archive.unpack(packed._replace(is_exported=True))
    if exact is None or exact.content.decode(errors="replace").encode() == exact.content:
        return exact
    return archive.unpack(packed)


async def _unpacked(call: NacosCall, archive: Archive) -> list[tuple[SpelledKey, Publication]]:
    namespace = call.fields.text("namespace") or call.written_namespace
    found, size_bytes = [], 0
    paths: dict[ServiceKey, str] = {}
    lines = archive.text_if_present(METADATA_V1).splitlines()
    apps = {key: app for key, _, app in (line.partition("=") for line in lines)}
    # As in Nacos, the newer metadata file decides which files are items.
    has_metadata = bool(archive.text_if_present(METADATA))
    for packed in archive.listing.items:
        if not packed.group or (has_metadata and not packed.is_exported):
            archive.listing.leave_out(packed.path, "outside")
        elif (unpacked := _unpack(archive, packed)) is not None:
            with naming(packed.path):
                item = call.parts.names.item(namespace, packed.group, packed.name)
            guards.PUBLISH.check(call.parts.context.actor(call.caller), item.key)
            if (other := paths.setdefault(item.key, packed.path)) != packed.path:
                raise InvalidArgumentError(
                    f"nothing was imported: {other} and {packed.path} are one item here. Remove or "
                    "rename one of them",
                    field="file",
                )
            _check_total(size_bytes := size_bytes + len(unpacked.content))
            app = packed.app or apps.get(_app_key(packed.group, packed.name), "")
            found.append((item, _publication(packed, app, unpacked.content)))
        await asyncio.sleep(0)
    return found


async def import_(call: NacosCall) -> Response:
    """Publish the items of a zip file. `policy` decides about those that exist."""
    policy, raw = call.fields.text("policy") or _ABORT, call.fields.values.get("file")
    if policy not in _POLICIES:
        raise InvalidArgumentError(f"policy must be one of {', '.join(_POLICIES)}", field="policy")
    if not isinstance(raw, bytes):
        return call.json({"code": _EMPTY, "message": "send the zip as the part `file`", "data": {}})
    guards.PUBLISH.check(call.parts.context.actor(call.caller), SOMEWHERE)
    archive = Archive(io.BytesIO(raw), ArchiveOptions(layout="nacos", folder="."))
    wanted = await _unpacked(call, archive)
    stored = ItemsFor.client(call.parts.context, call.caller).reading_with(guards.PUBLISH)
    failed: list[dict[str, str]] = []
    skipped: list[dict[str, str]] = []
    for item, publication in wanted:
        named = {"dataId": item.key.service, "group": item.group}
        if failed:
            skipped.append(named)
        elif policy != _OVERWRITE and (await stored.latest(item.key)).present:
            (skipped if policy == _SKIP else failed).append(named)
        else:
            with naming(f"{item.group}/{item.key.service}"):
                await call.parts.items.publish(call.caller, item, publication)
    left_out = [{"itemName": name} for name, _ in archive.listing.left_out]
    lists = {"failData": failed, "skipData": skipped, "unrecognizedData": left_out}
    result = {
        "succCount": len(wanted) - len(failed) - len(skipped),
        "skipCount": len(skipped),
        **({"unrecognizedCount": len(left_out)} if left_out else {}),
        **{name: rows for name, rows in lists.items() if rows},
    }
    code, message = (200, "import success") if wanted else (_EMPTY, "the file has no items")
    return call.json({"code": code, "message": message, "data": result})
