"""The type of the `make_cluster` fixture."""

from __future__ import annotations

from collections.abc import Callable

from ssgovern_sim.cores.controller_scale import TameCluster

MakeCluster = Callable[..., TameCluster]
