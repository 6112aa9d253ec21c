"""Zip export and import of items in the console.

The `zips` module knows the archive layouts. Invariants: an import publishes exactly the changes
that were previewed, and is rejected if any has changed since; archives are unpacked outside the
event loop, up to a size limit.
"""

from __future__ import annotations

import hashlib
import io
from base64 import b64decode
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from starlette.responses import Response

from ssgovern import limits
from ssgovern.api.http.console.calls import ConsoleCall, form_of
from ssgovern.api.http.console.site import Site, action_response, html
from ssgovern.api.http.problems import RefusedError
from ssgovern.capabilities.configuration.difference import Diff, shown_difference
from ssgovern.capabilities.configuration.http.bodies import ConfigItem
from ssgovern.capabilities.configuration.http.items import (
    Condition,
    change,
    check,
    page_of_items,
    read_version,
)
from ssgovern.capabilities.configuration.sdk.documents import version_from_wire
from ssgovern.capabilities.configuration.zips import Unpacked, unpack, write_archive
from ssgovern.errors import InvalidArgumentError, LimitExceededError
from ssgovern.model import DEFAULT_GROUP, DEFAULT_NAMESPACE, ServiceKey, valid_key
from ssgovern.model.topics import SCHEMA
from ssgovern.transport.worker_queue import WorkerQueue
from ssgovern.wire.pb import configuration_pb2 as pb

_ASKER = "console"
_COMPARED_MAX = 20
"""Maximum number of diffs shown; further changes are only listed."""


Form = Mapping[str, str]


class ImportPreview(NamedTuple):
    """The change that importing an archive would make to one item."""

    key: ServiceKey
    item: Unpacked
    present: int
    """The version that the import would replace; 0 for a new item."""
    compared: Diff | None = None
    fault: str = ""
    is_secret: bool = False


