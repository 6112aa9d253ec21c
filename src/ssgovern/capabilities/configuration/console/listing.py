"""The list of items: the choice of a group, the search, and where else to look."""

from __future__ import annotations

from typing import NamedTuple
from urllib.parse import unquote

from starlette.responses import JSONResponse, Response

from ssgovern import limits
from ssgovern.capabilities.configuration.console.queries import waiting_in
from ssgovern.capabilities.configuration.console.searches import (
    Found,
    Survey,
    find,
    list_by_prefix,
    survey_of,
)
from ssgovern.capabilities.configuration.items_for import PUBLISH, READ, ItemsFor
from ssgovern.capabilities.configuration.validating.formats import claim_on
from ssgovern.errors import LimitExceededError, SsGovernError
from ssgovern.model import DEFAULT_GROUP, DEFAULT_NAMESPACE, ServiceKey
from ssgovern.sdk.configuration import limits as config_limits
from ssgovern.server.api.http.console.calls import ConsoleCall, is_granted
from ssgovern.server.api.http.console.namespaces import ALL, has_right_in
from ssgovern.server.api.http.console.rendering import View, add_list, dom_id, part
from ssgovern.server.api.http.console.site import Site
from ssgovern.server.api.http.request import cookie_in
from ssgovern.wire.codec import key_from_wire, key_to_wire
from ssgovern.wire.pb import configuration_pb2 as pb

_GROUP_COOKIE = "ssgovern-config-group"
"""Holds `NAMESPACE/GROUP`, both quoted. config.js sets it when the user picks a group."""
_PLACES_SHOWN = 30


class Listing(NamedTuple):
    """The filter and cursor of the list. An empty namespace or group stands for all."""

    ns: str
    group: str
    q: str
    """A part of the name."""
    text: str
    """Text to search for in the contents."""
    after: ServiceKey

    @property
    def query(self) -> dict[str, str]:
        """The parameters of the first page."""
        return {"ns": self.ns or ALL, "group": self.group or ALL, "q": self.q, "text": self.text}

    def covers(self, namespace: str, group: str) -> bool:
        """Whether the list includes a group."""
        return self.ns in ("", namespace) and self.group in ("", group)


def listing_of(call: ConsoleCall) -> Listing:
    """Parse the list's query."""
    ns, group, q, text, *after = (
        call.query.get(name, "").strip()[: limits.NAME_CHARS_MAX]
        for name in ("ns", "group", "q", "text", "after_ns", "after_group", "after")
    )
    picked_in, _, picked = cookie_in(call.headers, _GROUP_COOKIE).partition("/")
    if not group and unquote(picked_in) == (ns or ALL):
        group = unquote(picked)[: limits.NAME_CHARS_MAX]
    text = text[: config_limits.CONFIG_SEARCH_CHARS_MAX]
    return Listing(ns, "" if group == ALL else group, q, text, ServiceKey(*after))


def owner_of(call: ConsoleCall) -> ServiceKey | None:
    """Return the service to whose own items the list is limited, if any."""
    ns, group, service = (
        call.query.get(name, "")[: limits.NAME_CHARS_MAX] for name in ("ns", "group", "service")
    )
    return ServiceKey(ns or DEFAULT_NAMESPACE, group or DEFAULT_GROUP, service) if service else None


def of_items(call: ConsoleCall) -> dict[str, object]:
    """Return the extra template values of the list page."""
    filters = listing_of(call)
    may_read, may_publish = (
        is_granted(call, right) and (not filters.ns or has_right_in(call.who, filters.ns, right))
        for right in (READ, PUBLISH)
    )
    return {"filters": filters, "may_export": may_read, "may_publish": may_publish}


