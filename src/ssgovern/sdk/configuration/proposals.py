"""SDK calls that list, approve and refuse proposals."""

from __future__ import annotations

from ssgovern.errors import InvalidArgumentError, UnsupportedTypeError
from ssgovern.model import DEFAULT_GROUP, check_name
from ssgovern.sdk.client import arguments
from ssgovern.sdk.client.capability import CapabilityClient
from ssgovern.sdk.configuration.documents import (
    proposal_from_wire,
    version_from_wire,
)
from ssgovern.sdk.configuration.values import ConfigProposal, ConfigVersion
from ssgovern.wire.codec import key_from_wire, key_to_wire
from ssgovern.wire.pb import configuration_pb2 as pb


class Approving:
    """The proposal methods of `Configuration`."""

    _client: CapabilityClient

    async def proposals(
        self, *, group: str = DEFAULT_GROUP, closed: bool = False, timeout: float | None = None
    ) -> list[ConfigProposal]:
        """Return a group's pending proposals, and with `closed` the others, without content."""
        check_name("group", arguments.text("group", group))
        wanted = pb.ConfigProposalsRequest(namespace=self._client.namespace, group=group)
        wanted.closed = wanted.ALL if closed else wanted.NONE
        return await self._proposals(wanted, timeout)

    async def all_proposals(self, *, timeout: float | None = None) -> list[ConfigProposal]:
        """Return the pending proposals of all namespaces, and the caller's own closed ones.

        Raises UnsupportedTypeError while a node is older than 0.9.
        """
        wanted = pb.ConfigProposalsRequest(closed=pb.ConfigProposalsRequest.OWN)
        try:
            return await self._proposals(wanted, timeout)
        except InvalidArgumentError as error:
            raise UnsupportedTypeError(
                "not every node can list the proposals of all namespaces yet: upgrade all"
            ) from error

    async def _proposals(
        self, wanted: pb.ConfigProposalsRequest, timeout: float | None
    ) -> list[ConfigProposal]:
        def request(token: str, shards: bytes) -> pb.ConfigProposalsRequest:
            page = pb.ConfigProposalsRequest(page_token=token, shards=shards)
            page.MergeFrom(wanted)
            return page

        found = await self._client.ask_for_all(
            "proposals",
            request,
            pb.ConfigProposalsResponse,
            lambda page: page.proposals,
            lambda line: key_from_wire(line.item),
            timeout=timeout,
        )
        found.sort(key=lambda proposal: (key_from_wire(proposal.item), proposal.version.proposal))
        return [proposal_from_wire(proposal) for proposal in found]

    async def proposal(
        self,
        name: str,
        number: int,
        *,
        group: str = DEFAULT_GROUP,
        masked: bool = False,
        closed: bool = False,
        timeout: float | None = None,
    ) -> ConfigProposal:
        """Read a proposal with its content. Raises NotFoundError.

        With `masked`, secret content is omitted and `config-read-secret` is not required. With
        `closed`, the proposal need not be pending. An approved one has no content.
        """
        key = self._client.key(name, group)
        request = pb.ReadConfigProposalRequest(
            item=key_to_wire(key),
            proposal=int(arguments.number("number", number)),
            secret=not masked,
            closed=closed,
        )
        return proposal_from_wire(
            await self._client.ask(
                "proposal", request, pb.ConfigProposal, key=key, repeatable=True, timeout=timeout
            )
        )

    async def approve(
        self,
        name: str,
        number: int,
        *,
        group: str = DEFAULT_GROUP,
        timeout: float | None = None,
    ) -> ConfigVersion:
        """Publish another person's proposal, and return the new version.

        Raises RevisionConflictError if the item has changed since it was proposed, and
        PermissionDeniedError for the caller's own proposal.
        """
        return await self._decide(name, number, group, timeout)

    async def refuse(
        self,
        name: str,
        number: int,
        *,
        group: str = DEFAULT_GROUP,
        comment: str = "",
        timeout: float | None = None,
    ) -> None:
        """Refuse a proposal, or withdraw the caller's own. Its author can read the comment."""
        await self._decide(name, number, group, timeout, refused=True, comment=comment)

    async def _decide(
        self,
        name: str,
        number: int,
        group: str,
        timeout: float | None,
        *,
        refused: bool = False,
        comment: str = "",
    ) -> ConfigVersion:
        key = self._client.key(name, group)
        request = pb.DecideConfigRequest(
            item=key_to_wire(key),
            proposal=int(arguments.number("number", number)),
            refused=refused,
            comment=arguments.text("comment", comment),
        )
        response = await self._client.ask(
            "decide",
            request,
            pb.PublishConfigResponse,
            key=key,
            repeatable=not refused,
            timeout=timeout,
        )
        self._client.note_written(key, response.epoch, response.revision)
        return version_from_wire(response.version)
