"""Previews and publishes many items at once, for the pages of `transfer`.

Invariant: exactly the previewed changes are published. If the source or the destination has changed
since the preview, nothing is published.
"""

from __future__ import annotations

import hashlib
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import NamedTuple

from starlette.responses import Response

from ssgovern import limits
from ssgovern.capabilities.configuration import guards
from ssgovern.capabilities.configuration.console.effects import DetailChange, detail_changes
from ssgovern.capabilities.configuration.console.proposals import replacement_warnings
from ssgovern.capabilities.configuration.console.queries import forget_item
from ssgovern.capabilities.configuration.console.searches import forget_survey, notices_on
from ssgovern.capabilities.configuration.content.difference import Diff, previewed_difference
from ssgovern.capabilities.configuration.content.layouts import with_app
from ssgovern.capabilities.configuration.content.left_out import TransferNote
from ssgovern.capabilities.configuration.content.zips import Unpacked
from ssgovern.capabilities.configuration.http.bodies import ConfigItem
from ssgovern.capabilities.configuration.http.items import page_of_items
from ssgovern.capabilities.configuration.items_for import READ, ItemsFor
from ssgovern.capabilities.configuration.validating.formats import claim_on
from ssgovern.errors import InvalidArgumentError, LimitExceededError, SsGovernError
from ssgovern.model import ServiceKey
from ssgovern.model.topics import SCHEMA
from ssgovern.sdk.configuration import limits as config_limits
from ssgovern.sdk.configuration.drafts import new_version
from ssgovern.sdk.configuration.hazards import check_accepted
from ssgovern.sdk.configuration.review import reviewed
from ssgovern.server.api.http.console.calls import ConsoleCall, form_of
from ssgovern.server.api.http.console.preconditions import fingerprint
from ssgovern.server.api.http.console.site import Site, action_response, html
from ssgovern.wire.pb import configuration_pb2 as pb

_ASKER = "console"
_COMPARED_MAX = limits.CONSOLE_PAGE
"""Maximum number of diffs shown; further changes are only listed."""


Form = Mapping[str, str]


class Batch(NamedTuple):
    """Items to publish."""

    items: Sequence[tuple[ServiceKey, Unpacked]]
    """Each with its destination."""
    comment: str
    left_out: Sequence[TransferNote] = ()
    remarks: Sequence[TransferNote] = ()
    deletes: bool = False


class PreviewedChange(NamedTuple):
    """The change that a batch would make to one item."""

    key: ServiceKey
    item: Unpacked
    present: int
    """The version that the batch would replace; 0 for a new item."""
    compared: Diff | None = None
    fault: str = ""
    is_secret: bool = False
    details: Sequence[DetailChange] = ()


async def _check_hazards(
    stored: ItemsFor, changes: Sequence[PreviewedChange], *, deletes: bool
) -> None:
    """Raise before the first change if a node would refuse a later one."""
    asked: dict[str, list[pb.ReviewedItem]] = {}
    for key, content in (
        (change.key, change.item.content) for change in changes if claim_on(change.key.service)
    ):
        item = reviewed(key.group, key.service, None if deletes else content)
        asked.setdefault(key.namespace, []).append(item)
    for namespace, items in asked.items():
        configuration = await stored.configuration(namespace)
        check_accepted(await configuration.review_versions(items), stored.accepted)


