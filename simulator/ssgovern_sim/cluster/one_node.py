"""Scenarios with one node that is configured without peers.

They cover cases that the scenarios with several nodes leave out: `durability = "interval(…)"`, slow
and misbehaving clients, mass expiry, and tiny limits that make rare events (rolled segments,
trimmed history, full buffers) frequent.
"""

from __future__ import annotations

import random

from ssgovern.model import SHARDS, NodeId
from ssgovern.server.node.config.keys import (
    ListenConfig,
    NodeConfig,
    ProtectionConfig,
    ServerConfig,
    SessionConfig,
    StorageConfig,
)
from ssgovern_sim.cluster.scenario import SDK_KINDS, ClusterScenario, NodePlan, Topology
from ssgovern_sim.plans import ClientPlan, lease_keepers
from ssgovern_sim.world.disk import PowerCut

FAULTS = (
    "kill",
    "power",
    "stop",
    "failpoint",
    "recovery_crash",
    "sync_error",
    "disk_full",
    "slow_disk",
    "pause_any",
    "client_pause",
    "client_one_way",
    "client_isolate",
    "isolate_fully",
    "reset",
    "client_slow_link",
    "client_kill",
    "client_stop",
    "mass_kill",
    "clock_step",
    "slow_node",
)

RAW_KINDS = ("pipeliner", "raw_watcher", "garbage", "half_open", "deaf")

_SERVICES = ("orders", "orders-eu", "payments", "billing", "carts", "users", "mail", "search")


def draw_one_node(seed: int, *, minutes: float | None = None) -> ClusterScenario:
    """Return the scenario of a seed. `minutes` overrides how long faults are injected."""
    rng = random.Random(f"{seed}/scenario")
    sync_s = rng.choice([(0.0002, 0.002), (0.0002, 0.002), (0.002, 0.02), (0.01, 0.1)])
    faults = sorted(rng.sample(FAULTS, rng.randint(2, 8)), key=FAULTS.index)
    if not any(fault in faults for fault in ("power", "failpoint")) and rng.random() < 0.5:
        faults.append("power")
    chaos_s = rng.uniform(10.0, 24.0) if minutes is None else minutes * 60.0
    node = NodePlan(
        NodeId(1), _draw_server(rng), rng.choice([1.0, 0.98, 1.02]), sync_s, joins_late=False
    )
    return ClusterScenario(
        seed=seed,
        shards=SHARDS,
        topology=Topology("one", 0, 1, (1,)),
        nodes=(node,),
        calm_s=rng.uniform(0.5, 2.0),
        lasting="",
        chaos_s=chaos_s,
        faults=tuple(faults),
        gap_s=rng.choice([0.7, 1.5, 3.0]),
        clients=_draw_clients(rng) + lease_keepers(seed),
        services=tuple(rng.sample(_SERVICES, rng.choice([1, 2, 4, 6]))),
        knobs=_draw_knobs(rng, slow=sync_s[1] > 0.05),
        power_cut=rng.choice(list(PowerCut)),
        latency_s=rng.choice([0.0002, 0.0005, 0.005, 0.02]),
        loss=rng.choice([0.0, 0.0, 0.01, 0.05]),
        split=rng.choice([0.0, 0.2, 0.8]),
    )


def _draw_server(rng: random.Random) -> ServerConfig:
    ttl_ms = rng.choice([1000, 2000, 5000])
    storage = StorageConfig.model_construct(
        segment_bytes=rng.choice([4 << 10, 16 << 10, 64 << 10, 64 << 20]),
        wal_bytes_before_snapshot=rng.choice([32 << 10, 64 << 10, 256 << 10, 256 << 20]),
    )
    protecting = rng.random() < 0.5
    return ServerConfig(
        node=NodeConfig(name="node", id=1),
        listen=ListenConfig(host="0.0.0.0", port=7420, insecure=True),
        data_dir="data",
        durability=rng.choice(["sync"] * 5 + [f"interval({rng.choice([5, 50, 400])}ms)"]),
        session=SessionConfig(
            ttl_ms=ttl_ms,
            heartbeat_interval_ms=ttl_ms // 5,
            close_grace_ms=rng.choice([0, 300, 1000]),
        ),
        protection=ProtectionConfig(
            share=rng.choice([0.25, 0.5]) if protecting else 1.0,
            sessions_min=rng.choice([2, 4]) if protecting else 32,
            hold_ms=rng.choice([0, 2000, 6000]),
        ),
        storage=storage,
    )


def _draw_clients(rng: random.Random) -> tuple[ClientPlan, ...]:
    kinds = ["provider", "watcher"]
    kinds += [rng.choice(SDK_KINDS) for _ in range(rng.randint(0, 5))]
    kinds += [rng.choice(RAW_KINDS) for _ in range(rng.randint(0, 3))]
    reuses_ids = rng.random() < 0.3
    pace_s = rng.choice([0.05, 0.2, 0.8])
    return tuple(
        ClientPlan(
            name=f"c{number}",
            kind=kind,
            clock_rate=rng.choice([1.0, 1.0, 0.98, 1.02]),
            has_cache=rng.random() < 0.3,
            pace_s=pace_s * rng.uniform(0.5, 2.0),
            reuses_ids=reuses_ids,
        )
        for number, kind in enumerate(kinds)
    )


def _draw_knobs(rng: random.Random, *, slow: bool) -> dict[str, int]:
    choices = {
        "BATCH_ENTRIES_MAX": [64, 300] if slow else [4, 64],
        "HISTORY_CHANGES_PER_SHARD": [2, 8, 40],
        "OUTBOUND_SOFT_BYTES": [2 << 10, 16 << 10],
        "FRAME_CHUNK_BYTES": [200, 1000],
        "SNAPSHOT_CHUNK_BYTES": [200, 4000],
        "SNAPSHOT_CACHE_BYTES": [1000],
        "CATCH_UP_SLICE": [1, 3],
        "FAN_OUT_SLICE": [1, 2],
        "EPOCH_STARTS_KEPT": [1, 2],
        "CLIENT_CHANGES_QUEUED_MAX": [1, 4],
        "IN_FLIGHT_PER_CONNECTION_MAX": [2, 16],
        "UNCOMMITTED_ENTRIES_MAX": [6, 40],
        "LIST_PAGE_MAX": [1, 2],
        "REGISTER_BATCH_MAX": [2],
        "chunk_bytes": [500, 4000],
        "rewrite_bytes_max": [0, 3000],
    }
    knobs = {name: rng.choice(values) for name, values in choices.items() if rng.random() < 0.35}
    if rng.random() < 0.35:
        # Tiny socket buffers, so that a slow reader causes backpressure immediately.
        knobs |= dict.fromkeys(("SEND_BUFFER_BYTES", "RECEIVE_BUFFER_BYTES"), 1 << 10)
        knobs["OUTBOUND_SOFT_BYTES"] = rng.choice([1 << 10, 4 << 10])
    if "UNCOMMITTED_ENTRIES_MAX" in knobs:
        # A batch must fit within `UNCOMMITTED_ENTRIES_MAX`, or every retry would be rejected.
        knobs["REGISTER_BATCH_MAX"] = 2
    return knobs
