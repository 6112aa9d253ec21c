"""Proposals over HTTP: list, read, approve and refuse.

As in `items`, requests go to the primary of the item's shard, and listings are merged from all
primaries. Invariant: a decision records the original caller, whichever node received it.
"""

from __future__ import annotations

from google.protobuf.message import Message
from starlette.types import Scope

from ssgovern.api.gateway import Gateway
from ssgovern.api.http.answers import Answer
from ssgovern.api.http.context import ApiContext
from ssgovern.api.http.endpoints.listing import Primaries
from ssgovern.api.http.request import WHO, ApiRequest, note_changed
from ssgovern.capabilities.configuration.http import bodies, parameters
from ssgovern.capabilities.configuration.http.items import item_of, text_of, version_body
from ssgovern.capabilities.configuration.item import CONFIG, without_content
from ssgovern.model import Reach, ServiceKey
from ssgovern.model.topics import topic_of
from ssgovern.service.access import Principal
from ssgovern.wire.capability import request_to
from ssgovern.wire.codec import key_to_wire, reach_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import configuration_pb2 as pb


async def proposals(context: ApiContext, request: ApiRequest) -> Answer:
    """Return a group's pending proposals."""
    found = await proposals_of(
        context.backend.gateway, request.path["namespace"], request.path["group"], request.reach
    )
    return Answer(bodies.ConfigProposals(proposals=list(map(_body, found))))


async def proposals_of(
    gateway: Gateway, namespace: str, group: str, reach: Reach | None
) -> list[pb.ConfigProposal]:
    """Return a group's proposals, sorted by item.

    Only one page is read from each primary, so a very long list is incomplete.
    """
    if reach is not None:
        reach = Reach(topic_of(CONFIG, pattern) for pattern in reach.patterns)

    def of_shards(shards: bytes) -> Message:
        wanted = pb.ConfigProposalsRequest(
            namespace=namespace, group=group, shards=shards, reach=reach_to_wire(reach)
        )
        return request_to(CONFIG, "proposals", wanted)

    asking = Primaries(gateway, MessageType.CAPABILITY, pb.ConfigProposalsResponse)
    pages = await asking.pages(of_shards)
    found = [each for page in pages for each in page.proposals]
    return sorted(found, key=lambda each: (each.item.service, each.version.proposal))


async def proposal(context: ApiContext, request: ApiRequest) -> Answer:
    """Return a proposal with its content, if that is not secret."""
    query = request.query
    assert isinstance(query, parameters.ConfigProposalQuery), "parsed as the operation declares"
    found = await proposal_of(context.backend.gateway, item_of(request), query.number)
    content = None if found.version.secret else text_of(found.version)
    fields = _body(found).model_dump()
    return Answer(bodies.ConfigProposalContent(**fields, content=content))


async def proposal_of(gateway: Gateway, key: ServiceKey, number: int) -> pb.ConfigProposal:
    """Return a proposal with its content, if that is not secret. Raises NotFoundError."""
    request = pb.ReadConfigProposalRequest(item=key_to_wire(key), proposal=number)
    found = await gateway.call(
        MessageType.CAPABILITY,
        request_to(CONFIG, "proposal", request),
        pb.ConfigProposal,
        repeatable=True,
        key=topic_of(CONFIG, key),
    )
    if found.version.secret:
        found.version.CopyFrom(without_content(found.version))
    return found


async def decision(context: ApiContext, request: ApiRequest) -> Answer:
    """Publish a proposal, or refuse it."""
    body = request.body
    assert isinstance(body, parameters.ConfigDecisionAsk), "parsed as the operation declares"
    found = await decide(
        context.backend.gateway,
        request.scope,
        item_of(request),
        body.proposal,
        approve=body.approve,
        comment=body.comment,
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


async def decide(
    gateway: Gateway,
    scope: Scope,
    key: ServiceKey,
    number: int,
    *,
    approve: bool,
    comment: str = "",
) -> pb.PublishConfigResponse:
    """Approve or refuse a proposal on the caller's behalf, and record it for the audit log."""
    principal: Principal | None = scope.get(WHO)
    request = pb.DecideConfigRequest(
        item=key_to_wire(key),
        proposal=number,
        refused=not approve,
        comment=comment,
        author="" if principal is None else principal.name,
    )
    answer = await gateway.call(
        MessageType.CAPABILITY,
        request_to(CONFIG, "decide", request),
        pb.PublishConfigResponse,
        repeatable=approve,
        key=topic_of(CONFIG, key),
    )
    note_changed(scope, [(each.name, each.before, each.after) for each in answer.changes])
    return answer


def _body(found: pb.ConfigProposal) -> bodies.ConfigProposal:
    fields = version_body(found.item.service, found.version).model_dump()
    return bodies.ConfigProposal(**fields, base=found.base)
