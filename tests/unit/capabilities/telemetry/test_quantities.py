"""The quantities of machines and processes, from samples as OpenTelemetry's senders label them."""

from __future__ import annotations

import pytest

from ssgovern.sdk.telemetry.quantities import QUANTITIES, readings_of

DISK = "device=/dev/sda1,mode=rw,mountpoint=/,type=ext4,state="
SNAP = "device=/dev/loop0,mode=ro,mountpoint=/snap/core,type=squashfs,state="
PAUSE, CYCLE = "jvm.gc.action=end of GC pause", "jvm.gc.action=end of GC cycle"

CASES: dict[str, tuple[str, dict[str, dict[str, float]], float | None]] = {
    "a share of all cores yields to the time": (
        "core",
        {
            "process.cpu.time": {"type=user": 0.9, "type=system": 0.1},
            "process.cpu.utilization": {"": 0.125},
        },
        1,
    ),
    "waiting for a disk is no work": (
        "core",
        {"process.cpu.time": {"state=user": 0.5, "state=wait": 0.4}},
        0.5,
    ),
    "a JVM's share counts its cores": (
        "core",
        {"jvm.cpu.recent_utilization": {"": 0.25}, "jvm.cpu.count": {"": 8}},
        2,
    ),
    "a JVM's share alone says too little": ("core", {"jvm.cpu.recent_utilization": {"": 1}}, None),
    "Micrometer's heap is without the metaspace": (
        "heap",
        {"jvm.memory.used": {"area=heap,id=Eden Space": 5, "area=nonheap,id=Metaspace": 3}},
        5,
    ),
    "a JVM that an agent and Micrometer report counts once": (
        "heap",
        {"jvm.memory.used": {"area=heap,id=Eden Space": 5, "jvm.memory.type=heap": 5}},
        5,
    ),
    "older Python": ("core", {"process.runtime.cpython.cpu_time": {"type=user": 0.5}}, 0.5),
    "slabs are counted once": (
        "memory",
        {"system.memory.usage": {"state=used": 6, "state=cached": 2, "state=slab_reclaimable": 2}},
        0.75,
    ),
    "used bytes alone are no share": ("memory", {"system.memory.usage": {"state=used": 6}}, None),
    "disk space is as df shows it, without snaps": (
        "disk_space",
        {
            "system.filesystem.usage": {
                f"{DISK}used": 90,
                f"{DISK}free": 10,
                f"{DISK}reserved": 5,
                f"{SNAP}used": 7,
                f"{SNAP}free": 0,
            }
        },
        0.9,
    ),
    "partitions and mapped devices repeat their disks": (
        "disk",
        {
            "system.disk.io": {
                f"device={device},direction=read": 5
                for device in ("sda", "sda1", "nvme0n1", "nvme0n1p1", "nvme0n2", "dm-0", "loop0")
            }
        },
        15,
    ),
    "loopback is no traffic, and Python and Node report the same machine": (
        "network",
        {
            "system.network.io": {
                "device=lo,direction=receive": 900,
                "device=eth0,direction=receive": 5,
                "network.io.direction=receive,system.device=eth0": 5,
            }
        },
        5,
    ),
    "a concurrent cycle is no pause": (
        "longest_pause",
        {
            "jvm.gc.duration.sum": {PAUSE: 0.01, CYCLE: 0.5},
            "jvm.gc.duration.count": {PAUSE: 2, CYCLE: 1},
        },
        0.005,
    ),
    "older Go": ("gc", {"process.runtime.go.gc.pause_total_ns": {"": 2e7}}, 0.02),
}


@pytest.mark.parametrize("case", CASES)
def test_a_quantity_has_one_unit_for_all_senders(case: str) -> None:
    """Each sender's own names and labels give the same quantity, and nothing counts twice."""
    key, metrics, wanted = CASES[case]
    samples = [(name, *entry) for name, some in metrics.items() for entry in some.items()]
    assert QUANTITIES[key].value(readings_of(samples)) == pytest.approx(wanted)
