"""The gateway's page, and the actions on consumers. Entries are edited in the rules' editor.

Invariant: a new key is only in the response to the request that made it.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Literal, NamedTuple, get_args
from urllib.parse import urlencode

from starlette.responses import Response

from ssgovern import limits
from ssgovern.bilingual import Language
from ssgovern.capabilities.configuration import guards
from ssgovern.capabilities.rules import consumers
from ssgovern.capabilities.rules.console.queries import RuleQueries, rules_key
from ssgovern.capabilities.rules.console.rows import RuleRow, rule_rows
from ssgovern.capabilities.rules.gateways import unconfirmed_gateways
from ssgovern.capabilities.telemetry.answers import NamedCalls
from ssgovern.capabilities.telemetry.console.addresses import PageAddress
from ssgovern.capabilities.telemetry.console.frame import PageVisit
from ssgovern.capabilities.telemetry.queries import BreakdownQuery
from ssgovern.capabilities.telemetry.service import lacks_collector
from ssgovern.errors import InvalidArgumentError, NotFoundError, SsGovernError
from ssgovern.model import DEFAULT_GROUP, DEFAULT_NAMESPACE, ServiceKey
from ssgovern.sdk.rules.language.items import DocumentName
from ssgovern.sdk.rules.language.model import GATEWAY_KINDS, ConsumerRule, EntryRule
from ssgovern.sdk.rules.limits import ROUTE_CHARS_MAX
from ssgovern.server.api.http.console.calls import ConsoleCall, form_of, table_query_of
from ssgovern.server.api.http.console.rendering import View, clock, part, wrapped
from ssgovern.server.api.http.console.site import Site, action_response, html
from ssgovern.server.api.http.request import WANTED, note_changed

_RANGES = ("1m", "15m", "1h", "24h")
_ROUTES_MAX = 300
_Action = Literal["add", "add-key", "revoke", "remove"]
_ACTIONS: tuple[_Action, ...] = get_args(_Action)


class Figures(NamedTuple):
    """The gateway's requests by entry, or why there are none."""

    address: PageAddress
    by_route: Mapping[str, NamedCalls] = {}
    fault: str = ""

    def of(self, entry_id: str) -> NamedCalls | None:
        """Return an entry's requests. Those that no entry forwarded have the empty id."""
        return self.by_route.get(entry_id[:ROUTE_CHARS_MAX])


def _key_in_query(call: ConsoleCall) -> ServiceKey:
    namespace, group, service = (
        call.query.get(field, "").strip() for field in ("ns", "group", "service")
    )
    return rules_key(namespace or DEFAULT_NAMESPACE, group or DEFAULT_GROUP, service or "gateway")


def _path_of(key: ServiceKey) -> str:
    return f"/gateway/{'/'.join(map(part, key))}"


async def overview(site: Site, call: ConsoleCall) -> View:
    """Render one gateway's entries and consumers, and links to the group's other gateways."""
    key, renderer, filters = _key_in_query(call), call.renderer, table_query_of(call)
    queries = RuleQueries(site, call, key)
    found, listed = await queries.documents(), await queries.listed()
    fault = renderer.fault(found) if isinstance(found, SsGovernError) else ""
    documents = [] if isinstance(found, SsGovernError) else found
    own = [
        document
        for document in documents
        if document.name.kind in GATEWAY_KINDS and document.name.service == key.service
    ]
    if not (own or any(queries.may_see(DocumentName(key.service, kind)) for kind in GATEWAY_KINDS)):
        queries.check(DocumentName(key.service, "entry"), "config-read")
    rows = rule_rows(own, site.backend.runtime.wall_ms() / 1000.0)
    names = () if isinstance(listed, SsGovernError) else (document.name for document in listed)
    others = sorted({name.service for name in names if name.kind == "entry"} - {key.service})

    def shown(kind: str) -> list[RuleRow]:
        wanted = filters.q.strip().casefold()
        of_kind = (row for row in rows if row.stored.name.kind == kind)
        return [row for row in of_kind if not wanted or wanted in _words_of(row, renderer.language)]

    place = {"ns": key.namespace, "group": key.group, "service": key.service}
    figures, most = await _figures(site, call, queries), limits.CONSOLE_ROWS_MAX
    clients = sorted(shown("consumer"), key=lambda row: row.rule.name)
    pieces = {
        "gateway-notices": renderer.piece(
            "gateway_notices", place, others, fault, await _problems(queries, bool(rows))
        ),
        "gateway-entries": renderer.piece(
            "gateway_entries",
            queries,
            DocumentName(key.service, "entry"),
            sorted(shown("entry"), key=lambda row: not getattr(row.rule, "hosts", ())),
            most,
            figures,
            f"/gateway?{urlencode({**place, 'q': filters.q})}",
            bool(filters.q or fault),
        ),
        "gateway-consumers": renderer.piece(
            "gateway_consumers",
            queries,
            DocumentName(key.service, "consumer"),
            clients,
            most,
            _path_of(key),
            consumers.key_id,
            bool(filters.q or fault),
            _is_key_missing(rows, queries),
        ),
    }
    view = View({name: wrapped(name, markup) for name, markup in pieces.items()})
    waiting = await queries.waiting(key.service)
    view.pieces["config-waiting"] = renderer.piece("config_waiting", waiting)
    return view


