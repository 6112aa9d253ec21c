"""Runs a program in processes that differ in ways that must not affect a simulation."""

from __future__ import annotations

import os
import subprocess
import sys


def subprocess_outputs(*arguments: str) -> list[str]:
    """Run Python twice, with different hash seeds and addresses; return what each run printed."""
    return [
        subprocess.run(
            [sys.executable, *arguments],
            env={**os.environ, "PYTHONHASHSEED": hash_seed},
            capture_output=True,
            check=True,
            text=True,
        ).stdout
        for hash_seed in ("1", "31337")
    ]


def subprocess_digests(*arguments: str) -> list[str]:
    """Run a simulation in two such processes; return the digest of each run."""
    found = []
    for output in subprocess_outputs("-m", "ssgovern_sim", *arguments):
        [line] = [line for line in output.splitlines() if line.startswith("digest ")]
        found.append(line.removeprefix("digest "))
    return found
