"""Build the stock applications in .compat/stock/. Arguments select some of them by name.

Run the installers `clients` and `spring` first, for Nacos's clients and the starters.
"""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from pathlib import Path

from harness.pages import INSTALLED, ROOT

SOURCES, BUILT = Path(__file__).parents[1] / "stock", INSTALLED / "stock"
_STARTER = re.findall("<version>(.+)</version>", (ROOT / "java/pom.xml").read_text())[0]
_BOOT_2 = "-Dboot=2.7.18 -Dcloud=2021.0.9 -Dalibaba=2021.0.6.1 -Ddubbo=3.3.7"
_BOOT_3 = "-Dboot=3.5.16 -Dcloud=2025.0.0 -Dalibaba=2025.0.0.0 -Ddubbo=3.3.7"
_BOOT_4 = "-Dboot=4.2.0 -Dcloud=2026.0.0"
_SPRING = {
    "alibaba": (f"-Palibaba,nacos {_BOOT_3}", "common dubbo"),
    "boot2": (f"-Palibaba,nacos {_BOOT_2}", "common dubbo"),
    "starter": (f"-Palibaba,starter {_BOOT_3} -Dstarter={_STARTER}", "common dubbo"),
    "chain": (f"-Palibaba,starter {_BOOT_3} -Dstarter={_STARTER}", "chain"),
    "mixed-nacos": (f"-Palibaba,nacos {_BOOT_3}", "mixed"),
    "mixed-starter": (f"-Palibaba,starter {_BOOT_3} -Dstarter={_STARTER}", "mixed"),
    "full2": (f"-Pstarter {_BOOT_2} -Dstarter={_STARTER}", "common guarded"),
    "full3": (f"-Pstarter {_BOOT_3} -Dstarter={_STARTER}", "common guarded"),
    "full4": (f"-Pstarter {_BOOT_4} -Dstarter={_STARTER}", "common guarded"),
    "starter090": (f"-Palibaba,starter {_BOOT_3} -Dstarter=0.9.0", "common dubbo"),
    "full090": (f"-Pstarter {_BOOT_3} -Dstarter=0.9.0", "common guarded"),
    "front": (f"-Pstarter {_BOOT_3} -Dstarter={_STARTER}", "common front"),
    "eureka": (f"-Peureka {_BOOT_4}", "common"),
    "consul": (f"-Pconsul {_BOOT_4}", "common"),
    "zookeeper": (f"-Pzookeeper {_BOOT_3}", "common zookeeper"),
}
"""Maven's options, and the folders of sources in stock/spring/."""


def _build_spring(name: str) -> None:
    options, folders = _SPRING[name]
    target = BUILT / name
    shutil.rmtree(target, ignore_errors=True)
    for folder in folders.split():
        shutil.copytree(SOURCES / "spring" / folder, target / "classes", dirs_exist_ok=True)
    shutil.copy(SOURCES / "spring/pom.xml", target)
    commands = (
        f"mvn -q -B {options} dependency:copy-dependencies -DincludeScope=runtime"
        " -DoutputDirectory=lib\n"
        "javac -proc:none -nowarn -parameters --release 8 -cp 'lib/*' classes/com/shop/*.java"
    )
    subprocess.run(["bash", "-ec", commands], cwd=target, check=True)


def _build_go() -> None:
    command = ["go", "build", "-buildvcs=false", "-o", BUILT / "go", SOURCES / "shop.go"]
    subprocess.run(command, cwd=INSTALLED / "go", check=True)


def main() -> None:
    if not all(map(shutil.which, ("mvn", "javac", "go"))):
        print("==> compat: leaving out the stock applications: mvn, javac or go not found")
        return
    print("==> compat: building the stock applications", flush=True)
    for name in sys.argv[1:] or (*_SPRING, "go"):
        if name == "go":
            _build_go()
        else:
            _build_spring(name)


if __name__ == "__main__":
    main()
