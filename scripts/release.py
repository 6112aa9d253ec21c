"""Build a release in dist/: wheels, source package, SBOM (CycloneDX), release notes, checksums.

With Maven and a JDK, it also has the Spring starter. SOURCE_URL names the project's public
repository, to which the packages then link. SIGNING_KEY names a GnuPG key that signs the starter.

One wheel is pure Python. The others have the compiled hot path, one for each Linux architecture
whose compiler is installed. The same commit and compilers give the same files, byte for byte,
apart from signatures.
"""

from __future__ import annotations

import argparse
import hashlib
import json
import os
import platform
import re
import runpy
import shlex
import shutil
import subprocess
import sys
import sysconfig
import tarfile
import tempfile
import venv
import zipfile
from pathlib import Path

from release_starter import STARTER, build_starter, bundle_starter, check_signing

ROOT = Path(__file__).resolve().parent.parent
ARCHITECTURES = ("x86_64", "aarch64")
EDITOR = runpy.run_path(str(ROOT / "scripts/fetch_editor.py"))["PACKAGE"]
GLIBC_MINOR = 17
"""The wheels run with glibc 2.17 and later."""


def run(*command: str | Path, **variables: str) -> str:
    """Run a command and return its stdout; stderr is passed through."""
    done = subprocess.run(
        [str(part) for part in command],
        cwd=ROOT,
        env={**os.environ, **variables},
        stdout=subprocess.PIPE,
        text=True,
        check=False,
    )
    if done.returncode != 0:
        sys.exit(f"{done.stdout}\n{' '.join(map(str, command))}: exit code {done.returncode}")
    return done.stdout


def version() -> str:
    found = re.search(r'__version__ = "(.+)"', (ROOT / "src/ssgovern/version.py").read_text())
    assert found is not None, "hatchling reads it there, too"
    return found[1]


def changes(changelog: str, of: str) -> str:
    """Return a version's section of the changelog, or "Unreleased" if it has none yet."""
    sections = re.split(r"^## ", changelog, flags=re.MULTILINE)[1:]
    for name in (of, "Unreleased"):
        for section in sections:
            title, _, text = section.partition("\n")
            if title.startswith(f"[{name}]"):
                return f"# ss-govern {of}\n\n{text.strip()}\n"
    sys.exit(f"CHANGELOG.md has neither a section [{of}] nor [Unreleased]")


def check_committed() -> None:
    """Refuse to release uncommitted changes."""
    if (ROOT / ".git").exists() and (changed := run("git", "status", "--porcelain")):
        sys.exit(f"{changed}Commit or remove this first, or pass --draft.")


def built_at() -> str:
    """Return the timestamp for the packages: the commit time."""
    if "SOURCE_DATE_EPOCH" in os.environ or not (ROOT / ".git").exists():
        return os.environ.get("SOURCE_DATE_EPOCH", "1580601600")
    return run("git", "log", "-1", "--format=%ct").strip()


def build_compiled_wheel(source: Path, architecture: str, dist: Path) -> Path | None:
    """Build the Linux wheel of an architecture; return None if there is no compiler for it."""
    is_native = sysconfig.get_platform() == f"linux-{architecture}"
    compiler = "gcc" if is_native else f"{architecture}-linux-gnu-gcc"
    if shutil.which(compiler) is None:
        package = "gcc" if is_native else f"gcc-{architecture.replace('_', '-')}-linux-gnu"
        print(f"no wheel for {architecture}: {compiler} is missing (Debian: {package})")
        return None
    tag = f"manylinux_2_{GLIBC_MINOR}_{architecture}"
    build = (sys.executable, "-m", "build", "--no-isolation", "--wheel", "--outdir", dist, source)
    with tempfile.TemporaryDirectory() as headers:
        # Debian's pyconfig.h includes one file per architecture, and installs only this machine's.
        # The installed file serves both architectures: the stable ABI has the same types on them.
        own = Path("/usr/include", sysconfig.get_config_var("MULTIARCH") or "")
        Path(headers, f"{architecture}-linux-gnu").symlink_to(own)
        compiler += f" -idirafter {shlex.quote(headers)}"
        run(*build, SOURCE_DATE_EPOCH=built_at(), CC=compiler, WHEEL_PLATFORM=tag)
    (wheel,) = dist.glob(f"*-{tag}.whl")
    with zipfile.ZipFile(wheel) as contents:
        (binary,) = (contents.read(name) for name in contents.namelist() if name.endswith(".so"))
    needed = max(map(int, re.findall(rb"GLIBC_2\.(\d+)", binary)))
    if needed > GLIBC_MINOR:
        sys.exit(f"{wheel.name} needs glibc 2.{needed}: build it on an older system")
    return wheel


