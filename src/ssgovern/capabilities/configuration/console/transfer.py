"""Export, import, copy, replacement and deletion of many items in the console.

The `zips` module knows the archive layouts, and `batches` previews and publishes. Invariants:
archives are unpacked outside the event loop; the items held in memory are limited; secret items are
never exported or copied.
"""

from __future__ import annotations

import io
import shlex
from base64 import b64decode
from collections.abc import Iterable, Mapping
from functools import partial

from starlette.responses import Response

from ssgovern.capabilities.configuration.comments import GeneratedComment
from ssgovern.capabilities.configuration.console.batches import (
    Batch,
    Batches,
    Form,
    batch_form,
    readable_items,
)
from ssgovern.capabilities.configuration.console.ticked import Versions, read_ticked
from ssgovern.capabilities.configuration.content.left_out import TransferNote
from ssgovern.capabilities.configuration.content.zips import (
    ArchiveOptions,
    ExportChoice,
    Unpacked,
    unpack_all,
    write_archive,
)
from ssgovern.capabilities.configuration.http.bodies import ConfigItem
from ssgovern.capabilities.configuration.items_for import PUBLISH, ItemsFor
from ssgovern.errors import InvalidArgumentError, LimitExceededError, NotFoundError
from ssgovern.model import DEFAULT_GROUP, DEFAULT_NAMESPACE, ServiceKey, valid_key
from ssgovern.sdk.configuration import limits
from ssgovern.sdk.configuration.documents import version_from_wire
from ssgovern.server.api.http.console.calls import ConsoleCall, typed_group
from ssgovern.server.api.http.console.namespace_labels import namespace_label, with_namespace_labels
from ssgovern.server.api.http.console.namespaces import ALL, has_right_in
from ssgovern.server.api.http.console.site import Site, html
from ssgovern.wire.pb import configuration_pb2 as pb

_ASKER = "console"

_Listed = tuple[str, ConfigItem]
"""A group, and one of its items."""


