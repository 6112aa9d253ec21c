"""CPU quotas for processes. They need root, and control groups of version 1."""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from benchmarks.harness.contender import StartError

_PERIOD_US = 50_000


@contextmanager
def cpu_quota(pid: int, share: float) -> Iterator[None]:
    """Limit a process to a share of one core. Raises StartError and OSError."""
    own = re.search(r":cpu(?:,cpuacct)?:/(.*)", Path(f"/proc/{pid}/cgroup").read_text())
    if own is None:
        raise StartError("CPU quotas need a machine with control groups of version 1")
    parent = Path("/sys/fs/cgroup/cpu", own[1])
    (group := parent / f"ss-govern-bench-{pid}").mkdir()
    try:
        (group / "cpu.cfs_period_us").write_text(str(_PERIOD_US))
        (group / "cpu.cfs_quota_us").write_text(str(round(share * _PERIOD_US)))
        (group / "cgroup.procs").write_text(str(pid))
        yield
    finally:
        for part in (group / "cgroup.procs").read_text().split():
            (parent / "cgroup.procs").write_text(part)
        group.rmdir()
