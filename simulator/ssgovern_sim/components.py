"""Finds what each capability adds to the simulator."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache
from importlib import import_module
from typing import TYPE_CHECKING, cast

from ssgovern.capability import capabilities

if TYPE_CHECKING:
    from ssgovern_sim.judges.capability import Judged

_BUILT_IN = {"config": "configuration", "transactions": "transactions"}
"""The packages in `workloads`, by capability. The product does not know them."""


@cache
def judged() -> Mapping[str, Judged]:
    """Return the ledger and clients of every capability that has them, by capability name."""
    found: dict[str, Judged] = {
        name: import_module(f"ssgovern_sim.workloads.{package}").JUDGED
        for name, package in _BUILT_IN.items()
    }
    for name, capability in capabilities().items():
        if capability.simulated is not None:
            found[name] = cast("Judged", capability.simulated())
    return found
