"""Build the Java clients of the Seata port in .compat/seata/, if Maven is present."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

from harness.pages import INSTALLED

SOURCES, BUILT = Path(__file__).parents[1] / "seata", INSTALLED / "seata"
_BUILDS = {
    "oldest": ("scenes", "-Dseata.group=io.seata", "-Dseata=1.4.2", "-Djackson=2.13.5"),
    "middle": ("scenes", "-Dseata=2.5.0"),
    "newest": ("scenes",),
    "bank": ("bank",),
}


def main() -> None:
    if not (shutil.which("mvn") and shutil.which("javac")):
        print("==> compat: leaving out the Java clients of Seata: mvn or javac not found")
        return
    print("==> compat: building the Java clients of Seata", flush=True)
    for name, (source, *options) in _BUILDS.items():
        shutil.rmtree(BUILT / name, ignore_errors=True)
        shutil.copytree(SOURCES / source, BUILT / name)
        if "-Dseata.group=io.seata" in options:
            for path in (BUILT / name).rglob("*.java"):
                text = path.read_text("utf-8").replace("org.apache.seata", "io.seata")
                path.write_text(text, "utf-8")
        command = ["mvn", "-q", "-B", *options, "compile", "dependency:copy-dependencies"]
        subprocess.run(command, cwd=BUILT / name, check=True)


if __name__ == "__main__":
    main()
