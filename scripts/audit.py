"""Audit the locked packages and the vendored files.

Contacts only the package index that pip is configured for. Fails on a yanked version, a package
without a hash, or a modified vendored file.
"""

from __future__ import annotations

import hashlib
import re
import sys
from collections import defaultdict
from importlib import metadata

from lock import FOLDER, ROOT, File, files_of


def locked(name: str) -> dict[str, tuple[str, list[str]]]:
    """Return version and hashes of each package in a file."""
    text = (FOLDER / f"{name}.txt").read_text("utf-8").replace("\\\n", " ")
    found = {}
    for line in text.splitlines():
        if entry := re.match(r"([\w.-]+)==(\S+)", line):
            found[entry[1]] = (entry[2], re.findall(r"--hash=sha256:([0-9a-f]{64})(?!\S)", line))
    return found


def licence(name: str) -> str:
    """Return the licence that an installed package declares."""
    try:
        declared = metadata.metadata(name)
    except metadata.PackageNotFoundError:
        return "not installed here"
    classifiers = [
        value.rpartition(" :: ")[2]
        for value in declared.get_all("Classifier", [])
        if value.startswith("License :: ") and value.count(" :: ") > 1
    ]
    text = (
        declared["License-Expression"] or ", ".join(classifiers) or declared["License"] or ""
    ).strip()
    return text.partition("\n")[0] or "not stated"


def vendored() -> tuple[list[str], list[str]]:
    """Return descriptions of the vendored files, and the paths of modified ones."""
    about, changed = [], []
    for line in (FOLDER / "vendored.sha256").read_text("utf-8").splitlines()[1:]:
        if line.startswith("#"):
            about.append(line.removeprefix("# "))
            continue
        expected, path = line.split()
        if hashlib.sha256((ROOT / path).read_bytes()).hexdigest() != expected:
            changed.append(path)
    return about, changed


def compare(name: str, version: str, files: list[File]) -> tuple[str | None, str | None]:
    """Return why a version was withdrawn, and which newer one there is."""
    from pip._vendor.packaging.version import Version

    own = [file for file in files if file.version == version]
    withdrawn = None
    if not own:
        withdrawn = f"{name} {version}: the index does not have it"
    elif own[0].yanked is not None:
        withdrawn = f"{name} {version}: {own[0].yanked or 'no reason given'}"
    offered = [Version(file.version) for file in files if file.yanked is None]
    newest = max(
        (offered_version for offered_version in offered if not offered_version.is_prerelease),
        default=Version(version),
    )
    return withdrawn, f"{name} {version} < {newest}" if newest > Version(version) else None


def show(title: str, lines: list[str], *, none: str = "none") -> None:
    print(f"{title}: {none if not lines else len(lines)}")
    for line in lines:
        print(f"    {line}")


def main() -> None:
    packages = {
        name: entry
        for file in ("pip", "build", "server", "dev")
        for name, entry in locked(file).items()
    }
    bare = [name for name, (_, hashes) in packages.items() if not hashes]
    withdrawn, newer, unanswered = [], [], False
    for name, files in files_of(sorted(packages)):
        if not files:
            unanswered = True
            break
        gone, newest = compare(name, packages[name][0], files)
        withdrawn += [gone] if gone else []
        newer += [newest] if newest else []
    licences = defaultdict(list)
    for name in sorted(packages):
        licences[licence(name)].append(name)
    about, changed = vendored()

    print(f"Locked packages: {len(packages)}")
    show("Without a hash", bare)
    if not unanswered:
        show("Withdrawn (yanked)", withdrawn)
        show("Newer versions exist", newer)
    show(
        "Licences",
        [f"{licence_name}: {', '.join(names)}" for licence_name, names in sorted(licences.items())],
    )
    show("Vendored", about)
    show("Vendored and changed", changed)
    print("Not checked:")
    if unanswered:
        print("    withdrawn and newer versions: the package index does not answer")
    print("    newer versions of vendored files")
    print("    known vulnerabilities: with access to a vulnerability database, run")
    print("        pip-audit --disable-pip --require-hashes -r requirements/dev.txt")
    if bare or withdrawn or changed:
        sys.exit(1)


if __name__ == "__main__":
    main()
