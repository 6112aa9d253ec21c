"""The list of transactions and locks, the page of one transaction, and an operator's actions."""

from __future__ import annotations

from functools import partial
from urllib.parse import urlencode

from starlette.responses import Response

from ssgovern import limits
from ssgovern.capabilities.transactions.admin_client import TransactionOperator
from ssgovern.capabilities.transactions.http import intervene
from ssgovern.capabilities.transactions.reasons import TransactionReason
from ssgovern.errors import NotFoundError, SsGovernError
from ssgovern.model import DEFAULT_GROUP, ServiceKey
from ssgovern.sdk.transactions.ids import READ, SETTLE
from ssgovern.server.api.http.console.calls import ConsoleCall, is_granted, table_query_of
from ssgovern.server.api.http.console.preconditions import check_seen
from ssgovern.server.api.http.console.rendering import Renderer, View, part
from ssgovern.server.api.http.console.site import OverviewPart, Page, Site, action_response, reasons

_ONE = "/transactions/{namespace}/{transaction}"
_NAMESPACES_MAX = 50


def add(site: Site) -> None:
    """Add the pages to a console."""
    site.page(
        "/transactions", Page("transactions", partial(_listing, site), _filters, namespaces="one")
    )
    detail_page = Page("transactions_one", partial(_one, site), _names, menu="transactions")
    site.page(_ONE, detail_page)
    site.on("POST", f"/do{_ONE}/{{action}}", partial(_intervene, site))
    site.overview_parts["tx-stuck"] = partial(_stuck, site)


def template_globals(renderer: Renderer) -> dict[str, object]:
    """Return the functions that the templates call."""
    return {
        "transactions_url": _url,
        "transactions_traces": _traces_url,
        "transactions_problem": partial(TransactionReason.translate, language=renderer.language),
    }


def _url(namespace: str, id_: str, action: str = "", **query: str) -> str:
    """Return the URL of a transaction's page, or of an action on it."""
    if id_ in (".", ".."):
        # A browser resolves these in a path, however they are escaped.
        id_, query = "-", {"id": id_, **query}
    path = f"/transactions/{part(namespace)}/{part(id_)}"
    path = f"/do{path}/{action}" if action else path
    return f"{path}?{urlencode(query)}" if query else path


def _id_of(call: ConsoleCall) -> str:
    return call.query.get("id") or call.names["transaction"]


def _traces_url(namespace: str, transaction_id: str, trace_id: str) -> str:
    if trace_id:
        return f"/telemetry/traces/{trace_id}?{urlencode({'ns': namespace})}"
    phrase = '"' + transaction_id.replace('"', " ") + '"'
    return f"/telemetry/traces?{urlencode({'ns': namespace, 'range': '24h', 'q': phrase})}"


def _namespace(call: ConsoleCall) -> str:
    return call.names.get("namespace") or call.query["ns"]


def _filters(call: ConsoleCall) -> dict[str, object]:
    return {"filters": table_query_of(call), "ns": _namespace(call)}


def _names(call: ConsoleCall) -> dict[str, object]:
    return {"ns": _namespace(call), "transaction_id": _id_of(call)}


async def _operator(site: Site, call: ConsoleCall) -> TransactionOperator:
    return await TransactionOperator.for_caller(
        site.backend.cluster_client,
        site.access,
        call.who,
        _namespace(call),
        limits.CONSOLE_TIMEOUT_MS,
    )


async def _listing(site: Site, call: ConsoleCall) -> View:
    operator, namespace = await _operator(site, call), _namespace(call)
    filters, renderer, view = table_query_of(call), call.renderer, View()
    text, most = filters.q.strip(), limits.CONSOLE_PAGE
    found = await call.queries.fetch(
        ("transactions", namespace, text, filters.attention),
        lambda: operator.unfinished(text, most, only_stuck=filters.attention),
    )
    locks = await call.queries.fetch(
        ("row locks", namespace, text), lambda: operator.locks(text, most)
    )
    for name, answer in (("table", found), ("locks", locks), ("resources", found)):
        if isinstance(answer, SsGovernError):
            fault = "" if name == "resources" else renderer.fault(answer)
            piece = renderer.piece("transactions_fault", f"tx-{name}", fault)
        else:
            piece = renderer.piece(f"transactions_{name}", namespace, answer, filters)
        view.pieces[f"tx-{name}"] = piece
    return view


async def _stuck(site: Site, call: ConsoleCall) -> OverviewPart:
    say, listed = call.renderer.say, await site.namespaces.listed(call)
    names = tuple(
        namespace
        for namespace in listed
        if site.allows(call, READ, ServiceKey(namespace, DEFAULT_GROUP, "*"))
    )

    async def ask() -> dict[str, int]:
        counts = {}
        for name in names[:_NAMESPACES_MAX]:
            registry = await site.backend.cluster_client.registry(name)
            operator = TransactionOperator(registry, limits.CONSOLE_TIMEOUT_MS / 1000)
            counts[name] = (await operator.unfinished("", 1, only_stuck=True)).stuck
        return counts

    found = await call.queries.briefly(("stuck", names), ask)
    if isinstance(found, SsGovernError):
        why = call.renderer.fault(found)
        return OverviewPart(notes=[say("why_unchecked", what=say("transactions"), why=why)])
    stuck = [
        (
            say("transactions_why_stuck", n=count, namespace=name),
            f"/transactions?{urlencode({'ns': name, 'attention': 1})}",
        )
        for name, count in found.items()
        if count
    ]
    return OverviewPart(notes=reasons(stuck))


async def _one(site: Site, call: ConsoleCall) -> View:
    operator, namespace = await _operator(site, call), _namespace(call)
    name, renderer = _id_of(call), call.renderer
    found = await call.queries.fetch(("transaction", namespace, name), lambda: operator.show(name))
    if isinstance(found, NotFoundError):
        piece = renderer.piece("transactions_unknown", namespace, name)
    elif isinstance(found, SsGovernError):
        piece = renderer.piece("transactions_fault", "tx-one", renderer.fault(found))
    else:
        everything = ServiceKey(namespace, DEFAULT_GROUP, "*")
        may_settle = site.access is None or site.access.allows(call.who, SETTLE, everything)
        piece = renderer.piece(
            "transactions_detail", namespace, found, may_settle, is_granted(call, "admin")
        )
    return View({"tx-one": piece})


async def _intervene(site: Site, call: ConsoleCall) -> Response:
    say, id_ = call.renderer.say, _id_of(call)
    action, branch = call.names["action"], call.query.get("branch", "")
    if (state := call.query.get("state")) and action == "settle":
        # Settling means that the work is done or that it is undone, depending on the state.
        operator = await _operator(site, call)
        check_seen(call.renderer, state, (await operator.show(id_)).status.state)
    status = await intervene(site, call.scope, _namespace(call), id_, action, branch)
    state = say(f"transactions_state_{status.state}")
    return action_response(say("transactions_did", id=status.id, state=state))
