"""Reports of two made-up systems: a shop of five services, and a company of many."""

from __future__ import annotations

import math
import random
from collections.abc import Iterator
from typing import Any

from support.telemetry import CLIENT, SERVER, calls, report

TRACE_ID = "5b" * 16
_TRACE = bytes.fromhex(TRACE_ID)
_SHOP = (
    # caller, callee, route, calls per second, median seconds, share of errors
    ("", "web", "/checkout", 12, 0.46, 0.0),
    ("", "web", "/products/{id}", 36, 0.02, 0.0),
    ("web", "catalog", "/products/{id}", 36, 0.008, 0.0),
    ("web", "orders", "/orders", 12, 0.44, 0.0),
    ("orders", "stock", "/reserve", 12, 0.006, 0.05),
    ("orders", "payments", "/charge", 11, 0.41, 0.0),
    ("catalog", "stock", "/levels", 9, 0.003, 0.0),
)


def shop(now_ms: int, minutes: int = 15, namespace: str = "default") -> Iterator[bytes]:
    """Yield the shop's reports. `payments` is slow, `stock` fails, and `orders` gains a v2."""
    rng = random.Random(1)
    steps = range(now_ms - minutes * 60_000, now_ms, 10_000)
    counted: dict[str, list[Any]] = {}
    for time_ms in steps:
        has_canary = time_ms > now_ms - minutes * 30_000
        for caller, callee, route, rate, median_s, errors in _SHOP:
            count = round(rate * (10 + math.sin(time_ms / 90_000) + rng.random()))
            failed = round(count * errors)
            canary = count // 10 if callee == "orders" and has_canary else 0
            for n, fields in (
                (count - failed - canary, {"version": "v1"}),
                (canary, {"version": "v2", "lane": "gray"}),
                (failed, {"version": "v1", "status_class": 5}),
            ):
                seconds = [median_s * rng.lognormvariate(0, 0.25) for _ in range(n)]
                for service, peer in ((caller, callee), (callee, caller)) if n else ():
                    side = {"is_incoming": service == callee, "route": route, "method": "POST"}
                    counted.setdefault(service, []).append(
                        calls(peer, seconds, time_ms, **side, **fields)
                    )
    spans, logs = _checkout(now_ms * 1000 - 30_000_000)
    for number, service in enumerate(sorted(set(counted) - {""})):
        yield report(
            service,
            namespace=namespace,
            instance=f"{service}-1",
            machine=f"host-{number % 2 + 1}",
            calls=counted[service],
            spans=spans.get(service, ()),
            logs=logs.get(service, ()),
            samples=[sample for step in steps for sample in _samples(step, rng, number)],
        )


def _checkout(start_us: int) -> tuple[dict[str, list[Any]], dict[str, list[Any]]]:
    """Return the spans and logs of one trace, by service."""
    spans: dict[str, list[Any]] = {}
    for number, (service, parent, kind, name, at_ms, ms) in enumerate(
        (
            ("web", 0, SERVER, "POST /checkout", 0, 712),
            ("web", 1, CLIENT, "POST orders", 6, 700),
            ("orders", 2, SERVER, "POST /orders", 8, 696),
            ("orders", 3, CLIENT, "POST stock", 11, 19),
            ("stock", 4, SERVER, "POST /reserve", 12, 16),
            ("orders", 3, CLIENT, "POST payments", 34, 664),
            ("payments", 6, SERVER, "POST /charge", 36, 660),
        ),
        start=1,
    ):
        spans.setdefault(service, []).append(
            {
                "trace_id": _TRACE,
                "span_id": number.to_bytes(8),
                "parent_id": parent.to_bytes(8) if parent else b"",
                "kind": kind,
                "name": name,
                "route": name.removeprefix("POST ") if kind == SERVER else "",
                "start_us": start_us + at_ms * 1000,
                "duration_us": ms * 1000,
                "failed": service == "stock",
                "attributes": {"http.request.method": "POST"},
            }
        )
    logs = {
        service: [
            {
                "trace_id": _TRACE,
                "span_id": number.to_bytes(8),
                "time_us": start_us + at_ms * 1000,
                "severity": severity,
                "body": body,
                "attributes": {"logger": service},
            }
        ]
        for service, number, at_ms, severity, body in (
            ("stock", 5, 27, 17, "could not lock the row of item 42"),
            ("payments", 7, 690, 13, "the bank answered after 650 ms"),
        )
    }
    return spans, logs


def _samples(time_ms: int, rng: random.Random, number: int) -> Iterator[dict[str, Any]]:
    measured: list[tuple[str, dict[str, str], float]] = [
        ("process.cpu.utilization", {}, 0.2),
        ("process.memory.usage", {}, 90e6),
        ("process.thread.count", {}, 6),
        ("cpython.gc.pause", {}, 0.004),
        ("cpython.eventloop.lag", {}, 0.012),
    ]
    if number < 2:
        measured += [
            ("system.cpu.utilization", {}, 0.35),
            ("system.memory.utilization", {}, 0.5),
            ("system.filesystem.utilization", {"mountpoint": "/"}, 0.7),
            ("system.disk.io", {"direction": "write"}, 3e6),
            ("system.network.io", {"direction": "receive"}, 8e6),
            ("system.network.io", {"direction": "transmit"}, 5e6),
            ("system.pressure", {"resource": "cpu"}, 0.02),
        ]
    if number == 1:
        measured += [("container.cpu.utilization", {}, 0.94), ("container.cpu.limit", {}, 2)]
    for name, labels, value in measured:
        noise = 1 if name.endswith(("limit", "count")) else rng.uniform(0.97, 1.03)
        yield {"time_ms": time_ms, "name": name, "labels": labels, "value": value * noise}


def company(now_ms: int, services: int = 300, namespace: str = "big") -> Iterator[bytes]:
    """Yield a minute's reports of services in five tiers, with about three edges each."""
    rng = random.Random(2)
    teams = ("cart", "search", "billing", "users", "media", "shipping", "ads", "risk")
    tiers = [
        [f"{teams[n % len(teams)]}-{kind}-{n}" for n in range(services * share // 100)]
        for kind, share in (("gate", 4), ("api", 21), ("core", 35), ("data", 30), ("store", 10))
    ]
    edges = {("", name): 400.0 / rank for rank, name in enumerate(tiers[0], 1)}
    for depth, tier in enumerate(tiers[1:], 1):
        for rank, callee in enumerate(tier):
            for _ in range(3):
                above = tiers[max(0, depth - 1 - (rng.random() < 0.15))]
                caller = above[int(len(above) * rng.random() ** 2)]
                edges[caller, callee] = 600 / (rank + 2) / (above.index(caller) + 1) + 0.3
    counted: dict[str, list[Any]] = {}
    for (caller, callee), rate in edges.items():
        seconds = 0.9 if callee == tiers[3][2] else 0.002 * (1 + len(callee) % 7)
        for time_ms in range(now_ms - 90_000, now_ms, 10_000):
            for share, status in ((1.0, 2), (0.2 * (callee == tiers[2][4]), 5)):
                each = calls(callee if caller else "", [seconds], time_ms, status_class=status)
                each.counts[0], each.is_incoming = round(rate * 10 * share), not caller
                counted.setdefault(caller or callee, []).extend([each] if each.counts[0] else [])
    for service, some in counted.items():
        yield report(service, namespace=namespace, calls=some)
