"""An item's pages: versions, diffs and the editor.

Reads and writes go through `ItemsFor`. Invariants: the user reviews a diff against the
current version before publishing an edit, and the edit is rejected if the item has changed since;
syntax checks and diffs run outside the event loop.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from functools import partial
from typing import NamedTuple
from urllib.parse import urlencode

from starlette.responses import Response

from ssgovern import limits
from ssgovern.capabilities.configuration import guards
from ssgovern.capabilities.configuration.comments import GeneratedComment
from ssgovern.capabilities.configuration.console import (
    approvals,
    environments,
    listing,
    namespace_pages,
    overview,
)
from ssgovern.capabilities.configuration.console.proposals import (
    decide,
    own_proposals,
    previews,
    replacement_warnings,
)
from ssgovern.capabilities.configuration.console.queries import (
    ItemQueries,
    forget_item,
)
from ssgovern.capabilities.configuration.console.searches import (
    forget_survey,
    items_by_namespace,
    notices_on,
    search_hits,
)
from ssgovern.capabilities.configuration.console.template_globals import audience_text, is_editable
from ssgovern.capabilities.configuration.console.transfer import Transfers
from ssgovern.capabilities.configuration.content.difference import Diff, shown_difference
from ssgovern.capabilities.configuration.content.layouts import NACOS_GROUP
from ssgovern.capabilities.configuration.content.merging import marked_line, merge
from ssgovern.capabilities.configuration.content.saved_files import read_saved
from ssgovern.capabilities.configuration.http.bodies import ConfigFollowers
from ssgovern.capabilities.configuration.http.items import History, text_of
from ssgovern.capabilities.configuration.items_for import (
    APPROVE,
    PUBLISH,
    READ,
    READ_SECRET,
    ItemsFor,
)
from ssgovern.capabilities.configuration.validating.formats import title_of
from ssgovern.errors import (
    InvalidArgumentError,
    LimitExceededError,
    NotFoundError,
    RevisionConflictError,
    SsGovernError,
)
from ssgovern.input_problems import InputProblem
from ssgovern.model import DEFAULT_GROUP, DEFAULT_NAMESPACE, ServiceKey, valid_key
from ssgovern.sdk.configuration import limits as config_limits
from ssgovern.sdk.configuration.content import type_of
from ssgovern.sdk.configuration.hazards import EMPTY_SECRET, refuse_unless_accepted
from ssgovern.sdk.configuration.syntax import TYPES
from ssgovern.server.api.http.console.calls import (
    ConsoleCall,
    form_of,
    is_granted,
    key_of,
    query_of,
)
from ssgovern.server.api.http.console.preconditions import fingerprint
from ssgovern.server.api.http.console.rendering import Renderer, View
from ssgovern.server.api.http.console.site import Page, SearchSource, Site, action_response, html
from ssgovern.wire.pb import configuration_pb2 as pb

_ASKER = "console"
_COMMA = re.compile("[,，、]")


class Content(NamedTuple):
    """An item's content, truncated for display."""

    text: str | None
    """The text to display, or None if the content is binary."""
    is_cut: bool
    form: str
    """The encoding detected for content that is not UTF-8 text; otherwise empty."""


class MergedEdit(NamedTuple):
    """An edit merged with what was published while it was made."""

    theirs: Diff
    fields: dict[str, str]
    """The merged values of the form's fields."""
    conflicts: int


class _Review(NamedTuple):
    """An edit beside the version that it would replace."""

    present: pb.ConfigVersion
    wanted: pb.ConfigVersion
    compared: Diff | None
    """None if either content is secret."""
    is_same: bool
    keeps_content: bool
    began: int
    seen: str
    overtaken: MergedEdit | None


def add(site: Site) -> None:
    """Add the pages to a console."""
    pages = ConfigPages(site)
    item = "/config/{namespace}/{group}/{service}"
    items = Page(
        "config",
        partial(listing.items, site),
        listing.of_items,
        wait_ms=limits.CONSOLE_TIMEOUT_MS,
        tab="config",
        service=listing.owner_of,
        namespaces="any",
    )
    site.page("/config", items)
    site.namespaces.sources["config"] = partial(items_by_namespace, site)
    site.on("GET", "/config/matching", partial(listing.matching, site))
    site.search_sources.append(SearchSource("config", partial(search_hits, site)))
    site.overview_parts["config-proposed"] = partial(overview.waiting, site)
    site.page(item, Page("config_item", pages.item, pages.of_item, menu="config"))
    site.on("GET", "/config/edit", pages.form)
    site.on("POST", f"/review{item}", pages.review)
    site.on("POST", f"/do{item}/{{action}}", pages.act)
    Transfers(site)
    namespace_pages.add(site)
    environments.add(site)
    approvals.add(site)


