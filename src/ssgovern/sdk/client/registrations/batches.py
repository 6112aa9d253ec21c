"""Registers many instances in batches, each sent to the primary of its shards.

The caller has already validated the instances. Invariants: each instance gets one outcome, in the
caller's order. A rejected instance does not affect the others. An acknowledged instance is added to
`OwnedInstances`, the client's record of what it has registered.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from ssgovern.errors import (
    InvalidArgumentError,
    PermissionDeniedError,
    RemoteProtocolError,
    Retry,
    SsGovernError,
)
from ssgovern.model import Instance, NodeId, ServiceKey, ShardId, shard_of
from ssgovern.sdk.client.connections.session import ClientSession
from ssgovern.sdk.client.registrations.health_checks import refused_checks
from ssgovern.sdk.client.registrations.owned_instances import (
    OwnedInstances,
    in_batches,
    registration,
)
from ssgovern.wire.codec import error_from_message
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2

Wanted = tuple[ServiceKey, Instance]
Outcome = int | SsGovernError
"""The revision at which an instance was committed, or why it was not."""


class BatchRegistration:
    """Sends and retries the batches of one call of `register` or `register_all`."""

    def __init__(self, session: ClientSession, owned_instances: OwnedInstances) -> None:
        self._session = session
        self._owned_instances = owned_instances
        self._by_shard = False
        """Whether to send a separate batch for each shard, instead of one for each node.

        A node rejects a whole request if any shard in it is unavailable. With separate batches, the
        instances of the other shards can still be registered.
        """

    async def register(self, wanted: Sequence[Wanted], deadline: float) -> list[Outcome]:
        """Register instances, retrying temporary failures until the deadline."""
        session = self._session
        outcomes: list[Outcome] = [0] * len(wanted)
        left = list(range(len(wanted)))
        if any(instance.checks for _, instance in wanted):
            for index, error in (await refused_checks(session, wanted, deadline)).items():
                outcomes[index] = error
            left = [index for index in left if not isinstance(outcomes[index], SsGovernError)]
            if not left:
                return outcomes
        tries = session.tries(deadline)
        while True:
            await self._round(wanted, left, outcomes, deadline)
            left = [index for index in left if _may_be_repeated(outcomes[index])]
            if not left:
                return outcomes
            last = outcomes[left[0]]
            assert isinstance(last, SsGovernError), "only failed instances are left"
            if not await tries.pause(last):
                return outcomes
            self._by_shard = last.retry is Retry.AFTER_REFRESH

    async def _round(
        self,
        wanted: Sequence[Wanted],
        left: list[int],
        outcomes: list[Outcome],
        deadline: float,
    ) -> None:
        """Make one attempt for the remaining instances, on all their nodes concurrently."""
        session = self._session
        if not session.is_connected:
            try:
                # Routing needs the shard map, which arrives with the first connection.
                await session.connected(deadline)
            except SsGovernError as error:
                for index in left:
                    outcomes[index] = error
                return
        if len(left) == 1:
            node = session.primary_of(wanted[left[0]][0])
            await self._group(node, wanted, left, outcomes, deadline)
            return
        groups: dict[tuple[NodeId, ShardId | None], list[int]] = {}
        for index in left:
            key = wanted[index][0]
            apart = shard_of(*key) if self._by_shard else None
            groups.setdefault((session.primary_of(key), apart), []).append(index)
        if len(groups) == 1:
            for (node, _), indices in groups.items():
                await self._group(node, wanted, indices, outcomes, deadline)
            return
        async with asyncio.TaskGroup() as tasks:
            for (node, _), indices in groups.items():
                tasks.create_task(self._group(node, wanted, indices, outcomes, deadline))

    async def _group(
        self,
        node: NodeId,
        wanted: Sequence[Wanted],
        indices: list[int],
        outcomes: list[Outcome],
        deadline: float,
    ) -> None:
        """Send the instances that go to one node, and fill in their outcomes.

        `node` is 0 for instances whose shards have no primary.
        """
        # Encode lazily, batch by batch, so that many instances do not delay heartbeats.
        items = (registration(*wanted[index]) for index in indices)
        answered = 0
        for batch in in_batches(items):
            for outcome in await self._batch(node, batch, deadline):
                index = indices[answered]
                answered += 1
                if isinstance(outcome, SsGovernError):
                    outcomes[index] = outcome
                else:
                    outcomes[index] = outcome.revision
                    self._owned_instances.hold(*wanted[index])
                    key = wanted[index][0]
                    self._session.on_acknowledged(key, outcome.epoch, outcome.revision)

    async def _batch(
        self, node: NodeId, batch: list[native_pb2.Registration], deadline: float
    ) -> list[native_pb2.RegisterResult | SsGovernError]:
        """Return for each registration its result, or its error."""
        request = native_pb2.RegisterRequest(registrations=batch)
        kind, answer = MessageType.REGISTER, native_pb2.RegisterResponse
        try:
            response = await self._session.ask(node, kind, request, answer, deadline)
        except SsGovernError as error:
            refused = isinstance(error, PermissionDeniedError | InvalidArgumentError)
            if refused and len(batch) > 1:
                # One invalid or duplicate instance fails the whole batch: bisect to isolate it.
                half = len(batch) // 2
                outcomes = await self._batch(node, batch[:half], deadline)
                return outcomes + await self._batch(node, batch[half:], deadline)
            return [error] * len(batch)
        if len(response.results) != len(batch):
            fault = RemoteProtocolError(
                f"{len(batch)} registrations were answered by {len(response.results)} results"
            )
            return [fault] * len(batch)
        results: list[native_pb2.RegisterResult | SsGovernError] = [
            error_from_message(result.error) if result.HasField("error") else result
            for result in response.results
        ]
        if any(isinstance(result, SsGovernError) for result in results):
            self._session.refresh_after(node, results)
        return results


def _may_be_repeated(outcome: Outcome) -> bool:
    return isinstance(outcome, SsGovernError) and outcome.retry is not Retry.NEVER
