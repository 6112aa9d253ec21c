"""Print how accurate shared limits are: `PYTHONPATH=tests python -m shared_limits`."""

from __future__ import annotations

import argparse
import asyncio
import logging
import tempfile
import time
from pathlib import Path

from support.clusters import Cluster

from shared_limits.real import real
from shared_limits.simulated import simulated
from shared_limits.trace import Comparison

_RATES = (5, 100, 1000)
_DEMAND = 2.0
"""The calls that arrive, as a multiple of the rate."""
_BURST_S, _STEADY_S, _FAILOVER_S = 3.0, 20.0, 10.0
Run = tuple[Comparison, Comparison]
"""The steady period, which follows the first burst, and the period after the kill."""


def _simulated_run(rate: int, processes: int, seed: int) -> Run:
    with simulated(rate, instances=processes, seed=seed) as service:
        began = service.offer(_DEMAND * rate)
        killed = service.wait(_BURST_S + _STEADY_S)
        service.primary.kill(power=False)
        service.wait(_FAILOVER_S)
        return service.trace.compare(began + _BURST_S, killed), service.since(killed)


async def _measure(cluster: Cluster, rate: int, processes: int) -> Run:
    async with real(cluster, rate, [_DEMAND * rate / processes] * processes) as service:
        await asyncio.sleep(_BURST_S + _STEADY_S)
        killed = time.monotonic()
        service.primary.kill()
        # Leave time for the decisions on the last calls.
        await asyncio.sleep(_FAILOVER_S + 0.5)
    compare = service.trace.compare
    return compare(service.began + _BURST_S, killed), compare(killed, killed + _FAILOVER_S)


def _real_run(rate: int, processes: int, _seed: int) -> Run:
    with tempfile.TemporaryDirectory() as directory:
        cluster = Cluster(Path(directory), 3)
        try:
            cluster.start()
            return asyncio.run(_measure(cluster, rate, processes))
        finally:
            cluster.kill()


def _cells(periods: tuple[Comparison, ...]) -> str:
    shared = [calls for comparison in periods for calls in comparison.shared.seconds]
    ideal = [calls for comparison in periods for calls in comparison.ideal.seconds]
    ratio = sum(comparison.shared.calls for comparison in periods) / sum(
        comparison.ideal.calls for comparison in periods
    )
    return f"{100 * ratio:.0f} % | {min(shared)}–{max(shared)} ({min(ideal)}–{max(ideal)})"


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="python -m shared_limits",
        description="Compare shared limits with one ideal bucket, steady and through a failover.",
    )
    parser.add_argument("--real", action="store_true", help="real processes: 45 s for each run")
    parser.add_argument("--runs", type=int, default=3, help="runs for each rate (default 3)")
    parser.add_argument("--processes", type=int, default=8, help="of the service (default 8)")
    arguments = parser.parse_args()
    # The simulated processes warn of rejected calls and of the kill.
    logging.disable(logging.WARNING)
    run = _real_run if arguments.real else _simulated_run
    print("| Rate | Steady | In any 1 s | Failover | In any 1 s |")
    for rate in _RATES:
        runs = [run(rate, arguments.processes, seed) for seed in range(arguments.runs)]
        steady, failover = zip(*runs, strict=True)
        print(f"| {rate}/s | {_cells(steady)} | {_cells(failover)} |", flush=True)


if __name__ == "__main__":
    main()