class Transfers:
    """Request handlers for the pages that act on many items."""

    def __init__(self, site: Site) -> None:
        self._site = site
        site.on("GET", "/config/export", self.export)
        site.on("GET", "/config/exporting", self.export_page)
        site.on("POST", "/review/config/export", self.export_ticked)
        for name in ("new", "import", "copy", "ticked"):
            site.on("GET", f"/config/{name}", partial(self.form, name))
        Batches(site, "import", self._imported)
        Batches(site, "copy", self._copied)
        Batches(site, "replace", self._replaced)
        Batches(site, "delete", self._deleted)

    async def form(self, name: str, call: ConsoleCall) -> Response:
        """Return the page `config_NAME`, whose form may ask for a namespace."""
        chosen, query = await self._site.namespaces.chosen(call), call.query
        is_default = chosen.is_all and has_right_in(call.who, DEFAULT_NAMESPACE, PUBLISH)
        values: dict[str, object] = {
            "ns": DEFAULT_NAMESPACE if is_default else chosen.name,
            "group": query.get("group", "").strip(ALL) or DEFAULT_GROUP,
            "all_groups": query.get("group") == ALL,
            "item": query.get("item", ""),
            "to": query.get("to", ""),
            "action": query.get("action", ""),
            "text": query.get("text", "")[: limits.CONFIG_SEARCH_CHARS_MAX],
            "namespaces": await self._site.namespaces.listed(call),
            "file_max": limits.CONFIG_CONSOLE_FILE_BYTES_MAX,
            "items_max": limits.CONFIG_CONSOLE_ZIP_FILES_MAX,
        }
        return self._site.whole(call, f"config_{name}", "config", values)

    # --- exporting -------------------------------------------------------------------------

    async def export_page(self, call: ConsoleCall) -> Response:
        """Return a page that shows what an export includes and leaves out."""
        namespace, group = _place(call.query)
        if namespace == ALL:
            namespace = (await self._site.namespaces.chosen(call)).name
        chosen, left_out = await self._exported(call, namespace, group)
        values: dict[str, object] = {
            "ns": namespace,
            "group": call.query.get("group", "").strip(ALL) or DEFAULT_GROUP,
            "all_groups": group is None,
            "items": len(chosen),
            "groups": len({name for name, _ in chosen}),
            "left_out": left_out,
            "too_long": _is_too_long(chosen),
            "namespaces": await self._site.namespaces.listed(call, "config"),
        }
        return self._site.whole(call, "config_export", "config", values)

    async def export(self, call: ConsoleCall) -> Response:
        """Return a zip file of the non-secret items that the caller may read."""
        namespace, group = _place(call.query)
        chosen, _ = await self._exported(call, namespace, group)
        if _is_too_long(chosen):
            limit = limits.CONFIG_CONSOLE_ZIP_BYTES_MAX
            raise LimitExceededError(call.renderer.say("zip_too_long"), limit=limit)
        return _zip_of(await self._read(call, namespace, chosen))

    async def export_ticked(self, call: ConsoleCall) -> Response:
        """Return what an export of the ticked items includes, or with `download` the zip file."""
        form = await batch_form(call)
        versions, on_trial, gone = await read_ticked(call, self._stored(call), form)
        if len(namespaces := sorted({key.namespace for key in versions})) > 1:
            reason = call.renderer.say(
                "export_one_namespace", names=", ".join(map(namespace_label, namespaces))
            )
            raise InvalidArgumentError(reason, field="ticked")
        choice = ExportChoice()
        chosen = {
            key: version
            for key, version in versions.items()
            if choice.accept(key.group, key.service, secret=version.secret, trial=key in on_trial)
        }
        if "download" in form:
            return _zip_of(chosen)
        groups = len({key.group for key in chosen})
        return html(
            call.renderer.piece("config_ticked_export", len(chosen), groups, gone + choice.left_out)
        )

    async def _exported(
        self, call: ConsoleCall, namespace: str, group: str | None
    ) -> tuple[list[_Listed], list[TransferNote]]:
        choice = ExportChoice()
        chosen = [
            (of, item)
            for of, item in await self._listed(call, namespace, group)
            if choice.accept(of, item.name, secret=item.secret, trial=item.trial or 0)
        ]
        return chosen, choice.left_out

    # --- sources of batches ----------------------------------------------------------------

    async def _imported(self, call: ConsoleCall, form: Form) -> Batch:
        say = call.renderer.say
        try:
            raw = b64decode(form.get("file", ""), validate=True)
        except ValueError:
            raw = b""
        if not raw:
            raise InvalidArgumentError(say("zip_missing"), field="file")
        namespace, group, environment, folder = (
            form.get(name, "").strip() for name in ("ns", "group", "env", "folder")
        )
        namespace, group = await self._site.namespaces.typed(call, namespace), typed_group(group)
        for_nacos = not (group or form.get("keep_groups"))
        options = ArchiveOptions(environment=environment, folder=folder, for_nacos=for_nacos)
        try:
            items, left_out, remarks = await self._site.worker_queue.do(
                _ASKER, unpack_all, raw, options, limits.CONFIG_CONSOLE_ZIP_BYTES_MAX
            )
        except InvalidArgumentError as error:
            if "twice" not in error.fields:
                raise
            reason = say("zip_twice", names=error.fields["twice"])
            raise InvalidArgumentError(reason, field="file") from error
        except LimitExceededError as error:
            if "items_max" not in error.fields:
                raise
            most, mib = error.fields["items_max"], limits.CONFIG_CONSOLE_ZIP_BYTES_MAX >> 20
            command = _import_command(namespace or DEFAULT_NAMESPACE, group, options)
            reason = say("zip_too_many", n=most, mib=mib, command=command)
            raise LimitExceededError(reason, field="file") from error
        placed = _placed(items, namespace or DEFAULT_NAMESPACE, group)
        return Batch(placed, GeneratedComment.IMPORTED(), left_out, remarks)

    async def _copied(self, call: ConsoleCall, form: Form) -> Batch:
        say = call.renderer.say
        to_namespace = await self._site.namespaces.typed(call, form.get("ns", "").strip())
        to_group = typed_group(form.get("group", "").strip())
        if "from_ns" in form:
            versions, left_out, place = await self._of_place(call, form, to_group)
        else:
            versions, on_trial, left_out = await read_ticked(call, self._stored(call), form)
            left_out += [TransferNote("/".join(key), "trial") for key in on_trial]
            versions = _without_secrets(versions, left_out)
            place = ", ".join(sorted({"/".join(key[:2]) for key in versions}))[:200]
        if not to_namespace or any(
            key[:2] == (to_namespace, to_group or key.group) for key in versions
        ):
            raise InvalidArgumentError(say("copy_elsewhere"), field="ns")
        copies = _placed(
            map(_unpacked, versions, versions.values(), strict=False), to_namespace, to_group
        )
        return Batch(copies, GeneratedComment.COPIED(with_namespace_labels(place)), left_out)

    async def _of_place(
        self, call: ConsoleCall, form: Form, to_group: str
    ) -> tuple[Versions, list[TransferNote], str]:
        """Return the item, group or namespace to copy, what is left out, and the source's name."""
        say = call.renderer.say
        namespace, group, name = (
            form.get(field, "").strip() for field in ("from_ns", "from_group", "item")
        )
        all_groups = bool(form.get("all_groups"))
        if all_groups and to_group:
            raise InvalidArgumentError(say("copy_keeps_groups"), field="group")
        place = namespace if all_groups else f"{namespace}/{group}"
        items = await self._listed(call, namespace, None if all_groups else group)
        chosen = [(of, item) for of, item in items if name in ("", item.name)]
        if not chosen:
            raise NotFoundError(say("copy_nothing", place=f"{place}/{name}"))
        plain = [(of, item) for of, item in chosen if not item.secret]
        limit = limits.CONFIG_CONSOLE_ZIP_FILES_MAX
        if len(plain) > limit or _is_too_long(plain):
            raise LimitExceededError(say("copy_too_long"), limit=limit)
        left_out = [
            TransferNote(f"{of}/{item.name}", "secret" if item.secret else "trial")
            for of, item in chosen
            if item.secret or item.trial
        ]
        return await self._read(call, namespace, plain), left_out, place

    async def _replaced(self, call: ConsoleCall, form: Form) -> Batch:
        say = call.renderer.say
        old, new = (form.get(name, "").encode() for name in ("old", "new"))
        if not old or max(len(old), len(new)) > limits.CONFIG_COMMENT_BYTES_MAX:
            raise InvalidArgumentError(say("replace_what"), field="old")
        versions, _, left_out = await read_ticked(call, self._stored(call), form)
        items: list[tuple[ServiceKey, Unpacked]] = []
        room_bytes = limits.CONFIG_CONSOLE_ZIP_BYTES_MAX
        for key, version in versions.items():
            if not (count := version.content.count(old)):
                kind = "not_replaced" if version.secret else "no_match"
                left_out.append(TransferNote("/".join(key), kind))
                continue
            room_bytes -= len(version.content) + count * (len(new) - len(old))
            if room_bytes < 0:
                most = limits.CONFIG_CONSOLE_ZIP_FILES_MAX
                raise LimitExceededError(say("ticked_too_many", n=most), limit=most)
            items.append(
                (key, _unpacked(key, version)._replace(content=version.content.replace(old, new)))
            )
        return Batch(
            items, form.get("comment", "").strip() or GeneratedComment.REPLACED(), left_out
        )

    async def _deleted(self, call: ConsoleCall, form: Form) -> Batch:
        versions, _, gone = await read_ticked(call, self._stored(call), form)
        items = [(key, _unpacked(key, version)) for key, version in versions.items()]
        return Batch(items, "", gone, deletes=True)

    # --- reading ---------------------------------------------------------------------------

    async def _listed(self, call: ConsoleCall, namespace: str, group: str | None) -> list[_Listed]:
        """Return the items that the caller may read in a group, or in all groups for None."""
        stored = self._stored(call)
        groups = (
            await (await stored.configuration(namespace)).groups() if group is None else [group]
        )
        return [
            (of, item)
            for of in groups
            for item in (await readable_items(stored, namespace, of)).values()
        ]

    async def _read(self, call: ConsoleCall, namespace: str, items: Iterable[_Listed]) -> Versions:
        numbers = {ServiceKey(namespace, of, item.name): item.version for of, item in items}
        return {key: await self._stored(call).version(key, n) for key, n in numbers.items()}

    def _stored(self, call: ConsoleCall) -> ItemsFor:
        return ItemsFor.request(self._site, call.scope)


