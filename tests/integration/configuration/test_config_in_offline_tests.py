"""The guide to testing, run by pytest in a process of its own."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from pathlib import Path

import pytest
from support.laptops import listing


def test_a_fastapi_service_is_tested_without_a_node(tmp_path: Path) -> None:
    """Its pydantic settings are built at import, and nothing connects to the configured node."""
    (tmp_path / "tests/items").mkdir(parents=True)
    (tmp_path / "shop.py").write_text(listing("services/python-servers.md", "shop.py"))
    for name in ("conftest.py", "tests/items/shop.yaml", "test_shop.py"):
        (tmp_path / name).write_text(listing("services/testing.md", name))
    with (tmp_path / "test_shop.py").open("a") as tests:
        tests.write("\ndef test_afterwards_and_with_lifespan():\n    with TestClient(app):\n")
        tests.write("        test_limits()\n")
    with socket.create_server(("127.0.0.1", 0)) as node:
        env = {name: value for name, value in os.environ.items() if "SS_GOVERN" not in name}
        env["SS_GOVERN_SERVER"] = f"127.0.0.1:{node.getsockname()[1]}"
        command = [sys.executable, "-m", "pytest", "-q"]
        done = subprocess.run(
            command, cwd=tmp_path, env=env, capture_output=True, text=True, check=False
        )
        assert "3 passed" in done.stdout, done.stdout + done.stderr
        assert (done.returncode, done.stderr) == (0, "")
        node.setblocking(False)
        with pytest.raises(BlockingIOError):
            node.accept()
    assert not (tmp_path / "kept").exists()
