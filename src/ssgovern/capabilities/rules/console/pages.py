"""The pages that show rules: all of a group, those of one service, and how a call is decided."""

from __future__ import annotations

from urllib.parse import urlencode

from starlette.responses import Response

from ssgovern import limits
from ssgovern.capabilities.rules.console import rows
from ssgovern.capabilities.rules.console.queries import RuleQueries, rules_key
from ssgovern.capabilities.rules.console.routes import rules_url
from ssgovern.capabilities.rules.explaining import request_from
from ssgovern.capabilities.rules.store import StoredDocument
from ssgovern.errors import InvalidArgumentError, SsGovernError
from ssgovern.input_problems import InputProblem
from ssgovern.model import DEFAULT_GROUP, DEFAULT_NAMESPACE, ServiceKey
from ssgovern.sdk.rules.language.items import DocumentName
from ssgovern.sdk.rules.language.model import EVERY_SERVICE, KINDS
from ssgovern.server.api.http.console.calls import (
    ConsoleCall,
    form_of,
    is_granted,
    key_of,
    table_query_of,
    typed_group,
)
from ssgovern.server.api.http.console.rendering import View, add_list, dom_id
from ssgovern.server.api.http.console.site import Site, html

_CALL_BYTES_MAX = 16 << 10
_CALL_FIELDS = ("caller", "method", "path", "rpc", "ip", "lane")
_OF_SERVICE = ("route", "call", "limit", "breaker", "switch", "alarm", "entry")
"""The kinds of rules that people add to a service, in the order in which they are offered."""
_GATEWAY = "gateway"

# --- all rules of a group ------------------------------------------------------------------


async def listing(site: Site, call: ConsoleCall) -> View:
    """Render the lanes and the rules for `*`, and one page of the list of all documents."""
    granted = () if call.who is None else (*call.who.everywhere, *call.who.somewhere)
    if site.access is not None and "config-read" not in granted:
        # A user without `config-read` may still see the rules of the services that they may read,
        # so the right `read` is enough.
        site.access.check_somewhere(call.who, "read")
    queries = RuleQueries(site, call, _key_in_query(call, EVERY_SERVICE))
    renderer, filters, view = call.renderer, table_query_of(call), View()
    view.pieces["config-waiting"] = renderer.piece("config_waiting", await queries.waiting())
    view.pieces["rules-table"] = await _table(site, call, queries, await queries.documents())
    found = await queries.listed()
    fault = renderer.fault(found) if isinstance(found, SsGovernError) else ""
    wanted = filters.q.strip().casefold()
    listed = [] if isinstance(found, SsGovernError) else found
    listed = [document for document in listed if wanted in document.name.title.casefold()]
    first, last = filters.first, filters.first + limits.CONSOLE_PAGE
    lines = (
        (dom_id("d", *document.name), renderer.piece("rules_document_row", queries, document, ""))
        for document in listed[first:last]
    )
    add_list(view, "documents", lines)

    def page(at: int) -> str:
        return f"/rules?{filters.query(first=at, group=queries.key.group)}"

    view.pieces["pager"] = renderer.piece(
        "pager",
        first + 1,
        min(last, len(listed)),
        len(listed),
        page(max(0, first - limits.CONSOLE_PAGE)) if first else "",
        page(last) if last < len(listed) else "",
    )
    view.pieces["rules-empty"] = renderer.piece("emptiness", "rules", not listed, fault)
    return view


def of_listing(_site: Site, call: ConsoleCall) -> dict[str, object]:
    """Return the extra template values for the page that lists all documents."""
    key, may_add = _key_in_query(call, EVERY_SERVICE), is_granted(call, "config-publish")
    return {"key": key, "filters": table_query_of(call), "may_add": may_add}


async def new_rule(site: Site, call: ConsoleCall) -> Response:
    """Return the page that asks for the service and the kind of a new rule."""
    if site.access is not None:
        site.access.check_somewhere(call.who, "config-publish")
    queries = RuleQueries(site, call, _key_in_query(call, EVERY_SERVICE))
    kinds = [kind for kind in _OF_SERVICE if kind == call.query.get("kind")] or _OF_SERVICE
    services = await queries.services()
    values: dict[str, object] = {"key": queries.key, "kinds": kinds, "services": services}
    return site.whole(call, "rules_new", "rules", values)


async def go_to_service(_site: Site, call: ConsoleCall) -> Response:
    """Redirect to a service's rules or, with `kind`, to a form. The service need not exist yet."""
    key, kind = _key_in_query(call, call.query.get("service", "").strip()), call.query.get("kind")
    location = _form_url(key, kind) if kind in _OF_SERVICE else rules_url(key)
    return Response(status_code=303, headers={"location": location})


def _form_url(key: ServiceKey, kind: str) -> str:
    query = {"kind": kind, "rule": "0"}
    if kind == "entry":
        query |= {} if key.service in (EVERY_SERVICE, _GATEWAY) else {"set-forward": key.service}
        key = key._replace(service=_GATEWAY)
    return f"{rules_url(key)}/edit?{urlencode(query)}"


def _key_in_query(call: ConsoleCall, service: str) -> ServiceKey:
    namespace, group = (call.query.get(name, "").strip() for name in ("ns", "group"))
    return rules_key(namespace or DEFAULT_NAMESPACE, typed_group(group) or DEFAULT_GROUP, service)


# --- one service ---------------------------------------------------------------------------


