"""Bridges between model registries, under arbitrary changes, outages, restarts and stale plans."""

from __future__ import annotations

from dataclasses import replace

from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule
from support.marks import sampled

from ssgovern.bridges.migrate.copies import ServiceAddress, SideInstance
from ssgovern.bridges.migrate.mirror import CopyChange, Mirror, PutCopy, TargetTraits
from ssgovern.model import Instance, Status

HOLD_S, LAG_S = 10.0, 5.0
REGISTRIES = ("ours", "eureka", "consul")
LINKS = [("eureka", "ours"), ("ours", "eureka")] * 2 + [("consul", "ours"), ("ours", "consul")]
"""The source and target of each mirror: two redundant bridges to Eureka, and one to Consul."""

registries = st.sampled_from(REGISTRIES)
links = st.integers(0, len(LINKS) - 1)
services = st.sampled_from("ab")
ids = st.sampled_from(["x", "y", "z"])
instances = st.builds(
    Instance,
    id=ids,
    host=st.just("h"),
    port=st.integers(1, 3),
    weight=st.sampled_from([0.0, 100.0]),
    status=st.sampled_from([Status.UP, Status.UP, Status.STARTING]),
    healthy=st.booleans(),
    enabled=st.booleans(),
    metadata=st.dictionaries(st.just("lane"), st.sampled_from("12")),
)


class Bridges(RuleBasedStateMachine):
    """Each registry maps (service, id) to an instance, and a write replaces the same id."""

    def __init__(self) -> None:
        super().__init__()
        self.stored: dict[str, dict[tuple[str, str], SideInstance]] = {
            registry: {} for registry in REGISTRIES
        }
        self.originals: dict[str, dict[tuple[str, str], SideInstance]] = {
            registry: {} for registry in REGISTRIES
        }
        self.mirrors = [self.new_mirror(link) for link in range(len(LINKS))]
        self.planned: list[list[CopyChange]] = [[] for _ in LINKS]
        self.now_s = 0.0

    def new_mirror(self, link: int) -> Mirror:
        return Mirror(LINKS[link][0], TargetTraits(LAG_S), HOLD_S)

    def listed(self, registry: str) -> list[SideInstance]:
        return list(self.stored[registry].values())

    @rule(registry=registries, service=services, instance=instances)
    def register(self, registry: str, service: str, instance: Instance) -> None:
        for table in (self.stored, self.originals):
            table[registry][service, instance.id] = SideInstance(service, instance)

    @rule(registry=registries, service=services, instance_id=ids)
    def deregister(self, registry: str, service: str, instance_id: str) -> None:
        for table in (self.stored, self.originals):
            table[registry].pop((service, instance_id), None)

    @rule(leaves=registries, joins=registries, is_clean=st.booleans())
    def move(self, leaves: str, joins: str, is_clean: bool) -> None:
        for (service, instance_id), moved in list(self.originals[leaves].items())[:1]:
            self.deregister(leaves, service, instance_id)
            if not is_clean:
                self.register(leaves, service, replace(moved.instance, healthy=False))
            self.register(joins, service, moved.instance)

    @rule()
    def switch_traffic(self) -> None:
        for registry, originals in self.originals.items():
            for original in list(originals.values()):
                instance = original.instance
                state = {"weight": 100.0, "status": Status.UP, "healthy": True}
                switched = replace(instance, enabled=not instance.available, **state)
                self.register(registry, original.service, switched)

    @rule(registry=registries)
    def lose_data(self, registry: str) -> None:
        self.stored[registry].clear()
        self.originals[registry].clear()

    @rule(link=links)
    def restart(self, link: int) -> None:
        self.mirrors[link], self.planned[link] = self.new_mirror(link), []

    @rule(seconds=st.sampled_from([1.0, 6.0, 11.0]))
    def wait(self, seconds: float) -> None:
        self.now_s += seconds

    @rule(link=links)
    def plan(self, link: int) -> None:
        source, target = map(self.listed, LINKS[link])
        self.planned[link] = self.mirrors[link].plan(source, target, self.now_s)

    @rule(link=links)
    def plan_in_an_outage(self, link: int) -> None:
        target = self.listed(LINKS[link][1])
        self.planned[link] = self.mirrors[link].plan(None, target, self.now_s)
        for change in self.planned[link]:
            assert not isinstance(change, PutCopy)
            assert any(
                instance.key == change.copy.key and not instance.origin for instance in target
            )

    @rule(link=links, count=st.sampled_from([1, 100]))
    def apply(self, link: int, count: int) -> None:
        changes, self.planned[link] = self.planned[link][:count], []
        target = self.stored[LINKS[link][1]]
        for change in changes:
            name = change.copy.service, change.copy.instance.id
            if isinstance(change, PutCopy):
                target[name] = change.copy
            else:
                target.pop(name, None)
            self.mirrors[link].on_applied(change, self.now_s)

    @rule(link=links)
    def step(self, link: int) -> None:
        self.plan(link)
        self.apply(link, 100)

    @rule()
    def step_all(self) -> None:
        for link in range(len(LINKS)):
            self.step(link)

    @invariant()
    def originals_are_untouched(self) -> None:
        for registry, stored in self.stored.items():
            assert {k: v for k, v in stored.items() if not v.origin} == self.originals[registry]

    @invariant()
    def no_copy_returns_or_is_copied(self) -> None:
        for registry in REGISTRIES:
            for copy in filter(lambda instance: instance.origin, self.listed(registry)):
                assert (copy.origin, registry) in LINKS
                assert copy.original_id in "xyz"

    def teardown(self) -> None:
        """Left alone, the bridges settle with exactly the copies that callers need."""
        for _ in range(2):
            self.wait(HOLD_S)
            self.step_all()
        for link, (source, target) in enumerate(LINKS):
            self.plan(link)
            assert self.planned[link] == []
            copies = [instance for instance in self.listed(target) if instance.origin == source]
            assert sorted((copy.key, copy.instance.available) for copy in copies) == self.needed(
                link
            )
        self.originals_are_untouched()

    def needed(self, link: int) -> list[tuple[ServiceAddress, bool]]:
        source, target = (list(self.originals[side].values()) for side in LINKS[link])
        needed = []
        for key in sorted({instance.key for instance in source}):
            here, there = (
                [instance.instance for instance in side if instance.key == key]
                for side in (source, target)
            )
            is_leftover = any(instance.healthy for instance in here) and not any(
                instance.healthy for instance in there
            )
            if not there or is_leftover:
                needed.append((key, any(instance.available for instance in here)))
        return needed


TestBridges = Bridges.TestCase
TestBridges.settings = settings(max_examples=sampled(100), stateful_step_count=40, deadline=None)
