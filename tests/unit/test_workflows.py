"""The workflows publish only with credentials, and report what they leave out."""

from __future__ import annotations

import os
import subprocess
import tarfile
import zipfile
from pathlib import Path

import pytest
import yaml

from ssgovern.version import __version__

ROOT = Path(__file__).parents[2]
RELEASE = yaml.safe_load((ROOT / ".github/workflows/release.yml").read_text("utf-8"))
PARTS = [job["part"] for job in RELEASE["jobs"]["publish"]["strategy"]["matrix"]["include"]]


class Runner:
    """Runs a step as GitHub does. The programs that upload only record their arguments."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        for name in ("calls", "summary", "variables"):
            (folder / name).touch()
        for name in ("twine", "mvn", "docker", "helm"):
            (folder / name).write_text('#!/bin/sh\necho "$@" >> "$RUNNER_TEMP/calls"\n')
            (folder / name).chmod(0o755)

    def run(self, script: str, **variables: str) -> subprocess.CompletedProcess[str]:
        env = {
            "PATH": f"{self.folder}:{os.environ['PATH']}",
            "RUNNER_TEMP": str(self.folder),
            "GITHUB_STEP_SUMMARY": str(self.folder / "summary"),
            "GITHUB_ENV": str(self.folder / "variables"),
            "GITHUB_REF_NAME": f"v{__version__}",
        } | variables
        command = ["bash", "-ec", script]
        return subprocess.run(
            command, cwd=ROOT, env=env, capture_output=True, text=True, check=False
        )

    def read(self, name: str) -> str:
        return (self.folder / name).read_text()


@pytest.fixture
def runner(tmp_path: Path) -> Runner:
    return Runner(tmp_path)


def test_only_the_uploads_get_secrets() -> None:
    """No build sees a secret, and no job may write to the repository."""
    assert RELEASE["permissions"] == {"contents": "read"}
    jobs = RELEASE["jobs"].values()
    assert not any({"permissions", "env"} & job.keys() for job in jobs)
    trusted = [step["run"] for job in jobs for step in job["steps"] if "secrets." in str(step)]
    assert trusted == [f".ci/publish {part}" for part in PARTS]


def test_the_tag_must_be_the_version(runner: Runner) -> None:
    """Otherwise an image would be published under the number of another version."""
    check = RELEASE["jobs"]["version"]["steps"][-1]["run"]
    assert runner.run(check).returncode == 0
    assert runner.run(check, GITHUB_REF_NAME="v0").returncode == 1


@pytest.mark.parametrize("part", PARTS)
def test_a_part_is_published_only_with_credentials(runner: Runner, part: str) -> None:
    """A missing password is a notice, and a password without a destination is an error."""
    step, destination = f".ci/publish {part}", "registry.invalid/team"
    assert runner.run(step, REPOSITORY=destination, PASSWORD="").returncode == 0
    assert f"{part.upper()}_PASSWORD is not set" in runner.read("summary")
    login = {"USERNAME": "owner", "PASSWORD": "open-sesame"}
    assert runner.run(step, REPOSITORY="", **login).returncode != 0
    assert not runner.read("calls")

    assert runner.run(step, REPOSITORY=destination, **login).returncode == 0
    assert destination in runner.read("calls")
    assert login["PASSWORD"] not in runner.read("calls")


def test_the_nightly_job_warns_of_each_missing_nacos(runner: Runner) -> None:
    """The job goes on, but its summary shows that it is incomplete."""
    done = runner.run(".ci/fetch-nacos")
    assert done.returncode == 0
    assert done.stdout.count("::warning::") == runner.read("summary").count("skipped") == 2
    assert not runner.read("variables")


@pytest.mark.stage("e2e")
def test_the_nightly_job_accepts_a_jar_or_an_archive(runner: Runner, tmp_path: Path) -> None:
    """Anything else fails the job, instead of skipping the tests. This test needs curl."""
    jar, archive = tmp_path / "server.jar", tmp_path / "nacos.tar.gz"
    zipfile.ZipFile(jar, "w").close()
    with tarfile.open(archive, "w:gz") as release:
        release.add(jar, "nacos/target/nacos-server.jar")

    runner.run(".ci/fetch-nacos", NACOS_JAR_URL=jar.as_uri(), NACOS3_JAR_URL=archive.as_uri())

    paths = dict(line.split("=") for line in runner.read("variables").splitlines())
    assert [*paths] == ["NACOS_JAR", "NACOS3_JAR"]
    assert {Path(path).read_bytes() for path in paths.values()} == {jar.read_bytes()}
    for wrong in (tmp_path / "missing.jar", ROOT / "LICENSE"):
        assert runner.run(".ci/fetch-nacos", NACOS_JAR_URL=wrong.as_uri()).returncode != 0