def service_of_tab(_site: Site, call: ConsoleCall) -> ServiceKey | None:
    """Return the service whose rules a page shows, or None for the rules of all services."""
    key = rules_key(**call.names)
    return None if key.service == EVERY_SERVICE else key


async def service(site: Site, call: ConsoleCall) -> View:
    """Render a service's canaries, rules, documents and clients."""
    key, renderer, view = rules_key(**call.names), call.renderer, View()
    queries = RuleQueries(site, call, key)
    if not any(queries.may_see(DocumentName(key.service, kind)) for kind in KINDS):
        queries.check(DocumentName(key.service, "route"), "config-read")
    found = await queries.documents()
    documents = [] if isinstance(found, SsGovernError) else found
    waiting = await queries.waiting(key.service, EVERY_SERVICE)
    view.pieces["config-waiting"] = renderer.piece("config_waiting", waiting)
    view.pieces["rules-table"] = await _table(site, call, queries, found)
    lines = (
        (
            dom_id("d", *document.name),
            renderer.piece("rules_document_row", queries, document, document.text),
        )
        for document in documents
    )
    add_list(view, "documents", lines)
    if queries.may_see_service():
        running, canaries = await queries.versions(), []
        if not isinstance(running, SsGovernError) and not isinstance(found, SsGovernError):
            canaries = rows.canary_rows(key.service, found, _rule_rows(site, found), running)
        view.pieces["rules-canaries"] = renderer.piece(
            "rules_canaries",
            queries,
            canaries[: limits.CONSOLE_PAGE],
            renderer.fault(running) if isinstance(running, SsGovernError) else "",
        )
        view.pieces["rules-followers"] = await _followers(call, queries, documents)
    return view


def of_service(site: Site, call: ConsoleCall) -> dict[str, object]:
    """Return the extra template values of a service's page."""
    key = rules_key(**call.names)
    queries = RuleQueries(site, call, key)
    # Offer no lanes here, because a lane does not belong to one service.
    kinds = [k for k in KINDS if k != "lane" and queries.may_edit(DocumentName(key.service, k))]
    place = urlencode({"ns": key.namespace, "group": key.group})
    return {"key": key, "kinds": kinds, "place": place}


def _rule_rows(site: Site, documents: list[StoredDocument]) -> list[rows.RuleRow]:
    return rows.rule_rows(documents, site.backend.runtime.wall_ms() / 1000.0)


async def _table(
    site: Site,
    call: ConsoleCall,
    queries: RuleQueries,
    found: list[StoredDocument] | SsGovernError,
) -> str:
    fault = call.renderer.fault(found) if isinstance(found, SsGovernError) else ""
    lines = [] if isinstance(found, SsGovernError) else _rule_rows(site, found)
    most, service = limits.CONSOLE_ROWS_MAX, queries.key.service
    # On the list of all documents, a button such as "New limit" would hide that it is for `*`.
    names = [DocumentName(_GATEWAY if kind == "entry" else service, kind) for kind in _OF_SERVICE]
    if service == EVERY_SERVICE:
        names = [*(names[:-1] if call.names else ()), DocumentName(service, "lane", "new")]
    forms = {
        name.kind: _form_url(queries.key, name.kind) for name in filter(queries.may_edit, names)
    }
    return call.renderer.piece(
        "rules_table",
        queries,
        lines[:most],
        max(0, len(lines) - most),
        fault,
        forms,
        call.query.get("kind", ""),
        {} if isinstance(found, SsGovernError) else await queries.statuses(found),
    )


async def _followers(
    call: ConsoleCall, queries: RuleQueries, documents: list[StoredDocument]
) -> str:
    found, most = await queries.followers(), limits.CONSOLE_PAGE
    if isinstance(found, SsGovernError):
        return call.renderer.piece("rules_followers", [], 0, call.renderer.fault(found))
    lines = rows.follower_rows(found, documents)
    return call.renderer.piece("rules_followers", lines[:most], len(lines), "")


async def explanation(site: Site, call: ConsoleCall) -> Response:
    """Explain the call that a form describes.

    The form uses POST, because the headers in it may be secret.
    """
    key = key_of(call)
    if site.access is not None:
        site.access.check(call.who, "read", *key)
    form = await form_of(call, len(_CALL_FIELDS) + 2, _CALL_BYTES_MAX)
    texts = {name: values[0].strip() for name, values in form.items()}
    request = request_from(
        headers=_pairs(texts.get("headers", "")),
        caller_labels=_pairs(texts.get("labels", "")),
        **{name: texts[name] for name in _CALL_FIELDS if texts.get(name)},
    )
    queries = RuleQueries(site, call, key)
    store = await queries.store()
    found = await store.explain(key.service, request, site.backend.runtime.wall_ms() / 1000.0)
    statuses = await queries.survey(store, as_user=True).of_explained(key.service, found)
    return html(
        call.renderer.piece(
            "rules_explanation", found, {status.rule: status for status in statuses}
        )
    )


def _pairs(text: str) -> dict[str, str]:
    """Read lines of `name=value` or `name: value`."""
    found = {}
    for line in filter(None, map(str.strip, text.splitlines())):
        at = min((line.index(separator) for separator in "=:" if separator in line), default=0)
        if not at:
            raise InvalidArgumentError(InputProblem.NO_PAIR_ON_LINE(repr(line[:100])))
        found[line[:at].strip()] = line[at + 1 :].strip()
    return found
