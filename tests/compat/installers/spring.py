"""Install the Spring starter, and build its example and probes in .compat/spring/."""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path

from harness.pages import INSTALLED

ROOT, BUILT = Path(__file__).parents[3], INSTALLED / "spring"
JAVA_8 = INSTALLED / "java8/bin/java"
ARCHIVES = {"0.9.0": ROOT / "tests/formats/10-0.9.0/source.tar.xz"}
RELEASES = {
    "boot2": "boot=2.7.18 cloud=2021.0.9 gateway=spring-cloud-starter-gateway without=Rest"
    " alibaba=2021.0.6.1 sentinel=1.8.6 nacos=2.2.0 admin=2.7.16 mybatis=2.3.2",
    "boot3": "boot=3.5.16 cloud=2025.0.0 gateway=spring-cloud-starter-gateway-server-webflux"
    " alibaba=2025.0.0.0 sentinel=1.8.9 nacos=3.0.3 admin=3.5.8 mybatis=3.0.5 mvc tracing",
    "boot4": "boot=4.0.1 cloud=2025.1.0 gateway=spring-cloud-starter-gateway-server-webflux"
    " without=Admin mybatis=4.0.0 mvc",
}
"""The releases of Spring that run the same jar, with the properties of spring/pom.xml."""
STARTER_ON_BOOT_2 = "-Dboot.version=2.7.18", "-Dcloud.version=2021.0.9"


def _maven(folder: Path, *arguments: str) -> None:
    subprocess.run(["mvn", "-q", "-B", *arguments], cwd=folder, check=True)


def _copy(source: Path, name: str) -> Path:
    shutil.rmtree(BUILT / name, ignore_errors=True)
    return shutil.copytree(source, BUILT / name, ignore=shutil.ignore_patterns("target"))


def install_release(version: str) -> Path:
    """Install a released starter from its archived sources, and return their folder."""
    folder = BUILT / version
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    subprocess.run(["tar", "-xf", ARCHIVES[version], "java", "examples"], cwd=folder, check=True)
    _maven(folder / "java", "-Dmaven.test.skip", "install")
    return folder


def main() -> None:
    if not (shutil.which("mvn") and shutil.which("javac")):
        print("==> compat: leaving out the Spring starter: mvn or javac not found")
        return
    print("==> compat: building the Spring starter, its example and its probes", flush=True)
    _maven(ROOT / "java", "-Dmaven.test.skip", "install")
    # The tests have no network, so one small test fetches what Maven needs to run them on Boot 2.
    _maven(ROOT / "java", "test-compile")
    _maven(ROOT / "java", *STARTER_ON_BOOT_2, "-Dtest=InputTest", "surefire:test")
    _maven(_copy(ROOT / "examples/spring", "example"), "package")
    for version in ARCHIVES:
        _maven(install_release(version) / "examples/spring", "package")
    starter = re.findall("<version>(.+)</version>", (ROOT / "java/pom.xml").read_text())[0]
    for name, properties in RELEASES.items():
        versions = [f"-D{part}" for part in (*properties.split(), f"starter={starter}")]
        folder = _copy(ROOT / "tests/compat/spring", name)
        _maven(folder, *versions, "dependency:copy-dependencies")
        # Only the probe Origins runs with JPA and MyBatis, so it has its own folder of libraries.
        databases = "-Pdatabases", "-DoutputDirectory=target/with-databases"
        _maven(folder, *versions, *databases, "compile", "dependency:copy-dependencies")
    if not JAVA_8.exists() and shutil.which("micromamba"):
        prefix = JAVA_8.parents[1]
        create = ["micromamba", "create", "-qy", "-p", prefix, "-c", "conda-forge", "openjdk=8"]
        subprocess.run([*map(str, create)], check=True)
    if not JAVA_8.exists():
        print("==> compat: running Spring Boot 2 without Java 8: micromamba not found")


if __name__ == "__main__":
    main()
