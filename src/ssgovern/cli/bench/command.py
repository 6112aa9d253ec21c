"""`bench`: measure a running node or cluster under load, and verify that no write is lost."""

from __future__ import annotations

import os
import sys
from collections.abc import Awaitable, Callable
from dataclasses import asdict, dataclass, replace
from functools import partial

import click

from ssgovern.cli.bench.load import Workload, drive, reads, registrations, workload
from ssgovern.cli.connection import connected
from ssgovern.cli.exits import EXIT_OK
from ssgovern.cli.options import Target, client_command
from ssgovern.cli.output import counted, is_terminal, print_json, print_table
from ssgovern.errors import NotFoundError
from ssgovern.sdk.client.connections.addresses import parse_addresses
from ssgovern.sdk.client.connections.credentials import token_of
from ssgovern.sdk.client.connections.tls import dialler_of
from ssgovern.sdk.client.registry import Registry
from ssgovern.wire.pb import model_pb2

_BENCH_HELP = """\b
Examples:
  ss-govern bench
  ss-govern bench --connections 128 --in-flight 8 --seconds 30
  ss-govern bench --json | jq '.[] | {what, per_second}'
\b
The load comes from one process: if it saturates a core, it is the bottleneck. In a
cluster each request goes to the primary of its shard, and follows a failover, so you can kill
a node during the run. Registered instances are ephemeral, in the namespace `bench`
unless --namespace is given. They are counted to detect lost writes, then removed.
To compare with etcd and ZooKeeper, run `make bench` in the source tree.
"""


@dataclass(frozen=True, slots=True)
class Figures:
    """The measurements of one workload. Times are in milliseconds."""

    what: str
    connections: int
    in_flight: int
    per_second: float
    p50_ms: float
    p99_ms: float
    max_ms: float
    moves: int
    """Number of reconnects to a new primary."""


@click.command(epilog=_BENCH_HELP)
@click.option(
    "--connections",
    type=click.IntRange(1, 1000),
    default=64,
    show_default=True,
    help="Number of concurrent sessions.",
)
@click.option(
    "--in-flight",
    type=click.IntRange(1, 256),
    default=16,
    show_default=True,
    help="Outstanding requests per connection.",
)
@click.option(
    "--seconds",
    type=click.FloatRange(0.1, 300),
    default=5.0,
    show_default=True,
    help="How long each of the three workloads runs.",
)
@client_command
async def bench(target: Target, connections: int, in_flight: int, seconds: float) -> int:
    """Measure a node or a cluster: registrations, reads, and the latency of a lone request."""
    namespace = "bench" if target.namespace == "default" else target.namespace
    # A unique prefix lets several benchmarks share a cluster.
    prefix = f"bench-{os.urandom(4).hex()}-"
    keys = [
        model_pb2.ServiceKey(
            namespace=namespace, group=target.group_name, service=f"{prefix}{number}"
        )
        for number in range(connections)
    ]
    writers = [workload(key, registrations(key)) for key in keys]
    readers = [workload(key, reads(key)) for key in keys]
    results = []
    async with connected(replace(target, namespace=namespace)) as registry:
        check = partial(_verify_count, registry, target.group_name, prefix)
        for what, workloads, depth, checked in (
            ("registrations", writers, in_flight, check),
            ("reads of an empty service", readers, in_flight, None),
            ("one registration at a time", writers[:1], 1, check),
        ):
            results.append(await _measure(target, what, workloads, depth, seconds, checked))
    if target.json:
        print_json([asdict(figures) for figures in results])
        return EXIT_OK
    columns = ("WORKLOAD", "CONNECTIONS", "IN FLIGHT", "PER SECOND", "P50", "P99", "MAX")
    rows = [
        (
            figures.what,
            str(figures.connections),
            str(figures.in_flight),
            f"{figures.per_second:,.0f}",
            f"{figures.p50_ms:.2f} ms",
            f"{figures.p99_ms:.2f} ms",
            f"{figures.max_ms:.2f} ms",
        )
        for figures in results
    ]
    print_table(columns, rows, right=columns[1:])
    if moved := sum(figures.moves for figures in results):
        click.echo(f"{counted(moved, 'session')} had to follow a shard to another primary.")
    click.echo("No acknowledged registration was lost.")
    return EXIT_OK


async def _verify_count(registry: Registry, group: str, prefix: str, registered: int) -> None:
    """Verify that every acknowledged registration exists, even after a failover."""
    found = sum(service.instances for service in await registry.services(prefix, group=group))
    if found < registered:
        raise NotFoundError(f"{registered} registrations were acknowledged, but only {found} exist")


async def _measure(
    target: Target,
    what: str,
    workloads: list[Workload],
    depth: int,
    seconds: float,
    check: Callable[[int], Awaitable[None]] | None,
) -> Figures:
    run, elapsed_s = await drive(
        parse_addresses(target.server),
        workloads,
        in_flight=depth,
        seconds=seconds,
        on_second=_progress(what),
        check=check,
        tls=dialler_of(target.tls),
        token=token_of(target.token, b""),
    )
    latencies = sorted(run.latencies)
    return Figures(
        what=what,
        connections=len(workloads),
        in_flight=depth,
        per_second=run.answered / elapsed_s,
        p50_ms=_percentile(latencies, 0.50) * 1000.0,
        p99_ms=_percentile(latencies, 0.99) * 1000.0,
        max_ms=latencies[-1] * 1000.0 if latencies else 0.0,
        moves=run.moves,
    )


def _percentile(ordered: list[float], share: float) -> float:
    return ordered[min(len(ordered) - 1, int(len(ordered) * share))] if ordered else 0.0


def _progress(what: str) -> Callable[[int], None] | None:
    if not is_terminal(sys.stderr):
        return None
    return lambda count: click.echo(f"{what}: {count:,}/s", err=True)
