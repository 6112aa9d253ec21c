"""The configuration pages: item list, versions, diffs and the editor.

Reads and writes go through `configuration.http`. Invariants: a publication was first compared with
the current version, and is rejected if that has changed since; syntax checks and diffs run outside
the event loop.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from starlette.responses import Response

from ssgovern import limits
from ssgovern.api.http.console.calls import Call, form_of, key_of
from ssgovern.api.http.console.look import Look, View, add_list, dom_id
from ssgovern.api.http.console.site import Page, Site, html, told
from ssgovern.api.http.problems import RefusedError
from ssgovern.capabilities.configuration.console import asking
from ssgovern.capabilities.configuration.console.asking import (
    difference_of,
    items_of,
    of_versions,
    versions_of,
)
from ssgovern.capabilities.configuration.console.difference import Compared, shown_difference
from ssgovern.capabilities.configuration.console.helpers import audience_text
from ssgovern.capabilities.configuration.console.proposals import (
    of_proposals,
    waiting_for,
    waiting_in,
)
from ssgovern.capabilities.configuration.console.transfer import Transfers
from ssgovern.capabilities.configuration.http.approving import decide, proposal_of
from ssgovern.capabilities.configuration.http.items import (
    Condition,
    History,
    change,
    check,
    read_version,
    secret_of,
    text_of,
    version_of,
)
from ssgovern.capabilities.configuration.sdk.content import type_of
from ssgovern.capabilities.configuration.sdk.syntax import TYPES
from ssgovern.errors import (
    InvalidArgumentError,
    NotFoundError,
    RevisionConflictError,
    SsGovernError,
)
from ssgovern.model import DEFAULT_GROUP, DEFAULT_NAMESPACE, ServiceKey, valid_key
from ssgovern.service.access import person_of
from ssgovern.transport.aside import WorkerQueue
from ssgovern.wire.pb import configuration_pb2 as pb

_ASKER = "console"
_COMMA = re.compile("[,，、]")


class Listing(NamedTuple):
    """The filter and cursor of the item list."""

    ns: str
    group: str
    q: str
    text: str
    """Text to search for in the contents."""
    after: str


class Content(NamedTuple):
    """An item's content, truncated for display."""

    text: str | None
    """None for binary content."""
    is_cut: bool


def add(site: Site) -> None:
    """Add the pages to a console."""
    pages = ConfigPages(site)
    item = "/config/{namespace}/{group}/{service}"
    site.page("/config", Page("config", pages.items, pages.of_items))
    site.page(item, Page("config_item", pages.item, pages.of_item, menu="config"))
    site.on("GET", "/config/edit", pages.form)
    site.on("POST", f"/review{item}", pages.review)
    site.on("POST", f"/do{item}/{{action}}", pages.act)
    Transfers(site)


