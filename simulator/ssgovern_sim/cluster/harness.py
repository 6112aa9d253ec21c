"""Runs one seed of a cluster: its nodes, clients, faults and final checks.

The cluster is bootstrapped. Then faults are injected, and only safety is checked. Finally all
faults are healed, and the cluster must make progress and converge within a bound. Liveness mode has
one permanent fault instead, and requires progress and a stable term despite it.

With `ends_early`, a run has the same faults, checks and time limits. The only difference is that it
stops once the cluster has converged, instead of idling until the time limit.
"""

from __future__ import annotations

import asyncio
import itertools
import math
import signal
from collections.abc import Callable, Coroutine
from dataclasses import replace

from ssgovern.errors import DiskFullError, StorageFailedError
from ssgovern.model import shard_of
from ssgovern.runtime import Disk
from ssgovern.server.node.node import Node
from ssgovern_sim.clients.kinds import clients
from ssgovern_sim.clients.raw import RawClient
from ssgovern_sim.clients.recorder import RECORDED, Recorder
from ssgovern_sim.clients.workload import Life, Stage, key_of
from ssgovern_sim.cluster.admin import Admin, Orders
from ssgovern_sim.cluster.checkers import ClusterChecker, NodeWatch
from ssgovern_sim.cluster.director import Director
from ssgovern_sim.cluster.failpoints import FailpointDisk
from ssgovern_sim.cluster.fault_scripts import FaultScript
from ssgovern_sim.cluster.few_shards import few_shards
from ssgovern_sim.cluster.judge import ClusterJudge
from ssgovern_sim.cluster.mutants import HONEST, ClusterMutant
from ssgovern_sim.cluster.nemesis import ClusterNemesis, start
from ssgovern_sim.cluster.one_node import draw_one_node
from ssgovern_sim.cluster.one_node_checker import OneNodeChecker
from ssgovern_sim.cluster.replacement import Replacement
from ssgovern_sim.cluster.scenario import ClusterScenario, NodePlan, draw_cluster
from ssgovern_sim.cluster.taps import ClusterTaps
from ssgovern_sim.judges.convergence import check_converged
from ssgovern_sim.judges.histories import Histories, describe
from ssgovern_sim.judges.linearizability import Conclusion
from ssgovern_sim.plans import ClientPlan, with_knobs
from ssgovern_sim.result import Result, capture_logs, trace_lines
from ssgovern_sim.taps import Taps
from ssgovern_sim.world.process import Process
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.world import World

_Main = Callable[[SimRuntime], Coroutine[object, object, None]]

_CHECK_INTERVAL_S = 0.25
_SETTLE_S = 20
_QUIET_S = 9.0
_COPIES_S = 60
_STOP_S = 60.0
_LATE_JOINER_S = (2.0, 15.0)


def simulate_cluster(
    seed: int,
    *,
    mutant: ClusterMutant = HONEST,
    liveness: bool = False,
    minutes: float | None = None,
    faults: tuple[str, ...] = (),
    ends_early: bool = False,
    trace: bool = False,
) -> Result:
    """Run one seed to its end or first violation. `faults` overrides the drawn faults."""
    scenario = draw_cluster(seed, liveness=liveness, minutes=minutes)
    scenario = replace(scenario, faults=faults or scenario.faults, ends_early=ends_early)
    return _simulate(scenario, ClusterRun.play, mutant, trace=trace)


def simulate_node(
    seed: int,
    *,
    mutant: ClusterMutant = HONEST,
    minutes: float | None = None,
    ends_early: bool = False,
    trace: bool = False,
) -> Result:
    """Run one seed of a cluster of one node."""
    scenario = replace(draw_one_node(seed, minutes=minutes), ends_early=ends_early)
    return _simulate(scenario, ClusterRun.play, mutant, trace=trace)


