"""The manual's ways to install without the image work as written, from a clone without tags."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(900)]

ROOT = Path(__file__).parents[3]


@pytest.mark.parametrize("word", ["pipx install", "uv tool install", " wheels '"])
def test_a_way_to_install(word: str, tmp_path: Path) -> None:
    """The installed command could start a node. Wheels are installed without a network."""
    page = (ROOT / "docs/en/reference/installation.md").read_text("utf-8")
    lines = [line for line in page.splitlines() if word in line]
    steps = "\n".join(lines).replace("https://HOST/PATH", f"file://{tmp_path}/clone")
    script = f"""
        git clone -q --no-tags --single-branch {ROOT} clone
        {sys.executable} -m venv venv
        pip install -q pipx uv
        cd clone
        {steps.replace("pip install --no-index", "unshare --net pip install --no-index")}
        cd .. && rm -rf clone
        ss-govern server --check --port 0
    """
    # uv ignores a virtual environment's Python, and would download one.
    folders = tmp_path / "venv/bin", tmp_path / ".local/bin", f"{sys.base_prefix}/bin", os.defpath
    variables = {**os.environ, "HOME": str(tmp_path), "PATH": os.pathsep.join(map(str, folders))}
    subprocess.run(["sh", "-ec", script], cwd=tmp_path, env=variables, check=True)
