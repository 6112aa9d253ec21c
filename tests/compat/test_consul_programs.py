"""Spring Cloud Consul with its defaults, and OpenTofu's state, on the Consul port."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import httpx
import pytest
from harness.pages import INSTALLED
from harness.programs import (
    CHANGE_S_MAX,
    HAS_JAVA,
    ISOLATED,
    START_S_MAX,
    Program,
    is_listening,
    until_all,
)
from installers.registries import REGISTRIES, has_registry
from support.ports import free_port
from support.processes import NodeProcess
from support.waiting import wait_until

_STATE = """
terraform {
  backend "consul" {
    address = "127.0.0.1:%d"
    path    = "tf/state"
  }
}
variable "text" {}
resource "terraform_data" "kept" { input = var.text }
output "text" { value = terraform_data.kept.output }
"""
_REFRESH_S_MAX = 40.0
"""Less than the 55 s for which Spring waits on each of its prefixes that has no keys."""


@pytest.fixture
def consul(tmp_path: Path) -> Iterator[httpx.Client]:
    port = free_port()
    node = NodeProcess(tmp_path / "data", "--consul-port", str(port))
    node.start()
    try:
        wait_until(lambda: is_listening(port), node.said)
        with httpx.Client(base_url=f"http://127.0.0.1:{port}/v1", trust_env=False) as client:
            yield client
    finally:
        node.kill()


@pytest.mark.skipif(not (HAS_JAVA and ISOLATED), reason="needs Java and a network namespace")
def test_spring_starts_with_its_defaults_and_refreshes(
    consul: httpx.Client, tmp_path: Path
) -> None:
    """Its check of the machine's own address passes, and a changed key arrives promptly."""
    settings = tmp_path / "defaults.properties"
    settings.write_text(
        "spring.application.name=orders\nspring.config.import=consul:\n"
        f"server.port={free_port()}\nspring.cloud.consul.port={consul.base_url.port}\n"
    )
    consul.put("kv/config/orders/greeting", content="one").raise_for_status()
    command = (
        "exec java -Xmx160m -XX:TieredStopAtLevel=1 -jar consul/target/consul.jar "
        f"'--spring.config.location=file:{settings}'"
    )
    spring = Program(command, INSTALLED / "java", {"PATH": os.environ["PATH"]}, tmp_path / "log")
    try:
        config = {"Spring": partial(spring.last, "config")}
        until_all(config, "greeting=one", START_S_MAX)
        passing = partial(consul.get, "health/service/orders?passing")
        wait_until(lambda: bool(passing().json()), spring.log.read_text, CHANGE_S_MAX)
        for text in ("two", "three"):
            consul.put("kv/config/orders/greeting", content=text).raise_for_status()
            until_all(config, f"greeting={text}", _REFRESH_S_MAX)
    finally:
        spring.kill()


@pytest.mark.skipif(not has_registry("opentofu"), reason="OpenTofu is not installed")
def test_opentofu_locks_saves_and_reads_its_state(consul: httpx.Client, tmp_path: Path) -> None:
    """Another folder reads each state, also one that is split over keys; nothing else stays."""

    def tofu(folder: str, *words: str) -> str:
        done = subprocess.run(
            [REGISTRIES / "opentofu/env/bin/tofu", *words],
            cwd=tmp_path / folder,
            env={"HOME": str(tmp_path)},
            capture_output=True,
            text=True,
            timeout=CHANGE_S_MAX,
            check=False,
        )
        assert done.returncode == 0, done.stderr
        return done.stdout

    (tmp_path / "writer").mkdir()
    (tmp_path / "writer/main.tf").write_text(_STATE % consul.base_url.port)
    shutil.copytree(tmp_path / "writer", tmp_path / "reader")
    tofu("writer", "init")
    tofu("reader", "init")
    # The state holds the text three times: the sizes exceed a value, and a transaction.
    for text in ("small", "x" * 200_000, "y" * 900_000, "small again"):
        (tmp_path / "writer/terraform.tfvars").write_text(f'text = "{text}"')
        tofu("writer", "apply", "-auto-approve")
        assert tofu("reader", "output", "-raw", "text") == text
    assert [entry["Key"] for entry in consul.get("kv/tf/?recurse").json()] == ["tf/state"]