def simulate_fault_script(
    fault_script: FaultScript, seed: int, *, mutant: ClusterMutant = HONEST, trace: bool = False
) -> Result:
    """Run a fault script to its end or first violation.

    `counts["played"]` is 0 if the seed's assignment of roles does not suit the fault script.
    """
    return _simulate(
        fault_script.scenario(seed),
        lambda run: run.play_fault_script(fault_script),
        mutant,
        trace=trace,
    )


def _simulate(
    scenario: ClusterScenario,
    play: Callable[[ClusterRun], None],
    mutant: ClusterMutant,
    *,
    trace: bool,
) -> Result:
    with (
        few_shards(scenario.shards),
        World(scenario.seed, trace=trace) as world,
        with_knobs(scenario.knobs),
        Taps() as taps,
    ):
        mutant.plant(taps)
        checker = (
            OneNodeChecker(world, scenario, taps)
            if scenario.is_one_node
            else ClusterChecker(world, scenario)
        )
        run = ClusterRun(checker)
        ClusterTaps(checker).listen(taps)
        with capture_logs(world, checker, verbose=trace) as logged:
            play(run)
        return run.result(trace_lines(world, logged))


class SimNode(Node):
    """The production node, with failpoints on its disks."""

    def __init__(self, checker: ClusterChecker, watch: NodeWatch, runtime: SimRuntime) -> None:
        super().__init__(
            watch.plan.server, runtime, on_ready=lambda _: checker.on_ready(watch, self)
        )
        self._checker = checker
        self._watch = watch
        self._failpoint = runtime.failpoint

    async def _serve(self, entries_found: int) -> None:
        self._checker.on_recovered(self._watch, self)
        await super()._serve(entries_found)

    def _open_disk(self, path: str) -> Disk:
        return FailpointDisk(super()._open_disk(path), self._failpoint)


