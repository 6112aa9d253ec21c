"""The page of a route's call tree."""

from __future__ import annotations

from ssgovern import limits
from ssgovern.capabilities.telemetry.console.frame import PageVisit
from ssgovern.capabilities.telemetry.queries import BreakdownQuery, CallTreeQuery


async def fill(visit: PageVisit) -> None:
    """Render the choice of routes, and the tree."""
    at = visit.address
    scope = {**visit.scope(visit.window()), "service": at.text("service")}
    tree = await visit.ask(CallTreeQuery(**scope, route=at.text("route")))
    routes = await visit.ask(BreakdownQuery(**scope, top=limits.CONSOLE_PAGE))
    visit.show("routes", "tree_routes", [calls.name for calls in routes.groups])
    visit.show("tree", "tree", tree, await visit.rendered("hops", tree.hops))
