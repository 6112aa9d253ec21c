"""Installed dependencies are locked, and vendored files are unmodified."""

from __future__ import annotations

import hashlib
import re
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name
from packaging.version import Version

from ssgovern.sdk.hooks.libraries import MINIMUMS

ROOT = Path(__file__).parents[2]
LOCK = ROOT / "requirements"
ENTRY = re.compile(r"([a-z0-9-]+)==(\S+)(?: ; [^-]+?)?((?: +--hash=sha256:[0-9a-f]{64})+)")


def versions(name: str) -> dict[str, str]:
    """Return the versions pinned with hashes in a lock file and the files it includes."""
    found = {}
    for line in (LOCK / name).read_text("utf-8").replace("\\\n", "").splitlines():
        if line.startswith("-r "):
            found |= versions(line.removeprefix("-r "))
        elif not line.startswith("#"):
            entry = ENTRY.fullmatch(line)
            assert entry is not None, line
            found[entry[1]] = entry[2]
    return found


def check(root: Path) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-I", "-S", str(root / "scripts/lock.py"), "--check"]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def test_the_lock_has_what_pyproject_asks_for() -> None:
    """Every requirement is locked with hashes, at a version that it allows."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))
    extras = project["project"]["optional-dependencies"]
    server = [
        *project["project"]["dependencies"],
        *extras["yaml"],
        *extras["cli"],
        *extras["server"],
    ]
    for file, wanted in {
        "pip.txt": project["dependency-groups"]["pip"],
        "build.txt": project["build-system"]["requires"],
        "server.txt": [
            requirement for requirement in server if not requirement.startswith("ss-govern[")
        ],
        "oldest.txt": project["dependency-groups"]["oldest"],
        "dev.txt": [*server[:1], *project["dependency-groups"]["dev"]],
    }.items():
        locked = versions(file)
        for needed in map(Requirement, wanted):
            assert needed.specifier.contains(locked[canonicalize_name(needed.name)]), needed
    done = check(ROOT)
    assert done.returncode == 0, done.stderr


def test_the_oldest_run_has_the_minimums() -> None:
    """Each library of the SDK and of `cli` is pinned to the very version that we require."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]
    extras = project["optional-dependencies"]
    declared = map(Requirement, [*project["dependencies"], *extras["yaml"], *extras["cli"]])
    minimums = [
        (needed.name, bound.version)
        for needed in declared
        for bound in needed.specifier
        if bound.operator == ">="
    ]
    pinned = versions("oldest.txt")
    for name, minimum in [*minimums, *MINIMUMS.values()]:
        assert Version(pinned[name]) == Version(minimum), name


@pytest.mark.parametrize(
    ("old", "new", "said"),
    [
        ('"rich>=13.7"', '"rich>=15"', "asks for rich>=15: requirements/server.txt"),
        ('"celery>=5.4,<6",', "", "dev.txt was made for celery>=5.4,<6: "),
    ],
)
def test_a_stale_lock_is_reported(tmp_path: Path, old: str, new: str, said: str) -> None:
    """The check reports a stale lock with the requirement and the command that fixes it."""
    (tmp_path / "scripts").mkdir()
    shutil.copy(ROOT / "scripts/lock.py", tmp_path / "scripts")
    shutil.copytree(LOCK, tmp_path / "requirements")
    text = (ROOT / "pyproject.toml").read_text("utf-8")
    assert old in text
    (tmp_path / "pyproject.toml").write_text(text.replace(old, new), "utf-8")
    done = check(tmp_path)
    assert done.returncode == 1
    assert said in done.stderr
    assert "Run make lock" in done.stderr


def test_vendored_files_are_those_of_their_projects() -> None:
    """Every vendored file matches its checksum, and every minified or packed file has one."""
    lines = (LOCK / "vendored.sha256").read_text("utf-8").splitlines()
    listed = dict(reversed(line.split()) for line in lines if not line.startswith("#"))
    for path, expected in listed.items():
        assert hashlib.sha256((ROOT / path).read_bytes()).hexdigest() == expected, path
    foreign = [*ROOT.glob("src/**/*.min.*"), *ROOT.glob("src/**/*.pb.gz")]
    assert set(listed) == {str(file.relative_to(ROOT)) for file in foreign}