class Transfers:
    """Request handlers for the export and import pages."""

    def __init__(self, site: Site) -> None:
        self._site = site
        self._backend = site.backend
        self._access = site.access
        self._worker_queue = WorkerQueue(site.backend.runtime)
        site.on("GET", "/config/export", self.export)
        site.on("GET", "/config/import", self.form)
        site.on("POST", "/review/config/import", self.review)
        site.on("POST", "/do/config/import", self.act)

    async def export(self, call: ConsoleCall) -> Response:
        """Return a zip file of a group's non-secret items that the caller may read."""
        namespace = call.query.get("ns") or DEFAULT_NAMESPACE
        group = call.query.get("group") or DEFAULT_GROUP
        file, size = io.BytesIO(), 0
        with write_archive(file, group) as add:
            for each in (await self._items(call, namespace, group)).values():
                if each.secret:
                    continue
                size += each.size_bytes
                if size > limits.CONFIG_CONSOLE_ZIP_BYTES_MAX:
                    raise LimitExceededError(
                        call.renderer.say("zip_too_long"), limit=limits.CONFIG_CONSOLE_ZIP_BYTES_MAX
                    )
                key = ServiceKey(namespace, group, each.name)
                [found] = (await read_version(self._backend.gateway, key, each.version)).versions
                add(each.name, version_from_wire(found))
        headers = {"content-disposition": 'attachment; filename="ss-govern-config.zip"'}
        return Response(file.getvalue(), media_type="application/zip", headers=headers)

    async def form(self, call: ConsoleCall) -> Response:
        """Return the upload form."""
        namespace = call.query.get("ns") or DEFAULT_NAMESPACE
        values: dict[str, object] = {
            "ns": namespace,
            "file_max": limits.CONFIG_CONSOLE_FILE_BYTES_MAX,
        }
        return self._site.whole(call, "config_import", "config", values)

    async def review(self, call: ConsoleCall) -> Response:
        """Return a preview of an import, with the publish button."""
        changes = await self._changes(call, await _form(call))
        keys = {each.key for each in changes}
        shown: list[ImportPreview] = []
        for each in changes:
            fault, compared = each.fault, None
            try:
                if not keys & {_schema_of(each.key), each.key._replace(service=SCHEMA)}:
                    await check(self._backend, each.key, _version(each.item))
            except InvalidArgumentError as error:
                fault = error.message
            if each.present and not each.is_secret and len(shown) < _COMPARED_MAX:
                compared = await self._compare(each)
            shown.append(each._replace(compared=compared, fault=fault))
        is_wrong = any(each.fault for each in shown)
        return html(
            call.renderer.piece("config_import_review", shown, is_wrong, _fingerprint(changes))
        )

    async def act(self, call: ConsoleCall) -> Response:
        """Publish the previewed changes."""
        form = await _form(call)
        changes = await self._changes(call, form)
        if form.get("seen") != _fingerprint(changes) or any(each.fault for each in changes):
            raise InvalidArgumentError(call.renderer.say("review_again"), field="file")
        schemas = {_schema_of(each.key) for each in changes}
        for each in changes:
            version = _version(each.item, call.renderer.say("config_imported"))
            condition = Condition(each.present)
            # Skip validating the existing item against a new schema if this import also replaces
            # that item.
            force = each.key in schemas
            try:
                await change(self._backend, call.scope, each.key, version, condition, force=force)
            except RefusedError as refused:
                raise refused.error from None
        return action_response(call.renderer.say("did_config_import", n=len(changes)))

    # --- planning an import ----------------------------------------------------------------

    async def _changes(self, call: ConsoleCall, form: Form) -> list[ImportPreview]:
        """Return the items that the archive would change, schemas first.

        Raises unless the caller may read and publish every item in the archive.
        """
        try:
            raw = b64decode(form.get("file", ""), validate=True)
        except ValueError:
            raw = b""
        if not raw:
            raise InvalidArgumentError(call.renderer.say("zip_missing"), field="file")
        most = limits.CONFIG_CONSOLE_ZIP_BYTES_MAX
        items = await self._worker_queue.do(_ASKER, unpack, raw, form.get("env", "").strip(), most)
        namespace, into = form.get("ns") or DEFAULT_NAMESPACE, form.get("group", "").strip()
        found: dict[ServiceKey, ImportPreview] = {}
        present: dict[str, dict[str, ConfigItem]] = {}
        for each in sorted(items, key=lambda item: not item.name.endswith(SCHEMA)):
            key = valid_key(namespace, into or each.group or DEFAULT_GROUP, each.name)
            if self._access is not None:
                for action in ("config-read", "config-publish"):
                    self._access.check(call.who, action, *key)
            if key.group not in present:
                present[key.group] = await self._items(call, namespace, key.group)
            existing = present[key.group].get(each.name)
            if existing is None or not _equals(each, existing):
                found[key] = _shown(call, key, each, existing)
        return list(found.values())

    async def _items(self, call: ConsoleCall, namespace: str, group: str) -> dict[str, ConfigItem]:
        """Return the items of a group that the caller may read."""
        reach = None if self._access is None else self._access.reach(call.who, "config-read")
        request = pb.ListConfigRequest(
            namespace=namespace, group=group, page_size=limits.LIST_PAGE_MAX
        )
        found: dict[str, ConfigItem] = {}
        while True:
            page = await page_of_items(self._backend.gateway, request, reach)
            found.update((each.name, each) for each in page.items)
            if page.next_page_token is None:
                return found
            request.page_token = page.next_page_token

    async def _compare(self, change_: ImportPreview) -> Diff:
        gateway = self._backend.gateway
        [present] = (await read_version(gateway, change_.key, change_.present)).versions
        old, new = (
            each.decode("utf-8", "replace") for each in (present.content, change_.item.content)
        )
        return await self._worker_queue.do(_ASKER, shown_difference, old, new)


async def _form(call: ConsoleCall) -> Form:
    form = await form_of(call, 8, limits.HTTP_CONFIG_BODY_BYTES_MAX)
    return {name: values[0] for name, values in form.items()}


def _schema_of(key: ServiceKey) -> ServiceKey:
    return key._replace(service=key.service + SCHEMA)


def _shown(
    call: ConsoleCall, key: ServiceKey, item: Unpacked, existing: ConfigItem | None
) -> ImportPreview:
    if existing is None:
        return ImportPreview(key, item, 0)
    fault = (
        ""
        if not existing.trial
        else call.renderer.say("trial_first", n=existing.trial, name=existing.name)
    )
    return ImportPreview(key, item, existing.version, fault=fault, is_secret=existing.secret)


def _equals(item: Unpacked, present: ConfigItem) -> bool:
    return hashlib.sha256(item.content).hexdigest() == present.checksum and (
        item.type,
        item.description,
        dict(item.labels),
    ) == (present.type, present.description, present.labels)


def _version(item: Unpacked, comment: str = "") -> pb.ConfigVersion:
    return pb.ConfigVersion(
        type=item.type,
        content=item.content,
        description=item.description,
        labels=dict(item.labels),
        comment=comment,
    )


def _fingerprint(changes: Sequence[ImportPreview]) -> str:
    """Hash the changes, to verify that the published ones are those previewed."""
    values = [(each.key, each.present, each.item) for each in changes]
    return hashlib.sha256(repr(values).encode()).hexdigest()
