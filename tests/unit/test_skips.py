"""In CI, a test may be skipped only for an approved reason."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

TESTS = Path(__file__).parents[1]

SKIPPED = """
import pytest

def test_allowed():
    pytest.skip("this machine has no IPv6")

@pytest.mark.skipif(True, reason="no browser here")
def test_by_a_mark():
    pass

@pytest.fixture
def browser():
    pytest.skip("no browser there")

def test_by_a_fixture(browser):
    pass

@pytest.mark.xfail(reason="known", strict=True)
def test_expected_to_fail():
    raise AssertionError
"""
MODULE = "import pytest\npytest.importorskip('nowhere_to_be_found')\n"


def run(folder: Path, ci: str) -> tuple[int, str]:
    """Run the sample tests with this project's conftest."""
    (folder / "test_some.py").write_text(SKIPPED)
    (folder / "test_module.py").write_text(MODULE)
    (folder / "pytest.ini").write_text("[pytest]")
    # The installed plugins take seconds to load, and nothing here needs them.
    options = (
        "-q",
        "-p",
        "conftest",
        "--disable-plugin-autoload",
        "--continue-on-collection-errors",
    )
    done = subprocess.run(
        [sys.executable, "-m", "pytest", *options, "."],
        cwd=folder,
        env={**os.environ, "CI": ci, "PYTHONPATH": f"{TESTS}:{TESTS.parent}", "PYTEST_ADDOPTS": ""},
        capture_output=True,
        text=True,
        check=False,
    )
    return done.returncode, done.stdout + done.stderr


def test_ci_fails_what_is_skipped_without_a_known_reason(tmp_path: Path) -> None:
    """In CI, an unapproved skip fails the run with the test's name and the reason."""
    code, said = run(tmp_path, "true")
    assert code != 0
    assert "test_some.py::test_by_a_mark may not be skipped in CI. Skipped: no browser here" in said
    assert "test_some.py::test_by_a_fixture may not be skipped in CI. Skipped: no browser" in said
    assert "test_module.py may not be skipped in CI. Skipped: could not import" in said
    assert "test_allowed" not in said


def test_elsewhere_a_test_may_be_skipped(tmp_path: Path) -> None:
    """Outside CI, skipped tests do not fail the run."""
    code, said = run(tmp_path, "")
    assert code == 0, said
    assert "4 skipped, 1 xfailed" in said
