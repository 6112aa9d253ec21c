"""Lock versions and hashes in requirements/, for set-up, CI, the image and releases.

`make lock` picks the newest versions that pyproject.toml allows; with `--keep`, only for packages
that are not locked yet. `--check` compares the files with pyproject.toml offline and with the
standard library only, so it can run before any install.
"""

from __future__ import annotations

import argparse
import itertools
import json
import re
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

ROOT = Path(__file__).resolve().parent.parent
FOLDER = ROOT / "requirements"

PYTHONS = ("3.15",)
SYSTEMS = (("linux", "Linux"), ("darwin", "Darwin"))
MACHINES = ("x86_64", "aarch64", "arm64")

HEAD = "# Made by `make lock`, which takes the newest versions that pyproject.toml allows. For:\n"
REQUIREMENT_PREFIX = "#   "
OLDEST = "oldest"
"""The one file that is resolved by itself, because it is installed apart from the others."""


class File(NamedTuple):
    """A wheel or source archive on the package index."""

    version: str
    sha256: str
    yanked: str | None
    """The reason, if the file was yanked."""


def declared_requirements() -> dict[str, list[str]]:
    """Return the requirements in pyproject.toml, by the name of their lock file."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))
    extras = project["project"]["optional-dependencies"]
    server = [
        *project["project"]["dependencies"],
        *extras["yaml"],
        *extras["cli"],
        *extras["server"],
        *extras["telemetry"],
    ]
    return {
        "pip": project["dependency-groups"]["pip"],
        "build": project["build-system"]["requires"],
        "server": [
            requirement for requirement in server if not requirement.startswith("ss-govern[")
        ],
        "dev": project["dependency-groups"]["dev"],
        OLDEST: project["dependency-groups"][OLDEST],
    }


def faults() -> Iterator[str]:
    """Yield the differences between pyproject.toml and the lock."""
    for name, wanted in declared_requirements().items():
        path = FOLDER / f"{name}.txt"
        lines = path.read_text("utf-8").splitlines() if path.exists() else []
        locked = {
            line.removeprefix(REQUIREMENT_PREFIX)
            for line in lines
            if line.startswith(REQUIREMENT_PREFIX)
        }
        for spec in sorted({*wanted} - locked):
            yield f"pyproject.toml asks for {spec}: requirements/{name}.txt was made without it"
        for spec in sorted(locked - {*wanted}):
            yield f"requirements/{name}.txt was made for {spec}: pyproject.toml does not ask for it"


def locked_versions(files: Iterable[str]) -> list[str]:
    """Return the packages in these lock files as `name==version`."""
    text = "".join((FOLDER / f"{file}.txt").read_text("utf-8") for file in files)
    return re.findall(r"^[\w.-]+==\S+", text, re.MULTILINE)


def resolve(wanted: list[str], kept: list[str]) -> dict[str, dict[str, Any]]:
    """Return the metadata of the required packages and their dependencies, by name."""
    from pip._vendor.packaging.utils import canonicalize_name

    with tempfile.TemporaryDirectory() as scratch:
        report = Path(scratch, "report.json")
        constraints = Path(scratch, "constraints.txt")
        constraints.write_text("\n".join(kept), "utf-8")
        pip = (sys.executable, "-m", "pip", "--disable-pip-version-check", "install", "--quiet")
        options = ("--dry-run", "--ignore-installed", "--report", report, "-c", constraints)
        if subprocess.run([*pip, *options, *wanted], check=False).returncode != 0:
            sys.exit("pip found no versions that fit together (see above)")
        packages = json.loads(report.read_text("utf-8"))["install"]
    return {
        canonicalize_name(package["metadata"]["name"]): package["metadata"] for package in packages
    }


def check_portable(packages: dict[str, dict[str, Any]]) -> None:
    """Reject a lock that is incomplete on another supported Python version or platform."""
    from pip._vendor.packaging.requirements import Requirement
    from pip._vendor.packaging.specifiers import SpecifierSet
    from pip._vendor.packaging.utils import canonicalize_name

    for name, metadata in packages.items():
        allowed = SpecifierSet(metadata.get("requires_python", ""))
        for python in PYTHONS:
            if f"{python}.9" not in allowed:
                sys.exit(
                    f"{name} {metadata['version']} does not install on Python {python}. Run make "
                    f"lock with Python {PYTHONS[0]}, or bound {name} in pyproject.toml."
                )
        for line in metadata.get("requires_dist", []):
            needed = Requirement(line)
            if needed.marker is None or canonicalize_name(needed.name) in packages:
                continue
            for python, system, machine in itertools.product(PYTHONS, SYSTEMS, MACHINES):
                environment = {
                    "python_version": python,
                    "python_full_version": f"{python}.9",
                    "sys_platform": system[0],
                    "platform_system": system[1],
                    "platform_machine": machine,
                    "extra": "",
                }
                if needed.marker.evaluate(environment):
                    sys.exit(
                        f"{name} needs {needed} on Python {python}, {system[1]}, {machine}, and "
                        f"not here. Name {needed.name} in pyproject.toml beside {name}."
                    )


def closure(wanted: list[str], packages: dict[str, dict[str, Any]]) -> set[str]:
    """Return the names of the required packages and their transitive dependencies."""
    from pip._vendor.packaging.requirements import Requirement
    from pip._vendor.packaging.utils import canonicalize_name

    found: set[tuple[str, str]] = set()
    waiting = [Requirement(requirement) for requirement in wanted]
    while waiting:
        needed = waiting.pop()
        name = canonicalize_name(needed.name)
        for extra in {"", *needed.extras}:
            if name not in packages or (name, extra) in found:
                continue
            found.add((name, extra))
            lines = map(Requirement, packages[name].get("requires_dist", []))
            waiting += [
                requirement
                for requirement in lines
                if requirement.marker is None or requirement.marker.evaluate({"extra": extra})
            ]
    return {name for name, _ in found}


def files_of(names: list[str]) -> Iterator[tuple[str, list[File]]]:
    """Yield each package's files on the index that pip is configured for.

    pip's commands show only the file for this platform. Its internals list all files, and honour
    its settings, certificates and credentials.
    """
    from pip._internal.commands import create_command
    from pip._internal.index.collector import LinkCollector, parse_links
    from pip._vendor.packaging import utils

    command: Any = create_command("download")
    with command.main_context():
        options, _ = command.parse_args(["--disable-pip-version-check"])
        collector = LinkCollector.create(command.get_default_session(options), options=options)
        for name in names:
            files = []
            for location in collector.search_scope.get_index_urls_locations(name):
                page = collector.fetch_response(_link(location))
                for link in parse_links(page) if page is not None else ():
                    try:
                        if link.filename.endswith(".whl"):
                            version = utils.parse_wheel_filename(link.filename)[1]
                        else:
                            version = utils.parse_sdist_filename(link.filename)[1]
                    except utils.InvalidWheelFilename, utils.InvalidSdistFilename:
                        continue  # A legacy format, such as an egg.
                    if link.hash_name == "sha256":
                        files.append(File(str(version), link.hash, link.yanked_reason))
            yield name, files


def _link(location: str) -> Any:
    from pip._internal.models.link import Link

    return Link(location)


def entries_of(packages: dict[str, dict[str, Any]], markers: dict[str, str]) -> dict[str, str]:
    """Return each package's lines for a lock file, by name."""
    from pip._vendor.packaging.version import Version

    entries = {}
    for name, files in files_of(sorted(packages)):
        version = str(Version(packages[name]["version"]))
        hashes = sorted({file.sha256 for file in files if file.version == version})
        if not hashes:
            sys.exit(f"The package index has no SHA-256 for {name} {version}.")
        pin = f"{name}=={version}" + (f" ;{markers[name]}" if markers.get(name) else "")
        entries[name] = " \\\n".join([pin, *(f"    --hash=sha256:{digest}" for digest in hashes)])
    return entries


