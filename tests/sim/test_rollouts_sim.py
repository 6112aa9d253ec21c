"""Rollouts on production nodes, with a governed caller; their driver is killed in every state.

The caller's own counts stand in for a collector. A pipeline starts and stops instances when the
rollout asks for it.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter
from collections.abc import Iterator
from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest

import ssgovern
from ssgovern.capabilities.rollouts import limits, service, wording
from ssgovern.capabilities.rollouts.commands.progress import RolloutClient
from ssgovern.capabilities.rollouts.deployments.model import Deployment
from ssgovern.capabilities.rollouts.judging.callers import (
    CallerInterval,
    CallerWatch,
    WatchedCaller,
)
from ssgovern.capabilities.rollouts.judging.intervals import Interval
from ssgovern.capabilities.rollouts.judging.tally import Calls
from ssgovern.capabilities.rollouts.ledger import item_of
from ssgovern.capabilities.rollouts.model import CriticalAlarm, Rollout
from ssgovern.capabilities.telemetry.answers import SampleSeries
from ssgovern.errors import OutcomeUnknownError, SsGovernError, UnavailableError
from ssgovern.model import ServiceKey, shard_of
from ssgovern.model.topics import topic_of
from ssgovern.sdk.calls.governor import Governor
from ssgovern.sdk.rules.language.items import DocumentName
from ssgovern.sdk.rules.language.request import PlainRequest
from ssgovern.server.node.config.load import load_config
from ssgovern.server.node.node import Node
from ssgovern_sim.cluster.few_shards import few_shards
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.world import World

pytestmark = pytest.mark.slow

ORDERS = ServiceKey("default", "default", "orders")
LEDGER = topic_of("config", ServiceKey("ssg-system", "default", item_of(ORDERS)))
PLAN = {
    "to": "v2",
    "steps": [50, "confirm"],
    "step_s": 20,
    "calls": 20,
    "watch_s": 10,
    "grace_s": 3,
}
TARGET: Any = SimpleNamespace(namespace="default", group_name="default", timeout_s=20.0)


class Story:
    """The nodes, the pipeline and the caller."""

    def __init__(self, world: World, nodes: int) -> None:
        self.world = world
        self.rollout: Rollout | None = None
        self.commands: list[tuple[str, dict[str, Any]]] = []
        self.answers: list[Rollout] = []
        self.is_bad = self.is_blind = self.spoils = self.breaks_caller = False
        self.critical: list[CriticalAlarm] = []
        self.leaks = False
        self._spoilt_until_s = 0.0
        self.counts: Counter[tuple[int, str, bool]] = Counter()
        self.running: dict[str, Any] = {}
        self.calls: Counter[str] = Counter()
        """By version; `stopped` for those that reached a stopped instance."""
        self.told: set[str] = set()
        self.supervised: dict[str, int] = {}
        """The instances that run whatever the rollout wants."""
        self.stalls: list[str] = []
        self.notices: list[str] = []
        self.request = PlainRequest()
        self.left_behind: list[str] | None = None
        self._live: dict[int, Node] = {}
        self._seeds = ",".join(f"n{n}:7420" for n in range(1, nodes + 1))
        self.nodes = {
            n: world.process(f"n{n}", partial(self._node, n)) for n in range(1, nodes + 1)
        }
        self.caller = world.process("web", self._caller)

    # --- in place of telemetry -------------------------------------------------------------

    def observer(self, *_: object) -> Any:
        telling = {"tell": self._tell, "notify_stall": self._notify_stall}
        telling |= {"notify_yield": self._notify_yield, "notify_worse": self._notify_worse}
        telling |= {"critical": self._critical, "reported": self._nothing}
        callers = SimpleNamespace(watch=self._watch, counts=self._of_callers, route=self._route)
        reader = SimpleNamespace(ask=self._samples, series=self._nothing)
        return SimpleNamespace(
            counts=self._counts, began=self._began, callers=callers, reader=reader, **telling
        )

    async def _nothing(self, *_: object, **_named: object) -> list[Any]:
        return []

    async def _samples(self, query: Any) -> Any:
        """With `leaks`, the heap of v2 is full after six minutes with calls."""

        def series(host: int, name: str, value: Any) -> SampleSeries:
            times_ms = range(int(query.since), int(query.until), 30_000)
            names = {"machine": "", "service": "orders", "instance": f"127.0.0.{host}:80"}
            points = [(time_ms, value(time_ms), value(time_ms)) for time_ms in times_ms]
            return SampleSeries(
                **names, name=f"jvm.memory.{name}", labels="area=heap", points=points
            )

        def used(time_ms: int) -> float:
            return 1e8 + 25e6 * sum(
                count[0] < time_ms and count[1] == "v2" for count in self.counts
            )

        heaps = [
            series(1, "used_after_last_gc", lambda _: 1e8),
            series(2, "used_after_last_gc", used),
            series(2, "limit", lambda _: 1e9),
        ]
        return SimpleNamespace(series=heaps if self.leaks else [])

    async def _critical(self, _rollout: Rollout) -> list[CriticalAlarm]:
        return self.critical

    async def _watch(self, *_: object) -> tuple[CallerWatch, str]:
        return CallerWatch(callers={"web": WatchedCaller()}), ""

    async def _route(self, *_: object) -> str:
        return "GET /cart"

    async def _of_callers(self, rollout: Rollout, _names: object, *times: int) -> Any:
        def of(each: Interval) -> Calls:
            return Calls(each.of_both().total, each.new.total if self.breaks_caller else 0)

        counts = await self._counts(rollout, None, *times)
        return [
            CallerInterval(interval.start_ms, {"web": {"": of(interval)}}) for interval in counts
        ]

    async def _began(self, _rollout: Rollout) -> list[str]:
        return ["errors"] * self.spoils

    async def _counts(
        self, _rollout: Rollout, _roster: object, since_ms: int, until_ms: int
    ) -> list[Interval]:
        if self.is_blind:
            raise UnavailableError("no collector")

        def of(start_ms: int, version: str) -> Calls:
            good, failed = (
                self.counts[start_ms, version, is_failed] for is_failed in (False, True)
            )
            return Calls(good + failed, failed, {20.0: good + failed})

        return [
            Interval(index, of(index, "v2"), of(index, "v1"))
            for index in range(since_ms, until_ms, 10_000)
        ]

    async def _tell(self, rollout: Rollout) -> None:
        self.told.add(rollout.verdict.state if rollout.verdict else "")

    async def _notify_stall(self, rollout: Rollout, _now_ms: int) -> None:
        self.stalls.append(wording.stall(rollout))

    async def _notify_yield(self, rollout: Rollout, _since_ms: int) -> None:
        self.notices.append(wording.hold(rollout))

    async def _notify_worse(self, _key: ServiceKey, deployment: Deployment, _now_ms: int) -> None:
        self.notices.append(deployment.sentence())

    # --- processes -------------------------------------------------------------------------

    async def _node(self, number: int, runtime: SimRuntime) -> None:
        flags = {
            "data_dir": "data",
            "listen.host": "0.0.0.0",
            "listen.insecure": True,
            "http.port": "0",
            "storage.segment_bytes": str(1 << 20),
        }
        if len(self.nodes) > 1:
            flags |= {
                "cluster.candidates": "1@n1:7420,2@n2:7420,3@n3:7420",
                "cluster.secret": "KqWm3-zR8vLp0-Xc7Tn2-Hd5Yb9",
                "node.id": str(number),
                "node.name": f"n{number}",
            }
        node = self._live[number] = Node(load_config(None, {}, flags), runtime)
        await node.run()

    async def _pipeline(self, runtime: SimRuntime) -> None:
        async with ssgovern.connect(self._seeds, runtime=runtime, timeout=60.0) as registry:
            client = RolloutClient(registry, TARGET, "orders")
            await self._scale(registry, "v1", 1)
            while True:
                await asyncio.sleep(0.25)
                if self.commands:
                    # The answer may be lost with the node.
                    with contextlib.suppress(UnavailableError, OutcomeUnknownError):
                        self.answers.append(await client.rollout(*self.commands.pop()))
                with contextlib.suppress(SsGovernError):
                    self.rollout = found = await client.rollout("newest")
                    wanted = {found.plan.to: found.wanted_new, "v1": found.fleet.wanted_old}
                    for version, instances in (wanted | self.supervised).items():
                        await self._scale(registry, version, instances)
                    if found.marks.is_tidy:
                        items = await registry.configuration.items()
                        off = [
                            instance.id
                            for instance in await registry.get("orders")
                            if not instance.available
                        ]
                        self.left_behind = [*(item.name for item in items), *off]

    async def _scale(self, registry: ssgovern.Registry, version: str, wanted: int) -> None:
        if wanted and version not in self.running:
            self.running[version] = None
            host = f"127.0.0.{version[1]}"
            self.running[version] = await registry.register(
                "orders", host=host, port=80, version=version
            )
        elif not wanted and version in self.running:
            # The process ends at once, and its registration only later.
            registration = self.running.pop(version)
            await asyncio.sleep(1.0)
            await registration.deregister()

    async def _watcher(self, runtime: SimRuntime) -> None:
        async with ssgovern.connect(self._seeds, runtime=runtime, timeout=60.0) as registry:
            while True:
                await asyncio.sleep(0.1)
                with contextlib.suppress(SsGovernError):
                    self.seen = await RolloutClient(registry, TARGET, "orders").rollout("newest")

    async def _caller(self, runtime: SimRuntime) -> None:
        async with ssgovern.connect(self._seeds, runtime=runtime, timeout=60.0) as registry:
            governor = Governor(registry)
            await governor.find("orders")
            while True:
                await asyncio.sleep(0.5)
                for _ in range(5):
                    target = governor.target("orders")
                    assert target is not None
                    call = target.begin(self.request)
                    assert call.refusal is None
                    version = call.upstream.instance.version
                    self.calls[version if version in self.running else "stopped"] += 1
                    if self.spoils and version == "v2":
                        self._spoilt_until_s = self.world.now + 3.0
                    failed = self.is_bad and version == "v2"
                    failed |= self.world.now < self._spoilt_until_s
                    self.counts[runtime.wall_ms() // 10_000 * 10_000, version, failed] += 1
                    call.end()

    # --- the test's hands ------------------------------------------------------------------

    def begin(self, after_s: float = 0.0, **plan: Any) -> None:
        self.start_old_version()
        self.wait(after_s)
        self.commands.append(("start", PLAN | plan))

    def as_team(self, act: Any) -> Any:
        """Run `act(registry)` in a process of its own, and let its effects arrive."""
        done = []

        async def team(runtime: SimRuntime) -> None:
            async with ssgovern.connect(self._seeds, runtime=runtime, timeout=60.0) as registry:
                done.append(await act(registry))
                await asyncio.Event().wait()

        (process := self.world.process(f"team{self.world.now:.0f}", team)).start()
        self.until(lambda: done)
        self.wait(7.0)
        return process

    def route(self, *rules: str) -> None:
        text = f"{{kind: route, service: orders, rules: [{', '.join(rules)}]}}"
        self.as_team(
            lambda registry: registry.configuration.publish(
                DocumentName("orders", "route").item, text
            )
        )

    def deploy(self, version: str, port: int, host: str = "127.0.0.9") -> Any:
        """Start an instance that the pipeline does not manage, and return its process."""
        self.running.setdefault(version, None)
        self.supervised[version] = 1
        place = {"host": host, "port": port}
        return self.as_team(lambda registry: registry.register("orders", version=version, **place))

    def start_old_version(self) -> None:
        self.seen: Rollout | None = None
        for process in (*self.nodes.values(), self.world.process("ci", self._pipeline)):
            process.start()
        self.until(lambda: self.running.get("v1"))
        self.caller.start()
        self.world.process("watcher", self._watcher).start()
        self.until(lambda: self.calls)

    def until(self, condition: Any, seconds: float = 120.0) -> None:
        assert self.world.run_until(lambda: bool(condition()), self.world.now + seconds), (
            self.seen,
            self.world.errors,
        )

    def reach(self, state: str, seconds: float = 120.0) -> Rollout:
        self.until(lambda: self.seen and self.seen.state == state, seconds)
        assert self.seen is not None
        return self.seen

    def wait(self, seconds: float) -> None:
        self.world.run(self.world.now + seconds)

    def driver(self, ledger: ServiceKey = LEDGER) -> Any:
        """Return the process of the node that leads the ledger's shard."""
        for number, node in self._live.items():
            with contextlib.suppress(SsGovernError, AttributeError):
                node.server.services["rollouts"].registry.placement.check_write(shard_of(*ledger))
                if self.nodes[number].alive:
                    return self.nodes[number]
        return None

    def strike_driver_in(self, state: str, fault: str) -> None:
        self.reach(state)
        self.until(self.driver)
        process = self.driver()
        if fault == "pause":
            process.pause()
            self.world.after(9.0, process.resume)
        else:
            process.kill(power=fault == "power")
            self.world.after(6.0, process.start)

    def calls_in(self, seconds: float) -> set[str]:
        before = self.calls.copy()
        self.wait(seconds)
        return set(self.calls - before)

    def assert_ends_tidy(self, verdict: str) -> None:
        self.until(lambda: self.left_behind is not None and self.told)
        keeping_out = [DocumentName.of_rollout("orders").item]
        assert (self.left_behind, self.told) == (keeping_out, {verdict})
        assert "stopped" not in self.calls
        assert self.world.errors == []


