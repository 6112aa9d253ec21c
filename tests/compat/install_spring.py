"""Install the Spring starter, and build its example and probes in .compat/spring/."""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path

from pages import INSTALLED

ROOT, BUILT = Path(__file__).parents[2], INSTALLED / "spring"
RELEASES = {"boot3": ("3.5.16", "2025.0.0"), "boot4": ("4.0.1", "2025.1.0")}
"""The versions of Spring Boot and Spring Cloud that run the same jar."""


def _maven(folder: Path, *arguments: str) -> None:
    subprocess.run(["mvn", "-q", "-B", *arguments], cwd=folder, check=True)


def _copy(source: Path, name: str) -> Path:
    shutil.rmtree(BUILT / name, ignore_errors=True)
    return shutil.copytree(source, BUILT / name, ignore=shutil.ignore_patterns("target"))


def main() -> None:
    if not (shutil.which("mvn") and shutil.which("javac")):
        print("==> compat: leaving out the Spring starter: mvn or javac not found")
        return
    print("==> compat: building the Spring starter, its example and its probes", flush=True)
    _maven(ROOT / "java", "-Dmaven.test.skip", "install")
    _maven(_copy(ROOT / "examples/spring", "example"), "package")
    starter = re.findall("<version>(.+)</version>", (ROOT / "java/pom.xml").read_text())[0]
    for name, (boot, cloud) in RELEASES.items():
        versions = f"-Dboot={boot}", f"-Dcloud={cloud}", f"-Dstarter={starter}"
        folder = _copy(ROOT / "tests/compat/spring", name)
        _maven(folder, *versions, "compile", "dependency:copy-dependencies")


if __name__ == "__main__":
    main()
