"""A worker: takes orders from every node, and sends the answers back in batches.

Knows nothing of what an order means. Invariants: no node is asked for orders while `room` of its
orders are being handled; a worker never handles two copies of an order at the same time.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable

from ssgovern.errors import ClosedError, Retry, SsGovernError
from ssgovern.model import NodeId
from ssgovern.sdk.client.admin.all_nodes import ask_nodes
from ssgovern.sdk.client.capability import CapabilityClient
from ssgovern.sdk.transactions import limits, validation
from ssgovern.wire.codec import encode
from ssgovern.wire.pb import transactions_pb2 as pb

_logger = logging.getLogger("ssgovern.transactions")

Handler = Callable[[pb.Order], Awaitable[pb.Answer]]
"""Carries out an order. The worker adds the fields that name the order to the answer."""
_Name = tuple[str, str, int, int, int]
_POLL_MS = 10_000
_ANSWER_S = 5.0
_LEAVE_S = 1.0
_AGAIN_S = 0.5
_REJECTED_AGAIN_S = 5.0


class _NodeWork:
    """A worker's exchange with one node."""

    def __init__(self, node: NodeId) -> None:
        self.node = node
        self.is_live = True
        self.handling = 0
        self.is_polling = False
        self.sent_version = 0
        self.answers: list[pb.Answer] = []
        self.is_answering = False
        self.may_poll, self.has_answers = asyncio.Event(), asyncio.Event()


