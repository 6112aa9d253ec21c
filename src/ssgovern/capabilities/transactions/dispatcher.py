"""Decides which worker gets which order, and when an order is repeated.

Pure. All state is soft: a new primary derives it again from its shards' transactions, so delivery
is at least once. Invariant: each due order is in exactly one place. It is in a queue, or leased to
a worker, or paused after a failure.

`DO` orders have queues and slots of their own, so that steps that hang delay no `UNDO`.

Lanes choose among the SDK's workers: an order goes to the workers in its lane, else to those in no
lane. Without either it waits, unless `any_lane` names its resource.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from fnmatch import fnmatchcase
from itertools import islice

from ssgovern.capabilities.transactions import progress
from ssgovern.capabilities.transactions.timers import Timers
from ssgovern.sdk.transactions import limits
from ssgovern.sdk.transactions.ids import lane_of
from ssgovern.wire.pb import transactions_pb2 as pb

WorkerId = tuple[bytes, int]
"""The id of a worker's session, and its number there."""
_Route = tuple[str, str, str, str]
"""Workers that may get an order: a namespace, a resource, and a level with its name."""
_PROCESS, _APPLICATION, _ANY = "process", "application", "any"
_STEPS, _ENDINGS = "steps", "endings"
"""The levels of the SDK's workers, for `DO` and for other orders. Their names are lanes."""
_NO_LANE, _ANY_LANE = "", "*"
_IN_LANES = "in lanes"
"""A level that gets no orders. It lists the workers in lanes, to explain why an order waits."""


class _Order:
    __slots__ = (
        "encoded",
        "failures",
        "last_error",
        "may_have_run",
        "place",
        "route",
        "routes",
        "worker",
    )

    def __init__(self, encoded: bytes, routes: tuple[_Route, ...]) -> None:
        self.encoded = encoded
        """A `TakeResponse` with only this order. Responses are concatenations of these."""
        self.routes = routes
        """The preferred workers first."""
        self.route: _Route | None = None
        self.worker: _Worker | None = None
        self.place: dict[_Order, None] = {}
        """The queue, the worker's leases or the paused orders that list this order."""
        self.failures = 0
        self.last_error = ""
        self.may_have_run = False
        """Whether a worker may have carried it out without saying so."""


class _Worker:
    __slots__ = ("id", "leases", "offers", "room", "routes", "taken", "terms")

    def __init__(self, worker_id: WorkerId) -> None:
        self.id = worker_id
        self.offers = b""
        self.routes: dict[_Route, None] = {}
        self.room = 0
        """How many orders its waiting request accepts; 0 if no request waits."""
        self.leases: dict[_Order, None] = {}
        self.terms: dict[str, tuple[int, int]] = {}
        """The slots and the lease time of each resource whose offer names either."""
        self.taken: dict[tuple[str, bool], int] = {}
        """The slots in use when its waiting request was sent, by resource and for `DO` or not."""

    def room_for(self, route: _Route) -> int:
        slots, _ = self.terms.get(route[1], (0, 0))
        if not slots:
            return self.room
        return max(min(self.room, slots - self.taken.get(_slots_of(route), 0)), 0)

    def lease_ms(self, resource: str) -> int:
        return self.terms.get(resource, (0, 0))[1] or limits.ORDER_LEASE_MS


