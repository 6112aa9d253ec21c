"""The console's actions that change rules.

A user edits a form or the YAML text, and reviews the change before it is published. A switch can
also be turned on or off with a button.

Invariants: only the reviewed text is published, and only if the document still has the version that
the text was compared with. An edit made in a form is applied to the document's present version, and
is rejected if the edited rule has changed since the form was opened.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple
from urllib.parse import quote, unquote, urlencode

from starlette.responses import Response

from ssgovern import limits
from ssgovern.capabilities.configuration import guards
from ssgovern.capabilities.configuration.console.proposals import replacement_warnings
from ssgovern.capabilities.configuration.content.difference import Diff, shown_difference
from ssgovern.capabilities.configuration.items_for import ItemsFor
from ssgovern.capabilities.rules.checking.yaml_edits import flow, rewritten, without_rule
from ssgovern.capabilities.rules.console import canaries, defaults, form_view, forms, rule_placement
from ssgovern.capabilities.rules.console.fields import FORMS, HOSTS
from ssgovern.capabilities.rules.console.queries import RuleQueries, rules_key
from ssgovern.capabilities.rules.console.routes import rules_url
from ssgovern.capabilities.rules.console.rows import written_rules
from ssgovern.capabilities.rules.enforcement.status import RuleStatus
from ssgovern.capabilities.rules.sentences import sentence as sentence_of
from ssgovern.capabilities.rules.store import RuleStore, StoredDocument, audited_change
from ssgovern.errors import (
    InvalidArgumentError,
    LimitExceededError,
    NotFoundError,
    RevisionConflictError,
)
from ssgovern.model import ServiceKey
from ssgovern.sdk.configuration import limits as config_limits
from ssgovern.sdk.configuration.values import ChangeWarning, ConfigVersion
from ssgovern.sdk.rules import limits as rule_limits
from ssgovern.sdk.rules.language.items import DocumentName, check_service
from ssgovern.sdk.rules.language.model import EVERY_SERVICE, LimitRule
from ssgovern.sdk.rules.language.parsing import as_written
from ssgovern.server.api.http.console.calls import ConsoleCall, form_of, is_granted
from ssgovern.server.api.http.console.site import Site, action_response, html
from ssgovern.server.api.http.request import WANTED, note_changed

_ASKER = "console"
_FIELDS_MAX = 100
_EDITING = ("config-read", "config-publish")
_EXAMPLES = {
    "lane": "# enter:\n# - {at: web, match: {headers: {x-tenant: acme}}}",
    "switch": "# - {name: rush hour, answer: {status: 200, json: []}}",
    "limit": "# - {name: per user, by: 'header:x-user', rate: 5/s}",
    "breaker": "# - {level: service, open-when: {ratio: 80%, of-at-least: 50}}",
    "route": "# - {name: testers, match: {headers: {x-user: qa-*}}, to: {version: v2}}",
    "call": "# - {timeout: 800ms, retry: {attempts: 3}}",
    "entry": "# - {match: {path: /api/orders/*}, forward: orders, strip: /api, auth: keys}",
    "consumer": "# `ss-govern consumers add NAME` makes a key, and writes its digest here.",
    "alarm": "# - {name: errors, when: {metric: error-ratio, above: 5%}, for: 1m}",
}


class RuleReview(NamedTuple):
    """A change as the user sees it before publishing."""

    name: DocumentName
    present: StoredDocument | None = None
    text: str = ""
    compared: Diff | None = None
    error: InvalidArgumentError | LimitExceededError | RevisionConflictError | None = None
    unenforced: tuple[RuleStatus, ...] = ()
    warnings: tuple[ChangeWarning, ...] = ()
    sentence: str = ""
    """What the rule of a form will do."""
    is_limit_at_callee: bool = False
    """Whether that rule is a limit which the service itself must enforce."""

    @property
    def version(self) -> int:
        """The version that the text is compared with; 0 for a new document."""
        return 0 if self.present is None else self.present.version.version

    @property
    def quoted(self) -> str:
        """The text, encoded so that a browser does not change its line endings."""
        return quote(self.text)


async def editor(site: Site, call: ConsoleCall) -> Response:
    """Return the editor page. It shows the whole document as YAML or, if the query has the
    parameter `rule`, a form for that one rule.
    """
    queries = RuleQueries(site, call, rules_key(**call.names))
    name = _name_in(queries, call.query)
    queries.check(
        name if name.part or name.kind != "lane" else name._replace(part="new"), *_EDITING
    )
    present = await _present(call, await queries.store(), name)
    values: dict[str, object] = {
        "key": queries.key,
        "item": queries.item_of(name),
        "name": name,
        "began": 0 if present is None else present.version.version,
        "text": _first_text(name) if present is None else present.text,
        "position": None,
        "content_max": rule_limits.RULE_DOCUMENT_BYTES_MAX,
        "field_max": forms.FIELD_CHARS_MAX,
        "comment_max": config_limits.CONFIG_COMMENT_BYTES_MAX,
        "is_filled": False,
        "continued": 0,
    }
    if number := _number(call.query.get("proposal", "")):
        stored = ItemsFor.request(site, call.scope)
        proposed = await stored.proposal(queries.item_of(name), number, closed=True)
        text = proposed.version.content.decode(errors="replace")
        values |= {"text": text, "began": proposed.base, "is_filled": True, "continued": number}
    elif "rule" in call.query and name.kind in FORMS:
        position = _number(call.query["rule"])
        rule, count = {}, 0
        if present and position:
            data = _data_of(call, present.version)
            rule, count = _rule_at(call, data, position) | _hosts_of(data), len(written_rules(data))
        given = {} if position else _first_texts(call.query)
        values |= {
            "position": position,
            "groups": await form_view.shown_groups(
                call.renderer, queries, name, rule, given, shares_hosts=count > 1
            ),
            "not_shown": [
                field for field in forms.not_shown(FORMS[name.kind], rule) if field != "on"
            ],
            "is_filled": bool(rule or given),
            "is_admin": is_granted(call, "admin"),
            "may_make_key": queries.may_edit(DocumentName(name.service, "consumer")),
        }
    return site.whole(call, "rules_edit", "gateway" if name.kind == "entry" else "rules", values)


def editor_of_proposal(_site: Site, item: ServiceKey, number: int) -> str:
    """Return the URL of the editor with a proposal's text, or "" if the item holds no rules."""
    if (name := DocumentName.from_item(item.service)) is None:
        return ""
    query = {"of": name.service, "kind": name.kind, "part": name.part, "proposal": number}
    return f"{rules_url(item._replace(service=name.service))}/edit?{urlencode(query)}"