class Worker:
    """Serves resources while `run` runs. If the handler raises, `run` ends with that error."""

    def __init__(
        self,
        client: CapabilityClient,
        handle: Handler,
        *,
        room: int = 64,
        taken: Callable[[], Iterable[pb.Taken]] = tuple,
        renew_offers: Callable[[], Awaitable[None]] | None = None,
    ) -> None:
        """`taken` returns the slots of the offers that are in use now.

        `renew_offers` is called whenever a node responds. If it is given, orders that were chosen
        for outdated offers go back to the node.
        """
        self._renew_offers = renew_offers
        self._client, self._handle, self._taken = client, handle, taken
        self.room = room
        self._id = int.from_bytes(client.runtime.random_bytes(8), "big")
        self._offers = b""
        self._version = 0
        """Counts the changes that make a waiting request out of date."""
        self._is_finishing = False
        self._has_answered = asyncio.Event()
        self._nodes: dict[NodeId, _NodeWork] = {}
        self._handling: dict[_Name, _NodeWork] = {}
        """The orders in progress, each with the node that sent it last."""
        self._has_offers = asyncio.Event()
        self.rejection: SsGovernError | None = None
        """Why a node rejects this worker, such as a missing right. The worker keeps asking."""

    def offer(self, offers: Iterable[pb.Offer]) -> None:
        """Replace what this worker serves, at any time. Call it on the client's event loop."""
        encoded = encode(pb.Offers(offers=offers))
        validation.check_size(len(encoded))
        self._offers = encoded
        self._has_offers.set()
        self.ask_again()

    def ask_again(self) -> None:
        """Replace the waiting requests, because they ask for too little."""
        self._version += 1
        for work in self._nodes.values():
            work.may_poll.set()

    async def finish(self) -> None:
        """Take no more orders; leave once those in progress have been answered."""
        self._is_finishing = True
        while self._handling or any(
            node.answers or node.is_answering for node in self._nodes.values()
        ):
            self._has_answered.clear()
            await self._has_answered.wait()
        works = dict(self._nodes)
        await ask_nodes(works, lambda node: self._leave(works[node]))

    async def run(self) -> None:
        """Serve until cancelled, or until the client is closed. Waits for the first `offer`."""
        await self._has_offers.wait()
        try:
            async with asyncio.TaskGroup() as tasks:
                while not self._client.is_closed:
                    self._follow_nodes(tasks)
                    await asyncio.sleep(_AGAIN_S if self._nodes else 0.05)
                raise ClosedError("the client is closed")
        except* ClosedError:
            _logger.debug("a worker ends, because its client is closed")
        finally:
            works, self._nodes = self._nodes, {}
            if not self._client.is_closed:
                await ask_nodes(works, lambda node: self._leave(works[node]))

    async def _leave(self, work: _NodeWork) -> None:
        """End the waiting request, whose orders would otherwise be lost until their lease ends."""
        await self._send_answers(work, _LEAVE_S)
        request = pb.TakeRequest(worker=self._id)
        await self._client.ask_node(work.node, "take", request, pb.TakeResponse, timeout=_LEAVE_S)

    def _follow_nodes(self, tasks: asyncio.TaskGroup) -> None:
        live = self._client.live_nodes()
        for node in live:
            if node not in self._nodes:
                work = self._nodes[node] = _NodeWork(node)
                tasks.create_task(self._keep_polling(work, tasks), name="orders")
                tasks.create_task(self._keep_answering(work), name="answers")
        for node in [node_id for node_id in self._nodes if node_id not in live]:
            work = self._nodes.pop(node)
            work.is_live = False
            work.may_poll.set()
            work.has_answers.set()

    async def _keep_polling(self, work: _NodeWork, tasks: asyncio.TaskGroup) -> None:
        polls = 0

        async def poll(number: int) -> None:
            try:
                await self._poll(work, tasks)
            finally:
                if number == polls:
                    work.is_polling = False
                    work.may_poll.set()

        while work.is_live:
            work.may_poll.clear()
            # A request with new offers makes the node answer the one that is waiting.
            is_outdated = work.sent_version != self._version
            has_room = work.handling < self.room and not self._is_finishing
            if has_room and (is_outdated or not work.is_polling):
                polls, work.is_polling, work.sent_version = polls + 1, True, self._version
                tasks.create_task(poll(polls), name="take")
            await work.may_poll.wait()

    async def _poll(self, work: _NodeWork, tasks: asyncio.TaskGroup) -> None:
        room = max(self.room - work.handling, 1)
        request = pb.TakeRequest(
            worker=self._id, offers=self._offers, room=room, wait_ms=_POLL_MS, taken=self._taken()
        )
        try:
            response = await self._client.ask_node(
                work.node, "take", request, pb.TakeResponse, timeout=_POLL_MS / 1000 + _ANSWER_S
            )
        except ClosedError:
            raise
        except SsGovernError as error:
            is_rejected = error.retry is Retry.NEVER
            if is_rejected and str(error) != str(self.rejection):
                _logger.warning("this process receives no instructions for transactions: %s", error)
                self.rejection = error
            await asyncio.sleep(_REJECTED_AGAIN_S if is_rejected else _AGAIN_S)
            return
        self.rejection = None
        is_outdated = False
        if self._renew_offers is not None:
            await self._renew_offers()
            is_outdated = request.offers != self._offers
        for order in response.orders:
            name = order.namespace, order.id, order.number, order.kind, order.began_ms
            if name not in self._handling:
                work.handling += 1
                tasks.create_task(self._carry_out(work, name, order, is_outdated), name="order")
            self._handling[name] = work

    async def _carry_out(
        self, work: _NodeWork, name: _Name, order: pb.Order, is_outdated: bool
    ) -> None:
        try:
            is_busy = is_outdated or self._is_finishing
            answer = pb.Answer(is_busy=True) if is_busy else await self._handle(order)
        finally:
            asker = self._handling.pop(name)
            work.handling -= 1
            self._has_answered.set()
        answer.namespace, answer.id, answer.number = name[:3]
        answer.kind, answer.resource, answer.began_ms = order.kind, order.resource, order.began_ms
        if answer.reason:
            answer.reason = validation.short_reason(answer.reason)
        asker.answers.append(answer)
        asker.has_answers.set()
        if not work.is_polling or work.sent_version != self._version:
            work.may_poll.set()

    async def _keep_answering(self, work: _NodeWork) -> None:
        while work.is_live:
            await work.has_answers.wait()
            work.has_answers.clear()
            work.is_answering = True
            await self._send_answers(work, _ANSWER_S)
            work.is_answering = False
            self._has_answered.set()

    async def _send_answers(self, work: _NodeWork, timeout_s: float) -> None:
        while work.answers:
            request = pb.FinishRequest(worker=self._id, answers=work.answers[: limits.ANSWERS_MAX])
            del work.answers[: limits.ANSWERS_MAX]
            try:
                await self._client.ask_node(
                    work.node, "finish", request, pb.FinishResponse, timeout=timeout_s
                )
            except ClosedError:
                raise
            except SsGovernError as error:
                _logger.debug(
                    "answers were lost, so their instructions will be repeated: %s", error
                )
