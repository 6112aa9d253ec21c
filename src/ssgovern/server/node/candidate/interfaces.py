"""The interfaces to Raft and to peer links that the controller's driver depends on."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Protocol

from ssgovern.model import NodeId


class ConsensusLog(Protocol):
    """The methods of `RaftDriver` that the rest of this package uses.

    `append` is described in `controller.log.MetadataLog`.
    """

    @property
    def term(self) -> int: ...

    @property
    def leader_id(self) -> NodeId | None: ...

    @property
    def is_leader(self) -> bool: ...

    @property
    def confirmed_at(self) -> float: ...

    @property
    def candidates(self) -> tuple[NodeId, ...]: ...

    @property
    def learners(self) -> tuple[NodeId, ...]: ...

    async def append(self, body: bytes, *, after: int) -> int: ...

    async def change_members(
        self, voters: Iterable[NodeId], learners: Iterable[NodeId] = ()
    ) -> int: ...

    async def transfer(self, target: NodeId) -> bool: ...


class PushLinks(Protocol):
    """The subset of `PeerLinks` used here."""

    def send(self, node: NodeId, type_: int, body: bytes) -> bool: ...

    def is_refused(self, node: NodeId) -> bool: ...