def _first_texts(query: Mapping[str, str]) -> Mapping[str, str]:
    """Return a new rule's texts: from `route`, as telemetry names it, or from each `set-FIELD`."""
    if not (route := query.get("route", "")):
        given = ((name, text) for name, text in query.items() if name.startswith("set-"))
        return {name.removeprefix("set-"): text[: forms.FIELD_CHARS_MAX] for name, text in given}
    route = route[: rule_limits.ROUTE_CHARS_MAX]
    return forms.with_routes_split({"name": route, "path": route, "opens": "method"})


async def review(site: Site, call: ConsoleCall) -> Response:
    """Show the changes that a submitted form or YAML text would make, followed by either an error
    or the publish button. With the parameter `delete`, the change removes the rule.
    """
    queries = RuleQueries(site, call, rules_key(**call.names))
    opened, texts = _name_in(queries, call.query), await _form(call)
    began, position = (_number(call.query.get(parameter, "")) for parameter in ("version", "rule"))
    is_form, found = "rule" in call.query, RuleReview(opened)
    is_deleting = "delete" in call.query and position > 0 and opened.kind != "lane"
    if opened.kind == "lane" and not began:
        found = RuleReview(opened._replace(part=texts.get("name", "new").strip()))
    queries.check(found.name, *_EDITING)
    store, work = await queries.store(), site.worker_queue.do

    async def compared_with(name: DocumentName, *, may_exist: bool = False) -> RuleReview:
        queries.check(name, *_EDITING)
        present = await _present(call, store, name)
        if present is not None and name != opened and not may_exist:
            sentence = call.renderer.say("rules_exists", name=name.title)
            raise InvalidArgumentError(sentence, field="name")
        return found._replace(name=name, present=present)

    try:
        if is_form:
            if opened.kind == "entry" and not position:
                name = await _document_of_entry(queries, store, opened, texts)
                found = await compared_with(name, may_exist=True)
            else:
                found = await compared_with(found.name)
            wanted, index = await _wanted(call, queries, store, found, began, position, texts)
            if is_deleting:
                text = await work(_ASKER, without_rule, _text_of(found), index, wanted)
            else:
                text = await work(_ASKER, rewritten, _text_of(found), wanted)
            found = found._replace(text=text)
        else:
            found = found._replace(text=texts.get("content", "").replace("\r\n", "\n"))
        checked = await store.check(found.text)
        if not is_form:
            # Take the document's name from the YAML text, not from the URL.
            found = await compared_with(checked.name)
        elif not is_deleting:
            rule = checked.document.rules[index]
            found = found._replace(
                sentence=sentence_of(rule, call.renderer.language),
                is_limit_at_callee=isinstance(rule, LimitRule) and rule.at == "callee",
            )
        if not is_form and "\r\n" in _text_of(found):
            found = found._replace(text=found.text.replace("\n", "\r\n"))
        await store.try_publish(checked)
        statuses = await queries.survey(store, as_user=True).of_documents([checked.document])
        doubtful = tuple(status for status in statuses if status.is_faulty or status.is_unchecked)
        found = found._replace(unenforced=doubtful)
        stored = ItemsFor.request(site, call.scope)
        replaced = await replacement_warnings(call, stored, [queries.item_of(checked.name)])
        found = found._replace(warnings=(*replaced, *await store.review({checked.name: checked})))
    except (InvalidArgumentError, LimitExceededError, RevisionConflictError) as error:
        found = found._replace(error=error)
    if is_form and isinstance(found.error, InvalidArgumentError):
        found = found._replace(error=form_view.in_form(call.renderer, opened.kind, found.error))
    if found.text and found.error is None:
        compared = await work(_ASKER, shown_difference, _text_of(found), found.text)
        found = found._replace(compared=compared)
    is_overtaken = not is_form and found.name == opened and found.version != began
    return html(
        call.renderer.piece(
            "rules_review",
            queries.key,
            queries.item_of(found.name),
            found,
            is_overtaken,
            "dialog" in call.query,
            config_limits.CONFIG_COMMENT_BYTES_MAX,
        )
    )