class Dispatcher:
    """The orders of all shards that one node leads. Times are monotonic."""

    def __init__(self) -> None:
        self._orders: dict[str, dict[tuple[pb.OrderKind, int], _Order]] = {}
        """By transaction, then by kind and branch."""
        self._workers: dict[WorkerId, _Worker] = {}
        self._serving: dict[_Route, dict[_Worker, None]] = {}
        self._queues: dict[_Route, dict[_Order, None]] = {}
        self._parked: dict[_Route, dict[_Order, None]] = {}
        """The queues of routes that have no worker."""
        self._paused: dict[tuple[str, str], dict[_Order, None]] = {}
        self._repeats: Timers[_Order] = Timers()
        self._absences: Timers[_Worker] = Timers()
        self.sent = self.failed = self.sent_to_other_lanes = 0

    def __repr__(self) -> str:
        return f"<Dispatcher transactions={len(self._orders)} workers={len(self._workers)}>"

    @property
    def needs_ticks(self) -> bool:
        """Whether `tick` has work ahead."""
        return bool(self._repeats or self._absences)

    # --- transactions ----------------------------------------------------------------------

    def follow(self, key: str, transaction: pb.Transaction, *, is_inherited: bool = False) -> bool:
        """Bring a transaction's orders up to date; return whether any is due.

        The orders of a transaction that `is_inherited` may have been sent by an earlier primary.
        """
        before = self._orders.pop(key, None) or {}
        now: dict[tuple[pb.OrderKind, int], _Order] = {}
        for kind, branch in progress.due(transaction):
            name = kind, branch.number
            order = before.pop(name, None)
            if order is None:
                order = _order_of(transaction, kind, branch)
                order.may_have_run = is_inherited
                self._enqueue(order)
            now[name] = order
        for order in before.values():
            self._withdraw(order)
        if now:
            self._orders[key] = now
        elif not self._orders:
            # A dict keeps its largest table until it is cleared.
            self._orders.clear()
        return bool(now)

    def drop(self, key: str) -> None:
        """Forget a transaction's orders, with their failures and pauses."""
        for order in self._orders.pop(key, {}).values():
            self._withdraw(order)

    def may_have_run(self, key: str, answer: pb.Answer) -> bool:
        """Whether an earlier attempt at an order may have succeeded, and lost its answer."""
        order = self._orders.get(key, {}).get((answer.kind, answer.number))
        return order is None or order.may_have_run

    def attempts(self, key: str) -> list[pb.DueOrder]:
        """Describe a transaction's due orders."""
        return [
            pb.DueOrder(
                number=number,
                kind=kind,
                failures=order.failures,
                last_error=order.last_error,
                has_worker=order.worker is not None
                or not self._serving.keys().isdisjoint(order.routes),
                has_lane_worker=(*order.routes[0][:2], _IN_LANES, "") in self._serving,
            )
            for (kind, number), order in self._orders.get(key, {}).items()
        ]

    # --- workers ---------------------------------------------------------------------------

    def offers_of(self, worker_id: WorkerId) -> bytes | None:
        """Return the encoded offers of a present worker."""
        worker = self._workers.get(worker_id)
        return None if worker is None else worker.offers

    def served(self, namespace: str) -> Counter[str]:
        """Return how many processes serve each resource of a namespace."""
        routes = (route for route in self._serving if route[0] == namespace)
        return Counter(resource for _, resource, level, _ in routes if level == _PROCESS)

    def on_offers(
        self, worker_id: WorkerId, encoded: bytes, offers: Sequence[pb.Offer], any_lane: str
    ) -> None:
        """Set what a worker serves. A new offer ends the pauses of its resource's orders."""
        worker = self._workers.setdefault(worker_id, _Worker(worker_id))
        worker.offers = encoded
        worker.terms = {
            offer.resource: (offer.slots, offer.lease_ms)
            for offer in offers
            if offer.slots or offer.lease_ms
        }
        patterns = any_lane.replace(",", " ").split()
        routes = {route: None for offer in offers for route in _routes_of(offer, patterns)}
        self._set_routes(worker, routes)

    def on_poll(self, worker_id: WorkerId, room: int, taken: Iterable[pb.Taken]) -> None:
        """Note that a worker waits for orders."""
        worker = self._workers[worker_id]
        worker.room = room
        worker.taken = {(count.resource, count.is_do): count.count for count in taken}
        self._absences.cancel(worker)

    def on_poll_ended(self, worker_id: WorkerId, now_ms: float) -> None:
        """Note that a worker's request was answered."""
        worker = self._workers[worker_id]
        worker.room = 0
        self._absences.set(worker, now_ms + limits.WORKER_ABSENT_MS)

    def on_disconnected(self, worker_id: WorkerId) -> None:
        """Give the orders of a worker to other workers at once."""
        worker = self._workers[worker_id]
        self._remove(worker)
        for order in list(worker.leases):
            order.may_have_run = True
            self._enqueue(order)

    def on_failed(self, worker_id: WorkerId, key: str, answer: pb.Answer, now_ms: float) -> None:
        """Pause an order whose worker asks for a retry; queue one that it has not started."""
        order = self._orders.get(key, {}).get((answer.kind, answer.number))
        if order is None or order.worker is None or order.worker.id != worker_id:
            return
        if answer.is_busy:
            self._enqueue(order)
        else:
            order.may_have_run |= answer.finding != pb.NOT_DONE
            self._pause(order, answer.reason, now_ms)

    def take_deliveries(self, now_ms: float) -> dict[WorkerId, bytes]:
        """Lease queued orders to waiting workers; return each one's encoded `TakeResponse`."""
        given: dict[_Worker, bytearray] = {}
        for route, queue in list(self._queues.items()):
            workers = self._serving[route]
            waiting = [
                candidate for candidate in workers if candidate.room and candidate.room_for(route)
            ]
            for index, worker in enumerate(waiting):
                if not queue:
                    break
                share = -(-len(queue) // (len(waiting) - index))
                response = given.setdefault(worker, bytearray())
                for order in list(islice(queue, min(share, worker.room_for(route)))):
                    self._lease(order, worker, now_ms)
                    worker.taken[_slots_of(route)] = worker.taken.get(_slots_of(route), 0) + 1
                    response += order.encoded
                    worker.room = worker.room - 1 if len(response) < limits.TAKE_BYTES_MAX else 0
                    if not worker.room:
                        break
                # Workers take turns, and so do queues.
                workers[worker] = workers.pop(worker)
            if queue and waiting:
                self._queues[route] = self._queues.pop(route)
        for worker in given:
            self.on_poll_ended(worker.id, now_ms)
        return {worker.id: bytes(response) for worker, response in given.items()}

    def tick(self, now_ms: float) -> None:
        """End leases and pauses, and stop waiting for absent workers."""
        for worker in self._absences.take_due(now_ms, limits.WORK_PER_TURN_MAX):
            # It keeps its leases, because it may only be busy with them.
            self._remove(worker)
        for order in self._repeats.take_due(now_ms, limits.WORK_PER_TURN_MAX):
            if order.worker is None:
                self._enqueue(order)
            else:
                order.may_have_run = True
                lease_ms = order.worker.lease_ms(order.routes[0][1])
                self._pause(order, f"no answer in {lease_ms / 1000:g} s", now_ms)

    def _remove(self, worker: _Worker) -> None:
        self._absences.cancel(worker)
        del self._workers[worker.id]
        self._set_routes(worker, {})

    def _set_routes(self, worker: _Worker, routes: dict[_Route, None]) -> None:
        before, worker.routes = worker.routes, routes
        moved: list[_Order] = []
        for route in routes:
            if route not in before:
                if route[2] in (_STEPS, _ENDINGS) and route not in self._serving:
                    # Orders that wait for a less suitable worker may prefer this one.
                    moved += self._parked.pop((*route[:3], _ANY_LANE), ())
                    for lane in (_NO_LANE, _ANY_LANE):
                        moved += self._queues.pop((*route[:3], lane), ())
                self._serving.setdefault(route, {})[worker] = None
                moved += self._parked.pop(route, ())
                moved += self._paused.pop(route[:2], ())
        for route in before:
            if route not in routes:
                del self._serving[route][worker]
                if not self._serving[route]:
                    del self._serving[route]
                    moved += self._queues.pop(route, ())
        for order in moved:
            self._enqueue(order)

    # --- the places of an order ------------------------------------------------------------

    def _enqueue(self, order: _Order) -> None:
        self._withdraw(order)
        for route in order.routes:
            if route in self._serving:
                order.place = self._queues.setdefault(route, {})
                break
        else:
            order.place = self._parked.setdefault(route, {})
        order.route = route
        order.place[order] = None

    def _lease(self, order: _Order, worker: _Worker, now_ms: float) -> None:
        if order.route and order.route[2] in (_STEPS, _ENDINGS) and order.route[3] == _ANY_LANE:
            self.sent_to_other_lanes += 1
        self._withdraw(order)
        order.worker, order.place = worker, worker.leases
        order.place[order] = None
        self._repeats.set(order, now_ms + worker.lease_ms(order.routes[0][1]))
        self.sent += 1

    def _pause(self, order: _Order, error: str, now_ms: float) -> None:
        self._withdraw(order)
        pause_ms = min(limits.PAUSE_MS_MIN << min(order.failures, 16), limits.PAUSE_MS_MAX)
        order.failures, order.last_error = order.failures + 1, error
        order.place = self._paused.setdefault(order.routes[0][:2], {})
        order.place[order] = None
        self._repeats.set(order, now_ms + pause_ms)
        self.failed += 1

    def _withdraw(self, order: _Order) -> None:
        place, route = order.place, order.route
        if order not in place:
            return
        del place[order]
        if route is None:
            self._repeats.cancel(order)
            if not place and self._paused.get(order.routes[0][:2]) is place:
                del self._paused[order.routes[0][:2]]
        elif not place:
            for queues in (self._queues, self._parked):
                if queues.get(route) is place:
                    del queues[route]
        order.route = order.worker = None

    def validate(self) -> None:
        """Assert every invariant. For tests."""
        orders = {order for by_key in self._orders.values() for order in by_key.values()}
        places = [*self._queues.values(), *self._parked.values(), *self._paused.values()]
        listed = [order for place in places for order in place]
        assert all(places), "an empty place was kept"
        assert len(listed) == len({*listed}), "an order is in two places"
        assert {*listed} == {order for order in orders if order.worker is None}
        assert all(order in order.place for order in orders)
        assert self._queues.keys() <= self._serving.keys()
        assert not self._parked.keys() & self._serving.keys()


def _routes_of(offer: pb.Offer, any_lane: Sequence[str]) -> Iterable[_Route]:
    yield offer.namespace, offer.resource, _PROCESS, f"{offer.application} {offer.process}"
    if offer.application:
        yield offer.namespace, offer.resource, _APPLICATION, offer.application
        yield offer.namespace, offer.resource, _ANY, ""
        return
    lanes = [*offer.lanes] or [_NO_LANE]
    if offer.lanes:
        yield offer.namespace, offer.resource, _IN_LANES, ""
    if not offer.lanes or any(fnmatchcase(offer.resource, pattern) for pattern in any_lane):
        lanes.append(_ANY_LANE)
    for lane in lanes:
        for level in (_STEPS, _ENDINGS):
            yield offer.namespace, offer.resource, level, lane


def _slots_of(route: _Route) -> tuple[str, bool]:
    return route[1], route[2] == _STEPS


def _order_of(transaction: pb.Transaction, kind: pb.OrderKind, branch: pb.Branch) -> _Order:
    namespace, resource, mode = transaction.namespace, branch.resource, branch.mode
    application, process = branch.application, branch.process
    lane = lane_of(transaction, branch)
    routes: tuple[_Route, ...] = ((namespace, resource, _APPLICATION, application),)
    if not application:
        level = _STEPS if kind == pb.DO else _ENDINGS
        lanes = (lane, _NO_LANE, _ANY_LANE) if lane else (_NO_LANE, _ANY_LANE)
        routes = tuple((namespace, resource, level, lane_name) for lane_name in lanes)
    if process and not lane:
        routes = ((namespace, resource, _PROCESS, f"{application} {process}"), *routes)
    if mode == pb.AT and application:
        routes = (*routes, (namespace, resource, _ANY, ""))
    response = pb.TakeResponse()
    response.orders.add(
        namespace=namespace,
        id=transaction.id,
        number=branch.number,
        kind=kind,
        resource=resource,
        payload=branch.payload,
        mode=mode,
        application=application,
        process=process,
        began_ms=transaction.began_ms,
        deadline_ms=transaction.deadline_ms,
        traceparent=transaction.traceparent,
        name=transaction.name,
        checksum=transaction.checksum,
        overruled=transaction.overruled,
        scoped_keys=transaction.scoped_keys,
        is_done=branch.state == pb.BRANCH_DONE or kind == pb.CONFIRM,
        result=branch.result,
        results=progress.results_of(transaction),
        lane=lane,
    )
    return _Order(response.SerializeToString(), routes)
