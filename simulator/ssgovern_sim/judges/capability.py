"""The interface through which a capability plugs into the simulator.

A capability supplies simulated clients and a ledger. The clients run alongside all other clients,
under the same faults. The ledger computes the expected state from the capability's log entries,
independently of the node's code, and reports where a node's state differs.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, NamedTuple

from ssgovern_sim.judges.ledger import PartLedger

if TYPE_CHECKING:
    from ssgovern_sim.clients.raw import RawClient
    from ssgovern_sim.plans import ClientPlan


class Judged(NamedTuple):
    """A capability's ledger and clients for the simulator."""

    ledger: Callable[[], PartLedger]
    clients: Mapping[str, type[RawClient]]
    """Client classes by kind."""
    plans: Callable[[int], tuple[ClientPlan, ...]]
    """Chooses the clients of a cluster run from its seed."""
