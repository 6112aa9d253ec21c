"""Proposals over HTTP: list, read, approve and refuse.

As in `items`, requests go to the primary of the item's shard, and listings are merged from all
primaries.
"""

from __future__ import annotations

from ssgovern.capabilities.configuration.http import bodies, parameters
from ssgovern.capabilities.configuration.http.items import item_of, text_of, version_body
from ssgovern.capabilities.configuration.items_for import ItemsFor
from ssgovern.server.api.http.answers import Answer
from ssgovern.server.api.http.context import ApiContext
from ssgovern.server.api.http.request import ApiRequest
from ssgovern.wire.pb import configuration_pb2 as pb


async def proposals(context: ApiContext, request: ApiRequest) -> Answer:
    """Return a group's pending proposals."""
    stored = ItemsFor.request(context, request.scope)
    found = await proposals_of(stored, request.path["namespace"], request.path["group"])
    return Answer(bodies.ConfigProposals(proposals=list(map(_body, found))))


async def proposals_of(stored: ItemsFor, namespace: str, group: str) -> list[pb.ConfigProposal]:
    """Return a group's proposals, sorted by item.

    Only one page is read from each primary, so a very long list is incomplete.
    """
    request = pb.ConfigProposalsRequest(namespace=namespace, group=group)
    pages = await stored.pages("proposals", request, pb.ConfigProposalsResponse)
    found = [each for page in pages for each in page.proposals]
    return sorted(found, key=lambda each: (each.item.service, each.version.proposal))


async def proposal(context: ApiContext, request: ApiRequest) -> Answer:
    """Return a proposal with its content, if that is not secret."""
    query = request.query
    assert isinstance(query, parameters.ConfigProposalQuery), "parsed as the operation declares"
    found = await ItemsFor.request(context, request.scope).proposal(item_of(request), query.number)
    content = None if found.version.secret else text_of(found.version)
    fields = _body(found).model_dump()
    return Answer(bodies.ConfigProposalContent(**fields, content=content))


async def decision(context: ApiContext, request: ApiRequest) -> Answer:
    """Publish a proposal, or refuse it."""
    body = request.body
    assert isinstance(body, parameters.ConfigDecisionAsk), "parsed as the operation declares"
    found = await ItemsFor.request(context, request.scope).decide(
        item_of(request), body.proposal, approve=body.approve, comment=body.comment
    )
    return Answer(
        bodies.ConfigPublished(
            version=found.version.version,
            proposal=None,
            changed=body.approve and not found.unchanged,
            epoch=found.epoch,
            revision=found.revision,
        )
    )


def _body(found: pb.ConfigProposal) -> bodies.ConfigProposal:
    fields = version_body(found.item.service, found.version).model_dump()
    return bodies.ConfigProposal(**fields, base=found.base)
