"""The routes and receivers that the forms of rules offer. A form fetches them after it loads."""

from __future__ import annotations

from starlette.responses import Response

from ssgovern.capabilities.telemetry.console.addresses import PageAddress
from ssgovern.capabilities.telemetry.console.alarm_pages.one_alarm import operations_of
from ssgovern.capabilities.telemetry.console.frame import PageVisit, reach_of
from ssgovern.capabilities.telemetry.queries import BreakdownQuery
from ssgovern.capabilities.telemetry.service import lacks_collector
from ssgovern.errors import NotFoundError, PermissionDeniedError, SsGovernError
from ssgovern.server.api.http.console.calls import ConsoleCall
from ssgovern.server.api.http.console.site import Site, html

_ROUTES_MAX = 100


async def choices(site: Site, call: ConsoleCall) -> Response:
    """Return the choices for the input named by `for`, or the reason why there are none."""
    reach = reach_of(site, call, "config-publish")
    if (what := call.names["what"]) not in ("routes", "receivers"):
        raise NotFoundError(f"there are no choices of {what!r:.40}")
    found, fault = [], ""
    try:
        if what == "routes":
            found = await _routes(site, call)
        else:
            found = await operations_of(site, reach).usable_receivers(call.names["namespace"])
    except SsGovernError as error:
        # Without telemetry, or without the right to see it, people type the route.
        is_expected = lacks_collector(error) or isinstance(error, PermissionDeniedError)
        fault = "" if is_expected else call.renderer.fault(error)
    input_id = call.query.get("for", "")[:100]
    return html(call.renderer.piece("telemetry_alarm_choices", input_id, found, fault))


async def _routes(site: Site, call: ConsoleCall) -> list[str]:
    """Return a service's HTTP routes of the last hour, the busiest first."""
    if (service := call.names["service"]) == "*":
        return []
    address = PageAddress.of("", {"namespace": call.names["namespace"]}, {}, ("1h",))
    visit = PageVisit(site, call, address)
    scope = visit.scope(visit.window("1h"))
    answer = await visit.ask(BreakdownQuery(**scope, service=service, by="route", top=_ROUTES_MAX))
    return [calls.name for calls in answer.groups if calls.name.split(" ", 1)[-1].startswith("/")]
