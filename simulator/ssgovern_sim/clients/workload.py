"""Simulated programs that use the production SDK and check its results.

Each incarnation of a client process tracks its requests and acknowledgements. From these it derives
which instances it expects to find in the registry.
"""

from __future__ import annotations

import asyncio
import random
import signal
from collections import Counter
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Iterator
from dataclasses import dataclass
from typing import TypeVar

from ssgovern.errors import ErrorCode, SsGovernError
from ssgovern.model import DEFAULT_GROUP, DEFAULT_NAMESPACE, Instance, ServiceKey
from ssgovern.sdk.client.registrations.registration import Registration
from ssgovern.sdk.client.registry import Registry, connect
from ssgovern.sdk.client.subscriptions.subscription import PrefixSubscription, Subscription
from ssgovern.server.node.node import Node
from ssgovern.wire.codec import instance_from_wire, key_to_wire
from ssgovern.wire.pb import native_pb2
from ssgovern_sim.judges.claims import Claims
from ssgovern_sim.judges.delivery import check_delivered, check_no_client_missed
from ssgovern_sim.judges.followers import (
    SubscriptionJudge,
    check_list,
    check_listing,
    check_read,
    views_of,
)
from ssgovern_sim.plans import ClientPlan
from ssgovern_sim.world.runtime import SimRuntime

T = TypeVar("T")

NODE_ADDRESS = "node:7420"
_WAITING_SHARE = 0.3
"""The share of deregistrations that wait for all subscribers."""
_READ_BACK_SHARE = 0.3
"""The probability that a client checks its last write by subscribing to that service."""

# Errors that injected faults can cause. Any other error is a bug.
EXCUSES = frozenset(
    {
        ErrorCode.UNAVAILABLE,
        ErrorCode.DEADLINE_EXCEEDED,
        ErrorCode.OVERLOADED,
        ErrorCode.DISK_FULL,
        ErrorCode.SHUTTING_DOWN,
        ErrorCode.SESSION_UNKNOWN,
        ErrorCode.SHARD_MOVED,
        ErrorCode.SHARD_UNAVAILABLE,
        ErrorCode.OUTCOME_UNKNOWN,
    }
)
_FOREIGN = frozenset({ErrorCode.NOT_OWNER, ErrorCode.NOT_FOUND, ErrorCode.REVISION_CONFLICT})


class Stage:
    """State shared between the harness and its clients."""

    def __init__(
        self,
        checker: Claims,
        services: tuple[str, ...],
        change_client: Callable[[Registry], None],
        addresses: tuple[str, ...] = (NODE_ADDRESS,),
    ) -> None:
        self.checker = checker
        self.addresses = addresses
        """The seed addresses given to clients."""
        self.services = services
        self.change_client = change_client
        """A hook through which a planted bug modifies each SDK client before it is used."""
        self.are_clients_undisturbed = False
        """Whether no client is ever paused or loses its network."""
        self.is_writing = True
        self.is_calm = False
        """Whether fault injection has ended."""
        self.lives: dict[str, Life] = {}
        """The current incarnation of each SDK client."""
        self.touched: dict[tuple[ServiceKey, str], None] = {}
        """Instances that an operator has tried to deregister."""
        self.nodes: Callable[[], Iterable[Node]] = tuple
        """Returns the running nodes."""
        self.counts: Counter[str] = Counter()
        """Counters, by name, for operations that only some kinds of client perform."""
        self.operations = 0
        self.failures = 0
        self.delivered = 0
        """How often a client was told that all subscribers had received its change."""

    def is_held(self, session_id: bytes, key: ServiceKey, name: str) -> bool:
        """Return whether a session's client expects an instance to be registered."""
        return any(
            life.session_id == session_id and life.expected.get((key, name)) is not None
            for life in self.lives.values()
        )


@dataclass(frozen=True, slots=True)
class ExpectedInstance:
    """The values of an acknowledged registration."""

    weight: float
    metadata: dict[str, str]
    ephemeral: bool


def key_of(service: str) -> ServiceKey:
    return ServiceKey(DEFAULT_NAMESPACE, DEFAULT_GROUP, service)


