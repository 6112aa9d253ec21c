"""Export, import and copy of items in the console.

The `zips` module knows the archive layouts, and `batches` previews and publishes. Invariants:
archives are unpacked outside the event loop; the items held in memory are limited; secret items are
never exported or copied.
"""

from __future__ import annotations

import io
from base64 import b64decode
from collections.abc import Iterable

from starlette.responses import Response

from ssgovern import limits
from ssgovern.api.http.console.calls import ConsoleCall
from ssgovern.api.http.console.site import Site
from ssgovern.capabilities.configuration.console.batches import Batch, Batches, Form, readable_items
from ssgovern.capabilities.configuration.content.zips import Unpacked, unpack, write_archive
from ssgovern.capabilities.configuration.http.bodies import ConfigItem
from ssgovern.capabilities.configuration.http.items import (
    version_of,
)
from ssgovern.capabilities.configuration.sdk.documents import version_from_wire
from ssgovern.errors import InvalidArgumentError, LimitExceededError, NotFoundError
from ssgovern.model import DEFAULT_GROUP, DEFAULT_NAMESPACE, ServiceKey
from ssgovern.wire.pb import configuration_pb2 as pb

_ASKER = "console"


class Transfers:
    """Request handlers for the export, import and copy pages."""

    def __init__(self, site: Site) -> None:
        self._site = site
        site.on("GET", "/config/export", self.export)
        site.on("GET", "/config/import", self.import_form)
        site.on("GET", "/config/copy", self.copy_form)
        Batches(site, "import", self._imported)
        Batches(site, "copy", self._copied)

    async def export(self, call: ConsoleCall) -> Response:
        """Return a zip file of a group's non-secret items that the caller may read."""
        namespace = call.query.get("ns") or DEFAULT_NAMESPACE
        group = call.query.get("group") or DEFAULT_GROUP
        items = await readable_items(self._site, call, namespace, group)
        plain = [each for each in items.values() if not each.secret]
        _check_size(plain, call.renderer.say("zip_too_long"))
        file = io.BytesIO()
        with write_archive(file, group) as add:
            for each in plain:
                add(each.name, version_from_wire(await self._read(namespace, group, each)))
        headers = {"content-disposition": 'attachment; filename="ss-govern-config.zip"'}
        return Response(file.getvalue(), media_type="application/zip", headers=headers)

    async def import_form(self, call: ConsoleCall) -> Response:
        """Return the upload form."""
        namespace = call.query.get("ns") or DEFAULT_NAMESPACE
        values: dict[str, object] = {
            "ns": namespace,
            "file_max": limits.CONFIG_CONSOLE_FILE_BYTES_MAX,
        }
        return self._site.whole(call, "config_import", "config", values)

    async def copy_form(self, call: ConsoleCall) -> Response:
        """Return the form that copies an item or a group."""
        values: dict[str, object] = {
            "ns": call.query.get("ns") or DEFAULT_NAMESPACE,
            "group": call.query.get("group") or DEFAULT_GROUP,
            "item": call.query.get("item", ""),
        }
        return self._site.whole(call, "config_copy", "config", values)

    async def _imported(self, call: ConsoleCall, form: Form) -> Batch:
        try:
            raw = b64decode(form.get("file", ""), validate=True)
        except ValueError:
            raw = b""
        if not raw:
            raise InvalidArgumentError(call.renderer.say("zip_missing"), field="file")
        most = limits.CONFIG_CONSOLE_ZIP_BYTES_MAX
        items = await self._site.worker_queue.do(
            _ASKER, unpack, raw, form.get("env", "").strip(), most
        )
        return Batch(items, call.renderer.say("config_imported"))

    async def _copied(self, call: ConsoleCall, form: Form) -> Batch:
        say = call.renderer.say
        namespace, group, name, to_namespace, to_group = (
            form.get(field, "").strip()
            for field in ("from_ns", "from_group", "item", "ns", "group")
        )
        if not to_namespace or (to_namespace, to_group or group) == (namespace, group):
            raise InvalidArgumentError(say("copy_elsewhere"), field="ns")
        items = await readable_items(self._site, call, namespace, group)
        chosen = [each for each in items.values() if name in ("", each.name)]
        if not chosen:
            raise NotFoundError(say("copy_nothing", place=f"{namespace}/{group}/{name}"))
        plain = [each for each in chosen if not each.secret]
        if len(plain) > limits.CONFIG_CONSOLE_ZIP_FILES_MAX:
            limit = limits.CONFIG_CONSOLE_ZIP_FILES_MAX
            raise LimitExceededError(say("copy_too_long"), limit=limit)
        _check_size(plain, say("copy_too_long"))
        copies = []
        for each in plain:
            found = await self._read(namespace, group, each)
            labels = tuple(sorted(found.labels.items()))
            copies.append(
                Unpacked(group, each.name, found.type, found.description, labels, found.content)
            )
        secrets = len(chosen) - len(plain)
        notice = say("copy_secrets", n=secrets) if secrets else ""
        return Batch(copies, say("config_copied", place=f"{namespace}/{group}"), notice)

    async def _read(self, namespace: str, group: str, item: ConfigItem) -> pb.ConfigVersion:
        key = ServiceKey(namespace, group, item.name)
        return await version_of(self._site.backend.gateway, key, item.version)


def _check_size(items: Iterable[ConfigItem], refusal: str) -> None:
    if sum(each.size_bytes for each in items) > limits.CONFIG_CONSOLE_ZIP_BYTES_MAX:
        raise LimitExceededError(refusal, limit=limits.CONFIG_CONSOLE_ZIP_BYTES_MAX)
