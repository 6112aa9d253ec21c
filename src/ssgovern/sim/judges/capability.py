"""How the simulator uses and judges a capability: what one brings for it.

Its clients live among all others and their faults; its ledger reads its entries a second time and
differently, and says what a node holds that is not what they amount to.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from functools import cache
from typing import TYPE_CHECKING, NamedTuple, Protocol

from ssgovern.capability import with_piece
from ssgovern.registry.parts import Part

if TYPE_CHECKING:
    from ssgovern.sim.clients.raw import RawClient
    from ssgovern.sim.single.scenario import ClientPlan


class PartLedger(Protocol):
    """What a capability's entries amount to in one shard."""

    def apply(self, revision: int, body: bytes) -> None:
        """Read the next entry."""

    def faults(self, part: Part | None, revision: int) -> Iterator[str]:
        """Yield what is wrong in a node that is at a revision; None: it has no such part."""


class Judged(NamedTuple):
    """What a capability brings."""

    ledger: Callable[[], PartLedger]
    clients: Mapping[str, type[RawClient]]
    """By their kinds."""
    plans: Callable[[int], tuple[ClientPlan, ...]]
    """Draws from a seed which of them live in a cluster."""


@cache
def judged() -> Mapping[str, Judged]:
    """Return what all capabilities bring, by their names."""
    return {capability.name: brought for capability, brought in with_piece("simulated")}
