"""Build the applications of spring_field/ for each version of Spring, in .compat/spring_field/.

Run installers/spring.py first, which builds the starter.
"""

from __future__ import annotations

import shutil
import subprocess
import tomllib
from pathlib import Path
from typing import NamedTuple

from harness.pages import INSTALLED, ROOT

SOURCES, BUILT = Path(__file__).parents[1] / "spring_field", INSTALLED / "spring_field"
REDIS = INSTALLED / "redis"


class Version(NamedTuple):
    boot: str
    cloud: str
    jasypt: str = ""
    mybatis: str = ""

    def __str__(self) -> str:
        return f"{self.boot}-{self.cloud}"

    def is_of(self, generation: int) -> bool:
        return self.boot.startswith(f"{generation}.")


VERSIONS = [
    Version(**version)
    for version in tomllib.loads((SOURCES / "versions.toml").read_text())["versions"]
]
OF_THE_FIELD = [version for version in VERSIONS if version.mybatis]


def _adapted(text: str, version: Version) -> str:
    """Rename what has moved in Boot 3 and 4, as an application's authors would."""
    if version.is_of(2):
        return text.replace("jakarta.servlet", "javax.servlet")
    moved = "boot.env.EnvironmentPostProcessor", "boot.EnvironmentPostProcessor"
    return text.replace(*moved) if version.is_of(4) else text


def build(version: Version, *folders: str) -> None:
    """Build one application. Each folder of sources has a Maven profile of the same name."""
    target = BUILT / str(version) / folders[-1]
    shutil.rmtree(target, ignore_errors=True)
    for folder in folders:
        shutil.copytree(SOURCES / folder, target / "classes", dirs_exist_ok=True)
    for path in target.rglob("*.*"):
        path.write_text(_adapted(path.read_text(), version))
    shutil.copy(SOURCES / "pom.xml", target)
    # Boot 4 has dropped Undertow.
    has_undertow = "habits" in folders and not version.is_of(4)
    wanted = {"undertow": has_undertow, "jasypt": version.jasypt}
    profiles = ",".join([*folders, *filter(wanted.get, wanted)])
    gateway = "spring-cloud-starter-gateway" + ("" if version.is_of(2) else "-server-webflux")
    generation = "" if version.is_of(2) else version.boot[0]
    druid = f"druid-spring-boot-{generation}-starter".replace("--", "-")
    dynamic = f"dynamic-datasource-spring-boot{generation}-starter"
    commands = (
        f"mvn -q -B -P{profiles} -Dboot={version.boot} -Dcloud={version.cloud}"
        f" -Dmybatis={version.mybatis} -Djasypt={version.jasypt}"
        f" -Ddruid={druid} -Ddynamic={dynamic}"
        f" -Dgateway={gateway} dependency:copy-dependencies -DoutputDirectory=lib\n"
        "javac -proc:none -nowarn -parameters --release 8 -cp 'lib/*' classes/field/*.java"
    )
    subprocess.run(["bash", "-ec", commands], cwd=target, check=True)
    if has_undertow:
        next(target.glob("lib/tomcat-embed-core-*.jar")).unlink()
        next(target.glob("lib/tomcat-embed-websocket-*.jar")).unlink()


def main() -> None:
    if not all(map(shutil.which, ("mvn", "javac", "micromamba"))):
        print("==> compat: leaving out Spring's versions: mvn, javac or micromamba not found")
        return
    print("==> compat: building an application for each version of Spring", flush=True)
    if not REDIS.exists():
        create = ["micromamba", "create", "-qy", "-p", str(REDIS), "-c", "conda-forge"]
        subprocess.run([*create, "redis-server"], check=True)
    shutil.rmtree(BUILT, ignore_errors=True)
    (BUILT / "starter").mkdir(parents=True)
    jars = (ROOT / "java/target").glob("ss-govern-spring-boot-starter-*.jar")
    shutil.copy(max(jars, key=lambda jar: jar.stat().st_mtime), BUILT / "starter")
    for version in VERSIONS:
        build(version, "shop")
    for version in OF_THE_FIELD:
        build(version, "shop", "habits")
        build(version, "gateway")
        build(version, "databases")


if __name__ == "__main__":
    main()