async def publish(site: Site, call: ConsoleCall) -> Response:
    """Publish a reviewed text, unless its document has changed since."""
    queries = RuleQueries(site, call, rules_key(**call.names))
    name = _name_in(queries, call.query)
    call.scope[WANTED] = [("document", "", name.title)]
    queries.check(name, guards.PUBLISH)
    texts, store = await _form(call), await queries.store()
    checked = await store.check(unquote(texts.get("text", "")))
    if checked.name != name:
        raise InvalidArgumentError(call.renderer.say("review_again"), field="content")
    at = _number(call.query.get("version", ""))
    try:
        version = await store.publish(checked, comment=texts.get("comment", ""), if_version=at)
    except RevisionConflictError:
        queries.forget(name)
        raise RevisionConflictError(call.renderer.say("rules_conflict", name=name.title)) from None
    sentence = call.renderer.say("did_config_publish", name=name.title, n=version.version)
    return _done(call, queries, name, version, sentence)


async def switch(site: Site, call: ConsoleCall) -> Response:
    """Turn a switch on or off."""
    queries = RuleQueries(site, call, rules_key(**call.names))
    name = _name_in(queries, {**call.query, "kind": "switch"})
    rule, is_on = call.query.get("name", ""), call.query.get("on") == "true"
    state = "on" if is_on else "off"
    call.scope[WANTED] = [(rule[: limits.NAME_CHARS_MAX], "", state)]
    queries.check(name, guards.PUBLISH)
    store = await queries.store(reading_with=guards.PUBLISH)
    thrown = await store.set_switch(name.service, f"{name.title}#{rule}", on=is_on)
    note_changed(call.scope, call.scope[WANTED])
    sentence = call.renderer.say(f"rules_did_{state}", name=rule)
    return _done(call, queries, name, thrown.version, sentence)


def _done(
    call: ConsoleCall, queries: RuleQueries, name: DocumentName, made: ConfigVersion, sentence: str
) -> Response:
    queries.forget(name)
    note_changed(call.scope, [audited_change(name, made)])
    if made.version:
        return action_response(sentence)
    return action_response(call.renderer.say("did_config_propose", name=name.title))


# --- documents -----------------------------------------------------------------------------


def _name_in(queries: RuleQueries, query: Mapping[str, str]) -> DocumentName:
    """Return the name of the document that a URL refers to.

    The service comes from the query parameter `of`, and defaults to the service of the page.
    """
    kind = query.get("kind", "route")
    service = EVERY_SERVICE if kind == "lane" else query.get("of", queries.key.service)
    check_service(service)
    name = DocumentName(service, kind, query.get("part", ""))
    if DocumentName.from_item(name.item) != name:
        raise NotFoundError(f"{name.title!r:.200} names no document")
    return name


