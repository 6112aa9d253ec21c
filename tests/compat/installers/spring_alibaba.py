"""Build RocketMQ's broker, and a probe with the habits of Spring Cloud Alibaba, in .compat/."""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path

from harness.pages import INSTALLED

from installers.spring import RELEASES, ROOT

SOURCES, BUILT = Path(__file__).parents[1] / "spring_alibaba", INSTALLED / "spring_alibaba"
ROCKETMQ = {"boot2": "2.2.2", "boot3": "2.3.4"}
"""The version of RocketMQ's starter for each release. They bring the clients 4.9 and 5.3."""


def main() -> None:
    """It needs the starter that installers/spring.py has installed."""
    if not (shutil.which("mvn") and shutil.which("javac")):
        print("==> compat: leaving out RocketMQ: mvn or javac not found")
        return
    print("==> compat: building RocketMQ's broker and its Spring probe", flush=True)
    shutil.rmtree(BUILT, ignore_errors=True)
    starter = re.findall("<version>(.+)</version>", (ROOT / "java/pom.xml").read_text())[0]
    maven = "mvn", "-q", "-B", f"-Dstarter={starter}", "compile", "dependency:copy-dependencies"
    subprocess.run(maven, cwd=shutil.copytree(SOURCES / "broker", BUILT / "broker"), check=True)
    for name, rocketmq in ROCKETMQ.items():
        versions = [f"-D{part}" for part in (*RELEASES[name].split(), f"rocketmq={rocketmq}")]
        subprocess.run([*maven, *versions], cwd=shutil.copytree(SOURCES, BUILT / name), check=True)


if __name__ == "__main__":
    main()
