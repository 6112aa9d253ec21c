"""Build a release in dist/: wheel, source package, SBOM (CycloneDX), release notes, checksums.

The same commit gives the same wheel and source package, byte for byte.
"""

from __future__ import annotations

import argparse
import hashlib
import os
import re
import subprocess
import sys
import tempfile
import venv
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent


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
    described.write_text(text.replace('dynamic = ["version"]', f'version = "{version()}"'))
    run(
        *(sys.executable, "-m", "cyclonedx_py", "environment", "--output-reproducible"),
        *("--pyproject", described, "--output-file", target, python),
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--dist", type=Path, default=ROOT / "dist", help="output folder [dist/]")
    parser.add_argument("--draft", action="store_true", help="allow uncommitted changes")
    parser.add_argument("--environment", type=Path, help="keep the installed node here")
    options = parser.parse_args()
    if not options.draft:
        check_committed()
    dist, name = options.dist.resolve(), f"ss_govern-{version()}"
    dist.mkdir(parents=True, exist_ok=True)
    for old in (*dist.glob("ss_govern-*"), *dist.glob("SHA256SUMS")):
        old.unlink()

    # The wheel is built from the source package, which proves that package complete.
    build = (sys.executable, "-m", "build", "--no-isolation", "--outdir", dist)
    run(*build, SOURCE_DATE_EPOCH=built_at())
    (dist / f"{name}.changes.md").write_text(
        changes((ROOT / "CHANGELOG.md").read_text(), version())
    )
    with tempfile.TemporaryDirectory() as scratch:
        list_contents(
            dist / f"{name}-py3-none-any.whl",
            options.environment or Path(scratch),
            dist / f"{name}.cdx.json",
        )
    files = sorted(dist.glob(f"{name}*"))
    sums = [f"{hashlib.sha256(file.read_bytes()).hexdigest()}  {file.name}\n" for file in files]
    (dist / "SHA256SUMS").write_text("".join(sums))
    for file in (*files, dist / "SHA256SUMS"):
        print(f"    {file.name}  {file.stat().st_size:,} bytes")


if __name__ == "__main__":
    main()
