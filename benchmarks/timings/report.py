"""Formats the ranking, what grows too fast, and the comparison with a release. Pure."""

from collections.abc import Iterator, Mapping
from itertools import pairwise
from typing import NamedTuple

from benchmarks.timings.measuring import Timing
from benchmarks.timings.steps import TARGETS

CHECKOUT = ""
_GROWTH_MAX = 1.2
"""Ten times the data may cost twelve times as much."""
_NOISE_S = 0.005
"""A shorter time counts as this in a ratio, because the node's idle work varies by as much."""


class Case(NamedTuple):
    step: str
    services: int
    release: str = CHECKOUT


type Timings = Mapping[Case, Timing]


def ranking(timings: Timings) -> Iterator[str]:
    """Yield a table of the checkout's milliseconds, with the slowest at the largest size first."""
    own = {case: timing for case, timing in timings.items() if case.release == CHECKOUT}
    sizes = sorted({case.services for case in own})
    largest = {case.step: own[case] for case in sorted(own)}
    yield _row("CPU time in ms", *(f"{size:,} services" for size in sizes), "Of that, the node")
    yield "|---|" + "---:|" * (len(sizes) + 1)
    for step in sorted(largest, key=lambda name: -largest[name].cpu_s):
        cells = (_shown(own.get(Case(step, size))) for size in sizes)
        yield _row(step, *cells, f"{1000 * largest[step].node_s:,.0f}")


def too_steep(timings: Timings) -> Iterator[str]:
    """Yield a line for each step of the checkout that grows faster than its data allows."""
    cases = sorted(case for case in timings if case.release == CHECKOUT and not timings[case].fault)
    for small, large in pairwise(cases):
        growth = timings[large].cpu_s / max(timings[small].cpu_s, _NOISE_S)
        if small.step == large.step and growth > _GROWTH_MAX * large.services / small.services:
            yield (
                f"GROWS TOO FAST: {small.step} costs {growth:.0f} times as much"
                f" with {large.services:,} services as with {small.services:,}"
            )


def comparison(timings: Timings, release: str) -> Iterator[str]:
    """Yield a table of the steps that have a target."""
    yield _row("CPU time in ms", "Services", release, "Now", "Ratio", "Target", "")
    yield "|---|" + "---:|" * 5 + "---|"
    for step, target in TARGETS.items():
        case = Case(step, int(target["services"]))
        if case in timings:
            old, new = timings[case._replace(release=release)], timings[case]
            ratio = new.cpu_s / max(old.cpu_s, _NOISE_S)
            verdict = "met" if ratio <= target["ratio"] else "MISSED"
            cells = f"{ratio:.2f}", f"{target['ratio']:g}", verdict
            if old.fault or new.fault:
                cells = "", f"{target['ratio']:g}", "not measured"
            yield _row(step, f"{case.services:,}", _shown(old), _shown(new), *cells)


def faults(timings: Timings) -> Iterator[str]:
    """Yield a line for each step that failed."""
    for (step, services, release), timing in timings.items():
        if timing.fault:
            where = f"{services:,} services, {release or 'this checkout'}"
            yield f"FAILED: {step} ({where}): {timing.fault}"


def _shown(timing: Timing | None) -> str:
    if timing is None:
        return ""
    return "failed" if timing.fault else f"{1000 * timing.cpu_s:,.0f}"


def _row(*cells: str) -> str:
    return f"| {' | '.join(cells)} |"