class Life:
    """A simulated program that uses the SDK, from one start of its process until it ends."""

    def __init__(self, plan: ClientPlan, stage: Stage, runtime: SimRuntime) -> None:
        self.plan = plan
        self.stage = stage
        self.checker = stage.checker
        self.runtime = runtime
        self.incarnation = runtime.process.incarnation
        # The workload has its own generator, so that its draws do not change the SDK's random
        # numbers.
        self.rng = random.Random(f"{runtime.process.world.seed}/{plan.name}/{self.incarnation}/use")
        self.registry: Registry = connect(
            self._seeds(),
            client_name=plan.name,
            cache_dir="lists" if plan.has_cache else None,
            timeout=self.rng.choice([1.0, 5.0]),
            runtime=runtime,
        )
        # Idlers test the quiet connections, which a client with a home node seldom has.
        self.registry._session._nodes.ranking.uses_home = plan.kind != "idler"
        # These choices have their own generators, so that their draws do not change the rest of the
        # workload.
        self._waiting_rng = random.Random(f"{runtime.process.world.seed}/{plan.name}/wait")
        self._read_back_rng = random.Random(f"{runtime.process.world.seed}/{plan.name}/look")
        stage.change_client(self.registry)
        self.expected: dict[tuple[ServiceKey, str], ExpectedInstance | None] = {}
        """The acknowledged state of each instance, or None if it is unknown or was removed."""
        self.registrations: dict[tuple[ServiceKey, str], Registration] = {}
        self.acknowledged: dict[ServiceKey, tuple[int, int]] = {}
        """For each service, `(losses, revision)` at this client's last acknowledged write.

        Its reads must reach that revision, unless more power cuts than `losses` have lost entries.
        """
        self.subscriptions: list[tuple[Subscription | PrefixSubscription, SubscriptionJudge]] = []
        self.successes_in_calm = 0
        self._counter = 0

    def _seeds(self) -> tuple[str, ...]:
        """Choose a random, non-empty subset of the nodes as seed addresses."""
        addresses = self.stage.addresses
        if len(addresses) == 1:
            return addresses
        return tuple(self.rng.sample(addresses, self.rng.randint(1, len(addresses))))

    @property
    def session_id(self) -> bytes:
        return bytes.fromhex(self.registry.session_id)

    async def run(self) -> None:
        """Use the registry until SIGTERM."""
        self.stage.lives[self.plan.name] = self
        stopping = asyncio.Event()
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stopping.set)
        async with self.registry, asyncio.TaskGroup() as group:
            tasks = [group.create_task(program) for program in self._programs()]
            await stopping.wait()
            for task in tasks:
                task.cancel()
        left = sorted(task.get_name() for task in asyncio.all_tasks() if not task.done())
        # Only the current task may remain.
        self.checker.expect(len(left) == 1, f"B1: {self.plan.name} left tasks behind: {left}")

    def _programs(self) -> Iterator[Coroutine[object, object, None]]:
        kind = self.plan.kind
        if kind in ("idler", "idle_provider"):
            yield self._idle()
            followed = self.stage.services if kind == "idler" else ()
            yield from (self._follow_for_ever(key_of(service)) for service in followed)
            return
        if kind != "watcher":
            yield self._use()
        if kind in ("watcher", "mixed"):
            yield self._follow_one()
            yield self._follow_many()
        if kind == "watcher":
            yield self._read_for_ever()

    # --- writing and reading ---------------------------------------------------------------

    async def _idle(self) -> None:
        """Register one ephemeral instance, then send no request until the faults have ended."""
        key, name = key_of(self._service()), self.plan.name
        self.checker.may_register(key, name, self.session_id)
        while not self.registrations:
            await asyncio.sleep(self.plan.pace_s)
            floor = self.checker.floor(key)
            result = await self._attempt(
                self.registry.register(key.service, port=80, host=name, instance_id=name, weight=1)
            )
            if isinstance(result, Registration):
                self._registered(
                    key, name, ExpectedInstance(1.0, {}, ephemeral=True), result, floor
                )
        while not self.successes_in_calm:
            await asyncio.sleep(self.plan.pace_s)
            if self.stage.is_calm:
                await self._read()

    async def _use(self) -> None:
        while True:
            await asyncio.sleep(self.rng.expovariate(1.0 / self.plan.pace_s))
            draw = self.rng.random()
            if not self.stage.is_writing or draw < 0.2:
                await self._read()
            elif self.plan.kind == "operator":
                await self._operate()
            elif draw < 0.6 or not self.registrations:
                await self._register()
            elif draw < 0.8:
                await self._update()
            else:
                await self._deregister()
            if self.acknowledged and self._read_back_rng.random() < _READ_BACK_SHARE:
                await self._read_back(next(reversed(self.acknowledged)))

    async def _read_back(self, key: ServiceKey) -> None:
        """Briefly subscribe to the service that this client wrote last."""
        floor = self.acknowledged[key]
        subscription = self.registry.subscribe(key.service)
        if not isinstance(await self._attempt(subscription.open()), SsGovernError):
            self._check_first(key, floor, subscription)
            subscription.close()

    def _check_first(
        self, key: ServiceKey, floor: tuple[int, int], subscription: Subscription
    ) -> None:
        """Check that a new subscription already shows this client's acknowledged writes.

        This is the guarantee R2. A list of instances that is marked stale is not checked.
        """
        if subscription.is_current:
            check_read(self.checker, self.plan.name, key, floor, subscription.instances)

    async def _read_for_ever(self) -> None:
        while True:
            await asyncio.sleep(self.rng.expovariate(0.5 / self.plan.pace_s))
            await self._read()

    async def _attempt(
        self, what: Awaitable[T], *, may_be_foreign: Callable[[], bool] = bool
    ) -> T | SsGovernError:
        """Await a request; return its result or an expected error. Other errors fail the run.

        `may_be_foreign` is called after an error, and says whether another client may have changed
        the instance. If so, the errors "not owner", "not found" and "conflict" also count as
        expected.
        """
        stage = self.stage
        stage.operations += 1
        try:
            result = await what
        except SsGovernError as error:
            stage.failures += 1
            if error.code not in EXCUSES and not (error.code in _FOREIGN and may_be_foreign()):
                self.checker.fail(f"{self.plan.name} was refused: {error!r}")
            return error
        if stage.is_calm:
            self.successes_in_calm += 1
        return result

    def _service(self) -> str:
        return self.rng.choice(self.stage.services)

    def _draw_instance(self) -> tuple[ServiceKey, str, ExpectedInstance]:
        """Choose a random instance, and tell the checker that it may appear."""
        self._counter += 1
        rng = self.rng
        key = key_of(self._service())
        life = "" if self.plan.reuses_ids else f".{self.incarnation}"
        name = f"{self.plan.name}{life}-{rng.randrange(3)}"
        wanted = ExpectedInstance(
            weight=float(rng.randrange(100)),
            metadata={"n": str(self._counter), "pad": "x" * rng.choice([0, 0, 10, 300, 2000])},
            ephemeral=rng.random() < 0.8,
        )
        self.checker.may_register(key, name, self.session_id)
        self.expected[key, name] = None
        return key, name, wanted

    async def _register_some(self) -> None:
        drawn = [self._draw_instance() for _ in range(self.rng.randint(2, 4))]
        # Deduplicate: a batch with the same instance twice is rejected.
        wanted = {(key, name): wanted for key, name, wanted in drawn}
        floors = {key: self.checker.floor(key) for key, _ in wanted}
        outcomes = await self._attempt(
            self.registry.register_all(
                (
                    key.service,
                    Instance(
                        id=name,
                        host=self.plan.name,
                        port=80,
                        weight=instance.weight,
                        metadata=instance.metadata,
                        ephemeral=instance.ephemeral,
                    ),
                )
                for (key, name), instance in wanted.items()
            )
        )
        if isinstance(outcomes, SsGovernError):
            return
        for ((key, name), instance), outcome in zip(wanted.items(), outcomes, strict=True):
            if isinstance(outcome, Registration):
                self._registered(key, name, instance, outcome, floors[key])

    def _registered(
        self,
        key: ServiceKey,
        name: str,
        wanted: ExpectedInstance,
        registration: Registration,
        floor: tuple[int, int],
    ) -> None:
        self.checker.is_committed(key, name, registration.revision, floor, "registered")
        self._acknowledge(key, registration.revision)
        self.expected[key, name] = wanted
        self.registrations[key, name] = registration

    async def _register(self) -> None:
        if self.rng.random() < 0.15:
            await self._register_some()
            return
        key, name, wanted = self._draw_instance()
        floor = self.checker.floor(key)
        result = await self._attempt(
            self.registry.register(
                key.service,
                port=80,
                host=self.plan.name,
                instance_id=name,
                weight=wanted.weight,
                metadata=wanted.metadata,
                ephemeral=wanted.ephemeral,
            )
        )
        if isinstance(result, Registration):
            self._registered(key, name, wanted, result, floor)

    async def _deregister(self) -> None:
        key, name = self.rng.choice(list(self.registrations))
        del self.registrations[key, name]
        self.expected[key, name] = None
        floor = self.checker.floor(key)
        waits = self._waiting_rng.random() < _WAITING_SHARE
        result = await self._attempt(
            self._release(key, name) if waits else self.registry.deregister(key.service, name),
            may_be_foreign=lambda: self._may_be_foreign(key, name),
        )
        if isinstance(result, bool):
            revision = self.checker.is_deregistered(key, name, self.session_id, floor)
            self._acknowledge(key, revision)

    def _acknowledge(self, key: ServiceKey, revision: int) -> None:
        """Record an acknowledged write, which this client's later subscriptions must include."""
        floor = (self.checker.ledger.losses, revision)
        self.acknowledged[key] = max(floor, self.acknowledged.pop(key, floor))

    async def _release(self, key: ServiceKey, name: str) -> bool:
        """Deregister an instance, wait for its subscribers, and verify the delivery report."""
        stage = self.stage
        release = await self.registry.release(key.service, name)
        assert release.gone is not None, "`release` always waits for the removal"
        stage.delivered += release.gone.complete
        check_delivered(self.checker, self.registry, release.gone, stage.nodes(), stage.lives)
        if stage.are_clients_undisturbed:
            stage.counts["waits judged by clients"] += release.gone.complete
            check_no_client_missed(self.checker, release.gone, stage.lives)
        return release.removed

    async def _update(self) -> None:
        key, name = self.rng.choice(list(self.registrations))
        before = self.expected[key, name]
        self.expected[key, name] = None
        self._counter += 1
        weight, floor = float(self.rng.randrange(100)), self.checker.floor(key)
        revision = self.registrations[key, name].revision if self.rng.random() < 0.2 else 0
        result = await self._attempt(
            self.registry.update(
                key.service,
                name,
                weight=weight,
                metadata_set={"n": str(self._counter)},
                if_revision=revision,
            ),
            may_be_foreign=lambda: (
                before is None or revision > 0 or self._may_be_foreign(key, name)
            ),
        )
        if isinstance(result, Instance):
            self._check_updated(key, name, result, floor)
            if before is not None:
                metadata = {**before.metadata, "n": str(self._counter)}
                self.expected[key, name] = ExpectedInstance(weight, metadata, before.ephemeral)
        elif result.code is ErrorCode.REVISION_CONFLICT:
            self.expected[key, name] = before

    def _check_updated(
        self, key: ServiceKey, name: str, result: Instance, floor: tuple[int, int]
    ) -> None:
        self.checker.is_committed(key, name, result.revision, floor, "updated")
        self._acknowledge(key, result.revision)
        states = self.checker.ledger.states_at(key, result.revision)
        self.checker.expect(
            any(state.get(name) == result for state in states),
            f"R2: {key} {name} was answered as {result!r}",
        )

    def _may_be_foreign(self, key: ServiceKey, name: str) -> bool:
        """Whether another client may have replaced or removed this instance."""
        lost = self.checker.ledger.losses > 0
        return lost or self.plan.reuses_ids or (key, name) in self.stage.touched

    async def _operate(self) -> None:
        """Act as an operator: remove, enable or disable another client's instance."""
        key = key_of(self._service())
        history = self.checker.ledger.shard(key).services.get(key)
        if history is None or not history.now:
            await self._read()
            return
        name = self.rng.choice(sorted(history.now))
        floor = self.checker.floor(key)
        if self.rng.random() < 0.3:
            self.stage.touched[key, name] = None
            await self._attempt(
                self.registry.deregister(key.service, name, any_owner=True),
                may_be_foreign=lambda: True,
            )
            return
        drawn = self.rng.random()
        if drawn < 0.7:
            update = self.registry.update(key.service, name, enabled=drawn < 0.5, any_owner=True)
        else:
            update = self._mark(key, name, kept_ms=0 if drawn < 0.85 else 2_000)
        result = await self._attempt(update, may_be_foreign=lambda: True)
        if isinstance(result, Instance):
            self._check_updated(key, name, result, floor)

    async def _mark(self, key: ServiceKey, name: str, kept_ms: int) -> Instance:
        """Disable an instance as the ports of other registries do; the SDK has no such method."""
        change = native_pb2.InstanceChange(out_of_service=True, mark_kept_ms=kept_ms)
        request = native_pb2.UpdateRequest(
            service=key_to_wire(key), instance_id=name, any_owner=True, change=change
        )
        response = await self.registry._call_update(request, key, self.registry._deadline(None))
        return instance_from_wire(response.instance)

    async def _read(self) -> None:
        if self.rng.random() < 0.2:
            keys = [key_of(service) for service in self.stage.services]
            floors = {key: self.checker.floor(key) for key in keys}
            found = await self._attempt(self.registry.services())
            if not isinstance(found, SsGovernError):
                listed = [summary.key for summary in found]
                check_listing(self.checker, self.plan.name, floors, listed)
            return
        key = key_of(self._service())
        floor = self.checker.floor(key)
        result = await self._attempt(self.registry.get(key.service))
        if not isinstance(result, SsGovernError):
            check_read(self.checker, self.plan.name, key, floor, result)

    # --- following -------------------------------------------------------------------------

    async def _follow_one(self) -> None:
        """Subscribe to one service after another.

        Check that the first list of each subscription includes this client's acknowledged writes.
        """
        while True:
            key = key_of(self._service())
            subscription = self.registry.subscribe(key.service)
            follower = SubscriptionJudge(self.checker, self.plan.name)
            floor = self.acknowledged.get(key)
            opened = await self._attempt(subscription.open())
            if isinstance(opened, SsGovernError):
                await asyncio.sleep(0.1)
                continue
            if floor is not None:
                self._check_first(key, floor, subscription)
            follower.begin(key, subscription.position, subscription.instances)
            await self._follow(subscription, follower)

    async def _follow_for_ever(self, key: ServiceKey) -> None:
        subscription = self.registry.subscribe(key.service)
        while isinstance(await self._attempt(subscription.open()), SsGovernError):
            await asyncio.sleep(0.1)
            subscription = self.registry.subscribe(key.service)
        follower = SubscriptionJudge(self.checker, self.plan.name)
        follower.begin(key, subscription.position, subscription.instances)
        self.subscriptions.append((subscription, follower))
        while (change := await subscription.next_change()) is not None:
            follower.change(change)

    async def _follow_many(self) -> None:
        """Subscribe to one prefix after another, checking read-your-writes on the first lists."""
        while True:
            prefix = self.rng.choice(["", "orders", self._service()])
            subscription = self.registry.subscribe_prefix(prefix)
            follower = SubscriptionJudge(self.checker, self.plan.name)
            floors = {
                key: floor
                for key, floor in self.acknowledged.items()
                if key.service.startswith(prefix)
            }
            opened = await self._attempt(subscription.open())
            if isinstance(opened, SsGovernError):
                await asyncio.sleep(0.1)
                continue
            for key, floor in floors.items() if subscription.is_current else ():
                listed = subscription.instances(key.service)
                check_read(self.checker, self.plan.name, key, floor, listed)
            for key, (position, instances) in views_of(subscription).items():
                follower.begin(key, position, instances)
            await self._follow(subscription, follower)

    async def _follow(
        self, subscription: Subscription | PrefixSubscription, follower: SubscriptionJudge
    ) -> None:
        loop = asyncio.get_running_loop()
        self.subscriptions.append((subscription, follower))
        until = loop.time() + self.rng.choice([1.0, 5.0, 1000.0])
        slowness_s = self.rng.choice([0.0, 0.0, 0.05, 1.0])
        while loop.time() < until or not self.stage.is_writing:
            try:
                async with asyncio.timeout(0.5):
                    change = await subscription.next_change()
            except TimeoutError:
                change = None
            if change is not None:
                follower.change(change)
            for key, (position, instances) in views_of(subscription).items():
                listed = {instance.id: instance for instance in instances}
                check_list(self.checker, self.plan.name, key, position.revision, listed)
            if slowness_s and self.stage.is_writing:
                await asyncio.sleep(slowness_s)
        subscription.close()
        self.subscriptions.remove((subscription, follower))
