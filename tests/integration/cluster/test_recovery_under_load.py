"""A cluster with TLS restarts under its clients, with a tenth of a core for each node."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]


@pytest.mark.skipif(sys.platform != "linux", reason="the benchmark reads /proc")
@pytest.mark.parametrize("clients", [100, pytest.param(500, marks=pytest.mark.long)])
@pytest.mark.parametrize("kind", ["sdk", "starter", "nacos"])
@pytest.mark.timeout(900)
def test_all_clients_are_served_again(tmp_path: Path, kind: str, clients: int) -> None:
    """After all nodes were killed, every client recovers, and no list loses an instance."""
    command = [sys.executable, "-m", "benchmarks.company", f"--dir={tmp_path}", "--nodes=3"]
    command += [f"--port={kind}", f"--size={clients / 5_000}", "--arrivals=25", "--watch=1"]
    done = subprocess.run(
        [*command, "tenth-core"], cwd=ROOT, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    event, _, result = done.stdout.splitlines()[-1].partition(": ")
    assert (event, "no loss" in result) == ("power cut with 0.1 of a core", True)
