"""The simulator's patches take effect although twins do not call every Python function."""

from __future__ import annotations

import sys
from types import FrameType

import pytest
from random_histories import play

from ssgovern import compiled
from ssgovern.core.registry.state import ShardState
from ssgovern_sim.bypassed import BYPASSED
from ssgovern_sim.cluster.harness import simulate_cluster, simulate_node
from ssgovern_sim.taps import Taps

pytestmark = pytest.mark.usefixtures("twins")

ONCE_PER_BATCH = {
    "Access.allows",
    "Access.check",
    "ClusterSettings.apply_version",
    "LogDriver._wake",
    "NativeServer.now_ms",
    "PendingSessionEnds.take_one",
    "RegistryService._end_first",
    "SessionTable.add_shards",
    "SessionTable.touch",
    "ShardPlacement.apply_version",
}
"""Twins call these too, but only once for consecutive registrations."""


def calls_in(seed: int) -> dict[str, int]:
    """Count the calls of the project's named functions during a history."""
    counts: dict[str, int] = {}

    def count(frame: FrameType, event: str, _argument: object) -> None:
        name = frame.f_code.co_qualname
        if event == "call" and frame.f_globals["__name__"].startswith("ssgovern."):
            counts[name] = counts.get(name, 0) + 1

    sys.setprofile(count)
    try:
        play(seed)
    finally:
        sys.setprofile(None)
    return {name: count for name, count in counts.items() if "<" not in name}


@pytest.mark.slow
def test_the_list_of_bypassed_functions_is_complete() -> None:
    """Every function that twins cause to be called less often is listed, or has a twin itself."""
    bypassed: set[str] = set()
    for seed in range(2):
        # Fill the caches first, which would otherwise save calls in the second run only.
        with compiled.references_only():
            play(seed)
            expected = calls_in(seed)
        found = calls_in(seed)
        bypassed |= {name for name, count in expected.items() if found.get(name, 0) < count}
    assert sorted(bypassed - BYPASSED - ONCE_PER_BATCH - compiled.handled_calls().keys()) == []


def test_a_bug_planted_in_bypassed_code_takes_effect() -> None:
    """While such a patch is in place the references run, and afterwards the twins again."""
    with Taps() as taps:
        taps.replace(ShardState, "_put", lambda put: put)
        before = compiled.handled_calls()
        play(0)
        assert compiled.handled_calls() == before
    play(0)
    assert compiled.handled_calls() != before


@pytest.mark.slow
@pytest.mark.parametrize("simulate", [simulate_node, simulate_cluster])
def test_a_simulation_runs_the_twins_and_has_the_same_trace(simulate) -> None:
    """The simulator's observers leave the twins on, and a seed gives one trace either way."""
    before = compiled.handled_calls()
    found = simulate(2, minutes=0.3, ends_early=True)
    for name in ("NativeConnection._handle_frames", "LogDriver.propose", "ShardState.apply"):
        assert compiled.handled_calls()[name] > before[name]
    with compiled.references_only():
        assert simulate(2, minutes=0.3, ends_early=True).digest == found.digest
