"""The inbox of proposals, its count in the menu, and the form that refuses one."""

from __future__ import annotations

from functools import partial

from starlette.responses import JSONResponse, Response

from ssgovern import limits
from ssgovern.capabilities.configuration.console.namespace_pages import approvals_in
from ssgovern.capabilities.configuration.console.proposals import is_own
from ssgovern.capabilities.configuration.console.searches import survey_of
from ssgovern.capabilities.configuration.inbox import Inbox, inbox_of
from ssgovern.capabilities.configuration.items_for import APPROVE, ItemsFor
from ssgovern.capabilities.configuration.validating.formats import title_of
from ssgovern.errors import InvalidArgumentError, SsGovernError, UnavailableError
from ssgovern.model.authors import person_of
from ssgovern.sdk.configuration.documents import proposal_from_wire
from ssgovern.sdk.configuration.limits import CONFIG_COMMENT_BYTES_MAX
from ssgovern.server.api.http.console.calls import ConsoleCall, is_granted, key_of, number_of
from ssgovern.server.api.http.console.rendering import View
from ssgovern.server.api.http.console.site import Page, SearchHit, Site, html
from ssgovern.wire.codec import key_from_wire
from ssgovern.wire.pb import configuration_pb2 as pb

_NAMED_MAX = 5


def add(site: Site) -> None:
    """Add the pages to a console."""
    page = Page(
        "config_approvals",
        partial(_view, site),
        menu="approvals",
        wait_ms=limits.CONSOLE_TIMEOUT_MS,
    )
    site.page("/approvals", page)
    site.on("GET", "/approvals/count", partial(_count, site))
    site.on("GET", "/approvals/{namespace}/{group}/{service}/{number}/refuse", _refusal_form)
    site.user_warnings = partial(_left_behind, site)


async def _inbox(site: Site, call: ConsoleCall) -> Inbox | SsGovernError:
    stored, name = ItemsFor.request(site, call.scope), "" if call.who is None else call.who.name
    wanted = pb.ConfigProposalsRequest(closed=pb.ConfigProposalsRequest.OWN, author=name)
    cache_key = "config-inbox", stored.reach(""), name
    found = await call.queries.fetch(cache_key, partial(stored.proposals, wanted))
    if isinstance(found, InvalidArgumentError):
        return UnavailableError(call.renderer.say("approvals_upgrading"))
    if isinstance(found, SsGovernError):
        return found
    for proposal in found:
        proposal.is_own = is_own(call, proposal)
        proposal.may_approve = stored.allows(APPROVE, key_from_wire(proposal.item))
    return inbox_of(map(proposal_from_wire, found))


async def _view(site: Site, call: ConsoleCall) -> View:
    found = await _inbox(site, call)
    fault = call.renderer.fault(found) if isinstance(found, SsGovernError) else ""
    others, is_reviewer = await _others(site, call), is_granted(call, APPROVE)
    switches = approvals_in(site, await site.namespaces.listed(call))
    guarded = [
        name for name, approval in switches.items() if approval.is_on or approval.other_roles
    ]
    piece = call.renderer.piece
    return View(
        {
            "approval-scope": piece("config_approval_scope", guarded, is_granted(call, "admin")),
            "inbox": piece(
                "config_inbox", found, others, fault, is_reviewer, limits.CONSOLE_ROWS_MAX
            ),
        }
    )


async def _count(site: Site, call: ConsoleCall) -> Response:
    found = await _inbox(site, call)
    if isinstance(found, SsGovernError):
        return JSONResponse({"count": "?", "url": "/approvals"})
    count = found.due(site.backend.runtime.wall_ms()) + len(await _others(site, call))
    return JSONResponse({"count": count, "url": "/approvals"})


async def _others(site: Site, call: ConsoleCall) -> list[SearchHit]:
    sources = site.inbox_sources if is_granted(call, APPROVE) else []
    return [hit for find in sources for hit in await find(call)]


async def _refusal_form(call: ConsoleCall) -> Response:
    """Return the form. It shows only what its address holds, so it needs no right."""
    values = key_of(call), number_of(call, "number"), CONFIG_COMMENT_BYTES_MAX // 4
    return html(call.renderer.piece("config_refusal_form", *values))


async def _left_behind(site: Site, call: ConsoleCall) -> dict[str, str]:
    """Name each user's pending proposals, for the dialogs that remove and disable users."""
    survey = await survey_of(site, call)
    by_person: dict[str, list[str]] = {}
    for proposal in () if isinstance(survey, SsGovernError) else survey.waiting:
        name = f"{proposal.item.namespace}/{title_of(proposal.item.service)}"
        by_person.setdefault(person_of(proposal.version.author), []).append(name)
    return {
        person: call.renderer.say(
            "proposals_left", n=len(names), names=", ".join(names[:_NAMED_MAX])
        )
        for person, names in by_person.items()
    }
