"""Shows the leader of a service that has ever elected one, to the users who may read it."""

from __future__ import annotations

from functools import partial

from markupsafe import Markup

from ssgovern.capabilities.election.service import ELECTION
from ssgovern.capabilities.election.terms import Terms, election_of
from ssgovern.errors import SsGovernError
from ssgovern.model import ServiceKey
from ssgovern.server.api.http.console.calls import ConsoleCall
from ssgovern.server.api.http.console.query_cache import STILL_WAITING
from ssgovern.server.api.http.console.site import ServicePanel, Site


def add(site: Site) -> None:
    """Add the panel to a console."""
    site.service_panels["election"] = ServicePanel(partial(_panel, site), "instances")


async def _panel(site: Site, call: ConsoleCall, key: ServiceKey) -> Markup:
    read = partial(Terms(site.backend).current, election_of(key))
    found = await call.queries.briefly((ELECTION, key), read)
    if isinstance(found, SsGovernError):
        # A slow result comes with the next update, and most services elect no leader.
        is_slow, fault = found.message == STILL_WAITING, call.renderer.fault(found)
        return Markup() if is_slow else call.renderer.piece("election_fault", fault)
    return Markup() if found is None else call.renderer.piece("election_leader", *found)