async def _present(
    call: ConsoleCall, store: RuleStore, name: DocumentName
) -> StoredDocument | None:
    """Read the present version of a document that is about to be edited.

    Raises RevisionConflictError if the document has a trial, because an edit would end that trial.
    """
    listed = [document for document in await store.listed(name.service) if document.name == name]
    if listed and listed[0].trial:
        sentence = call.renderer.say("trial_first", n=listed[0].trial, name=name.title)
        raise RevisionConflictError(sentence)
    return next(iter(await store.read(listed)), None)


def _text_of(found: RuleReview) -> str:
    return "" if found.present is None else found.present.text


def _head(name: DocumentName) -> forms.Plain:
    if name.kind == "lane":
        return {"kind": "lane", "name": name.part}
    return {"kind": name.kind, "service": name.service} | ({"part": name.part} if name.part else {})


def _first_text(name: DocumentName) -> str:
    lines = [f"{field}: {flow(value)}" for field, value in _head(name).items()]
    return "\n".join([*lines, *(["rules:"] * (name.kind != "lane")), _EXAMPLES[name.kind], ""])


def _data_of(call: ConsoleCall, version: ConfigVersion) -> forms.Plain:
    if not version.compiled:
        raise InvalidArgumentError(call.renderer.say("rules_unreadable"), field="content")
    data: forms.Plain = as_written(version.compiled)
    return data


def _rule_at(call: ConsoleCall, data: forms.Plain, position: int) -> forms.Plain:
    rules = written_rules(data)
    if position > len(rules):
        raise RevisionConflictError(call.renderer.say("rules_rule_changed"))
    return rules[position - 1]


def _hosts_of(data: forms.Plain) -> forms.Plain:
    return {"hosts": data["hosts"]} if "hosts" in data else {}


async def _document_of_entry(
    queries: RuleQueries, store: RuleStore, opened: DocumentName, texts: Mapping[str, str]
) -> DocumentName:
    present = {
        document.name: next((getattr(rule, "hosts", ()) for rule in document.document.rules), ())
        for document in await store.beside([opened])
        if document.document and document.name.kind == "entry" and queries.may_edit(document.name)
    }
    return rule_placement.document_for(
        opened, forms.filled((HOSTS,), {}, texts).get("hosts"), present
    )


async def _wanted(
    call: ConsoleCall,
    queries: RuleQueries,
    store: RuleStore,
    found: RuleReview,
    began: int,
    position: int,
    texts: Mapping[str, str],
) -> tuple[forms.Plain, int]:
    """Return the document's data with the form's changes applied, and the index of the rule.

    The form replaces the rule at `position`, or adds a rule if `position` is 0. The parameter
    `delete` removes the rule instead.
    """
    name, present = found.name, found.present
    if name.kind not in FORMS:
        raise InvalidArgumentError(f"there is no form for {name.kind}: edit the YAML", field="kind")
    data = _head(name) if present is None else _data_of(call, present.version)
    rules = [data] if name.kind == "lane" else list(data.get("rules") or ())
    opened = _data_of(call, await store.get(name, began)) if position else {}
    before = _rule_at(call, opened, position) if position else {}
    if position and before not in rules:
        raise RevisionConflictError(call.renderer.say("rules_rule_changed"))
    if name.kind == "lane":
        return forms.filled(FORMS["lane"], before or {"kind": "lane"}, texts), 0
    if "delete" in call.query and position:
        del rules[index := position - 1 if found.version == began else rules.index(before)]
        return {**data, "rules": rules}, index
    if "dialog" in call.query:
        rule = canaries.with_weights(before, texts)
    else:
        versions = await form_view.running_versions(queries, name)
        rule = dict(forms.filled(FORMS[name.kind], before | _hosts_of(opened), texts, versions))
    hosts, head = rule.pop("hosts", None), {k: value for k, value in data.items() if k != "rules"}
    if (hosts != opened.get("hosts")) if position else not rules:
        if len(rules) > 1:
            raise InvalidArgumentError(call.renderer.say("rules_hosts_shared"), field="hosts")
        head.pop("hosts", None)
        head |= {"hosts": hosts} if hosts else {}
    if position:
        index = position - 1 if found.version == began else rules.index(before)
        rules[index] = rule
    else:
        rule = defaults.of_new_rule(name.kind, rule)
        rules.insert(index := rule_placement.index_for(data, rule), rule)
    return {**head, "rules": rules}, index


async def _form(call: ConsoleCall) -> dict[str, str]:
    form = await form_of(call, _FIELDS_MAX, config_limits.HTTP_CONFIG_BODY_BYTES_MAX)
    return {name: values[0] for name, values in form.items()}


def _number(text: str) -> int:
    return int(text) if text.isascii() and text.isdigit() and len(text) <= 18 else 0
