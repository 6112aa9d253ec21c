"""Install Kafka, RabbitMQ and the probe of guarded methods and messages in .compat/."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from pathlib import Path

from harness.pages import INSTALLED

from installers.spring import RELEASES, ROOT

SOURCES, BUILT = Path(__file__).parents[1] / "spring_shop", INSTALLED / "spring_shop"
RABBITMQ = INSTALLED / "rabbitmq"


def _run(*command: object, folder: Path = ROOT) -> None:
    subprocess.run([*map(str, command)], cwd=folder, check=True)


def main() -> None:
    """It needs the starter that installers/spring.py has installed."""
    if not all(map(shutil.which, ("mvn", "javac", "micromamba"))):
        print("==> compat: leaving out Kafka and RabbitMQ: mvn, javac or micromamba not found")
        return
    print("==> compat: installing Kafka, RabbitMQ and their Spring probe", flush=True)
    if not RABBITMQ.exists():
        _run("micromamba", "create", "-qy", "-p", RABBITMQ, "-c", "conda-forge", "rabbitmq-server")
    shutil.rmtree(BUILT, ignore_errors=True)
    starter = re.findall("<version>(.+)</version>", (ROOT / "java/pom.xml").read_text())[0]
    maven = "mvn", "-q", "-B", f"-Dstarter={starter}", "compile", "dependency:copy-dependencies"
    _run(*maven, folder=shutil.copytree(SOURCES / "broker", BUILT / "broker"))
    for name, properties in RELEASES.items():
        versions = (f"-D{part}" for part in properties.split())
        _run(*maven, *versions, folder=shutil.copytree(SOURCES, BUILT / name))
    pip = sys.executable, "-m", "pip", "install", "-q"
    _run(*pip, "--target", BUILT / "python", "kafka-python==3.0.13")


if __name__ == "__main__":
    main()
