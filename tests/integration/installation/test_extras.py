"""Each extra brings all that its commands import."""

from __future__ import annotations

import subprocess
import sys
import tomllib
from importlib import metadata
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

PROJECT = tomllib.loads((Path(__file__).parents[3] / "pyproject.toml").read_text())["project"]
IMPORTING = """
import importlib, sys
missing, *modules = sys.argv[1:]
sys.modules.update(dict.fromkeys(set(missing.split()) - set(sys.modules)))
for each in modules:
    importlib.import_module(f"ssgovern.{each}")
"""


def installed_by(extra: str) -> set[str]:
    """Return the distributions that `pip install` brings with an extra."""
    found: set[str] = set()
    waiting = [*PROJECT["dependencies"], f"ss-govern[{extra}]"]
    while waiting:
        wanted = Requirement(waiting.pop())
        extras = wanted.extras
        if (name := canonicalize_name(wanted.name)) == "ss-govern":
            waiting += [
                requirement
                for extra in extras
                for requirement in PROJECT["optional-dependencies"][extra]
            ]
        elif name not in found:
            found.add(name)
            for requirement in metadata.requires(name) or ():
                marker = Requirement(requirement).marker
                if not marker or any(marker.evaluate({"extra": extra}) for extra in ("", *extras)):
                    waiting.append(requirement)
    return found | {"ss-govern"}


@pytest.mark.parametrize(
    ("extra", "modules"),
    [
        ("cli", "cli.app cli.run.command"),
        ("server", "server.node.process server.node.http"),
        ("gateway", "gateway.commands.gateway gateway.agent.sidecar_setup"),
    ],
)
def test_an_extra_is_enough_for_its_commands(extra: str, modules: str) -> None:
    """The gateway once needed a package that only the extra `telemetry` had."""
    present = installed_by(extra)
    missing = [
        package
        for package, owners in metadata.packages_distributions().items()
        if not present & set(map(canonicalize_name, owners))
    ]
    assert "duckdb" in missing
    command = [sys.executable, "-c", IMPORTING, " ".join(missing), *modules.split()]
    ran = subprocess.run(command, capture_output=True, text=True, check=False)
    assert ran.returncode == 0, ran.stderr
