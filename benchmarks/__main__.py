"""Run the benchmark: `python -m benchmarks [--cluster] [--quick] [--only NAME,...] [--json FILE]`.

Progress goes to stderr and the final table to stdout. A run measures either single nodes or
clusters; naming a cluster case implies `--cluster`.
"""

import argparse
import asyncio
import contextlib
import os
import platform
import shutil
import signal
import sys
import time
from collections.abc import Callable, Sequence
from importlib import metadata
from pathlib import Path

import uvloop

from benchmarks import plugins
from benchmarks.harness import interpreter, report, security
from benchmarks.harness.bench import OURS, Bench, Case
from benchmarks.harness.contender import Contender
from benchmarks.harness.cpu import describe_machine
from benchmarks.harness.load import Timing
from benchmarks.plugins import CLUSTER, NODE

_ROUNDS = 3
_ROUNDS_MAX = 100
_REPEATS = 20
_REPEATS_QUICK = 2
_FULL = Timing(warm_up_s=2.0, measure_s=7.0)
_QUICK = Timing(warm_up_s=1.0, measure_s=2.0)
_DIRECTORY = Path(__file__).resolve().parent.parent / ".bench"


def main() -> int:
    arguments = _arguments()
    interpreter.maybe_switch(arguments.python, _DIRECTORY / "python")
    section = NODE if not arguments.cluster else CLUSTER
    cases, contenders = _selected(arguments.only, section)
    say = _progress(time.monotonic)

    cores = sorted(os.sched_getaffinity(0))
    server_cores, load_cores = (cores[:1], cores[1:2] or cores[:1])
    if section is CLUSTER:
        server_cores = load_cores = cores
    if len(cores) == 1:
        say("this machine has one core: server and load share it, so ratios are unreliable")
    missing = {c.name: report.NotMeasured(why) for c in contenders if (why := c.absent())}
    for name, left_out in missing.items():
        say(f"{name} is left out: {left_out.why}")

    _remove_leftovers()
    bench = Bench(
        directory=_DIRECTORY / str(os.getpid()),
        server_cores=server_cores,
        load_cores=load_cores,
        rounds=1 if arguments.quick else arguments.rounds or _ROUNDS,
        repeats=arguments.rounds or (_REPEATS_QUICK if arguments.quick else _REPEATS),
        quick=arguments.quick,
        timing=_QUICK if arguments.quick else _FULL,
        contenders=[c for c in contenders if c.name not in missing],
        missing=missing,
        value=plugins.VALUE,
        say=say,
        nacos_jar=arguments.nacos_jar,
        has_rnacos=arguments.rnacos,
    )
    bench.directory.mkdir(parents=True)
    try:
        os.sched_setaffinity(0, load_cores)
        results = uvloop.run(_run(cases, bench, plain=arguments.plain))
    except KeyboardInterrupt, asyncio.CancelledError:
        say("stopped; the servers are stopped too")
        return 130
    finally:
        os.sched_setaffinity(0, cores)
        shutil.rmtree(bench.directory, ignore_errors=True)

    done = report.Report(
        machine=_machine(bench, cores),
        versions=[f"{c.name} {c.version()}: {c.settings}" for c in bench.contenders],
        results=results,
    )
    print(report.text(done), end="")
    if arguments.json is not None:
        versions = [f"{c.name} {c.version()}" for c in bench.contenders if c.name != OURS]
        report.write_json(results, versions, arguments.json)
    return 0


async def _run(cases: Sequence[Case], bench: Bench, *, plain: bool) -> list[report.Result]:
    task = asyncio.current_task()
    assert task is not None, "a coroutine run by a loop is in a task"
    # Cancelled rather than killed, so that the servers are stopped and cleaned up.
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, task.cancel)
    results: list[report.Result] = []
    for case in cases:
        with contextlib.ExitStack() as stack:
            if case.is_secured and not plain:
                stack.enter_context(security.secured(bench.directory / "papers"))
            bench.say(case.name + (", with TLS and access control" if security.papers() else ""))
            results += await case.run(bench)
    return results