class ClusterRun:
    """The processes, nemesis and checkers of one seed."""

    def __init__(self, checker: ClusterChecker) -> None:
        world, scenario = checker.world, checker.scenario
        self._world = world
        self._scenario = scenario
        self._raw: dict[str, RawClient] = {}
        self._recorders: dict[str, Recorder] = {}
        self._orders = Orders()
        self._spare_s = _SETTLE_S
        self._histories = Histories(lambda: world.now)
        world.network.defaults.latency = scenario.latency_s
        world.network.defaults.jitter = scenario.latency_s
        world.network.defaults.loss = scenario.loss
        world.network.split_probability = scenario.split
        self.checker = checker
        self._watches = [self._add_node(plan) for plan in scenario.nodes]
        self._stage = Stage(
            self.checker, scenario.services, lambda _: None, addresses=scenario.addresses
        )
        self.checker.is_held = self._stage.is_held
        self._stage.nodes = self._running
        self._stage.are_clients_undisturbed = scenario.are_clients_undisturbed
        self._clients = [
            world.process(plan.name, self._client_main(plan), clock_rate=plan.clock_rate)
            for plan in scenario.clients
        ]
        self._judge = ClusterJudge(self.checker)
        self._replacement = Replacement(scenario, self._judge, self._join_node)
        self._nemesis = ClusterNemesis(
            world,
            scenario,
            self.checker,
            self._watches,
            self._clients,
            primary=self._some_primary,
            controller=self._judge.controller,
            command=self._orders.waiting.append,
            is_member=self._judge.is_member,
            has_left=self._judge.has_left,
            replace=self._replace,
        )

    def _running(self) -> list[Node]:
        return [w.node for w in self._watches if w.node is not None and w.process.alive]

    # --- processes ---------------------------------------------------------------------------

    def _add_node(self, plan: NodePlan) -> NodeWatch:
        async def main(runtime: SimRuntime) -> None:
            await self._node_main(self.checker.watches[plan.name], runtime)

        process = self._world.process(plan.name, main, clock_rate=plan.clock_rate)
        process.machine.disk_timing = plan.disk_timing()
        return self.checker.watch(plan, process)

    def _replace(self, watch: NodeWatch) -> NodeWatch | None:
        fresh = self._replacement.begin(watch)
        if fresh is not None:
            # Give clients the new node's address in place of the lost one's. A client whose only
            # seed address is the lost node would never find the cluster.
            self._stage.addresses = tuple(
                fresh.plan.address if address == watch.plan.address else address
                for address in self._stage.addresses
            )
        return fresh

    def _join_node(self, plan: NodePlan) -> NodeWatch:
        watch = self._add_node(plan)
        self._watches.append(watch)
        return watch

    async def _node_main(self, watch: NodeWatch, runtime: SimRuntime) -> None:
        node = SimNode(self.checker, watch, runtime)
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, node.stop)
        try:
            await node.run()
        except* (StorageFailedError, DiskFullError) as failures:
            self._world.note(f"{watch.process.name} stopped: its disk failed")
            if not watch.disk_failed:
                self.checker.fail(
                    f"B1: {watch.process.name} stopped without a reason: {failures!r}"
                )
        else:
            left = sorted(task.get_name() for task in asyncio.all_tasks() if not task.done())
            self.checker.expect(
                left == [f"{watch.process.name}-main"],
                f"B1: {watch.process.name} left tasks behind: {left}",
            )
        self._nemesis.node_died(watch.process)

    def _client_main(self, plan: ClientPlan) -> _Main:
        async def run_sdk(runtime: SimRuntime) -> None:
            await Life(plan, self._stage, runtime).run()

        async def run_raw(runtime: SimRuntime) -> None:
            client = self._raw[plan.name] = clients()[plan.kind](plan, self._stage, runtime)
            await client.run()

        async def run_recorder(runtime: SimRuntime) -> None:
            client = Recorder(plan, self._stage, runtime, self._histories)
            self._raw[plan.name] = self._recorders[plan.name] = client
            await client.run()

        async def run_admin(runtime: SimRuntime) -> None:
            await Admin(self._scenario, self._stage, self._orders, self._replacement, runtime).run()

        if plan.kind == "admin":
            return run_admin
        if plan.kind in ("recorder", "reader"):
            return run_recorder
        return run_raw if plan.kind in clients() else run_sdk

    def _some_primary(self) -> Process | None:
        service = self._world.fault_rng.choice([*self._stage.services, *RECORDED])
        return self._judge.primary_of(shard_of(*key_of(service)))

    # --- phases of a run ---------------------------------------------------------------------

    def play(self) -> None:
        scenario = self._scenario
        self._begin()
        self._nemesis.start()
        if not self._run(scenario.calm_s + scenario.chaos_s):
            return
        if scenario.lasting:
            self._check_liveness()
            return
        self._heal_and_judge()

    def play_fault_script(self, fault_script: FaultScript) -> None:
        """Run with a script's faults instead of random ones."""
        director = Director(
            self._world,
            self.checker,
            self._judge,
            self._nemesis,
            self._watches,
            self._clients,
            self._stage,
        )
        self._begin()
        director.begin(fault_script.steps(director))
        while not director.is_over:
            if not self._run(_CHECK_INTERVAL_S):
                break
        self.checker.counts["played"] = int(not director.is_unsuitable)
        if self.checker.violations or director.is_unsuitable:
            return
        # Check now, so that a failing run skips the healing phase. The check runs again at the end.
        self._check_histories()
        self._heal_and_judge()

    def _begin(self) -> None:
        world = self._world
        for watch in self._watches:
            delay_s = world.app_rng.uniform(0.0, 1.0)
            if watch.plan.joins_late:
                delay_s = world.app_rng.uniform(*_LATE_JOINER_S)
            world.after(delay_s, self._nemesis.start_node, watch.process)
        for client in self._clients:
            world.after(world.app_rng.uniform(0.0, 3.0), start, client)
        self._poll()

    def _heal_and_judge(self) -> None:
        if self.checker.violations:
            return
        self._nemesis.heal()
        if self._replacement.is_open:
            # A node replacement is unfinished, so start the simulated operator again to finish it.
            # The operator is a client, and `heal` does not restart clients that were killed.
            start(self._operator())
        self._stage.is_calm = True
        if self._settle():
            self._end()

    def _run(self, seconds: float) -> bool:
        """Advance virtual time; return False if there is a violation."""
        if not self.checker.violations:
            self._world.run(self._world.now + seconds)
        return not self.checker.violations

    def _poll(self) -> None:
        self.checker.check()
        self._drop_removed_addresses()
        self._world.after(_CHECK_INTERVAL_S, self._poll)

    def _drop_removed_addresses(self) -> None:
        """Drop removed nodes from the seed addresses of new clients."""
        state = self._judge.newest()
        if state is None or not state.retired:
            return
        gone = {watch.plan.address for watch in self._watches if watch.plan.number in state.retired}
        if gone.intersection(self._stage.addresses):
            stay = tuple(address for address in self._stage.addresses if address not in gone)
            # If every seed has left, an operator would give clients the nodes that joined later.
            joined = (watch.plan for watch in self._watches if watch.plan.number in state.nodes)
            self._stage.addresses = stay or tuple(plan.address for plan in joined)

    def _settle(self) -> bool:
        """Check that once the faults are healed, every shard is served and fully replicated within
        a time limit (property L1).
        """
        if not self._run(1.0):
            return False
        healed = self._world.now
        whole = self._world.run_until(
            lambda: not self._judge.unserved() or bool(self.checker.violations),
            healed + 15.0,
        )
        if self.checker.violations:
            return False
        if not whole:
            self.checker.fail(f"L1: 15 s after all was healed: {self._judge.unserved()}")
            return False
        self.checker.counts["seconds to serve all"] += int(self._world.now - healed)
        ttl_s = self._scenario.nodes[0].server.session.ttl_ms / 1000.0
        if self._scenario.ends_early:
            is_clean = self._run(2.0 * ttl_s + 3.0) and self._spare_until(self._has_recovered)
        else:
            is_clean = self._run(_SETTLE_S + 2.0 * ttl_s + 3.0)
        return is_clean and self._complete()

    def _spare_until(self, holds: Callable[[], bool]) -> bool:
        """Run until `holds` returns true. Return False if an invariant is violated meanwhile.

        All calls of this method share a budget of `_SETTLE_S` seconds. A run without `ends_early`
        always idles for that long, so both kinds of run have the same time limit.
        """
        while self._spare_s and not holds():
            self._spare_s -= 1
            if not self._run(1.0):
                return False
        return True

    def _has_recovered(self) -> bool:
        """Whether shards are at rest, no packet is being resent, and all clients made progress."""
        machines = self._world.machines.values()
        if any(end.is_retransmitting() for machine in machines for end in machine.endpoints):
            return False
        alive = {client.name for client in self._clients if client.alive}
        successes = {name: life.successes_in_calm for name, life in self._stage.lives.items()}
        successes |= {name: recorder.done_in_calm for name, recorder in self._recorders.items()}
        return self._judge.is_at_rest() and all(successes.get(name, 1) for name in alive)

    def _has_converged(self) -> bool:
        """Whether the final checks would pass now, and all abandoned leases have expired."""
        return not self._first_problem() and self.checker.would_pass(
            lambda: self._check_converged(hold_s=-math.inf)
        )

    def _check_converged(self, hold_s: float) -> None:
        check_converged(self.checker, self._stage, self._raw, self._workload_clients(), hold_s)

    def _complete(self) -> bool:
        """Wait up to `_COPIES_S` for full replication. It is slow, because moves are throttled."""
        for _ in range(_COPIES_S):
            if next(self._judge.incomplete(), None) is None:
                break
            if not self._run(1.0):
                return False
        return True

    def _end(self) -> None:
        self._stage.is_writing = False
        if not self._run(_QUIET_S):
            return
        if self._scenario.ends_early and not self._spare_until(self._has_converged):
            return
        # Allow one more second, because the end of a session may still be replicating.
        if self._first_problem() and not self._run(1.0):
            return
        if problem := self._first_problem():
            self.checker.fail(f"L1: {problem}")
            return
        for watch in self._watches:
            if watch.node is not None:
                self.checker.check_node(watch, watch.node)
        self._check_converged(self._scenario.nodes[0].server.protection.hold_ms / 1000.0)
        for name, recorder in self._recorders.items():
            alive = self._world.processes[name].alive
            self.checker.expect(
                recorder.done_in_calm > 0 or not alive,
                f"L1: {name}: nothing succeeded after all was healed",
            )
        self._check_histories()
        self._check_sessions()
        if self._scenario.is_one_node and not self.checker.violations:
            self._stop_and_start(self._watches[0])

    def _stop_and_start(self, watch: NodeWatch) -> None:
        """Restart a node, to check that a graceful stop ends in time and loses nothing."""
        watch.process.terminate()
        starts = watch.starts
        stopped = self._world.run_until(lambda: watch.starts > starts, self._world.now + _STOP_S)
        if not self._run(5.0):
            return
        if not stopped:
            self.checker.fail(f"L1: the node still runs {_STOP_S:.0f} s after SIGTERM")
        elif watch.node is None:
            self.checker.fail("L1: the node did not come back")
        else:
            self.checker.check_node(watch, watch.node)

    def _first_problem(self) -> str:
        return next(itertools.chain(self._judge.incomplete(), self._judge.lagging()), "")

    def _workload_clients(self) -> list[Process]:
        admins = [plan.name for plan in self._scenario.clients if plan.kind == "admin"]
        return [client for client in self._clients if client.name not in admins]

    def _operator(self) -> Process:
        [admin] = [plan.name for plan in self._scenario.clients if plan.kind == "admin"]
        return self._world.processes[admin]

    def _check_histories(self) -> None:
        for key, judgement in self._histories.judge().items():
            if judgement.conclusion is Conclusion.UNDECIDED:
                self.checker.counts["history undecided"] += 1
            problem = describe(key, judgement)
            if problem:
                self.checker.fail(problem)

    def _check_sessions(self) -> None:
        """Check that no live client lost its session in a run in which only nodes failed (property
        S1).
        """
        if not self._scenario.only_nodes_fail:
            return
        for client in self._stage.lives.values():
            ended = self.checker.ended.get(client.session_id)
            self.checker.expect(
                ended is None,
                f"S1: the session of live client {client.plan.name} ended at {ended}, although "
                "only nodes failed",
            )

    # --- liveness mode -----------------------------------------------------------------------

    def _check_liveness(self) -> None:
        """Check that calls succeed and elections stop, despite one permanent fault
        (property L1).
        """
        self._stage.is_calm = True
        term = self.checker.term
        for recorder in self._recorders.values():
            recorder.longest_gap_s = recorder.last_write_at = 0.0
            recorder.done_in_calm = 0
        if not self._run(30.0):
            return
        self.checker.expect(
            self.checker.term <= term + 1,
            f"L1: terms went from {term} to {self.checker.term} in 30 s under "
            f"{self._scenario.lasting}",
        )
        done = {
            name: client_recorder.done_in_calm for name, client_recorder in self._recorders.items()
        }
        self.checker.expect(
            all(done.values()),
            f"L1: a recorder made no progress under {self._scenario.lasting}: {done}",
        )
        self._check_histories()

    # --- the result --------------------------------------------------------------------------

    def result(self, story: tuple[str, ...]) -> Result:
        checker, world = self.checker, self._world
        counts = checker.counts + self._orders.counts + self._stage.counts
        counts["recorded calls"] = len(self._histories)
        counts["node replaced"] = int(self._replacement.is_done)
        return Result(
            seed=self._scenario.seed,
            digest=world.digest(),
            violations=tuple(checker.violations),
            scenario=str(self._scenario),
            virtual_s=world.now,
            events=world.events,
            committed=checker.committed,
            acknowledged=checker.acknowledged,
            expired=sum(watch.judge.expired for watch in self._watches),
            starts=sum(watch.starts for watch in self._watches),
            faults=dict(self._nemesis.counts),
            story=story,
            counts=dict(counts),
        )
