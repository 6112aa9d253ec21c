"""A pytest plugin that records each attempt of `make compat`, and leaves out what has passed.

A pass holds until a change can touch the test, which `scripts/areas.py` decides. An attempt on code
that is not committed is not recorded. A test that failed and then passed needs its cause in
`tests/compat/causes.toml`; with `CI=true`, the run fails without it.
"""

from __future__ import annotations

import json
import os
import subprocess
import time
import tomllib
from collections.abc import Container, Iterator, Mapping
from functools import cache
from pathlib import Path
from typing import NamedTuple

import pytest

from scripts.areas import can_touch
from ssgovern.version import __version__

CAUSES = "tests/compat/causes.toml"


class Attempt(NamedTuple):
    """One run of one test."""

    test: str
    commit: str
    version: str
    at: str
    outcome: str


def objection(cause: Mapping[str, str] | None) -> str:
    """Return why a failure with this entry of `causes.toml` blocks a release; empty if not."""
    if cause is None or not cause.get("why"):
        return f"list its cause in {CAUSES}"
    if cause.get("whose") in ("test", "library", "ours"):
        return ""
    if cause.get("whose") != "unknown":
        return "`whose` must be test, library, ours or unknown"
    if cause.get("lost") != "nothing":
        return "find its cause, or show that it lost neither data nor rights"
    return "" if cause.get("known_fault") else "name the known fault that the manual lists for it"


class Attempts:
    """The record in one file, as it concerns the checkout."""

    def __init__(self, config: pytest.Config, path: Path) -> None:
        self._root, self._path = config.rootpath, path
        self._is_worker = hasattr(config, "workerinput")
        self._commit = self._git("rev-parse", "--short=9", "HEAD").strip()
        self._changed_since = cache(self._read_changes)
        self._outcomes: dict[str, str] = {}

    def _git(self, *arguments: str) -> str:
        return subprocess.check_output(
            ["git", *arguments], cwd=self._root, text=True, stderr=subprocess.DEVNULL
        )

    def _read_changes(self, commit: str) -> list[str] | None:
        """Return the files in which the checkout differs from a commit; None if that is unknown."""
        try:
            changed = self._git("diff", "--name-only", "--no-renames", commit, "--")
        except subprocess.CalledProcessError:
            return None
        return (changed + self._git("ls-files", "--others", "--exclude-standard")).splitlines()

    def _is_current(self, test: str, commit: str) -> bool:
        changed, file = self._changed_since(commit), test.partition("::")[0]
        return changed is not None and not any(can_touch(path, file) for path in changed)

    def _read(self) -> list[Attempt]:
        lines = self._path.read_text().splitlines() if self._path.exists() else []
        attempts = (Attempt(**json.loads(line)) for line in lines)
        return [attempt for attempt in attempts if attempt.version == __version__]

    def _passed(self) -> set[str]:
        last = {attempt.test: attempt for attempt in self._read() if attempt.outcome != "skipped"}
        passes = (attempt for attempt in last.values() if attempt.outcome == "passed")
        return {
            attempt.test for attempt in passes if self._is_current(attempt.test, attempt.commit)
        }

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(
        self, config: pytest.Config, items: list[pytest.Item]
    ) -> None:
        passed = set() if config.getoption("--again") else self._passed()
        config.hook.pytest_deselected(
            items=[item for item in items if _name(item.nodeid) in passed]
        )
        items[:] = [item for item in items if _name(item.nodeid) not in passed]

    def pytest_sessionstart(self) -> None:
        # Edits during a long run must not change what it is said to have tested.
        self._changed_since(self._commit)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        test = _name(report.nodeid)
        if not report.passed and self._outcomes.get(test) != "failed":
            self._outcomes[test] = report.outcome
        if report.when != "teardown":
            return
        outcome = self._outcomes.pop(test, "passed")
        if not self._is_worker and self._is_current(test, self._commit):
            attempt = Attempt(test, self._commit, __version__, time.strftime("%F %T"), outcome)
            self._path.parent.mkdir(parents=True, exist_ok=True)
            with self._path.open("a") as record:
                record.write(json.dumps(attempt._asdict()) + "\n")

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        passed = self._passed()
        if session.exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED and passed:
            session.exitstatus = pytest.ExitCode.OK
        is_blocked = any(objection(cause) for _, cause in self._mended(passed))
        if is_blocked and os.environ.get("CI") == "true":
            session.exitstatus = pytest.ExitCode.TESTS_FAILED

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        passed = self._passed()
        terminalreporter.write_line(f"Tests that have passed on this code: {len(passed)}")
        for failure, cause in self._mended(passed):
            told = objection(cause) or "{whose}: {why}".format_map(cause or {})
            terminalreporter.write_line(f"{failure.test} failed on {failure.commit}; {told}")

    def _mended(self, passed: Container[str]) -> Iterator[tuple[Attempt, dict[str, str] | None]]:
        """Yield the failures of tests that have passed since, each with its listed cause."""
        listed = tomllib.loads((self._root / CAUSES).read_text()).get("failure", [])
        causes = {(attempt["test"], attempt["commit"]): attempt for attempt in listed}
        failures = {
            (attempt.test, attempt.commit): attempt
            for attempt in self._read()
            if attempt.outcome == "failed"
        }
        yield from (
            (attempt, causes.get(key))
            for key, attempt in failures.items()
            if attempt.test in passed
        )


def _name(node_id: str) -> str:
    """Remove the group that xdist appends."""
    name, at, group = node_id.rpartition("@")
    return name if at and "]" not in group else node_id


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--attempts", type=Path, help="record in this file, and resume from it")
    parser.addoption("--again", action="store_true", help="also run the tests that have passed")


def pytest_configure(config: pytest.Config) -> None:
    path = config.getoption("--attempts")
    # A source package has no commits to which a pass could belong.
    if path is not None and (config.rootpath / ".git").exists():
        config.pluginmanager.register(Attempts(config, path))
