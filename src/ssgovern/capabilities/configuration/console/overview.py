"""Configuration's part of the first page: the proposals that await approval."""

from __future__ import annotations

from ssgovern.capabilities.configuration.console.proposals import is_open
from ssgovern.capabilities.configuration.console.searches import survey_of
from ssgovern.capabilities.configuration.console.template_globals import config_url
from ssgovern.capabilities.configuration.validating.formats import title_of
from ssgovern.errors import SsGovernError
from ssgovern.server.api.http.console.calls import ConsoleCall
from ssgovern.server.api.http.console.site import OverviewPart, Site, reasons
from ssgovern.wire.codec import key_from_wire


async def waiting(site: Site, call: ConsoleCall) -> OverviewPart:
    """Name each item that has a proposal, if the caller may read it."""
    survey, say = await survey_of(site, call), call.renderer.say
    if isinstance(survey, SsGovernError):
        why = call.renderer.fault(survey)
        return OverviewPart(notes=[say("why_unchecked", what=say("config"), why=why)])
    keys = dict.fromkeys(
        key_from_wire(proposal.item) for proposal in survey.waiting if is_open(proposal)
    )
    found = [
        (say("why_proposal", name=title_of(key.service), namespace=key.namespace), config_url(key))
        for key in keys
    ]
    return OverviewPart(notes=reasons(found))