class ConfigPages:
    """Request handlers for the console's configuration pages."""

    def __init__(self, site: Site) -> None:
        self._site = site
        self._worker_queue = site.worker_queue

    # --- an item ---------------------------------------------------------------------------

    async def item(self, call: ConsoleCall) -> View:
        """Render an item's page, with one version or a diff, any trial, and the history."""
        key, renderer, view = key_of(call), call.renderer, View()
        stored, queries = self._stored(call), ItemQueries(self._site, call, key)
        may_approve, may_publish = stored.allows(APPROVE, key), stored.allows(PUBLISH, key)
        chosen = _number(call.query.get("proposal", ""))
        waiting, closed = await previews(call, queries, self._compare, chosen)
        followers, found = await queries.followers(), await queries.versions()
        known = None if isinstance(followers, SsGovernError) else followers
        rights = may_approve, may_publish, stored.allows(READ_SECRET, key)
        view.pieces["config-proposals"] = renderer.piece(
            "config_proposals", key, waiting, known, *rights
        )
        view.pieces["config-closed"] = renderer.piece("config_closed_proposals", closed)
        fault = renderer.fault(followers) if isinstance(followers, SsGovernError) else ""
        trial = 0 if isinstance(found, SsGovernError) else found.trial
        view.pieces["config-followers"] = renderer.piece(
            "config_followers", followers, fault, trial, limits.CONSOLE_PAGE
        )
        warnings = (
            () if isinstance(found, SsGovernError) else await queries.warnings(found.versions[0])
        )
        view.pieces["config-warnings"] = renderer.piece("config_warnings", warnings)
        if isinstance(found, SsGovernError):
            is_absent = isinstance(found, NotFoundError)
            why = renderer.say("config_absent") if is_absent else renderer.fault(found)
            view.pieces["config-facts"] = (
                renderer.piece("config_unpublished")
                if is_absent and (waiting or closed)
                else renderer.piece("config_fault", why)
            )
            view.pieces["config-trial"] = renderer.piece("config_no_trial")
            view.pieces["config-content"] = renderer.piece("config_nothing")
            view.pieces["config-history"] = renderer.piece("config_history", key, None)
            return view
        versions = found.versions
        number, against = (_number(call.query.get(name, "")) for name in ("version", "against"))
        by_number = {version.version: version for version in versions}
        shown = by_number.get(number) or by_number.get(found.present) or versions[0]
        view.pieces["config-facts"] = renderer.piece(
            "config_facts", key, shown, found, may_publish, is_granted(call, PUBLISH)
        )
        view.pieces["config-trial"] = await self._trial(call, queries, found, known, may_publish)
        if against and against != shown.version:
            old, new = sorted((against, shown.version))
            compared, fault = await self._difference(call, queries, found, old, new)
            view.pieces["config-content"] = renderer.piece(
                "config_difference", old, new, compared, fault
            )
        elif shown.deleted:
            view.pieces["config-content"] = renderer.piece("config_nothing")
        elif shown.secret:
            may_read = stored.allows(READ_SECRET, key)
            view.pieces["config-content"] = renderer.piece("config_secret", key, shown, may_read)
        else:
            content = await queries.version(shown.version, _content_of)
            fault = renderer.fault(content) if isinstance(content, SsGovernError) else ""
            view.pieces["config-content"] = renderer.piece(
                "config_content", key, shown, None if fault else content, fault
            )
        view.pieces["config-history"] = renderer.piece(
            "config_history", key, found, shown.version, may_publish
        )
        return view

    async def _trial(
        self,
        call: ConsoleCall,
        queries: ItemQueries,
        found: History,
        followers: ConfigFollowers | None,
        may_publish: bool,
    ) -> str:
        """Render a trial's audience and diff."""
        renderer = call.renderer
        if not found.trial:
            return renderer.piece("config_no_trial")
        compared, fault = await self._difference(call, queries, found, found.present, found.trial)
        return renderer.piece(
            "config_trial", queries.key, found, followers, compared, fault, may_publish
        )

    async def _difference(
        self, call: ConsoleCall, queries: ItemQueries, found: History, old: int, new: int
    ) -> tuple[Diff | None, str]:
        """Return `(diff, "")` for two versions, or `(None, reason)` if no diff can be shown."""
        # The newest version stands for those beyond this page, whose diff may be in the cache.
        compared_numbers = old, new, found.versions[0].version
        if any(version.secret for version in found.versions if version.version in compared_numbers):
            return None, call.renderer.say("secret_compared")
        if old < found.oldest:
            # The cache may still hold a diff with a version that was purged since.
            gone = NotFoundError(f"{queries.key.service} has no version {old}", oldest=found.oldest)
            return None, call.renderer.fault(gone)
        compared = await queries.difference(old, new, self._compare)
        if isinstance(compared, SsGovernError):
            return None, call.renderer.fault(compared)
        return compared, ""

    def of_item(self, call: ConsoleCall) -> dict[str, object]:
        """Return the extra template values of an item's page."""
        return {"key": key_of(call)}

    # --- editing ---------------------------------------------------------------------------

    async def form(self, call: ConsoleCall) -> Response:
        """Return the form that edits or creates an item."""
        ns, group, name = (
            call.query.get(parameter, "").strip() for parameter in ("ns", "group", "item")
        )
        ns = await self._site.namespaces.typed(call, ns) or DEFAULT_NAMESPACE
        key = valid_key(ns, group or DEFAULT_GROUP, name)
        if (
            group == NACOS_GROUP
            and not (await self._stored(call).unrestricted().latest(key)).present
        ):
            # An item that is already in a group of this very name can still be edited.
            key = key._replace(group=DEFAULT_GROUP)
        call.query["ns"] = ns
        self._check_edit(call, key)
        present = await self._present(call, key)
        proposal = 0 if present.secret else await self._editable_proposal(call, key)
        continued = _number(call.query.get("proposal", ""))
        proposed = None
        if call.query.get("from") == "proposal" and (continued := continued or proposal):
            proposed = await self._stored(call).proposal(key, continued, closed=True)
            if not is_editable(proposed):
                raise InvalidArgumentError(call.renderer.say("proposal_no_text"), field="content")
            is_closed = proposed.status.state > proposed.status.OUTDATED
            if is_closed and (editor := self._site.proposal_editor(key, continued)):
                return Response(status_code=303, headers={"location": editor})
            present, proposal = proposed.version, 0
            # The review then offers to merge any version that was published since.
            present.version = proposed.base
        text = text_of(present)
        if text is None:
            raise InvalidArgumentError(call.renderer.say("content_binary"), field="content")
        values: dict[str, object] = {
            "key": key,
            "notices": [] if present.version else await notices_on(self._site, call, [key]),
            "is_taken": bool(present.version and call.query.get("new")),
            "line": _number(call.query.get("line", "")),
            "back": _back(call),
            "v": present,
            "proposal": proposal,
            "continued": continued,
            "proposed": proposed,
            "text": text,
            "is_crlf": 2 * text.count("\r\n") > text.count("\n"),
            "hint": call.query.get("hint", "")[:200],
            "types": TYPES,
            "content_max": config_limits.CONFIG_CONTENT_BYTES_MAX,
            "comment_max": config_limits.CONFIG_COMMENT_BYTES_MAX,
        }
        return self._site.whole(call, "config_edit", "config", values)

    async def _editable_proposal(self, call: ConsoleCall, key: ServiceKey) -> int:
        """Return the number of the user's proposal if the form can hold all of it; otherwise 0."""
        own = await own_proposals(call, self._stored(call), [key])
        return next((proposal.version.proposal for proposal in own if is_editable(proposal)), 0)

    async def review(self, call: ConsoleCall) -> Response:
        """Return the diff for a submitted form, with the publish button, or `only` its fault."""
        key, renderer = key_of(call), call.renderer
        self._check_edit(call, key)
        form = await _form(call)
        if call.query.get("only") == "reach":
            return html(await self._reach(call, key, form))
        if "only" in call.query:
            return html(await self._fault(call, key, form))
        present, began = await self._present(call, key), _number(_field(form, "version"))
        if fault := await self._fault(call, key, form):
            return html(fault)
        wanted, secret = _version_of(form), _secret_of(form)
        seen, is_kept = _fingerprint(wanted, secret), _keeps_content(form)
        wanted.secret = present.secret if secret is None else secret
        changed = overtaken = None
        if not (present.secret or wanted.secret):
            changed = await self._compare(present.content, wanted.content)
        if present.version not in (0, began) and not present.secret:
            overtaken = await self._merged(call, key, began, present, wanted)
        is_same = present.version > 0 and (
            _fingerprint(present, present.secret) == _fingerprint(wanted, wanted.secret)
        )
        continued = _number(_field(form, "continued"))
        replaced = await replacement_warnings(call, self._stored(call), [key], continued)
        warnings = [] if is_same else replaced
        warnings += [] if is_kept else await self._stored(call).warnings(key, _version_of(form))
        if continued:
            proposed = await self._stored(call).proposal(key, continued, closed=True)
            if proposed.version.HasField("audience"):
                wanted.audience.CopyFrom(proposed.version.audience)
        owner = re.split("[./]", key.service.removeprefix("@"))[0]
        review = _Review(present, wanted, changed, is_same, is_kept, began, seen, overtaken)
        return html(
            renderer.piece("config_warnings", warnings)
            + renderer.piece("config_review", key, review, _back(call), owner)
        )

    async def _reach(
        self, call: ConsoleCall, key: ServiceKey, form: Mapping[str, Sequence[str]]
    ) -> str:
        """Render how many programs the chosen audience has now."""
        renderer, to = call.renderer, _field(form, "to")
        if to == "rollout":
            return ""
        try:
            audience = _audience_of(renderer, form) if to == "some" else None
        except InvalidArgumentError as error:
            return renderer.piece("config_alert", renderer.fault(error))
        followers = await ItemQueries(self._site, call, key).followers()
        if isinstance(followers, SsGovernError):
            return renderer.piece("config_alert", renderer.fault(followers))
        return renderer.piece("config_reach", audience, followers)

    async def _fault(
        self, call: ConsoleCall, key: ServiceKey, form: Mapping[str, Sequence[str]]
    ) -> str:
        """Render why a form cannot be published, with the line if it is known; else nothing."""
        renderer = call.renderer
        try:
            wanted = _version_of(form)
            if line := marked_line(wanted.content.decode()):
                return renderer.piece("config_alert", renderer.say("merge_open", n=line), line)
            if not _keeps_content(form):
                await self._stored(call).validate(key, wanted, secret=_secret_of(form))
        except (InvalidArgumentError, LimitExceededError) as error:
            place = (error.fields.get(field, 0) for field in ("line", "column"))
            return renderer.piece("config_alert", renderer.fault(error), *place)
        return ""

    async def _merged(
        self,
        call: ConsoleCall,
        key: ServiceKey,
        began: int,
        present: pb.ConfigVersion,
        wanted: pb.ConfigVersion,
    ) -> MergedEdit | None:
        """Merge an edit of version `began` with the present one; None if either is no text."""
        try:
            base = await self._stored(call).version(key, began) if began else pb.ConfigVersion()
        except NotFoundError:
            return None
        if base.secret or text_of(present) is None:
            return None
        old, mine, theirs = map(_fields_of, (base, wanted, present))
        fields = {name: theirs[name] for name in mine if mine[name] == old[name]}
        fields["type"] = present.type if wanted.type == base.type else wanted.type
        fields["content"], conflicts = await self._worker_queue.do(
            _ASKER, merge, old["content"], mine["content"], theirs["content"]
        )
        fields["version"] = str(present.version)
        return MergedEdit(await self._compare(old["content"], theirs["content"]), fields, conflicts)

    async def act(self, call: ConsoleCall) -> Response:
        """Publish, restore or delete, or act on a trial."""
        key, renderer, action = key_of(call), call.renderer, call.names["action"]
        at, before = (_number(call.query.get(name, "")) for name in ("at", "version"))
        stored = self._stored(call)
        if action == "reveal":
            stored.check(guards.REVEAL, key)
            if proposal := _number(call.query.get("proposal", "")):
                found = (await stored.proposal(key, proposal, closed=True, reveal=True)).version
            else:
                found = await stored.version(key, before, reveal=True)
            return html(renderer.piece("config_revealed", text_of(found)))
        if action in ("approve", "refuse"):
            return await decide(call, stored, key, before, approve=action == "approve")
        stored.check(guards.DELETE if action == "delete" else guards.PUBLISH, key)
        secret = None
        match action:
            case "publish":
                form = await _form(call)
                wanted, at = _version_of(form), _number(_field(form, "at"))
                secret = _secret_of(form)
                if _field(form, "seen") != _fingerprint(wanted, secret):
                    raise InvalidArgumentError(renderer.say("review_again"), field="content")
                if _keeps_content(form):
                    wanted.content = await self._kept_content(call, at, wanted, secret)
                elif secret and not wanted.content:
                    message = renderer.say("secret_empty", name=key.service)
                    refuse_unless_accepted(EMPTY_SECRET, message, stored.accepted)
                if _field(form, "to") == "rollout":
                    return await self._roll_out(call, wanted, at, form)
                if _field(form, "to") == "some":
                    wanted.audience.CopyFrom(_audience_of(renderer, form))
            case "restore":
                wanted = pb.ConfigVersion(restores=before)
            case "promote":
                wanted = pb.ConfigVersion(restores=at, comment=GeneratedComment.PROMOTED(n=at))
            case "abandon":
                wanted = pb.ConfigVersion(restores=before, comment=GeneratedComment.ABANDONED(n=at))
            case "share":
                form, trial = await _form(call), await stored.version(key, at)
                wanted = pb.ConfigVersion(restores=at, audience=trial.audience)
                wanted.audience.percent = _share_of(renderer, form)
            case "delete":
                wanted = pb.ConfigVersion(deleted=True)
            case _:
                raise NotFoundError(renderer.say("not_found_text"))
        if wanted.HasField("audience") and wanted.audience == pb.ConfigAudience(percent=100):
            raise InvalidArgumentError(renderer.say("trial_everybody"), field="percent")
        answer = await stored.publish(key, wanted, if_version=at, secret=secret)
        forget_item(call, key)
        forget_survey(call, stored)
        number = answer.version.version
        if not number:
            return action_response(renderer.say("did_config_propose", name=title_of(key.service)))
        if answer.version.HasField("audience"):
            who = audience_text(renderer, answer.version.audience)
            return action_response(
                renderer.say("did_config_trial", name=key.service, n=number, who=who)
            )
        done = "did_config_delete" if action == "delete" else "did_config_publish"
        return action_response(renderer.say(done, name=key.service, n=number))

    async def _kept_content(
        self, call: ConsoleCall, at: int, wanted: pb.ConfigVersion, secret: bool | None
    ) -> bytes:
        """Return the content of a secret whose details change. It never reaches the page."""
        key, stored = key_of(call), self._stored(call)
        present = await self._present(call, key)
        if not present.secret or present.version != at:
            raise RevisionConflictError(call.renderer.say("changed_meanwhile"))
        # Ending the secrecy shows the content, and a check as another type tells about it.
        is_hidden = secret is not False and wanted.type == present.type
        reader = stored.unrestricted() if is_hidden else stored
        return (await reader.version(key, at, reveal=True)).content

    async def _roll_out(
        self,
        call: ConsoleCall,
        wanted: pb.ConfigVersion,
        at: int,
        form: Mapping[str, Sequence[str]],
    ) -> Response:
        """Publish a version to no program yet, and start its rollout."""
        key, stored, rollout = key_of(call), self._stored(call), self._site.item_rollout
        assert rollout is not None, "every node has rollouts"
        service = valid_key(key.namespace, key.group, _field(form, "service").strip())
        wanted.audience.CopyFrom(
            pb.ConfigAudience(percent=100, labels={rollout.label: service.service})
        )
        answer = await stored.publish(key, wanted, if_version=at, secret=_secret_of(form))
        forget_item(call, key)
        if not (number := answer.version.version):
            return action_response(call.renderer.say("rollout_proposed", name=service.service))
        try:
            return await rollout.start(call, service, key.service)
        except SsGovernError:
            # A trial that nobody rolls out would block the editor.
            await stored.publish(key, pb.ConfigVersion(restores=at), if_version=number)
            raise

    async def _compare(self, old: str | bytes, new: str | bytes) -> Diff:
        return await self._worker_queue.do(_ASKER, shown_difference, old, new)

    async def _present(self, call: ConsoleCall, key: ServiceKey) -> pb.ConfigVersion:
        """Return the version to edit, or an empty version 0 for a new item.

        Raises RevisionConflictError if the item has a trial, because an edit would silently end it.
        """
        try:
            found = await self._stored(call).read(key)
        except NotFoundError:
            return pb.ConfigVersion(type=type_of(key.service))
        if found.trial:
            raise RevisionConflictError(
                call.renderer.say("trial_first", n=found.trial, name=key.service)
            )
        [present] = found.versions
        return present

    # --- rights ----------------------------------------------------------------------------

    def _stored(self, call: ConsoleCall) -> ItemsFor:
        return ItemsFor.request(self._site, call.scope)

    def _check_edit(self, call: ConsoleCall, key: ServiceKey) -> None:
        """Require read as well as publish rights, because the editor shows the current content."""
        for action in (READ, PUBLISH):
            self._stored(call).check(action, key)


