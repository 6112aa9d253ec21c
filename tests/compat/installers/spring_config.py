"""Build the original Config Server, its clients, and the applications under access control.

They go to .compat/spring-config/. Run installers/spring.py first, which installs the starter.
"""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

from harness.pages import EXAMPLES, INSTALLED, ROOT

BUILT = INSTALLED / "spring-config"
RELEASES = {
    "boot2": "-Dboot=2.7.18 -Dcloud=2021.0.9",
    "boot3": "-Dboot=3.5.16 -Dcloud=2025.0.0",
    "boot4": "-Dboot=4.0.10 -Dcloud=2025.1.5",
}
_PROBES = Path(__file__).parents[1] / "spring_config"
_ORDERS = EXAMPLES / "java/spring/example/Orders.java"
_COMPILE = (
    "mvn -q -B {} dependency:copy-dependencies -DoutputDirectory=lib"
    " && javac -proc:none -parameters -nowarn --release 17 -cp 'lib/*' -d classes *.java"
)
_BUILDS = {
    "server": (_PROBES / "server", _COMPILE.format(RELEASES["boot4"])),
    **{name: (_PROBES / "client", _COMPILE.format(release)) for name, release in RELEASES.items()},
    "alibaba": (_PROBES / "alibaba", f"cp '{_ORDERS}' . && {_COMPILE.format(RELEASES['boot4'])}"),
    "example": (ROOT / "examples/spring-access", "mvn -q -B package"),
}


def build(name: str) -> None:
    source, command = _BUILDS[name]
    shutil.rmtree(BUILT / name, ignore_errors=True)
    shutil.copytree(source, BUILT / name, ignore=shutil.ignore_patterns("target"))
    subprocess.run(["bash", "-ec", command], cwd=BUILT / name, check=True)


def main() -> None:
    if not (shutil.which("mvn") and shutil.which("javac")):
        print("==> compat: leaving out Spring Cloud Config: mvn or javac not found")
        return
    print("==> compat: building the Config Server, its clients and Alibaba's", flush=True)
    for name in _BUILDS:
        build(name)


if __name__ == "__main__":
    main()
