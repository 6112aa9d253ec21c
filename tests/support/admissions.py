"""Every failure that a test of `make compat` admits, with its cause and its bounds. Pure.

A test may excuse a failure only through this table, and only if the manual names the fault.
tests/unit/test_admissions.py shows for each row that a failure beyond its bounds is caught.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Literal, NamedTuple

ONE_NODE = "killed paused cut_off full_disk large_packets"
OUTAGES = "lost_majority all_restart restore"
FAULTS = f"{ONE_NODE} {OUTAGES}"
_WEAK_POINTS = "reference/client-faults.md#weak-points-of-the-libraries"

Event = Literal["repair", "switch", "gap", "first", "start"]
"""The end of a fault or a stop, a balancer's change of node, a list without a running instance,
the first failure of this kind, or a program's start.
"""


class Admission(NamedTuple):
    """Some failures of some clients. Each selector holds names, separated by spaces."""

    clients: str
    occasions: str
    kinds: str
    cause: str
    most: int
    """How many failures of each kind one occasion may have."""
    seconds: float
    of: Event
    """Each failure must be within `seconds` of such an event. Any time before a repair is too."""
    manual: str
    """Where the manual names the fault, below `docs/en/`."""

    def covers(self, failures_s: Sequence[float], events_s: Sequence[float] = ()) -> bool:
        """Whether failures at these times are within both bounds."""
        if self.of == "first":
            events_s = [min(failures_s, default=0.0)]

        def is_near(at_s: float, event_s: float) -> bool:
            return (at_s - event_s if self.of == "repair" else abs(at_s - event_s)) <= self.seconds

        is_in_time = all(any(is_near(at_s, event_s) for event_s in events_s) for at_s in failures_s)
        return is_in_time and len(failures_s) <= self.most


ADMISSIONS = (
    Admission(
        "alibaba boot2 starter starter090", ONE_NODE, "transactions",
        "Seata fails a transaction whose node or shard is unavailable.",
        most=10, seconds=30, of="repair", manual="reference/client-faults.md#faults",
    ),
    Admission(
        "alibaba boot2 starter starter090", OUTAGES, "transactions",
        "No transaction can commit without a majority, and Seata reconnects every 10 s.",
        most=150, seconds=60, of="repair", manual="reference/client-faults.md#faults",
    ),
    Admission(
        "boot2", FAULTS, "down",
        "This release's health check reports the state of its connection.",
        most=100, seconds=60, of="repair", manual=_WEAK_POINTS,
    ),
    Admission(
        "zookeeper", "all_restart restore", "unlisted",
        "A session that an outage has ended must create its instance again.",
        most=10, seconds=60, of="repair", manual=_WEAK_POINTS,
    ),
    Admission(
        "zookeeper", "all_restart restore", "calls",
        "The load balancer's cache may expire just while the only instance is missing.",
        most=4, seconds=2, of="gap", manual=_WEAK_POINTS,
    ),
    Admission(
        "consul zookeeper dns", "all_restart restore", "lookups",
        "These clients keep no list, and no node runs.",
        most=300, seconds=60, of="repair", manual=_WEAK_POINTS,
    ),
    Admission(
        "consul zookeeper", "all_restart restore", "calls down",
        "These libraries keep no list, and their health checks ask a node.",
        most=200, seconds=60, of="repair", manual=_WEAK_POINTS,
    ),
    Admission(
        "consul", "all_restart restore", "unlisted",
        "Its own health check asks a node. If that fails once, it is out until the next check.",
        most=90, seconds=60, of="repair", manual=_WEAK_POINTS,
    ),
    Admission(
        "zookeeper", "lost_majority", "lookups calls down",
        "A node without a majority cannot resume a session that has instances.",
        most=100, seconds=60, of="repair", manual=_WEAK_POINTS,
    ),
    Admission(
        "consul", FAULTS, "lookups calls down",
        "This client can fail a request that is pending when its node or the balancer hangs up.",
        most=3, seconds=2, of="switch", manual=_WEAK_POINTS,
    ),
    Admission(
        "eureka", f"{FAULTS} change", "reported_down",
        "At each refresh, Spring sets this client to DOWN and UP again. Rarely, it reports both.",
        most=30, seconds=15, of="first", manual=_WEAK_POINTS,
    ),
    Admission(
        "alibaba boot2 eureka consul zookeeper", "stop", "calls",
        "Spring's load balancer caches its list for 35 s and Eureka's client for 30 s more.",
        most=100, seconds=75, of="repair", manual=_WEAK_POINTS,
    ),
    Admission(
        "python", OUTAGES, "listeners",
        "A race in Nacos's client can end its listeners. `doctor` must name the application.",
        most=1, seconds=120, of="repair", manual=_WEAK_POINTS,
    ),
    Admission(
        "reporters", "full_disk", "logs spans",
        "A collector drops these while its disk is nearly full. It must count each such loss.",
        most=3, seconds=0, of="repair", manual="reference/collectors.md",
    ),
    Admission(
        "spring", "upgrade", "slow_calls",
        "On a busy machine, a JVM's first response takes longer than httpx's default of 5 s.",
        most=2, seconds=60, of="start", manual=_WEAK_POINTS,
    ),
)  # fmt: skip


def admissions_of(client: str, occasion: str, kind: str) -> list[Admission]:
    """Return the rows that concern one kind of failure."""
    return [
        admission
        for admission in ADMISSIONS
        if client in admission.clients.split()
        and occasion in admission.occasions.split()
        and kind in admission.kinds.split()
    ]


def unadmitted(
    client: str,
    occasion: str,
    failures_s: Mapping[str, Iterable[float]],
    events_s: Mapping[Event, Sequence[float]],
) -> dict[str, list[float]]:
    """Return the kinds of failure that no row covers, with their times."""
    failed = {kind: sorted(times_s) for kind, times_s in failures_s.items()}
    return {
        kind: times_s
        for kind, times_s in failed.items()
        if times_s
        and not any(
            admission.covers(times_s, events_s.get(admission.of, ()))
            for admission in admissions_of(client, occasion, kind)
        )
    }