def list_contents(wheel: Path, environment: Path, target: Path) -> None:
    """Install the node with the locked versions, and write the SBOM of that environment."""
    venv.create(environment, clear=True)
    python = environment / "bin" / "python"
    pip = (sys.executable, "-m", "pip", "--disable-pip-version-check", "--python", python)
    install = (*pip, "install", "--quiet", "--no-compile")
    run(*install, "--require-hashes", "-r", ROOT / "requirements/server.txt")
    run(*install, "--no-deps", wheel)
    # cyclonedx reads the version from pyproject.toml and cannot resolve a dynamic one.
    described = environment / "pyproject.toml"
    text = (ROOT / "pyproject.toml").read_text()
    described.write_text(re.sub("(?m)^dynamic = .*", f'version = "{version()}"', text))
    run(
        *(sys.executable, "-m", "cyclonedx_py", "environment", "--output-reproducible"),
        *("--pyproject", described, "--output-file", target, python),
    )
    with zipfile.ZipFile(wheel) as contents:
        if any(name.endswith("/static/ace.js") for name in contents.namelist()):
            add_editor(target)


def add_editor(target: Path) -> None:
    """Add the console's editor to the SBOM, because it is not among the Python packages."""
    name, pinned = EDITOR.split("@")
    bill = json.loads(target.read_text())
    bill["components"].append(
        {
            "bom-ref": EDITOR,
            "licenses": [{"license": {"id": "BSD-3-Clause"}}],
            "name": name,
            "purl": f"pkg:npm/{EDITOR}",
            "type": "library",
            "version": pinned,
        }
    )
    root = bill["metadata"]["component"]["bom-ref"]
    (ours,) = (dependency for dependency in bill["dependencies"] if dependency["ref"] == root)
    ours.setdefault("dependsOn", []).append(EDITOR)
    target.write_text(json.dumps(bill, indent=2))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--dist", type=Path, default=ROOT / "dist", help="output folder [dist/]")
    parser.add_argument("--draft", action="store_true", help="allow uncommitted changes")
    parser.add_argument("--environment", type=Path, help="keep the installed node here")
    options = parser.parse_args()
    if not options.draft:
        check_committed()
    key, source_url = os.environ.get("SIGNING_KEY"), os.environ.get("SOURCE_URL", "").rstrip("/")
    if key:
        check_signing(key, source_url)
    dist, name = options.dist.resolve(), f"ss_govern-{version()}"
    dist.mkdir(parents=True, exist_ok=True)
    for old in (*dist.glob("ss_govern-*"), *dist.glob(f"{STARTER}-*"), *dist.glob("SHA256SUMS")):
        old.unlink()

    # The source package carries the editor, so that installing from it needs no npm.
    run(sys.executable, "scripts/fetch_editor.py", *["--optional"] * options.draft)
    # The wheels are built from the source package, which proves that package complete.
    build = (sys.executable, "-m", "build", "--no-isolation", "--outdir", dist)
    run(*build, SOURCE_DATE_EPOCH=built_at(), SS_GOVERN_PURE_PYTHON="1")
    (dist / f"{name}.changes.md").write_text(
        changes((ROOT / "CHANGELOG.md").read_text(), version())
    )
    with tempfile.TemporaryDirectory() as scratch:
        with tarfile.open(dist / f"{name}.tar.gz") as package:
            package.extractall(scratch)
        compiled = {
            architecture: build_compiled_wheel(Path(scratch, name), architecture, dist)
            for architecture in ARCHITECTURES
        }
        in_maven = re.sub("[.]dev.*", "-SNAPSHOT", version())
        starter = build_starter(Path(scratch, name, "java"), in_maven, source_url, dist)
        if key:
            bundle_starter(starter, in_maven, key, dist)
        list_contents(
            compiled.get(platform.machine()) or dist / f"{name}-py3-none-any.whl",
            options.environment or Path(scratch, "environment"),
            dist / f"{name}.cdx.json",
        )
    files = sorted([*dist.glob(f"{name}*"), *dist.glob(f"{STARTER}-*")])
    sums = [f"{hashlib.sha256(file.read_bytes()).hexdigest()}  {file.name}\n" for file in files]
    (dist / "SHA256SUMS").write_text("".join(sums))
    for file in (*files, dist / "SHA256SUMS"):
        print(f"    {file.name}  {file.stat().st_size:,} bytes")


if __name__ == "__main__":
    main()
