"""The Seata port beside seata-server with its database store, in a network namespace."""

import asyncio
import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

from benchmarks.harness.bench import OURS, Bench, Case
from benchmarks.harness.contender import dying_with_us
from benchmarks.harness.load import LoadError
from benchmarks.harness.report import Figure, NotMeasured, Result
from benchmarks.protocols.protocol_cases import figure_of

_ROOT = Path(__file__).resolve().parents[2]
_BUILT = _ROOT / ".bench" / "seata-server"
_PEER = "seata-server 1.8"
_JIT_S = 40.0
_LEVEL = 2.0


def _jars() -> Path | NotMeasured:
    if not (shutil.which("mvn") and Path("/usr/lib/postgresql").exists()):
        return NotMeasured("apt-get install maven postgresql")
    if not (_BUILT / "jars").exists():
        shutil.copytree(
            Path(__file__).parents[1] / "peers/seata_server", _BUILT, dirs_exist_ok=True
        )
        subprocess.run(["mvn", "-q", "-B", "dependency:copy-dependencies"], cwd=_BUILT, check=True)
        (_BUILT / "target/dependency").rename(_BUILT / "jars")
    return _BUILT / "jars"


async def _rates(bench: Bench, jars: Path | None) -> dict[str, list[float]]:
    """Measure our node or, given its jars, the peer; return the rates of each mode."""
    plan = {
        "jars": jars and str(jars),
        "directory": str(bench.place("seata").directory),
        "cores": list(bench.server_cores),
        "first_s": _JIT_S if jars and not bench.quick else bench.timing.warm_up_s,
        "measure_s": bench.timing.measure_s,
        "rounds": bench.rounds,
    }
    process = await asyncio.create_subprocess_exec(
        *dying_with_us(),
        *("unshare", "--net", "--map-root-user", "sh", "-c", 'ip link set lo up && exec "$@"'),
        *("sh", sys.executable, "-m", "benchmarks.loads.seata_load", json.dumps(plan)),
        cwd=_ROOT,
        # PostgreSQL's directory must be on the same disk as our node's.
        env={**os.environ, "PYTHONPATH": str(_ROOT / "tests"), "TMPDIR": str(bench.directory)},
        stdout=subprocess.PIPE,
    )
    try:
        output, _ = await process.communicate()
    finally:
        if process.returncode is None:
            process.terminate()
            await process.wait()
    if process.returncode:
        raise LoadError("the measurement in the network namespace failed: see above")
    rates: dict[str, list[float]] = json.loads(output)
    return rates


async def seata_port(bench: Bench) -> list[Result]:
    """The same client begins, joins twice, commits, and confirms the branches at once."""
    jars = _jars()
    ours = await _rates(bench, None)
    theirs = await _rates(bench, jars) if isinstance(jars, Path) else {}
    rows = []
    for mode, rates in ours.items():
        own = figure_of(rates, "/s")
        peer = figure_of(theirs[mode], "/s") if isinstance(jars, Path) else jars
        rows.append(
            Result(
                f"Seata port: transactions of two {mode} branches",
                {OURS: own, _PEER: peer},
                wanted=f"≥ {_LEVEL:g} × {_PEER}",
                met=own.value >= _LEVEL * peer.value if isinstance(peer, Figure) else None,
                notes=[f"{_PEER} shares its core with PostgreSQL, its store; both sync to disk."],
            )
        )
    return rows


CASES = [Case("seata-port", seata_port)]
