"""Export, import and copy of items in the console.

The `zips` module knows the archive layouts, and `batches` previews and publishes. Invariants:
archives are unpacked outside the event loop; the items held in memory are limited; secret items are
never exported or copied.
"""

from __future__ import annotations

import io
from base64 import b64decode
from collections.abc import Iterable, Mapping

from starlette.responses import Response

from ssgovern.api.http.console.calls import ConsoleCall
from ssgovern.api.http.console.site import Site
from ssgovern.capabilities.configuration import limits
from ssgovern.capabilities.configuration.console.batches import Batch, Batches, Form, readable_items
from ssgovern.capabilities.configuration.content.left_out import TransferNote
from ssgovern.capabilities.configuration.content.zips import (
    ArchiveOptions,
    ExportChoice,
    Unpacked,
    unpack_all,
    write_archive,
)
from ssgovern.capabilities.configuration.http.bodies import ConfigItem
from ssgovern.capabilities.configuration.items_for import ItemsFor
from ssgovern.capabilities.configuration.sdk.documents import version_from_wire
from ssgovern.errors import InvalidArgumentError, LimitExceededError, NotFoundError
from ssgovern.model import DEFAULT_GROUP, DEFAULT_NAMESPACE, ServiceKey
from ssgovern.wire.pb import configuration_pb2 as pb

_ASKER = "console"

_Listed = tuple[str, ConfigItem]
"""A group, and one of its items."""


class Transfers:
    """Request handlers for the export, import and copy pages."""

    def __init__(self, site: Site) -> None:
        self._site = site
        site.on("GET", "/config/export", self.export)
        site.on("GET", "/config/exporting", self.export_page)
        site.on("GET", "/config/import", self.import_form)
        site.on("GET", "/config/copy", self.copy_form)
        Batches(site, "import", self._imported)
        Batches(site, "copy", self._copied)

    async def export_page(self, call: ConsoleCall) -> Response:
        """Return a page that shows what an export includes and leaves out."""
        namespace, group = _place(call.query)
        chosen, left_out = await self._exported(call, namespace, group)
        values: dict[str, object] = {
            "ns": namespace,
            "group": call.query.get("group") or DEFAULT_GROUP,
            "all_groups": group is None,
            "items": len(chosen),
            "groups": len({each for each, _ in chosen}),
            "left_out": left_out,
            "too_long": _is_too_long(chosen),
        }
        return self._site.whole(call, "config_export", "config", values)

    async def export(self, call: ConsoleCall) -> Response:
        """Return a zip file of the non-secret items that the caller may read."""
        namespace, group = _place(call.query)
        chosen, _ = await self._exported(call, namespace, group)
        if _is_too_long(chosen):
            limit = limits.CONFIG_CONSOLE_ZIP_BYTES_MAX
            raise LimitExceededError(call.renderer.say("zip_too_long"), limit=limit)
        file = io.BytesIO()
        with write_archive(file) as add:
            for of, each in chosen:
                add(of, each.name, version_from_wire(await self._read(call, namespace, of, each)))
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
        options = ArchiveOptions(
            environment=form.get("env", "").strip(), folder=form.get("folder", "").strip()
        )
        items, left_out, remarks = await self._site.worker_queue.do(
            _ASKER, unpack_all, raw, options, most
        )
        return Batch(items, call.renderer.say("config_imported"), left_out, remarks)

    async def _copied(self, call: ConsoleCall, form: Form) -> Batch:
        say = call.renderer.say
        namespace, group, name, to_namespace, to_group = (
            form.get(field, "").strip()
            for field in ("from_ns", "from_group", "item", "ns", "group")
        )
        all_groups = bool(form.get("all_groups"))
        if not to_namespace or (to_namespace == namespace and to_group in ("", group)):
            raise InvalidArgumentError(say("copy_elsewhere"), field="ns")
        if all_groups and to_group:
            raise InvalidArgumentError(say("copy_keeps_groups"), field="group")
        place = namespace if all_groups else f"{namespace}/{group}"
        items = await self._listed(call, namespace, None if all_groups else group)
        chosen = [(of, each) for of, each in items if name in ("", each.name)]
        if not chosen:
            raise NotFoundError(say("copy_nothing", place=f"{place}/{name}"))
        plain = [(of, each) for of, each in chosen if not each.secret]
        limit = limits.CONFIG_CONSOLE_ZIP_FILES_MAX
        if len(plain) > limit or _is_too_long(plain):
            raise LimitExceededError(say("copy_too_long"), limit=limit)
        copies = []
        for of, each in plain:
            found = await self._read(call, namespace, of, each)
            labels = dict(sorted(found.labels.items()))
            copies.append(
                Unpacked(of, each.name, found.type, found.description, labels, found.content)
            )
        left_out = [
            TransferNote(f"{of}/{each.name}", "secret" if each.secret else "trial")
            for of, each in chosen
            if each.secret or each.trial
        ]
        return Batch(copies, say("config_copied", place=place), left_out)

    async def _exported(
        self, call: ConsoleCall, namespace: str, group: str | None
    ) -> tuple[list[_Listed], list[TransferNote]]:
        choice = ExportChoice()
        chosen = [
            (of, each)
            for of, each in await self._listed(call, namespace, group)
            if choice.accept(of, each.name, secret=each.secret, trial=each.trial or 0)
        ]
        return chosen, choice.left_out

    async def _listed(self, call: ConsoleCall, namespace: str, group: str | None) -> list[_Listed]:
        """Return the items that the caller may read in a group, or in all groups for None."""
        stored = ItemsFor.request(self._site, call.scope)
        groups = (
            await (await stored.configuration(namespace)).groups() if group is None else [group]
        )
        return [
            (of, each)
            for of in groups
            for each in (await readable_items(stored, namespace, of)).values()
        ]

    async def _read(
        self, call: ConsoleCall, namespace: str, group: str, item: ConfigItem
    ) -> pb.ConfigVersion:
        key = ServiceKey(namespace, group, item.name)
        return await ItemsFor.request(self._site, call.scope).version(key, item.version)


def _place(query: Mapping[str, str]) -> tuple[str, str | None]:
    """Return the namespace and the group to export; None stands for all groups."""
    group = None if query.get("all_groups") else query.get("group") or DEFAULT_GROUP
    return query.get("ns") or DEFAULT_NAMESPACE, group


def _is_too_long(items: Iterable[_Listed]) -> bool:
    return sum(each.size_bytes for _, each in items) > limits.CONFIG_CONSOLE_ZIP_BYTES_MAX