# --- forms --------------------------------------------------------------------------------


def _back(call: ConsoleCall) -> str:
    """Return the query of the search to which the editor returns, if any."""
    return urlencode(query_of(call.query.get("back", "")))


def _fields_of(version: pb.ConfigVersion) -> dict[str, str]:
    """Return a version as the values of the form's fields, apart from its type."""
    labels = "".join(f"{name}={value}\n" for name, value in sorted(version.labels.items()))
    return {"content": text_of(version) or "", "description": version.description, "labels": labels}


async def _form(call: ConsoleCall) -> Mapping[str, Sequence[str]]:
    return await form_of(call, 20, config_limits.HTTP_CONFIG_BODY_BYTES_MAX)


def _field(form: Mapping[str, Sequence[str]], name: str) -> str:
    return next(iter(form.get(name, ())), "")


def _secret_of(form: Mapping[str, Sequence[str]]) -> bool | None:
    """Return the form's secret flag, or None to leave it unchanged."""
    values = _field(form, "secret")
    return values == "yes" if values else None


def _keeps_content(form: Mapping[str, Sequence[str]]) -> bool:
    """Whether a form changes only a secret's details. The editor shows no secret content."""
    return bool(_field(form, "is_secret")) and not _field(form, "content").strip()


def _version_of(form: Mapping[str, Sequence[str]]) -> pb.ConfigVersion:
    """Return the version that a form submits, with the line endings that it asks for."""
    line_end = "\r\n" if _field(form, "crlf") else "\n"
    labels = {}
    for line in filter(None, map(str.strip, _field(form, "labels").splitlines())):
        name, is_pair, value = line.partition("=")
        if not is_pair:
            raise InvalidArgumentError(
                InputProblem.NO_PAIR(f"label {line[:100]!r}"), field="labels"
            )
        labels[name.strip()] = value.strip()
    return pb.ConfigVersion(
        type=_field(form, "type"),
        content=_field(form, "content").replace("\r\n", "\n").replace("\n", line_end).encode(),
        comment=_field(form, "comment").strip(),
        description=_field(form, "description").replace("\r\n", "\n").strip(),
        labels=labels,
    )


