"""Client plans and overridden limits, which the scenarios of all simulations use."""

from __future__ import annotations

import random
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from importlib import import_module
from pathlib import Path

from ssgovern import limits
from ssgovern.core.storage.recovery import WalRecovery
from ssgovern_sim.world import streams


@dataclass(frozen=True, slots=True)
class ClientPlan:
    """One client: its workload, its clock rate, and whether it has a disk cache."""

    name: str
    kind: str
    clock_rate: float
    has_cache: bool
    pace_s: float
    reuses_ids: bool


def lease_keepers(seed: int, where: str = "a node") -> tuple[ClientPlan, ...]:
    """Return the plan of a client that keeps leases alive. Some seeds get no such client.

    The choice uses a separate random stream, so that the seed's other draws are unaffected.
    """
    rng = random.Random(f"{seed}/keeper of {where}")
    if rng.random() >= 0.4:
        return ()
    return (
        ClientPlan(
            name="keeper",
            kind="lease_keeper",
            clock_rate=rng.choice([1.0, 0.98, 1.02]),
            has_cache=False,
            pace_s=rng.choice((0.2, 0.8)),
            reuses_ids=False,
        ),
    )


@contextmanager
def with_knobs(knobs: Mapping[str, int]) -> Iterator[None]:
    """Temporarily override limits, also a capability's, and constants of sockets and WAL recovery.

    This works because a process runs one world at a time, and limits are read at each use.
    """
    root = Path(limits.__file__).parent
    modules: list[object] = [limits, streams, WalRecovery]
    for folder in ("sdk", "capabilities", "protocols"):
        names = sorted(path.parent.name for path in root.glob(f"{folder}/*/limits.py"))
        modules += (import_module(f"ssgovern.{folder}.{name}.limits") for name in names)
    owners = {name: next(module for module in modules if hasattr(module, name)) for name in knobs}
    before = {name: getattr(owner, name) for name, owner in owners.items()}
    for name, value in knobs.items():
        setattr(owners[name], name, value)
    try:
        yield
    finally:
        for name, value in before.items():
            setattr(owners[name], name, value)
