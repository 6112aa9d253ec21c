"""A pytest plugin for the run with the oldest libraries (`make oldest`)."""

from __future__ import annotations

import io
import tomllib
from functools import partialmethod
from importlib.metadata import version
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from click import testing
from packaging.requirements import Requirement


def pytest_configure() -> None:
    project = tomllib.loads((Path(__file__).parents[2] / "pyproject.toml").read_text("utf-8"))
    for pin in map(Requirement, project["dependency-groups"]["oldest"]):
        applies = pin.marker is None or pin.marker.evaluate()
        if applies and version(pin.name) not in pin.specifier:
            raise pytest.UsageError(f"{pin} is not in use: run `make oldest`")
    _separate_streams()


def _separate_streams() -> None:
    """Give click's test runner what it has since 8.2: `stdout`, `stderr`, and both as `output`."""
    both = bytearray()

    class Stream(io.BytesIO):
        def write(self, written: bytes) -> int:
            both.extend(written)
            return super().write(written)

    class Result(testing.Result):
        output = ""

        def __init__(self, **fields: Any) -> None:
            super().__init__(**fields)
            self.output = both.decode(errors="replace")
            both.clear()

    testing.io = SimpleNamespace(BytesIO=Stream)
    testing.Result = Result
    testing.CliRunner.__init__ = partialmethod(testing.CliRunner.__init__, mix_stderr=False)
