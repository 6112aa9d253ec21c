"""The hot path that runs, and the warning to the user, for each state of the binary."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import ssgovern
from ssgovern import compiled
from ssgovern.compiled.sources import BINARY_NAME

PACKAGE = Path(ssgovern.__file__).parent

pytestmark = pytest.mark.usefixtures("twins")


@pytest.fixture
def copy(tmp_path: Path) -> Path:
    """Return the folder `compiled` of a package that has nothing else."""
    shutil.copytree(PACKAGE / "compiled", tmp_path / "ssgovern/compiled")
    shutil.copy(PACKAGE / "limits.py", tmp_path / "ssgovern")
    (tmp_path / "ssgovern/__init__.py").touch()
    return tmp_path / "ssgovern/compiled"


def load(copy: Path, pure: str = "") -> tuple[str, str]:
    """Return the hot path that a new process uses, and its warnings."""
    done = subprocess.run(
        [sys.executable, "-S", "-c", "from ssgovern.compiled import HOT_PATH; print(HOT_PATH)"],
        cwd=copy.parents[1],
        env={**os.environ, "SS_GOVERN_PURE_PYTHON": pure},
        capture_output=True,
        text=True,
        check=True,
    )
    return done.stdout.strip(), done.stderr


def test_the_variable_forces_pure_python(copy: Path) -> None:
    """A current binary is used, unless the environment asks for pure Python."""
    assert load(copy, "False") == ("compiled", "")
    assert load(copy, "1") == ("pure Python (SS_GOVERN_PURE_PYTHON is set)", "")


def test_a_missing_binary_is_no_error(copy: Path) -> None:
    """An installation without the binary says so when asked, and does not warn."""
    (copy / BINARY_NAME).unlink()
    assert load(copy) == ("pure Python (installed without the compiled part)", "")


@pytest.mark.parametrize(
    ("changed", "reason"), [("c/bytes.h", "other sources"), (BINARY_NAME, "cannot be loaded")]
)
def test_a_stale_or_broken_binary_is_not_used(copy: Path, changed: str, reason: str) -> None:
    """The node runs in pure Python, and a warning says how to repair the installation."""
    (copy / changed).write_text("changed")
    hot_path, warnings = load(copy)
    assert hot_path.startswith("pure Python")
    assert reason in hot_path
    assert "build_compiled.py" in warnings


@pytest.mark.parametrize(
    ("slots", "message"),
    [
        (("shard", "epoch", "revision", "body", "record"), "has no slot waiter"),
        (("shard", "epoch", "revision", "body", "record", "waiter", "new"), "has a new slot"),
    ],
)
def test_a_class_that_c_does_not_know_is_rejected(slots: tuple[str, ...], message: str) -> None:
    """A change of slots fails at import, instead of letting C write into the wrong place."""

    def encode_run() -> None: ...

    encode_run.__qualname__ = "encode_run"
    with pytest.raises(TypeError, match=message):
        compiled.twin(type("Proposal", (), {"__slots__": slots}))(encode_run)
