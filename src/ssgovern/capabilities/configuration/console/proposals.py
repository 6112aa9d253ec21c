"""An item's proposals on its pages, and the decisions on them."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Sequence
from typing import NamedTuple

from starlette.responses import Response

from ssgovern.capabilities.configuration.console.queries import ItemQueries, forget_item, waiting_in
from ssgovern.capabilities.configuration.console.searches import forget_survey
from ssgovern.capabilities.configuration.content.difference import Diff
from ssgovern.capabilities.configuration.items_for import ItemsFor
from ssgovern.capabilities.configuration.proposals import Status
from ssgovern.capabilities.configuration.validating.formats import changed_sentences, title_of
from ssgovern.errors import InvalidArgumentError, SsGovernError
from ssgovern.model import ServiceKey
from ssgovern.model.authors import person_of
from ssgovern.sdk.configuration.values import ChangeWarning
from ssgovern.server.api.http.console.calls import ConsoleCall, form_of
from ssgovern.server.api.http.console.site import action_response
from ssgovern.wire.pb import configuration_pb2 as pb

Compare = Callable[[bytes, bytes], Awaitable[Diff]]


class ProposalPreview(NamedTuple):
    """A proposal with its changes."""

    it: pb.ConfigProposal
    is_own: bool
    base: pb.ConfigVersion
    """The version that it would replace, without its content; empty if there is none."""
    compared: Diff | None = None
    """None if either content is secret."""
    removed: Sequence[str] = ()
    added: Sequence[str] = ()
    """For a rule document, the sentences of the rules that it adds or changes."""
    fault: str = ""
    """The reason why the diff cannot be shown, if there is one."""


def is_open(proposal: pb.ConfigProposal) -> bool:
    """Whether a proposal can be approved."""
    return proposal.status.state == Status.OPEN


def is_own(call: ConsoleCall, proposal: pb.ConfigProposal) -> bool:
    """Whether the user made a proposal, directly or through one of their tokens."""
    return call.who is not None and person_of(call.who.name) == person_of(proposal.version.author)


async def previews(
    call: ConsoleCall, queries: ItemQueries, compare: Compare, chosen: int
) -> tuple[list[ProposalPreview], list[pb.ConfigProposal]]:
    """Return an item's proposals to show in full, and all its closed ones, newest first.

    The former are the pending ones, the `chosen` one, and the user's last if that was refused.
    """
    found = (await queries.proposals())[::-1]
    last = next((proposal for proposal in found if is_own(call, proposal)), None)

    def is_shown(proposal: pb.ConfigProposal) -> bool:
        state = proposal.status.state
        is_wanted = proposal.version.proposal == chosen or (
            proposal is last and state == Status.REFUSED
        )
        return state in (Status.OPEN, Status.OUTDATED) or (is_wanted and state != Status.APPROVED)

    shown = [
        await _preview(call, queries, proposal, compare) for proposal in found if is_shown(proposal)
    ]
    return shown, [proposal for proposal in found if proposal.status.state > Status.OUTDATED]


async def decide(
    call: ConsoleCall, stored: ItemsFor, key: ServiceKey, number: int, *, approve: bool
) -> Response:
    """Approve, refuse or withdraw a proposal."""
    form = await form_of(call)
    comment = form.get("comment", [""])[0].replace("\r\n", "\n").strip()
    if "comment" in form and not comment:
        raise InvalidArgumentError(call.renderer.say("refuse_reason_blank"), field="comment")
    answer = await stored.decide(key, number, approve=approve, comment=comment)
    forget_item(call, key)
    forget_survey(call, stored)
    done = "did_config_publish" if approve else "did_config_refuse"
    if not approve and is_own(call, pb.ConfigProposal(version=answer.version)):
        done = "did_config_withdraw"
    name = title_of(key.service)
    return action_response(call.renderer.say(done, name=name, n=answer.version.version))


async def own_proposals(
    call: ConsoleCall, stored: ItemsFor, keys: Collection[ServiceKey]
) -> list[pb.ConfigProposal]:
    """Return the user's pending proposals for some items, without their content."""
    if call.who is None:
        return []
    return [
        proposal
        for namespace, group in sorted({key[:2] for key in keys})
        for proposal in await waiting_in(call, stored.unrestricted(), namespace, group)
        if ServiceKey(namespace, group, proposal.item.service) in keys and is_own(call, proposal)
    ]


async def replacement_warnings(
    call: ConsoleCall, stored: ItemsFor, keys: Collection[ServiceKey], continued: int = 0
) -> list[ChangeWarning]:
    """Warn of each proposal that the user would lose by changing these items, but `continued`.

    The nodes' review omits this, because a pipeline with `--strict` replaces its own on purpose.
    """
    return [
        ChangeWarning(
            "proposal-replaced",
            call.renderer.say(
                "proposal_replaced",
                n=proposal.version.proposal,
                name=title_of(proposal.item.service),
            ),
            proposal.item.service,
        )
        for proposal in await own_proposals(call, stored, keys)
        if proposal.version.proposal != continued
    ]


async def _preview(
    call: ConsoleCall, queries: ItemQueries, proposal: pb.ConfigProposal, compare: Compare
) -> ProposalPreview:
    async def changes(
        old: pb.ConfigVersion, new: pb.ConfigVersion
    ) -> tuple[Diff, list[str], list[str]]:
        name, language = queries.key.service, call.renderer.language
        sentences = changed_sentences(name, old.compiled, new.compiled, language)
        return await compare(old.content, new.content), *sentences

    found, own = await queries.proposed_difference(proposal, changes), is_own(call, proposal)
    base = await queries.details(proposal.base) if proposal.base else pb.ConfigVersion()
    if isinstance(base, SsGovernError):
        return ProposalPreview(proposal, own, pb.ConfigVersion(), fault=call.renderer.fault(base))
    if isinstance(found, SsGovernError):
        return ProposalPreview(proposal, own, base, fault=call.renderer.fault(found))
    return ProposalPreview(proposal, own, base, *found or ())