class ConfigPages:
    """The pages of one console."""

    def __init__(self, site: Site) -> None:
        self._site = site
        self._backend = site.backend
        self._access = site.access
        self._aside = WorkerQueue(site.backend.runtime)

    # --- the list --------------------------------------------------------------------------

    async def items(self, call: Call) -> View:
        """The items of a group, page by page."""
        look, asked = call.look, listing_of(call)
        reach = None if self._access is None else self._access.reach(call.who, "config-read")
        request = pb.ListConfigRequest(
            namespace=asked.ns,
            group=asked.group,
            prefix=asked.q,
            search=asked.text,
            page_size=limits.CONSOLE_PAGE,
            page_token=asked.after,
        )
        found = await items_of(call, request, reach)
        view = View()
        fault = look.fault(found) if isinstance(found, SsGovernError) else ""
        lines = [] if isinstance(found, SsGovernError) else found.items
        following = None if isinstance(found, SsGovernError) else found.next_page_token
        view.pieces["config-pager"] = look.piece("config_pager", asked, following)
        view.pieces["config-empty"] = look.piece("emptiness", "config", not lines, fault)
        rows = (
            (
                dom_id("c", asked.ns, asked.group, each.name),
                look.piece("config_row", ServiceKey(asked.ns, asked.group, each.name), each),
            )
            for each in lines
        )
        add_list(view, "config", rows)
        waiting = await waiting_in(call, asked.ns, asked.group, reach)
        view.pieces["config-waiting"] = look.piece("config_waiting", waiting)
        return view

    def of_items(self, call: Call) -> dict[str, object]:
        """Return the extra template values of the list page."""
        may_publish = self._access is None or not self._access.enforced
        if not may_publish and call.who is not None:
            may_publish = "config-publish" in (*call.who.everywhere, *call.who.somewhere)
        return {"asked": listing_of(call), "may_publish": may_publish}

    # --- an item ---------------------------------------------------------------------------

    async def item(self, call: Call) -> View:
        """An item's page: a version or a diff, any trial, and the history."""
        key, look, view = key_of(call), call.look, View()
        self._check(call, "config-read", key)
        may_approve = self._access is None or self._access.allows(call.who, "config-approve", key)
        waiting = await waiting_for(call, key, self._compare)
        me = "" if call.who is None else person_of(call.who.name)
        view.pieces["config-proposals"] = look.piece(
            "config_proposals", key, waiting, may_approve, me
        )
        found = await versions_of(call, key)
        if isinstance(found, SsGovernError):
            is_new = bool(waiting) and isinstance(found, NotFoundError)
            view.pieces["config-facts"] = (
                look.piece("config_unpublished")
                if is_new
                else look.piece("config_fault", look.fault(found))
            )
            view.pieces["config-trial"] = look.piece("config_no_trial")
            view.pieces["config-content"] = look.piece("config_nothing")
            view.pieces["config-history"] = look.piece("config_history", key, None)
            return view
        versions = found.versions
        may_publish = self._may_edit(call, key)
        number, against = (_number(call.query.get(name, "")) for name in ("version", "against"))
        by_number = {each.version: each for each in versions}
        shown = by_number.get(number) or by_number.get(found.present) or versions[0]
        view.pieces["config-facts"] = look.piece("config_facts", key, shown, found, may_publish)
        view.pieces["config-trial"] = await self._trial(call, key, found, may_publish)
        if against and against != shown.version:
            old, new = sorted((against, shown.version))
            compared, fault = await self._difference(call, key, found, old, new)
            view.pieces["config-content"] = look.piece(
                "config_difference", old, new, compared, fault
            )
        elif shown.deleted:
            view.pieces["config-content"] = look.piece("config_nothing")
        elif shown.secret:
            may_read = self._access is None or self._access.allows(
                call.who, "config-read-secret", key
            )
            view.pieces["config-content"] = look.piece("config_secret", key, shown, may_read)
        else:
            content = await asking.version_of(call, key, shown.version, _content_of)
            fault = look.fault(content) if isinstance(content, SsGovernError) else ""
            view.pieces["config-content"] = look.piece(
                "config_content", key, shown, None if fault else content, fault
            )
        view.pieces["config-history"] = look.piece(
            "config_history", key, found, shown.version, may_publish
        )
        return view

    async def _trial(self, call: Call, key: ServiceKey, found: History, may_publish: bool) -> str:
        """Render a trial's audience and diff."""
        look = call.look
        if not found.trial:
            return look.piece("config_no_trial")
        compared, fault = await self._difference(call, key, found, found.present, found.trial)
        return look.piece("config_trial", key, found, compared, fault, may_publish)

    async def _difference(
        self, call: Call, key: ServiceKey, found: History, old: int, new: int
    ) -> tuple[Compared | None, str]:
        """Return the difference between two versions, or why there is none to show."""
        if any(each.secret for each in found.versions if each.version in (old, new)):
            return None, call.look.say("secret_compared")
        compared = await difference_of(call, key, old, new, self._compare)
        if isinstance(compared, SsGovernError):
            return None, call.look.fault(compared)
        return compared, ""

    def of_item(self, call: Call) -> dict[str, object]:
        """Return the extra template values of an item's page."""
        return {"key": key_of(call)}

    # --- editing ---------------------------------------------------------------------------

    async def form(self, call: Call) -> Response:
        """Return the form that edits or creates an item."""
        asked = listing_of(call)
        key = valid_key(asked.ns, asked.group, call.query.get("item", "").strip())
        self._check_edit(call, key)
        present = await self._present(call, key)
        text = text_of(present)
        if text is None:
            raise InvalidArgumentError(call.look.say("content_binary"), field="content")
        values: dict[str, object] = {
            "key": key,
            "v": present,
            "text": text,
            "types": TYPES,
            "content_max": limits.CONFIG_CONTENT_BYTES_MAX,
            "comment_max": limits.CONFIG_COMMENT_BYTES_MAX,
        }
        return self._site.whole(call, "config_edit", "config", values)

    async def review(self, call: Call) -> Response:
        """Return the diff for a submitted form, with the publish button."""
        key, look = key_of(call), call.look
        self._check_edit(call, key)
        form = await _form(call)
        present, wanted = await self._present(call, key), _version_of(form)
        fault = ""
        try:
            await check(self._backend, key, wanted, _secret_of(form))
        except InvalidArgumentError as error:
            fault = error.message
        changed = None
        if not present.secret:
            changed = await self._compare(text_of(present) or "", wanted.content.decode())
        began = _number(_said(form, "version"))
        is_same = present.version > 0 and _marks(present) == _marks(wanted)
        seen = _marks(wanted)
        return html(look.piece("config_review", key, present, changed, fault, is_same, began, seen))

    async def act(self, call: Call) -> Response:
        """Publish, restore or delete, or act on a trial."""
        key, look, action = key_of(call), call.look, call.names["action"]
        at, before = (_number(call.query.get(name, "")) for name in ("at", "version"))
        if action == "reveal":
            self._check(call, "config-read-secret", key)
            found = await secret_of(self._backend, key, before)
            return html(look.piece("config_revealed", text_of(found)))
        if action in ("approve", "refuse"):
            is_own = action == "refuse" and await self._has_proposed(call, key, before)
            self._check(call, "config-read" if is_own else "config-approve", key)
            return await self._decide(call, key, before, approve=action == "approve")
        self._check(call, "config-publish", key)
        secret = None
        match action:
            case "publish":
                form = await _form(call)
                wanted, at = _version_of(form), _number(_said(form, "at"))
                if _said(form, "seen") != _marks(wanted):
                    raise InvalidArgumentError(look.say("review_again"), field="content")
                secret = _secret_of(form)
                if _said(form, "to") == "some":
                    wanted.audience.CopyFrom(_audience_of(look, form))
            case "restore":
                wanted = pb.ConfigVersion(restores=before)
            case "promote":
                wanted = pb.ConfigVersion(restores=at, comment=look.say("promoted_n", n=at))
            case "abandon":
                wanted = pb.ConfigVersion(restores=before, comment=look.say("abandoned_n", n=at))
            case "share":
                self._check(call, "config-read", key)
                form, trial = await _form(call), await version_of(self._backend.gateway, key, at)
                wanted = pb.ConfigVersion(restores=at, audience=trial.audience)
                wanted.audience.percent = _share_of(look, form)
            case "delete":
                wanted = pb.ConfigVersion(deleted=True)
            case _:
                raise NotFoundError(look.say("not_found_text"))
        if wanted.HasField("audience") and wanted.audience == pb.ConfigAudience(percent=100):
            raise InvalidArgumentError(look.say("trial_everybody"), field="percent")
        try:
            answer = await change(
                self._backend, call.scope, key, wanted, Condition(at), secret=secret
            )
        except RefusedError as refused:
            # Unwrap it, so that the console translates it like other errors.
            raise refused.error from None
        call.recalled.forget(of_versions(key))
        number = answer.version.version
        if not number:
            call.recalled.forget(of_proposals(key.namespace, key.group))
            return told(look.say("did_config_propose", name=key.service))
        if answer.version.HasField("audience"):
            who = audience_text(look, answer.version.audience)
            return told(look.say("did_config_trial", name=key.service, n=number, who=who))
        done = "did_config_delete" if action == "delete" else "did_config_publish"
        return told(look.say(done, name=key.service, n=number))

    async def _has_proposed(self, call: Call, key: ServiceKey, number: int) -> bool:
        found = await proposal_of(self._backend.gateway, key, number)
        return call.who is not None and person_of(found.version.author) == person_of(call.who.name)

    async def _decide(self, call: Call, key: ServiceKey, number: int, *, approve: bool) -> Response:
        gateway = self._backend.gateway
        answer = await decide(gateway, call.scope, key, number, approve=approve)
        call.recalled.forget(of_versions(key))
        call.recalled.forget(of_proposals(key.namespace, key.group))
        done = "did_config_publish" if approve else "did_config_refuse"
        return told(call.look.say(done, name=key.service, n=answer.version.version))

    async def _compare(self, old: str, new: str) -> Compared:
        return await self._aside.do(_ASKER, shown_difference, old, new)

    async def _present(self, call: Call, key: ServiceKey) -> pb.ConfigVersion:
        """Return the version to edit, or an empty version 0 for a new item.

        Raises RevisionConflictError during a trial, which the edit would silently end.
        """
        try:
            found = await read_version(self._backend.gateway, key)
        except NotFoundError:
            return pb.ConfigVersion(type=type_of(key.service))
        if found.trial:
            raise RevisionConflictError(
                call.look.say("trial_first", n=found.trial, name=key.service)
            )
        [present] = found.versions
        return present

    # --- rights ----------------------------------------------------------------------------

    def _check(self, call: Call, action: str, key: ServiceKey) -> None:
        if self._access is not None:
            self._access.check(call.who, action, *key)

    def _check_edit(self, call: Call, key: ServiceKey) -> None:
        """Require both rights, because the editor shows the current content."""
        self._check(call, "config-read", key)
        self._check(call, "config-publish", key)

    def _may_edit(self, call: Call, key: ServiceKey) -> bool:
        return self._access is None or self._access.allows(call.who, "config-publish", key)


