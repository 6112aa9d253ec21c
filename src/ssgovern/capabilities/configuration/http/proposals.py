"""Proposals over HTTP: list, read, approve and refuse.

As in `items`, requests go to the primary of the item's shard, and listings are merged from all
primaries.
"""

from __future__ import annotations

from ssgovern.capabilities.configuration.http import bodies, parameters
from ssgovern.capabilities.configuration.http.items import item_of, text_of, version_body
from ssgovern.capabilities.configuration.items_for import ItemsFor
from ssgovern.sdk.configuration.documents import proposal_from_wire
from ssgovern.server.api.http.answers import Answer
from ssgovern.server.api.http.context import ApiContext
from ssgovern.server.api.http.request import ApiRequest
from ssgovern.wire.pb import configuration_pb2 as pb


async def proposals(context: ApiContext, request: ApiRequest) -> Answer:
    """Return a group's proposals."""
    query, path = request.query, request.path
    assert isinstance(query, parameters.ConfigProposalsQuery), "parsed as the operation declares"
    wanted = pb.ConfigProposalsRequest(namespace=path["namespace"], group=path["group"])
    wanted.closed = wanted.ALL if query.closed else wanted.NONE
    found = await ItemsFor.request(context, request.scope).proposals(wanted)
    return Answer(bodies.ConfigProposals(proposals=list(map(_body, found))))


async def proposal(context: ApiContext, request: ApiRequest) -> Answer:
    """Return a proposal with its content, if that is not secret."""
    query = request.query
    assert isinstance(query, parameters.ConfigProposalQuery), "parsed as the operation declares"
    stored = ItemsFor.request(context, request.scope)
    found = await stored.proposal(item_of(request), query.number, closed=query.closed)
    has_content = not found.version.secret and found.status.state != found.status.APPROVED
    content = text_of(found.version) if has_content else None
    fields = _body(found).model_dump()
    return Answer(bodies.ConfigProposalContent(**fields, content=content))


async def decision(context: ApiContext, request: ApiRequest) -> Answer:
    """Publish a proposal, or refuse it."""
    body = request.body
    assert isinstance(body, parameters.ConfigDecisionRequest), "parsed as the operation declares"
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
    proposal = proposal_from_wire(found)
    return bodies.ConfigProposal(
        **fields,
        base=proposal.base,
        state=proposal.state,
        state_by=proposal.state_by,
        state_at_ms=proposal.state_at_ms,
        state_version=proposal.state_version,
        reason=proposal.reason,
    )
