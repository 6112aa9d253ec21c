"""What a capability adds to the simulator."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from ssgovern.components import Component, Descriptor

if TYPE_CHECKING:
    from ssgovern.sim.judges.capability import Judged


@dataclass(frozen=True, kw_only=True)
class SimulatedComponents(Descriptor):
    """The simulator's part of a `Capability`."""

    simulated: Component[Judged] = None
    """The capability's simulator workload and checker."""