def markers_of(requirements: list[str]) -> dict[str, str]:
    """Return the environment marker of each requirement that pins one version, by name."""
    pins = (requirement for requirement in requirements if "==" in requirement.partition(";")[0])
    return {pin.partition("==")[0]: pin.partition(";")[2] for pin in pins}


def write(file: str, requirements: list[str], entries: list[str], includes: str = "") -> None:
    text = (
        HEAD
        + "".join(f"{REQUIREMENT_PREFIX}{requirement}\n" for requirement in requirements)
        + includes
    )
    (FOLDER / f"{file}.txt").write_text(text + "".join(f"{entry}\n" for entry in entries), "utf-8")
    print(f"    requirements/{file}.txt: {len(entries)} packages")


def renew(*, keep: bool) -> None:
    """Regenerate all lock files."""
    wanted = declared_requirements()
    oldest = wanted.pop(OLDEST)
    kept = locked_versions(wanted) if keep else []
    packages = resolve(list(itertools.chain(*wanted.values())), kept)
    check_portable(packages)
    entries = entries_of(packages, markers_of(wanted["dev"]))
    FOLDER.mkdir(exist_ok=True)
    included: list[str] = []
    for file, requirements in wanted.items():
        names, includes = closure(requirements, packages), ""
        if file == "dev":
            names, includes = names - {*included}, "-r build.txt\n-r server.txt\n"
        included += names
        write(file, requirements, [entries[name] for name in sorted(names)], includes)
    renew_oldest(oldest, packages)


def renew_oldest(pins: list[str], newest: dict[str, dict[str, Any]]) -> None:
    """Lock the pins, and those of their dependencies that the other files cannot supply."""
    markers = markers_of(pins)
    packages = resolve([pin.partition(";")[0] for pin in pins], [])
    differing = {
        name: metadata
        for name, metadata in packages.items()
        if name in markers or name not in newest or not fits(newest[name], packages)
    }
    write(OLDEST, pins, list(entries_of(differing, markers).values()))


def fits(candidate: dict[str, Any], packages: dict[str, dict[str, Any]]) -> bool:
    """Return whether all of these packages allow the candidate's version."""
    from pip._vendor.packaging.requirements import Requirement
    from pip._vendor.packaging.utils import canonicalize_name

    lines = (line for package in packages.values() for line in package.get("requires_dist", []))
    return all(
        candidate["version"] in needed.specifier
        for needed in map(Requirement, lines)
        if canonicalize_name(needed.name) == canonicalize_name(candidate["name"])
        and (needed.marker is None or needed.marker.evaluate({"extra": ""}))
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true", help="only check that the lock is current")
    parser.add_argument("--keep", action="store_true", help="upgrade nothing that is locked")
    arguments = parser.parse_args()
    if not arguments.check:
        renew(keep=arguments.keep)
    elif found := list(faults()):
        sys.exit("\n".join([*found, "Run make lock, and commit what it writes."]))


if __name__ == "__main__":
    main()