# --- forms --------------------------------------------------------------------------------


def listing_of(call: Call) -> Listing:
    """Parse the item list's query."""
    said = {
        name: call.query.get(name, "").strip()[: limits.NAME_CHARS_MAX]
        for name in ("ns", "group", "q", "text", "after")
    }
    ns, group = said["ns"] or DEFAULT_NAMESPACE, said["group"] or DEFAULT_GROUP
    return Listing(
        ns, group, said["q"], said["text"][: limits.CONFIG_SEARCH_CHARS_MAX], said["after"]
    )


async def _form(call: Call) -> Mapping[str, Sequence[str]]:
    return await form_of(call, 16, limits.HTTP_CONFIG_BODY_BYTES_MAX)


def _said(form: Mapping[str, Sequence[str]], name: str) -> str:
    return next(iter(form.get(name, ())), "")


def _secret_of(form: Mapping[str, Sequence[str]]) -> bool | None:
    """Return the form's secret flag, or None to leave it unchanged."""
    said = _said(form, "secret")
    return said == "yes" if said else None


def _version_of(form: Mapping[str, Sequence[str]]) -> pb.ConfigVersion:
    """Return the version that a form submits, normalizing the browser's CRLF line endings."""
    labels = {}
    for line in filter(None, map(str.strip, _said(form, "labels").splitlines())):
        name, is_pair, value = line.partition("=")
        if not is_pair:
            raise InvalidArgumentError(f"label {line[:100]!r}: write name=value", field="labels")
        labels[name.strip()] = value.strip()
    return pb.ConfigVersion(
        type=_said(form, "type"),
        content=_said(form, "content").replace("\r\n", "\n").encode(),
        comment=_said(form, "comment").strip(),
        description=_said(form, "description").replace("\r\n", "\n").strip(),
        labels=labels,
    )


