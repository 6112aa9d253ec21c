"""The list of benchmark cases and contenders.

There are two sections: single nodes on one core each, and clusters on all cores. To appear in the
comparisons, a server of ours has to be a `Contender` named `bench.OURS`: it starts in an empty
directory (see `contender.running`) and builds `ClosedLoop` connections. It then runs in every
round.

To add rows of our own, add a `Case(name, run)`:

    async def fan_out(bench: Bench) -> list[Result]:
        bench.say("10,000 subscribers")
        ...
        return [Result("one change to 10,000 subscribers, last push, p99",
                       {OURS: Figure(seconds, "s")}, wanted="≤ 300 ms", met=seconds <= 0.3)]

`VALUE` is what peers store for one instance: the bytes our own encoder makes of the instance
that our contender registers.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace

from benchmarks.calls import call_cases, gateway_cases, rule_cases, spring_cases, spring_guard_cases
from benchmarks.harness.bench import Case
from benchmarks.harness.contender import Contender
from benchmarks.harness.nodes import NODES
from benchmarks.harness.ours import OurNode
from benchmarks.harness.ours_cluster import OurCluster
from benchmarks.peers.etcd import Etcd
from benchmarks.peers.zookeeper import ZooKeeper
from benchmarks.protocols import (
    coexistence,
    dns_cases,
    nacos_calls,
    nacos_cases,
    port_clients,
    protocol_cases,
    zookeeper_cases,
)
from benchmarks.registry import (
    client_cases,
    cluster_cases,
    cluster_growth,
    compare,
    config_cases,
    http_cases,
    node_cases,
)
from benchmarks.telemetry import log_cases, telemetry_cases, telemetry_jvm_cases
from benchmarks.transactions import seata_cases, transaction_cases
from ssgovern.cli.bench.load import sample_instance


@dataclass(frozen=True, slots=True)
class Section:
    """Cases that share a setup and a result table."""

    title: str
    cases: Sequence[Case]
    contenders: Sequence[Contender]


def _secured(*plain: Case) -> list[Case]:
    return [replace(case, is_secured=True) for case in plain]


NODE = Section(
    "one node",
    [
        *_secured(*compare.CASES, *node_cases.CASES, *client_cases.NODE_CASES, *http_cases.CASES),
        *config_cases.CASES,
        *rule_cases.CASES,
        *gateway_cases.CASES,
        *spring_cases.CASES,
        *spring_guard_cases.CASES,
        *nacos_cases.CASES,
        *nacos_calls.CASES,
        *port_clients.CASES,
        *protocol_cases.CASES,
        *zookeeper_cases.CASES,
        *dns_cases.CASES,
        *coexistence.CASES,
        *call_cases.CASES,
        *telemetry_cases.CASES,
        *telemetry_jvm_cases.CASES,
        *log_cases.CASES,
        *transaction_cases.CASES,
        *seata_cases.CASES,
    ],
    [OurNode(), Etcd(), ZooKeeper()],
)
CLUSTER = Section(
    "a cluster",
    [
        *_secured(*cluster_cases.CASES, *cluster_growth.CASES, *client_cases.CLUSTER_CASES),
        client_cases.TLS_CASE,
    ],
    [OurCluster(), Etcd(NODES), ZooKeeper(NODES)],
)
VALUE: bytes = sample_instance("10.1.2.3-00000001").SerializeToString()