def _place(query: Mapping[str, str]) -> tuple[str, str | None]:
    """Return the namespace and the group to export; None stands for all groups."""
    group = query.get("group") or DEFAULT_GROUP
    is_all = query.get("all_groups") or group == ALL
    return query.get("ns") or DEFAULT_NAMESPACE, None if is_all else group


def _import_command(namespace: str, group: str, options: ArchiveOptions) -> str:
    """Return the command that does what the import form asks for."""
    words = ["ss-govern", "config", "import", "FILE"]
    if not (group or options.for_nacos):
        words.append("--not-for-nacos")
    given = {"-n": namespace, "-g": group, "--env": options.environment, "--folder": options.folder}
    return shlex.join(words + [word for pair in given.items() if pair[1] for word in pair])


def _placed(
    items: Iterable[Unpacked], namespace: str, group: str
) -> list[tuple[ServiceKey, Unpacked]]:
    """Return items with their destinations. Without `group`, each keeps its own."""
    return [
        (valid_key(namespace, group or item.group or DEFAULT_GROUP, item.name), item)
        for item in items
    ]


def _unpacked(key: ServiceKey, version: pb.ConfigVersion) -> Unpacked:
    labels = dict(sorted(version.labels.items()))
    return Unpacked(
        key.group, key.service, version.type, version.description, labels, version.content
    )


def _without_secrets(versions: Versions, left_out: list[TransferNote]) -> Versions:
    left_out += [TransferNote("/".join(key), "secret") for key in versions if versions[key].secret]
    return {key: version for key, version in versions.items() if not version.secret}


def _zip_of(versions: Versions) -> Response:
    file = io.BytesIO()
    with write_archive(file) as add:
        for key, version in versions.items():
            add(key.group, key.service, version_from_wire(version))
    headers = {"content-disposition": 'attachment; filename="ss-govern-config.zip"'}
    return Response(file.getvalue(), media_type="application/zip", headers=headers)


def _is_too_long(items: Iterable[_Listed]) -> bool:
    return sum(item.size_bytes for _, item in items) > limits.CONFIG_CONSOLE_ZIP_BYTES_MAX
