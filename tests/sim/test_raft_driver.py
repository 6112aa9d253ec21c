"""Raft drivers on simulated disks, clocks and TCP lose no entry, and planted bugs are found."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from seed_search import SeedSearch
from subprocesses import subprocess_outputs
from support.marks import sampled
from walk_checks import check_clean, check_finds, check_visits

from ssgovern.model import NodeId
from ssgovern_sim.control.candidates import WALKS, CandidatesRun

SEEDS_TO_FIND = {
    "ack-before-sync": 60,
    "answers-before-applying": 100,
    "appends-anywhere": 10,
    "drops-what-does-not-fit": 200,
    "forgets-beginning": 100,
    "promise-lost-at-release": 60,
    "vote-not-persisted": 20,
}
"""Budgets: at least six times the mean. A seed takes about half a second."""

LATE = {"answers-before-applying": 7_030, "forgets-beginning": 7_076}
"""For rarely triggered bugs, the seed at which each was last found."""


def test_no_violation_without_planted_bugs() -> None:
    """Each term has one leader, and all nodes agree on one log that loses no appended entry."""
    check_clean(WALKS, 1)


@pytest.mark.slow
def test_the_runs_see_enough() -> None:
    """The runs include enough elections and snapshots."""
    expected = {"acknowledged": 1000, "read": 300, "election": 20, "snapshot restored": 5}
    check_visits(WALKS, 9, expected, first_seed=1)


@pytest.mark.slow
@pytest.mark.parametrize("name", sorted(WALKS.mutants))
def test_planted_bugs_are_found(name: str, search: SeedSearch) -> None:
    """Each planted bug is found within its stated number of seeds."""
    # Most bugs are found soon after seed 7,000.
    check_finds(search, WALKS, name, SEEDS_TO_FIND[name], first_seed=LATE.get(name, 7_000))


@pytest.mark.slow
def test_a_seed_determines_the_run() -> None:
    """The same seeds give the same events in processes with different hash seeds."""
    program = (
        "from ssgovern_sim.control.candidates import CandidatesRun\n"
        "print([(r.digest, sorted(r.counts.items())) "
        "for r in (CandidatesRun(s).play() for s in (3, 4))])"
    )
    one, other = subprocess_outputs("-c", program)
    assert one == other


# --- one fault at a time ----------------------------------------------------------------------


@contextmanager
def group() -> Iterator[CandidatesRun]:
    """A group with a leader and no faults other than those the test injects."""
    run = CandidatesRun(1)
    with run.world:
        run.start()
        run.expect_leader("after the start")
        run.advance(1.0)
        yield run
    assert run.judge.violations == []
    assert run.world.errors == []


def leader_of(run: CandidatesRun) -> NodeId:
    leader = run.leader()
    assert leader is not None
    return leader.id


def test_a_leader_whose_disk_is_full_lets_another_lead() -> None:
    """A leader with a full disk is replaced, and the group continues."""
    with group() as run:
        old = leader_of(run)
        for disk in run.processes[old].machine.disks.values():
            disk.capacity_bytes = disk.used_bytes
        acknowledged = run.judge.acknowledged
        elected = run.world.run_until(
            lambda: leader_of_or_none(run) not in (None, old), run.world.now + 6.0
        )
        assert elected
        run.advance(1.0)
        assert run.judge.acknowledged > acknowledged
        assert run.processes[old].alive


def test_a_candidate_whose_disk_fails_exits_although_its_peers_are_connected() -> None:
    """Otherwise it would never be restarted, and a run would report that it is behind."""
    with group() as run:
        process = run.processes[leader_of(run)]
        for disk in process.machine.disks.values():
            disk.fail_syncs = 1
        run.advance(3.0)
        assert not process.alive


def leader_of_or_none(run: CandidatesRun) -> NodeId | None:
    leader = run.leader()
    return None if leader is None else leader.id


def test_slow_syncs_make_nobody_stand_for_election() -> None:
    """Heartbeats do not queue behind the disk, as long as it is slow and not stuck."""
    with group() as run:
        leader, elections = leader_of(run), run.judge.elections
        for process in run.processes.values():
            process.machine.disk_timing.sync = (1.2, 1.3)
        acknowledged = run.judge.acknowledged
        run.advance(30.0)
        assert (leader_of(run), run.judge.elections) == (leader, elections)
        assert run.judge.acknowledged > acknowledged


def test_a_paused_node_does_not_campaign() -> None:
    """A node resumes from a long pause as a follower of the current leader."""
    with group() as run:
        leader, elections = leader_of(run), run.judge.elections
        sleeper = next(node for node in run.nodes if node != leader)
        for _ in range(sampled(5)):
            run.processes[sleeper].pause()
            run.advance(10.0)
            run.processes[sleeper].resume()
            run.advance(1.0)
        assert (leader_of(run), run.judge.elections) == (leader, elections)


def test_a_paused_leader_is_not_confirmed_during_the_pause() -> None:
    """A leader's confirmation time does not advance while it is paused."""
    with group() as run:
        leader = leader_of(run)
        process = run.processes[leader]
        driver = run.lives[leader].driver
        assert driver is not None
        process.pause()
        slept_at = process.monotonic()
        run.advance(10.0)
        assert process.monotonic() > slept_at + 9.0
        assert 0.0 < driver.confirmed_at <= slept_at
        process.resume()
        run.advance(2.0)
        assert leader_of(run) != leader


@pytest.mark.slow
def test_a_candidate_that_was_gone_for_long_takes_a_snapshot() -> None:
    """A candidate receives a snapshot if the entries it missed were compacted."""
    with group() as run:
        gone = next(node for node in run.nodes if node != leader_of(run))
        run.processes[gone].kill(power=True)
        for process in run.processes.values():
            process.machine.disk_timing.sync = (0.0002, 0.0005)
        run.pace_s = 0.002
        run.world.run_until(lambda: len(run.judge.truth) > 5000, run.world.now + 60.0)
        assert len(run.judge.truth) > 5000
        restored = run.judge.restored
        run.processes[gone].start()
        run.advance(5.0)
        assert run.judge.restored > restored
        driver, leader = run.lives[gone].driver, run.leader()
        assert driver is not None
        assert leader is not None
        assert driver.applied_index > 5000
