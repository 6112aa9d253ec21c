"""The reference company at a small size, with real nodes."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]


@pytest.mark.parametrize(
    "arguments",
    [
        "--watch=1 change restart",
        *(
            pytest.param(f"--port={port} --watch=1 restart", marks=pytest.mark.long)
            for port in ("nacos-http", "eureka", "consul", "zookeeper")
        ),
        "--port=starter --watch=1 change restart",
        *(
            pytest.param(f"--port={port} --watch=1 change restart", marks=pytest.mark.long)
            for port in ("starter --reports", "http-watch", "spring-config")
        ),
        pytest.param("--port=starter --nodes=3 --watch=8 kill rolling", marks=pytest.mark.long),
        pytest.param("--nodes=3 --watch=8 kill rolling", marks=pytest.mark.long),
    ],
)
def test_the_company_is_served_again_without_a_loss(tmp_path: Path, arguments: str) -> None:
    """All clients come through the events, and no running instance leaves a list."""
    command = [sys.executable, "-m", "benchmarks.company", "--size=0.02", f"--dir={tmp_path}"]
    done = subprocess.run(
        [*command, *arguments.split()], cwd=ROOT, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    event, _, result = done.stdout.splitlines()[-1].partition(": ")
    assert (event.endswith("restart"), "no loss" in result) == (True, True)