def _arguments() -> argparse.Namespace:
    sections = [NODE, CLUSTER]
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks",
        description="Measure ss-govern beside etcd and ZooKeeper, all durable: single nodes on a"
        " core each, or (--cluster) three of each kind on all cores.",
        epilog="; ".join(
            [
                *(
                    f"cases of {s.title}: {', '.join(case.name for case in s.cases)}"
                    for s in sections
                ),
                f"servers: {', '.join(c.name.lower() for c in NODE.contenders)}",
            ]
        ),
    )
    parser.add_argument("--cluster", action="store_true", help="run the cluster cases")
    parser.add_argument(
        "--plain", action="store_true", help="measure the registry without TLS and access control"
    )
    parser.add_argument("--quick", action="store_true", help="one short round: a smoke test")
    parser.add_argument(
        "--only",
        type=lambda names: [name.strip().lower() for name in names.split(",")],
        default=[],
        metavar="NAME,...",
        help="only these cases and these servers",
    )
    parser.add_argument(
        "--rounds",
        type=int,
        default=0,
        help=f"rounds of each comparison (default {_ROUNDS}), or repetitions of each fault "
        f"(default {_REPEATS})",
    )
    parser.add_argument("--json", type=Path, metavar="FILE", help="also write the figures here")
    parser.add_argument(
        "--python",
        default="",
        metavar="PATH",
        help="the interpreter of nodes and load (default: one built with PGO, if installed)",
    )
    parser.add_argument(
        "--rnacos",
        action="store_true",
        help="also measure r-nacos in nacos-calls; cargo builds it once, in about ten minutes",
    )
    parser.add_argument(
        "--nacos-jar",
        type=Path,
        metavar="FILE",
        help="the peer of nacos-calls: nacos-server.jar from a release of Nacos 2 or 3",
    )
    arguments = parser.parse_args()
    names = {s.title: {case.name for case in s.cases} for s in sections}
    known = {c.name.lower() for c in NODE.contenders}.union(*names.values())
    unknown = [name for name in arguments.only if name not in known]
    if unknown:
        parser.error(f"--only: no case or server is called {', '.join(unknown)}")
    asked = names[NODE.title].intersection(arguments.only)
    arguments.cluster |= bool(names[CLUSTER.title].intersection(arguments.only))
    if asked and arguments.cluster:
        parser.error(f"--only: {', '.join(sorted(asked))} is for one node; run it separately")
    if not 0 <= arguments.rounds <= _ROUNDS_MAX:
        parser.error(f"--rounds: 1 to {_ROUNDS_MAX}")
    return arguments


def _selected(only: Sequence[str], section: plugins.Section) -> tuple[list[Case], list[Contender]]:
    """Return the named cases and servers; each list defaults to all if none is named."""
    some_cases = [case for case in section.cases if case.name in only]
    some_contenders = [c for c in section.contenders if c.name.lower() in only]
    return some_cases or list(section.cases), some_contenders or list(section.contenders)


def _remove_leftovers() -> None:
    """Remove directories of runs that were killed; those of live processes stay."""
    if _DIRECTORY.exists():
        for run in sorted(_DIRECTORY.iterdir()):
            if run.name.isdigit() and not Path("/proc", run.name).exists():
                shutil.rmtree(run, ignore_errors=True)


def _progress(clock: Callable[[], float]) -> Callable[[str], None]:
    start = clock()

    def say(line: str) -> None:
        print(f"{clock() - start:6.1f} s  {line}", file=sys.stderr, flush=True)

    return say


def _machine(bench: Bench, cores: Sequence[int]) -> list[str]:
    if bench.is_shared:
        place = f"servers and load together on {len(cores)} of them"
    else:
        place = f"server on core {bench.server_cores[0]}, load on core {bench.load_cores[0]}"
    system = f"{platform.system()} {platform.release()}, {interpreter.describe()}"
    rounds = "a smoke test, figures mean little: " if bench.quick else ""
    rounds += f"median of {bench.rounds} rounds of {bench.timing.measure_s:.0f} s"
    return [
        f"machine: {describe_machine(len(cores))}; {place}",
        f"system: {system}, uvloop {metadata.version('uvloop')}",
        f"measured: {time.strftime('%Y-%m-%d')}, {rounds}; value of {len(bench.value)} bytes",
    ]


if __name__ == "__main__":
    sys.exit(main())
