"""Build the Java and Go probes of test_tls_recipes.py in .compat/tls/.

Run installers/clients.py first, whose Go modules they use.
"""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

from harness.pages import INSTALLED

from installers.spring_config import RELEASES

SOURCES, BUILT = Path(__file__).parents[1] / "tls", INSTALLED / "tls"
NACOS = ("1.1.4", "1.4.2", "2.2.1", "2.5.1", "3.2.1", "3.3.1")
_LIBRARY = "-f library.xml -Dgroup={} -Dartifact={} -Drelease={}"
_OPTIONS = {
    **{
        f"nacos-{version}": _LIBRARY.format("com.alibaba.nacos", "nacos-client", version)
        for version in NACOS
    },
    "zookeeper": _LIBRARY.format("org.apache.zookeeper", "zookeeper", "3.9.3"),
    "boot3": RELEASES["boot3"],
    "boot4": RELEASES["boot4"],
}
COMPILE = """
javac -proc:none -nowarn -cp 'nacos-1.1.4/*:zookeeper/*:boot3/*' -d classes *.java probe/*.java
cd ../go
for name in nacos consul; do go build -buildvcs=false -o ../tls/$name-go ../tls/$name.go; done
"""


def main() -> None:
    if not all(map(shutil.which, ("mvn", "javac", "go"))):
        print("==> compat: leaving out the TLS recipes: mvn, javac or go not found")
        return
    print("==> compat: building the probes of the TLS recipes", flush=True)
    shutil.rmtree(BUILT, ignore_errors=True)
    shutil.copytree(SOURCES, BUILT)
    for name, options in _OPTIONS.items():
        copy = "dependency:copy-dependencies", f"-DoutputDirectory={name}"
        subprocess.run(["mvn", "-q", "-B", *options.split(), *copy], cwd=BUILT, check=True)
    subprocess.run(["bash", "-ec", COMPILE], cwd=BUILT, check=True)


if __name__ == "__main__":
    main()
