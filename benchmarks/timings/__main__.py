"""Measure the CPU time of every command, console page and HTTP route.

A figure is the time of the command, the node and its collector together, in the best run. The exit
code is 1 if a step failed. For example:

    python -m benchmarks.timings --sizes 3,1000 --only '^config '
    python -m benchmarks.timings --targets --release 0.9.0
"""

import argparse
import asyncio
import compileall
import json
import os
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Mapping, Sequence
from contextlib import AsyncExitStack
from pathlib import Path

import ssgovern
from benchmarks.company.history import write_history
from benchmarks.company.servers import BUILT, RELEASES, installed_release
from benchmarks.harness.contender import Place
from benchmarks.harness.cpu import no_full_collections
from benchmarks.timings import report
from benchmarks.timings.measuring import Timing, idle_share, timed
from benchmarks.timings.report import CHECKOUT, Case
from benchmarks.timings.sample import Sample, SampleCompany, running_sample
from benchmarks.timings.steps import FIRST_PAGE, TARGETS, Step, steps_of
from benchmarks.timings.surface import entry_points

_LONG_S = 3.0
"""A step that needs more CPU time runs only once."""
_PAGE_CACHE_S = 12.5
"""The console reuses the result of a query for up to 12 s."""


def _compile_bytecode(releases: Sequence[str]) -> None:
    """Give every module its bytecode, as an installation has it."""
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    for release in releases:
        folder = installed_release(release) if release else Path(ssgovern.__file__).parent
        compileall.compile_dir(folder, quiet=1)
    # This also compiles the libraries that the commands and the console import.
    code = "from benchmarks.timings.surface import entry_points; entry_points()"
    subprocess.run([sys.executable, "-c", code], cwd=BUILT.parent, check=True)


async def _run_steps(
    samples: Mapping[str, Sample], steps: Sequence[Step], runs: int
) -> dict[Case, Timing]:
    """Run the steps in rounds. The releases take turns, so they meet the same noise."""
    first = [step for step in steps if step.name == FIRST_PAGE]
    for sample in () if first else samples.values():
        # No other step may pay for being the first page.
        (await sample.http.get("/services")).raise_for_status()
    idle = {release: await idle_share(sample) for release, sample in samples.items()}
    best: dict[Case, Timing] = {}
    fresh_at_s: dict[tuple[str, str], float] = {}
    repeated = [step for step in steps if step.name != FIRST_PAGE and not step.adds_data]
    for step in (*first, *repeated * runs, *(step for step in steps if step.adds_data)):
        for release, sample in samples.items():
            case = Case(step.name, len(sample.company.services), release)
            if (earlier := best.get(case)) and earlier.cpu_s > _LONG_S and not earlier.fault:
                continue
            await asyncio.sleep(fresh_at_s.get((step.path, release), 0) - time.monotonic())
            timing = await timed(sample, step, idle[release])
            if step.entry_point.kind == "page":
                fresh_at_s[step.path, release] = time.monotonic() + _PAGE_CACHE_S
            best[case] = min(timing, earlier or timing, key=lambda t: (bool(t.fault), t.cpu_s))
            print(*case, f"{1000 * timing.cpu_s:.0f} ms", timing.fault, file=sys.stderr)
            if timing.node_s > _LONG_S / 2:
                await idle_share(sample)
    return best


async def _measure(
    services: int, steps: Sequence[Step], releases: Sequence[str], asked: argparse.Namespace
) -> dict[Case, Timing]:
    company, cores = SampleCompany.of(services), sorted(os.sched_getaffinity(0))
    monitored = SampleCompany.of(min(services, asked.monitored or services))
    async with AsyncExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory("", "timings-", BUILT)))
        print(f"preparing {services:,} services in {directory}", file=sys.stderr)
        (history := directory / "history").mkdir()
        await asyncio.to_thread(write_history, history, monitored, 1)
        samples = {}
        for release in releases:
            place = Place(directory / (release or "checkout"), cores, cores)
            running = running_sample(place, company, monitored, history, release)
            samples[release] = await stack.enter_async_context(running)
        return await _run_steps(samples, steps, asked.runs)


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("--only", type=re.compile, default="", metavar="REGEX", help="only the steps that match")
    add("--targets", action="store_true", help="only the steps with a target, at its size")
    add(
        "--sizes",
        type=lambda text: sorted(map(int, text.split(","))),
        default="3,1000,10000",
        help="the numbers of services, at least 3 (default: %(default)s)",
    )
    add("--release", choices=RELEASES, help="also measure this release, and check the targets")
    add("--runs", type=int, default=3, help="the runs of a short step (default: %(default)s)")
    add("--monitored", type=int, metavar="N", help="give telemetry to at most N services")
    add("--json", type=Path, metavar="FILE", help="also write the figures here")
    asked = parser.parse_args()
    if min(*asked.sizes, asked.monitored or 3) < 3 or asked.runs < 1:
        parser.error("a run needs at least 3 services, and --runs at least 1")
    return asked


def main() -> int:
    asked = _arguments()
    steps = [step for step in steps_of(entry_points()) if asked.only.search(step.name)]
    releases = [CHECKOUT, *filter(None, [asked.release])]
    BUILT.mkdir(exist_ok=True)
    _compile_bytecode(releases)
    timings: dict[Case, Timing] = {}
    for size in asked.sizes:
        targeted = [step for step in steps if TARGETS.get(step.name, {}).get("services") == size]
        if chosen := targeted if asked.targets else steps:
            with no_full_collections():
                timings |= asyncio.run(_measure(size, chosen, releases, asked))
    if not timings:
        sys.exit("no step matches")
    print(*report.ranking(timings), "", *report.too_steep(timings), sep="\n")
    if asked.release:
        print("", *report.comparison(timings, asked.release), sep="\n")
    if asked.json:
        rows = [case._asdict() | timing._asdict() for case, timing in timings.items()]
        asked.json.write_text(json.dumps(rows, indent=1))
    print(*(faults := list(report.faults(timings))), sep="\n")
    return int(bool(faults))


if __name__ == "__main__":
    sys.exit(main())
