"""The benchmark of timings covers the whole product, and reports what it should."""

from __future__ import annotations

from benchmarks.timings import report
from benchmarks.timings.facts import CONSTANTS, MAKERS
from benchmarks.timings.measuring import Timing
from benchmarks.timings.report import Case
from benchmarks.timings.steps import ENTRIES, EXCUSES, TARGETS, Step, steps_of
from benchmarks.timings.surface import EntryPoint, entry_points


def _unknown_facts(steps: list[Step]) -> dict[str, list[str]]:
    unknown = {step.name: sorted({*step.facts} - {*CONSTANTS, *MAKERS}) for step in steps}
    return {name: facts for name, facts in unknown.items() if facts}


def test_everything_in_the_product_is_timed_or_excused() -> None:
    """For a failure, add an entry or a reason to benchmarks/timings/steps.toml, or add the fact."""
    points = entry_points()
    steps = steps_of(points)
    assert _unknown_facts(steps) == {}
    timed = {step.entry_point.name for step in steps}
    assert {"config get", "GET /services", "listServices", "GET /metrics"} <= timed
    assert {point.name for point in points} - timed == EXCUSES.keys()
    assert {*ENTRIES, *TARGETS} - {step.name for step in steps} == set()


def test_a_new_entry_point_is_filled_by_name_or_else_noticed() -> None:
    """It needs no entry if the sample has facts with the names of its parameters."""
    command = EntryPoint("command", "greet", ("service", "--port"))
    route = EntryPoint("route", "paint", ("colour",), "POST", "/walls/{namespace}")
    steps = steps_of([command, route])
    assert steps[0].arguments == "{service} --port {port}"
    assert _unknown_facts(steps) == {"paint": ["colour"]}


def test_only_more_than_twelvefold_cost_is_flagged() -> None:
    """Times too short to measure, and failed steps, are not compared."""
    seconds = {"linear": (1, 11.9), "steep": (1, 12.1), "tiny": (0.0001, 0.01), "broken": (0, 9)}
    timings = {
        Case(step, services): Timing(0, cpu_s, cpu_s, "" if cpu_s else "exit code 2")
        for step, pair in seconds.items()
        for services, cpu_s in zip((1_000, 10_000), pair, strict=True)
    }
    [flagged] = report.too_steep(timings)
    assert "steep costs 12 times" in flagged
    ranked = [row.split(" | ")[0] for row in report.ranking(timings)][2:]
    assert ranked == ["| steep", "| linear", "| broken", "| tiny"]


def test_a_failed_step_does_not_meet_its_target() -> None:
    """A command that fails at once is cheap, which must not count."""
    now = {"get": Timing(0.2, 0.1, 1), "status": Timing(0.3, 0.3, 1)}
    now["rules list"] = Timing(0.1, 0, 1, "exit code 2")
    timings = {Case(step, 3): timing for step, timing in now.items()}
    timings |= {Case(step, 3, "0.9.0"): Timing(1, 0, 1) for step in now}
    verdicts = [row.split(" | ")[-1] for row in report.comparison(timings, "0.9.0")][2:]
    assert verdicts == ["met |", "MISSED |", "not measured |"]