class Batches:
    """Handles `/review/config/NAME` and `/do/config/NAME` for one source of items."""

    def __init__(
        self, site: Site, name: str, source: Callable[[ConsoleCall, Form], Awaitable[Batch]]
    ) -> None:
        self._site = site
        self._name = name
        self._source = source
        site.on("POST", f"/review/config/{name}", self.review)
        site.on("POST", f"/do/config/{name}", self.act)

    async def review(self, call: ConsoleCall) -> Response:
        """Return a preview of the changes, with the publish button."""
        form = await batch_form(call)
        try:
            batch = await self._source(call, form)
            changes, skipped = _chosen(await self._changes(call, batch), form)
        except (InvalidArgumentError, LimitExceededError) as error:
            if "hx-request" not in call.headers:
                raise
            # In place of the last preview, whose button must not stay.
            return html(call.renderer.piece("config_alert", call.renderer.fault(error)))
        keys = {change.key for change in changes}
        stored = ItemsFor.request(self._site, call.scope)
        shown: list[PreviewedChange] = []
        for change in () if batch.deletes else changes:
            fault, compared = change.fault, None
            try:
                if not keys & {_schema_of(change.key), change.key._replace(service=SCHEMA)}:
                    await stored.validate(change.key, _version(change.item))
            except InvalidArgumentError as error:
                fault = call.renderer.fault(error)
            if change.present and not change.is_secret and len(shown) < _COMPARED_MAX:
                compared = await self._compare(stored, change)
            shown.append(change._replace(compared=compared, fault=fault))
        shown = shown or changes
        is_wrong = any(change.fault for change in shown)
        notices = await notices_on(self._site, call, keys) if "ns" in form else []
        notices += [warning.message for warning in await replacement_warnings(call, stored, keys)]
        seen = "" if is_wrong else _fingerprint(changes)
        return html(
            call.renderer.piece("config_batch", self._name, shown, batch, seen, notices, skipped)
        )

    async def act(self, call: ConsoleCall) -> Response:
        """Publish the previewed changes."""
        form = await batch_form(call)
        batch = await self._source(call, form)
        changes, _ = _chosen(await self._changes(call, batch), form)
        if form.get("seen") != _fingerprint(changes) or any(change.fault for change in changes):
            raise InvalidArgumentError(call.renderer.say("batch_changed"), field="file")
        schemas = {_schema_of(change.key) for change in changes}
        stored = ItemsFor.request(self._site, call.scope)
        await _check_hazards(stored, changes, deletes=batch.deletes)
        proposed = 0
        for done, change in enumerate(changes):
            version = pb.ConfigVersion(deleted=True)
            if not batch.deletes:
                version = _version(change.item, batch.comment)
            # A new schema is normally checked against the present version of the item that it
            # describes. Skip that check (`force`) if this batch also replaces the item.
            force = change.key in schemas
            try:
                answer = await stored.publish(
                    change.key, version, if_version=change.present, force=force
                )
            except SsGovernError as error:
                if not done:
                    raise
                reason = f"{change.key.service}: {call.renderer.fault(error)}"
                told = call.renderer.say("batch_stopped", n=done, reason=reason)
                return action_response(told, failed=True)
            forget_item(call, change.key)
            forget_survey(call, stored)
            proposed += not answer.version.version
        text_key = "did_config_deletions" if batch.deletes else "did_config_batch"
        text_key += "_proposed" if proposed else ""
        say = call.renderer.say
        told = say(text_key, n=len(changes) - proposed, waiting=proposed)
        if batch.left_out:
            told = say("did_leave_out", told=told, n=len(batch.left_out))
        return action_response(told)

    async def _changes(self, call: ConsoleCall, batch: Batch) -> list[PreviewedChange]:
        """Return the items that would change, schemas first.

        Raises unless the caller may read and publish all of them.
        """
        found: dict[ServiceKey, PreviewedChange] = {}
        present: dict[tuple[str, str], dict[str, ConfigItem]] = {}
        keys: set[ServiceKey] = set()
        stored = ItemsFor.request(self._site, call.scope)
        for key, archived in sorted(
            batch.items, key=lambda item: not item[1].name.endswith(SCHEMA)
        ):
            if key in keys:
                twice = call.renderer.say("batch_twice", name=archived.name, group=key.group)
                raise InvalidArgumentError(twice, field="group")
            keys.add(key)
            for action in (READ, guards.DELETE if batch.deletes else guards.PUBLISH):
                stored.check(action, key)
            if key[:2] not in present:
                present[key[:2]] = await readable_items(stored, key.namespace, key.group)
            existing = present[key[:2]].get(archived.name)
            item = archived if existing is None else _completed(archived, existing)
            item = item._replace(labels=with_app(item.labels, item.app))
            if batch.deletes or existing is None or not _equals(item, existing):
                found[key] = _shown(call, key, item, existing)
        return list(found.values())

    async def _compare(self, stored: ItemsFor, change_: PreviewedChange) -> Diff:
        present = await stored.version(change_.key, change_.present)
        old, new = present.content, change_.item.content
        return await self._site.worker_queue.do(_ASKER, previewed_difference, old, new)


async def readable_items(stored: ItemsFor, namespace: str, group: str) -> dict[str, ConfigItem]:
    """Return the items of a group that the caller may read."""
    request = pb.ListConfigRequest(namespace=namespace, group=group, page_size=limits.LIST_PAGE_MAX)
    found: dict[str, ConfigItem] = {}
    while True:
        page = await page_of_items(stored, request)
        found.update((item.name, item) for item in page.items)
        if page.next_page_token is None:
            return found
        request.page_token = page.next_page_token


async def batch_form(call: ConsoleCall) -> Form:
    """Return the fields of a submitted form that are not empty."""
    form = await form_of(call, 12, config_limits.HTTP_CONFIG_BODY_BYTES_MAX)
    return {name: values[0] for name, values in form.items()}


def _chosen(changes: list[PreviewedChange], form: Form) -> tuple[list[PreviewedChange], int]:
    """Return the changes to make, and the number of existing items that the user skips."""
    chosen = [change for change in changes if not (change.present and "skip" in form)]
    return chosen, len(changes) - len(chosen)


def _schema_of(key: ServiceKey) -> ServiceKey:
    return key._replace(service=key.service + SCHEMA)


def _shown(
    call: ConsoleCall, key: ServiceKey, item: Unpacked, existing: ConfigItem | None
) -> PreviewedChange:
    if existing is None:
        return PreviewedChange(key, item, 0)
    fault = (
        ""
        if not existing.trial
        else call.renderer.say("trial_first", n=existing.trial, name=existing.name)
    )
    details = detail_changes(existing, _version(item))
    return PreviewedChange(key, item, existing.version, None, fault, existing.secret, details)


def _completed(item: Unpacked, present: ConfigItem) -> Unpacked:
    """Fill in the type, description and labels that the source does not state."""
    return item._replace(
        type=item.type or present.type,
        description=item.description or present.description,
        labels=item.labels or dict(sorted(present.labels.items())),
    )


def _equals(item: Unpacked, present: ConfigItem) -> bool:
    return hashlib.sha256(item.content).hexdigest() == present.checksum and (
        item.type,
        item.description,
        item.labels,
    ) == (present.type, present.description, present.labels)


def _version(item: Unpacked, comment: str = "") -> pb.ConfigVersion:
    return new_version(
        item.name,
        item.content,
        type_=item.type,
        description=item.description,
        labels=item.labels,
        comment=comment,
    )


def _fingerprint(changes: Sequence[PreviewedChange]) -> str:
    """Hash the changes, so that publishing can verify that they match the preview."""
    values = [(change.key, change.present, change.item) for change in changes]
    return fingerprint(values)