def of_overview(_site: Site, call: ConsoleCall) -> dict[str, object]:
    """Return the extra template values of the page."""
    return {"key": _key_in_query(call), "filters": table_query_of(call)}


def _words_of(row: RuleRow, language: Language) -> str:
    return " ".join((row.rule.id, row.rule.note, row.sentence(language), row.yaml)).casefold()


def _is_key_missing(rows: list[RuleRow], queries: RuleQueries) -> bool:
    """Whether an entry asks for a key although the gateway has no consumer."""
    rules = [row.rule for row in rows]
    return (
        queries.may_see(DocumentName(queries.key.service, "consumer"))
        and any(isinstance(rule, EntryRule) and rule.on and rule.auth.keys for rule in rules)
        and not any(isinstance(rule, ConsumerRule) for rule in rules)
    )


async def _problems(queries: RuleQueries, has_rules: bool) -> list[str] | None:
    """Return what the running gateways cannot obey, or None if it has rules and none runs."""
    found = await queries.followers() if queries.may_see_service() and has_rules else None
    if found is None or isinstance(found, SsGovernError):
        return []
    return sorted({follower.problem for follower in found} - {""})[:10] if found else None


async def _figures(site: Site, call: ConsoleCall, queries: RuleQueries) -> Figures:
    key, kept = queries.key, {"range": call.query.get("range", "")}
    address = PageAddress.of("", {"namespace": key.namespace}, kept, _RANGES)
    if not queries.may_see_service():
        return Figures(address)

    async def ask() -> Figures:
        visit = PageVisit(site, call, address)
        scope = visit.scope(visit.window(settled=True))
        query = BreakdownQuery(**scope, service=key.service, by="route", top=_ROUTES_MAX)
        by_route = {calls.name: calls for calls in (await visit.ask(query)).groups}
        await visit.load_bounds()
        fault = "; ".join(f"{id_}: {reason}" for id_, reason in visit.missing.items())
        return Figures(visit.address, by_route, fault)

    found = await call.queries.briefly(
        ("entries", key, address, call.who and call.who.credential), ask
    )
    if not isinstance(found, SsGovernError):
        return found
    if lacks_collector(found):
        return Figures(address, fault=call.renderer.say("gateway_no_collector"))
    return Figures(address, fault=call.renderer.fault(found))


async def key_form(site: Site, call: ConsoleCall) -> Response:
    """Return the dialog that makes a consumer, or a further key."""
    key, action = _target_of(call)
    queries, document = RuleQueries(site, call, key), DocumentName(key.service, "consumer")
    queries.check(document, guards.PUBLISH)
    if action not in ("add", "add-key"):
        raise NotFoundError(f"there is no form for {action}")
    name = call.query.get("name", "")[: limits.NAME_CHARS_MAX]
    item = queries.item_of(document)
    return html(call.renderer.piece("gateway_key_form", _path_of(key), item, action, name))


async def change_consumer(site: Site, call: ConsoleCall) -> Response:
    """Add or remove a consumer, or one of its keys."""
    key, action = _target_of(call)
    form = {name: values[0].strip() for name, values in (await form_of(call, 3)).items()}
    name = form.get("name") or call.query.get("name", "")
    call.scope[WANTED] = [(name[: limits.NAME_CHARS_MAX], "", action)]
    queries, secret = RuleQueries(site, call, key), ""
    queries.check(DocumentName(key.service, "consumer"), guards.PUBLISH)
    today = clock(site.backend.runtime.wall_ms())[:10]
    if "" < form.get("until", "")[:10] < today:
        raise InvalidArgumentError(call.renderer.say("gateway_until_past"), field="until")
    if action in ("add", "add-key"):
        secret = consumers.new_key(site.backend.runtime.random_bytes(consumers.KEY_BYTES))
    given = secret or call.query.get("key", "")
    edit = consumers.ConsumerEdit(action, name, given, form.get("note", ""), form.get("until", ""))
    store = await queries.store(reading_with=guards.PUBLISH)
    document, made = await consumers.edit_consumer(store, key.service, edit)
    queries.forget(document)
    result = f"version {made.version}" if made.version else f"proposal {made.proposal}"
    note_changed(call.scope, [(document.title, "", f"{result}: {action} {name}")])
    if not made.version:
        return action_response(call.renderer.say("did_config_propose", name=document.title), secret)
    if not secret and (gateways := await unconfirmed_gateways(store, document)):
        warning = call.renderer.say("gateway_unconfirmed", name=name, gateways=", ".join(gateways))
        return action_response(warning, warns=True)
    return action_response(call.renderer.say(f"gateway_did_{action}", name=name), secret)


def _target_of(call: ConsoleCall) -> tuple[ServiceKey, _Action]:
    key = rules_key(*(call.names[field] for field in ("namespace", "group", "service")))
    for action in _ACTIONS:
        if action == call.names["action"]:
            return key, action
    raise NotFoundError(f"there is no action {call.names['action']!r:.40}")