@contextlib.contextmanager
def story_of(monkeypatch: pytest.MonkeyPatch, seed: int, nodes: int) -> Iterator[Story]:
    with few_shards(8), World(seed) as world:
        story = Story(world, nodes)
        monkeypatch.setattr(service, "TelemetryObserver", story.observer)
        yield story


@pytest.mark.parametrize("fault", ["power", "pause"])
def test_another_node_goes_on_in_every_state(monkeypatch: pytest.MonkeyPatch, fault: str) -> None:
    """A version that recovers is promoted, and no call reaches an instance that was stopped."""
    with story_of(monkeypatch, 1, 3) as story:
        story.begin()
        for state in ("starting", "preparing", "shifting", "judging"):
            story.strike_driver_in(state, fault)
        story.is_bad = True
        story.strike_driver_in("withdrawn", fault)
        story.is_bad = False
        story.strike_driver_in("held", fault)
        story.wait(15.0)
        assert story.calls_in(5.0) == {"v1", "v2"}
        story.commands.append(("command", {"command": "promote"}))
        for state in ("watching", "retiring"):
            story.strike_driver_in(state, fault)
        story.assert_ends_tidy("retiring")
        assert story.calls_in(2.0) == {"v2"}


def test_start_is_answered_though_its_node_dies(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise the pipeline would end, and leave a rollout for which nobody starts instances."""
    with story_of(monkeypatch, 5, 1) as story:
        story.begin()
        story.strike_driver_in("starting", "kill")
        assert story.answers == []
        story.until(lambda: story.answers)
        assert story.answers[0].number == 1


def test_a_callers_alarm_and_its_harm_survive_the_driver(monkeypatch: pytest.MonkeyPatch) -> None:
    with story_of(monkeypatch, 2, 3) as story:
        story.breaks_caller = True
        story.critical = [CriticalAlarm(episode=7, service="web", name="errors")]
        story.begin()
        story.until(lambda: story.stalls)
        story.strike_driver_in("preparing", "kill")
        assert story.calls_in(30.0) == {"v1"}
        story.commands.append(("command", {"command": "promote"}))
        story.strike_driver_in("withdrawn", "kill")
        assert "GET /cart" in wording.outcome(story.reach("rolled-back", 400.0))
        story.assert_ends_tidy("reverting")


def test_a_rollback_survives_its_driver(monkeypatch: pytest.MonkeyPatch) -> None:
    with story_of(monkeypatch, 2, 3) as story:
        story.is_bad = True
        story.begin()
        story.strike_driver_in("reverting", "kill")
        story.assert_ends_tidy("reverting")
        assert [event.cause for event in story.reach("rolled-back").events if event.cause] == [
            "failing",
            "failing",
        ]
        assert story.calls_in(2.0) == {"v1"}


def test_harm_to_both_versions_is_blamed_across_drivers(monkeypatch: pytest.MonkeyPatch) -> None:
    with story_of(monkeypatch, 8, 3) as story:
        story.spoils = True
        story.begin(after_s=30.0)
        for state in ("shifting", "withdrawn"):
            story.strike_driver_in(state, "kill")
        ended = story.reach("rolled-back", 300.0)
        assert "the whole service recovered without v2" in wording.outcome(ended)
        assert ended.report.alarms == ["errors"]
        story.assert_ends_tidy("reverting")


def test_a_bad_version_that_replaced_the_old_one_loses_its_calls_when_that_returns(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with story_of(monkeypatch, 9, 3) as story:
        story.begin(after_s=30.0, steps=[50], step_s=60)
        story.reach("judging")
        story.supervised = {"v1": 0}
        story.strike_driver_in("watching", "kill")
        story.is_bad = True
        assert wording.outcome(story.reach("reverting")).startswith("v2 is bad and still serves")
        story.supervised = {}
        story.reach("rolled-back")
        assert story.calls_in(5.0) == {"v1"}
        assert story.world.errors == []


@pytest.mark.parametrize("lost", ["nodes", "collector"])
def test_traffic_returns_by_itself_if_nobody_judges(
    monkeypatch: pytest.MonkeyPatch, lost: str
) -> None:
    """That is no strike: the step is tried again once it can be judged."""
    with story_of(monkeypatch, 3, 1) as story:
        story.begin(calls=10_000)
        story.reach("judging")
        story.is_blind = True
        if lost == "nodes":
            story.nodes[1].kill()
        assert story.calls_in(limits.ROLLOUT_LEASE_MS / 1000 + 2) == {"v1", "v2"}
        assert story.calls_in(10.0) == {"v1"}
        story.is_blind = False
        if lost == "nodes":
            story.nodes[1].start()
        story.reach("withdrawn")
        assert story.reach("judging").strikes == 0
        assert len(story.stalls) <= 1
        assert story.stalls or lost == "nodes"
        assert story.calls_in(5.0) == {"v1", "v2"}
        assert story.world.errors == []


def test_no_instance_stops_before_a_slow_caller_has_left_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A caller that is cut off for less than its session's life still counts."""
    with story_of(monkeypatch, 4, 1) as story:
        story.begin(grace_s=0)
        story.reach("judging")
        story.world.network.isolate("web")
        story.commands.append(("command", {"command": "abort"}))
        story.wait(3.5)
        assert story.reach("reverting").wanted_new == 1
        story.world.network.heal()
        story.assert_ends_tidy("reverting")


def test_a_rolled_back_version_stays_out_through_restarts_until_admitted(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """That holds after a failover, and after a later rollout of another version."""
    with story_of(monkeypatch, 6, 3) as story:
        story.begin()
        story.reach("judging")
        story.commands.append(("command", {"command": "abort"}))
        story.assert_ends_tidy("reverting")
        story.strike_driver_in("rolled-back", "kill")
        story.wait(20.0)
        story.supervised = {"v2": 1}
        story.until(
            lambda: story.left_behind == [DocumentName.of_rollout("orders").item, "127.0.0.2:80"]
        )
        assert story.calls_in(10.0) == {"v1"}

        story.commands.append(("start", PLAN | {"to": "v3"}))
        story.reach("judging")
        story.commands.append(("command", {"command": "promote-all"}))
        story.until(lambda: story.seen and story.seen.number == 2 and story.seen.marks.is_tidy)
        assert story.calls_in(10.0) == {"v3"}
        story.commands.append(("command", {"command": "admit", "version": "v2"}))
        story.until(lambda: story.left_behind == [DocumentName.of_rollout("orders").item])
        assert story.calls_in(10.0) == {"v2", "v3"}
        assert story.world.errors == []


def test_a_step_without_calls_tells_the_receivers_once(monkeypatch: pytest.MonkeyPatch) -> None:
    with story_of(monkeypatch, 7, 1) as story:
        story.begin()
        story.caller.kill()
        story.reach("judging")
        story.until(lambda: story.stalls)
        # The driver stores that it has told them only afterwards.
        story.wait(2.0)
        story.strike_driver_in("judging", "kill")
        story.wait(30.0)
        assert story.stalls == ["rollout 1 to v2 cannot be judged at 50%"]


def test_a_team_deploys_first_behind_its_own_route(monkeypatch: pytest.MonkeyPatch) -> None:
    """The winner keeps the calls through a failover and a new publish, until it is replaced."""
    pin, testers = "{to: {version: v1}}", "{match: {path: /qa}, to: {version: v3}}"
    with story_of(monkeypatch, 10, 3) as story:
        story.start_old_version()
        story.route(pin)
        first, _ = (story.deploy("v2", port) for port in (1, 2))
        story.commands.append(("start", PLAN | {"steps": [10, "confirm"]}))
        story.reach("held")
        assert 0 < story.calls["v2"] < 0.15 * story.calls["v1"]
        story.commands.append(("command", {"command": "promote-all"}))
        story.strike_driver_in("done", "kill")
        story.deploy("v3", 3)
        story.route(testers, pin)
        assert (story.calls_in(10.0), story.calls["v3"], story.notices) == ({"v2"}, 0, [])
        story.request = PlainRequest(path="/qa")
        assert story.calls_in(5.0) == {"v3"}
        story.request = PlainRequest()

        first.kill()
        story.until(lambda: story.notices)
        assert story.calls_in(10.0) == {"v2", "v3"}
        [notice] = story.notices
        assert "the instances of v2 are being replaced" in notice
        story.route("{to: {version: v3}}")
        assert story.calls_in(5.0) == {"v3"}
        assert story.world.errors == []


@pytest.mark.parametrize("has_route", [False, True])
def test_the_retired_version_gets_no_calls_while_the_promoted_one_runs(
    monkeypatch: pytest.MonkeyPatch, has_route: bool
) -> None:
    """Regression: after a restart of the promoted version, it got half of them."""
    with story_of(monkeypatch, 12, 3) as story:
        story.start_old_version()
        if has_route:
            story.route("{to: {version: v1}}")
        first = story.deploy("v2", 1)
        story.commands.append(("start", PLAN | {"steps": [10, "confirm"]}))
        story.reach("held")
        story.commands.append(("command", {"command": "promote-all"}))
        story.until(lambda: story.seen and story.seen.marks.is_tidy)
        second = story.deploy("v2", 2)
        story.wait(30.0)
        first.kill()
        story.wait(30.0)
        story.deploy("v1", 3)
        if has_route:
            story.deploy("v3", 4)
        story.until(lambda: "127.0.0.9:3" in (story.left_behind or ()))
        assert (story.calls_in(10.0), story.notices) == ({"v2"}, [])

        # Calls fail for the second in which no instance is enabled.
        story.caller.kill()
        second.kill()
        story.wait(10.0)
        story.caller.start()
        assert story.calls_in(5.0) == ({"v3"} if has_route else {"v1"})
        assert story.world.errors == []


def test_a_deployment_without_a_rollout_is_judged_across_drivers(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    ledger = LEDGER._replace(service=item_of(ORDERS, "ssg-deployments/"))
    with story_of(monkeypatch, 11, 3) as story:
        story.is_bad = True
        story.start_old_version()
        story.wait(30.0)
        story.deploy("v2", 1)
        story.driver(ledger).kill()
        story.until(lambda: story.notices, 300.0)
        assert story.calls_in(40.0) == {"v1", "v2"}
        [notice] = story.notices
        assert notice.startswith("worse: v2 fails more calls than v1")
        assert story.world.errors == []


@pytest.mark.parametrize("how", ["deployed", "promoted", "held"])
def test_a_leak_is_found_after_the_first_verdict_and_a_restart(
    monkeypatch: pytest.MonkeyPatch, how: str
) -> None:
    """Regression: a leaking deployment stayed "no worse"."""
    with story_of(monkeypatch, 12, 1) as story:
        story.leaks, story.supervised = True, {"v1": 1}
        if how == "deployed":
            story.start_old_version()
            story.wait(30.0)
            story.deploy("v2", 80, "127.0.0.2")
        else:
            story.begin(steps=[50, "confirm"] if how == "held" else [50])
        story.wait(200.0)
        assert story.notices == []
        story.nodes[1].kill()
        story.world.after(2.0, story.nodes[1].start)
        if how == "held":
            assert "(signal: memory)" in wording.outcome(story.reach("rolled-back", 150.0))
        else:
            story.until(lambda: story.notices, 150.0)
            assert story.notices[0].startswith("worse: v2 holds more memory than v1")
        story.wait(35.0)
        assert (len(story.notices), story.world.errors) == (0 if how == "held" else 1, [])
