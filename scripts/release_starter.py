"""Build the Spring starter's part of a release, and with a key also its bundle for Maven Central.

Central asks for sources, Javadoc, a POM that names the project's address, and a signature and two
checksums for each file. It takes them as one archive in the layout of a repository.
"""

from __future__ import annotations

import hashlib
import shutil
import subprocess
import sys
import zipfile
from pathlib import Path
from xml.sax.saxutils import escape

STARTER = "ss-govern-spring-boot-starter"
_GROUP = "io/ssgovern"
_JARS = (".jar", "-sources.jar", "-javadoc.jar")


def check_signing(key: str, source_url: str) -> None:
    """Exit before the long build if the bundle cannot be made."""
    if not source_url:
        sys.exit("Set SOURCE_URL to the project's public repository: a signed POM must name it.")
    if missing := [program for program in ("mvn", "javac", "gpg") if not shutil.which(program)]:
        sys.exit(f"Install {' and '.join(missing)} to sign the starter, or unset SIGNING_KEY.")
    listing = subprocess.run(["gpg", "--list-secret-keys", key], capture_output=True, check=False)
    if listing.returncode != 0:
        sys.exit("GnuPG has no such secret key. Set SIGNING_KEY to the id of one that it lists.")


def build_starter(java: Path, version: str, source_url: str, dist: Path) -> list[Path]:
    """Build the jars and the POM, and return them. Without Maven or a JDK, there are none."""
    if not (shutil.which("mvn") and shutil.which("javac")):
        print("no Spring starter: mvn or javac is missing (Debian: maven, default-jdk-headless)")
        return []
    if source_url:
        pom = java / "pom.xml"
        pom.write_text(_with_address(pom.read_text("utf-8"), source_url), "utf-8")
    _run("mvn", "-q", "-B", "-f", java, "-Prelease", "-Dmaven.test.skip", "package")
    name = f"{STARTER}-{version}"
    if not (java / f"target/{name}.jar").exists():
        sys.exit(f"Maven built no {name}.jar: set this version in java/pom.xml")
    jars = [Path(shutil.copy(java / f"target/{name}{jar}", dist)) for jar in _JARS]
    return [*jars, shutil.copy(java / "pom.xml", dist / f"{name}.pom")]


def bundle_starter(files: list[Path], version: str, key: str, dist: Path) -> None:
    """Sign the files, and write the archive that Central's portal accepts."""
    with zipfile.ZipFile(dist / f"{STARTER}-{version}-central.zip", "w") as bundle:
        for file in files:
            signature = file.with_name(f"{file.name}.asc")
            _run("gpg", "--local-user", key, "--armor", "-o", signature, "--detach-sign", file)
            name = f"{_GROUP}/{STARTER}/{version}/{file.name}"
            bundle.write(file, name)
            bundle.write(signature, f"{name}.asc")
            for kind in ("md5", "sha1"):
                bundle.writestr(f"{name}.{kind}", hashlib.new(kind, file.read_bytes()).hexdigest())


def _with_address(pom: str, source_url: str) -> str:
    url = escape(source_url)
    address = f"""<url>{url}</url>
  <scm>
    <connection>scm:git:{url}.git</connection>
    <developerConnection>scm:git:{url}.git</developerConnection>
    <url>{url}</url>
  </scm>
  <developers>
    <developer>
      <name>The ss-govern contributors</name>
      <url>{url}</url>
    </developer>
  </developers>
  """
    return pom.replace("<licenses>", f"{address}<licenses>", 1)


def _run(*command: str | Path) -> None:
    if code := subprocess.run(command, check=False).returncode:
        sys.exit(f"{' '.join(map(str, command))}: exit code {code}")
