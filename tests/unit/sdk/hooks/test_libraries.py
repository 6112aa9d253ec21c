"""A client library that is missing or too old is refused, with the version to install."""

from __future__ import annotations

import importlib
import sys

import pytest

from ssgovern.sdk.hooks.libraries import MINIMUMS, require


@pytest.mark.parametrize("name", MINIMUMS)
def test_an_old_library_is_refused_at_import(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The error names the installed version, the needed one and the command that installs it."""
    package, oldest = MINIMUMS[name]
    monkeypatch.setattr(importlib.import_module(name), "__version__", "0.9.12")
    monkeypatch.delitem(sys.modules, f"ssgovern.{name}", raising=False)
    with pytest.raises(
        ImportError, match=f"0.9.12 is installed: pip install '{package}>={oldest}'"
    ):
        importlib.import_module(f"ssgovern.{name}")


@pytest.mark.parametrize("version", [MINIMUMS["httpx"][1], "0.100", "1.0.dev3", "1.0.0rc1+local"])
def test_versions_are_compared_as_numbers(version: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The oldest version itself, a later one and a pre-release of a later one are accepted."""
    httpx = importlib.import_module("httpx")
    monkeypatch.setattr(httpx, "__version__", version)
    assert require("httpx", needed_by="a test") is httpx


def test_another_library_stands_in_for_an_old_one(monkeypatch: pytest.MonkeyPatch) -> None:
    """Where either of two libraries will do, an old first one is no reason to refuse."""
    monkeypatch.setattr(importlib.import_module("httpx"), "__version__", "0.9.12")
    assert require("httpx", "httpx2", needed_by="a test").__name__ == "httpx2"