async def items(site: Site, call: ConsoleCall) -> View:
    """Render one page of the list."""
    renderer, filters, owner, view = call.renderer, listing_of(call), owner_of(call), View()
    stored = ItemsFor.request(site, call.scope)
    stored.reach(filters.ns)
    survey = await survey_of(site, call)
    if isinstance(survey, SsGovernError):
        survey = Survey({}, [])
    if owner:
        filters = filters._replace(ns=owner.namespace, group=owner.group)
        found = await _of_service(call, stored, filters, owner)
        waiting = await waiting_in(call, stored, filters.ns, filters.group)
    else:
        found = await find(call, stored, _request(filters))
        waiting = [
            proposal
            for proposal in survey.waiting
            if filters.covers(proposal.item.namespace, proposal.item.group)
        ]
    fault = renderer.fault(found) if isinstance(found, SsGovernError) else ""
    if isinstance(found, SsGovernError):
        found = Found([], [], None)
    is_search = bool(filters.q or filters.text)
    here = sum(n for place, n in survey.counts.items() if filters.covers(*place))
    elsewhere = (
        [] if owner else [entry for entry in survey.counts.items() if not filters.covers(*entry[0])]
    )
    matches = None
    if is_search and elsewhere and not (found.items or found.end or fault):
        everywhere = filters._replace(ns="", group="", after=ServiceKey("", "", ""))
        matches = await find(call, stored, _request(everywhere))
    groups: dict[str, int] = {filters.group: 0} if filters.group else {}
    for (namespace, group), count in survey.counts.items():
        if filters.ns in ("", namespace):
            groups[group] = groups.get(group, 0) + count
    view.pieces["config-groups"] = renderer.piece("config_groups", filters, groups)
    view.pieces["config-waiting"] = renderer.piece("config_waiting", waiting)
    view.pieces["config-pager"] = renderer.piece(
        "config_pager", filters, owner, found, here, bool(elsewhere)
    )
    view.pieces["config-empty"] = renderer.piece(
        "config_empty",
        filters,
        found,
        fault,
        sorted(elsewhere, key=lambda entry: (entry[0][0] != filters.ns, -entry[1]))[:_PLACES_SHOWN],
        matches if isinstance(matches, Found) else None,
    )
    rows = ((key_from_wire(item.item), item) for item in found.items)
    add_list(
        view,
        "config",
        (
            (
                dom_id("c", *key),
                renderer.piece("config_row", key, item, filters, stored.allows(PUBLISH, key)),
            )
            for key, item in rows
        ),
    )
    return view


async def matching(site: Site, call: ConsoleCall) -> Response:
    """Return the items on all pages of a list, in the form in which config.js keeps ticked ones."""
    request = _request(listing_of(call)._replace(after=ServiceKey("", "", "")))
    most = request.page_size = config_limits.CONFIG_CONSOLE_ZIP_FILES_MAX
    found = await find(call, ItemsFor.request(site, call.scope), request)
    if isinstance(found, SsGovernError):
        raise found
    if found.end is not None:
        raise LimitExceededError(call.renderer.say("tick_too_many", n=most), limit=most)
    return JSONResponse(["/".join(map(part, key_from_wire(item.item))) for item in found.items])


def _request(filters: Listing) -> pb.FindConfigRequest:
    return pb.FindConfigRequest(
        namespace=filters.ns,
        group=filters.group,
        name=filters.q,
        search=filters.text,
        after=key_to_wire(filters.after),
        page_size=limits.CONSOLE_PAGE,
    )


async def _of_service(
    call: ConsoleCall, stored: ItemsFor, filters: Listing, owner: ServiceKey
) -> Found | SsGovernError:
    """List a service's own items."""
    request = pb.ListConfigRequest(
        namespace=filters.ns,
        group=filters.group,
        prefix=f"@{owner.service}/",
        search=filters.text,
        page_size=limits.CONSOLE_PAGE,
        page_token=filters.after.service,
    )
    found = await list_by_prefix(call, stored, request)
    if isinstance(found, SsGovernError):
        return found
    # Items in a capability's format, such as rules, have pages of their own.
    return found._replace(
        items=[item for item in found.items if claim_on(item.item.service) is None]
    )
