"""For which shards this node begins or ends to act, told to who sees to their sessions.

Who takes over the shards of a node that is gone gives each of their sessions a full time to live,
and the loop must not stand still for all of that: shards begin to be served one after the other.
Refuses to know how a shard came to its role. Invariant: nothing is read at this node as at the
primary before the shard's sessions were taken over.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from ssgovern import limits
from ssgovern.model import ShardId
from ssgovern.node.shards.hosted import HostedShard, Owner
from ssgovern.registry.state import ShardState


class Serving:
    """See the module. Shares lists with the host of the shards."""

    def __init__(
        self, hosted: Sequence[HostedShard], states: Sequence[ShardState], owner: Owner
    ) -> None:
        self._hosted = hosted
        self._states = states
        self._owner = owner
        self._changed: dict[ShardId, bool] = {}
        self._loop = asyncio.get_running_loop()
        self._continues = False
        """The rest is told in the next turn of the loop."""

    def began(self, hosted: HostedShard) -> None:
        """All that was ever committed of the shard is applied here, and this node leads it."""
        self._changed[hosted.shard] = True

    def ended(self, hosted: HostedShard) -> None:
        """This node leads the shard no more, whether it ever served it or not."""
        hosted.serving = False
        self._changed[hosted.shard] = False

    def tell(self) -> None:
        """Tell what changed, or as much of it as one turn of the loop has time for."""
        if self._changed and not self._continues:
            self._tell_some()

    def _tell_some(self) -> None:
        began: list[ShardId] = []
        ended = [shard for shard, serves in self._changed.items() if not serves]
        sessions = 0
        for shard, serves in self._changed.items():
            if serves and sessions < limits.SESSIONS_CLAIMED_AT_ONCE:
                began.append(shard)
                sessions += len(self._states[shard].owned)
        for shard in (*ended, *began):
            del self._changed[shard]
        self._owner.on_serving(began, ended)
        for shard in began:
            self._hosted[shard].serving = True
        self._continues = bool(self._changed)
        if self._continues:
            self._loop.call_soon(self._tell_some)
