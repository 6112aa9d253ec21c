"""The build step that fetches the console's editor."""

from __future__ import annotations

import runpy
from pathlib import Path

import pytest

SCRIPT = runpy.run_path(str(Path(__file__).parents[2] / "scripts/fetch_editor.py"))


@pytest.mark.parametrize(
    ("npm", "reason"),
    [
        ("", "npm is not installed"),
        ("echo offline >&2; exit 1", r"failed \(offline\)"),
        ("echo other >ace.tgz", "pinned hash"),
    ],
)
def test_only_the_pinned_package_is_taken(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, npm: str, reason: str
) -> None:
    """Without it nothing is written, and the error says why."""
    if npm:
        (tmp_path / "npm").write_text(f"#!/bin/sh\n{npm}\n")
        (tmp_path / "npm").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(SCRIPT["CannotFetchError"], match=reason):
        SCRIPT["fetch"](tmp_path)
    assert not list(tmp_path.glob("ace.*"))