def _audience_of(look: Look, form: Mapping[str, Sequence[str]]) -> pb.ConfigAudience:
    """Return the trial audience that a form selects."""
    names, zones = (
        [each.strip() for each in _COMMA.split(_said(form, name)) if each.strip()]
        for name in ("names", "zones")
    )
    return pb.ConfigAudience(names=names, zones=zones, percent=_share_of(look, form))


def _share_of(look: Look, form: Mapping[str, Sequence[str]]) -> int:
    said = _said(form, "percent").strip().removesuffix("%").strip()
    share = _number(said) if said else 100
    if not 1 <= share <= 100:
        raise InvalidArgumentError(look.say("share_wrong"), field="percent")
    return share


def _marks(version: pb.ConfigVersion) -> str:
    """Hash a version's type, content, description and labels, but not its comment."""
    said = (version.type, version.content, version.description, sorted(version.labels.items()))
    return hashlib.sha256(repr(said).encode()).hexdigest()


def _number(text: str) -> int:
    return int(text) if text.isascii() and text.isdigit() and len(text) <= 18 else 0


# --- texts --------------------------------------------------------------------------------


def _content_of(version: pb.ConfigVersion) -> Content:
    """Truncate a version's content, because live updates may send it repeatedly."""
    text, most = text_of(version), limits.CONFIG_TOLD_BYTES_MAX
    return Content(None if text is None else text[:most], text is not None and len(text) > most)
