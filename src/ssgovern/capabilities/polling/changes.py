"""What an open poll of `pollAll` or of a stream is answered with.

The answers are put together from JSON that all programs share.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import NamedTuple, cast

from pydantic_core import to_json

from ssgovern.capabilities.polling.items.follower import Secret
from ssgovern.capabilities.polling.poll import Poll
from ssgovern.capabilities.polling.programs import Program
from ssgovern.errors import SsGovernError, UnavailableError
from ssgovern.server.api.http.problems import problem_of

_SECRETS_S = 2.0
"""How long the read of a secret may keep `pollAll` from sending a list."""
NOT_LOADED = "the items have not arrived at this node yet: try again, or ask another node"
_BOOLEANS = b"false", b"true"


class Changes(NamedTuple):
    """The result of `pollAll`. Its services and items are JSON already."""

    node: int
    resend: bool
    move: bool
    services: Sequence[bytes]
    items: Sequence[bytes | Secret]
    items_problem: SsGovernError | None
    lease_age_ms: int | None
    lease_lost: bool
    reporting: bytes
    has_only_additions: bool
    """Whether it has nothing but further instances, which need no prompt confirmation."""

    @property
    def has_secrets(self) -> bool:
        """Whether `with_secrets` must read some of the items."""
        return any(isinstance(item, Secret) for item in self.items)

    def encoded(self) -> bytes:
        """Return a `PolledChanges`. The secrets must have been read."""
        problem = self.items_problem and problem_of(self.items_problem).model_dump()
        return b"".join(
            (
                b'{"node":%d' % self.node,
                b',"resend":%b' % _BOOLEANS[self.resend],
                b',"move":%b' % _BOOLEANS[self.move],
                b',"services":[%b]' % b",".join(self.services),
                b',"items":[%b]' % b",".join(cast("Sequence[bytes]", self.items)),
                b',"items_problem":%b' % to_json(problem),
                b',"lease_age_ms":%b' % to_json(self.lease_age_ms),
                b',"lease_lost":%b' % _BOOLEANS[self.lease_lost],
                b',"reporting":"%b"}' % self.reporting,
            )
        )


def next_changes(poll: Poll) -> Changes | None:
    """Return what an open poll can send now. A first answer also says that the node serves."""
    program, lease = poll.program, poll.lease
    if program is None or program.services is None or not poll.is_latest:
        return empty_answer(poll)
    services, is_lost = program.services, lease is not None and lease.is_lost
    lists = poll.changed_services(services, as_deltas=True)
    contents = _changed_items(poll, program, may_wait=not (lists or is_lost))
    items = program.joint_items
    has_items = items is None or not items.is_due
    if lists or contents or is_lost:
        is_urgent = services.has_sent_urgent or services.is_awaited or poll.is_first or is_lost
        is_quiet = has_items and poll.problem is None and not is_urgent
        return _answer(poll, lists, contents, has_only_additions=is_quiet)
    if poll.programs.rebalancer.is_due(services):
        return _answer(poll, move=True)
    is_served = has_items and not services.is_due
    if poll.is_first and is_served and (lease is None or lease.renewed_s is not None):
        return _answer(poll)
    return None


async def with_secrets(poll: Poll, changes: Changes) -> Changes | None:
    """Read the secret items. If that fails, note the problem in the poll, and return None."""
    if not changes.has_secrets:
        return changes
    try:
        async with asyncio.timeout(_SECRETS_S):
            return changes._replace(items=await poll.with_secrets(changes.items))
    except TimeoutError:
        poll.problem = UnavailableError("a secret could not be read in time: try again")
    except SsGovernError as error:
        poll.problem = error
    return None


def empty_answer(poll: Poll) -> Changes:
    """Return the answer to a poll that ends without news."""
    if poll.problem is None and poll.lacks_items:
        poll.problem = UnavailableError(NOT_LOADED)
    return _answer(poll)


def order_to_resend(poll: Poll) -> Changes:
    """Return the answer to a poll that builds on a state which the node lacks."""
    poll.lease = None
    return _answer(poll, resend=True)


def _changed_items(poll: Poll, program: Program, *, may_wait: bool) -> list[bytes | Secret]:
    """Return the items that a program lacks, or else note why it cannot have them."""
    poll.problem = program.items_problem
    if (items := program.joint_items) is None:
        return []
    try:
        changed = poll.changed_items(program, items)
    except SsGovernError as error:
        poll.problem = error
        return []
    return changed if may_wait or all(isinstance(item, bytes) for item in changed) else []


def _answer(
    poll: Poll,
    services: Sequence[bytes] = (),
    items: Sequence[bytes | Secret] = (),
    *,
    resend: bool = False,
    move: bool = False,
    has_only_additions: bool = False,
) -> Changes:
    age_ms, lease = None, poll.lease
    if lease is not None and lease.renewed_s is not None:
        age_ms = int((asyncio.get_running_loop().time() - lease.renewed_s) * 1000.0)
    is_lost, node = lease is not None and lease.is_lost, poll.programs.node
    return Changes(
        node,
        resend,
        move,
        services,
        items,
        poll.problem,
        age_ms,
        is_lost,
        poll.reporting(),
        has_only_additions,
    )
