"""Sorts proposals into one person's inbox, for the command and the console. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from ssgovern.sdk.configuration.values import ConfigProposal

_NEWS_MS = 3 * 86_400_000
"""How long a refusal counts as new, unless its author proposes again."""


class OtherProposal(NamedTuple):
    """Something other than a change of an item that waits for a person's review."""

    kind: str
    namespace: str
    group: str
    name: str
    summary: str
    author: str
    command: str
    """The command that approves it."""


class Inbox(NamedTuple):
    """The proposals that a person may read. Each is in one list."""

    to_review: list[ConfigProposal]
    """The open proposals that the person can approve, oldest first."""
    own: list[ConfigProposal]
    """The person's own, newest first."""
    others: list[ConfigProposal]
    """The remaining pending ones."""

    def due(self, now_ms: float) -> int:
        """Return how many proposals need the person's attention."""
        newest = {
            (proposal.namespace, proposal.group, proposal.name): proposal
            for proposal in reversed(self.own)
        }
        return len(self.to_review) + sum(
            proposal.state == "outdated"
            or (proposal.state == "refused" and now_ms - proposal.state_at_ms < _NEWS_MS)
            for proposal in newest.values()
        )


def inbox_of(proposals: Iterable[ConfigProposal]) -> Inbox:
    """Sort the result of `Configuration.all_proposals`."""
    inbox = Inbox([], [], [])
    for proposal in sorted(
        proposals,
        key=lambda config_proposal: (
            config_proposal.version.published_at_ms,
            config_proposal.number,
        ),
    ):
        if proposal.is_own:
            inbox.own.insert(0, proposal)
        elif proposal.may_approve and proposal.state == "open":
            inbox.to_review.append(proposal)
        else:
            inbox.others.append(proposal)
    return inbox