def _audience_of(renderer: Renderer, form: Mapping[str, Sequence[str]]) -> pb.ConfigAudience:
    """Return the trial audience that a form selects."""
    names, zones = (
        [part.strip() for part in _COMMA.split(_field(form, name)) if part.strip()]
        for name in ("names", "zones")
    )
    return pb.ConfigAudience(names=names, zones=zones, percent=_share_of(renderer, form))


def _share_of(renderer: Renderer, form: Mapping[str, Sequence[str]]) -> int:
    values = _field(form, "percent").strip().removesuffix("%").strip()
    share = _number(values) if values else 100
    if not 1 <= share <= 100:
        raise InvalidArgumentError(renderer.say("share_wrong"), field="percent")
    return share


def _fingerprint(version: pb.ConfigVersion, secret: bool | None) -> str:
    """Hash all that a review shows. It does not show the comment."""
    labels = sorted(version.labels.items())
    return fingerprint(version.type, version.content, version.description, labels, secret)


def _number(text: str) -> int:
    return int(text) if text.isascii() and text.isdigit() and len(text) <= 18 else 0


# --- texts --------------------------------------------------------------------------------


def _content_of(version: pb.ConfigVersion) -> Content:
    """Return a version's content for display, truncated to keep live page updates small."""
    text, most = text_of(version), config_limits.CONFIG_PUSH_BYTES_MAX
    form = ""
    if text is None:
        try:
            text, form = read_saved(version.content)
        except InvalidArgumentError:
            return Content(None, is_cut=False, form="")
    return Content(text[:most], len(text) > most, form)
