"""Install the servers of other registries, OpenTofu and Kubernetes in .compat/registries/."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

from harness.pages import INSTALLED

REGISTRIES = INSTALLED / "registries"

_EUREKA = Path(__file__).parents[1] / "eureka_server"
_COMMANDS = {
    "consul": (
        "micromamba",
        "micromamba create -q -y -p ./env --override-channels -c conda-forge consul=1.7.3",
    ),
    "opentofu": (
        "micromamba",
        "micromamba create -q -y -p ./env --override-channels -c conda-forge opentofu=1.11.5",
    ),
    "kubernetes": (
        "micromamba",
        (
            "micromamba create -q -y -p ./env --override-channels -c conda-forge etcd"
            " kubernetes-server=1.34.3 kubernetes-client=1.34.3 kubernetes-helm=4.2.0"
        ),
    ),
    "eureka": (
        "mvn",
        (
            f"cp '{_EUREKA}'/* . && mvn -q -B dependency:copy-dependencies -DoutputDirectory=lib"
            " && javac -proc:none -cp 'lib/*' -d classes EurekaServer.java"
        ),
    ),
}
"""The tool that each installation needs, and its command."""


def has_registry(name: str) -> bool:
    stamp = REGISTRIES / name / ".installed"
    return stamp.exists() and stamp.read_text() == _COMMANDS[name][1]


def main() -> None:
    for name, (tool, command) in _COMMANDS.items():
        if has_registry(name):
            continue
        if not shutil.which(tool):
            print(f"==> compat: leaving out {name}: {tool} not found")
            continue
        print(f"==> compat: installing {name}", flush=True)
        target = REGISTRIES / name
        if target.exists():
            shutil.rmtree(target)
        target.mkdir(parents=True)
        if subprocess.run(["bash", "-ec", command], cwd=target, check=False).returncode:
            sys.exit(f"This failed in {target}; is the package registry reachable?\n{command}")
        (target / ".installed").write_text(command)


if __name__ == "__main__":
    main()
