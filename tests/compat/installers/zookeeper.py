"""Build the Java clients of the ZooKeeper port in .compat/zookeeper/, if Maven is present."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

from harness.pages import INSTALLED

SOURCES, BUILT = Path(__file__).parents[1] / "zookeeper", INSTALLED / "zookeeper"
_BUILDS = {
    "dubbo2": ("dubbo", "-Ddubbo=2.7.23", "-Dcurator=4.2.0"),
    "dubbo3": ("dubbo",),
    "spring": ("spring",),
}


def main() -> None:
    if not (shutil.which("mvn") and shutil.which("javac")):
        print("==> compat: leaving out the Java clients of ZooKeeper: mvn or javac not found")
        return
    print("==> compat: building the Java clients of ZooKeeper", flush=True)
    for name, (source, *options) in _BUILDS.items():
        shutil.rmtree(BUILT / name, ignore_errors=True)
        shutil.copytree(SOURCES / source, BUILT / name)
        command = ["mvn", "-q", "-B", *options, "compile", "dependency:copy-dependencies"]
        subprocess.run(command, cwd=BUILT / name, check=True)


if __name__ == "__main__":
    main()
