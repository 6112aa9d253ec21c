"""A pytest plugin that names a failure at once, and keeps it from breaking the next tests."""

from __future__ import annotations

import sys
from collections.abc import Generator

import pytest

_HAS_FAILED = pytest.StashKey[bool]()


class _FailureNames:
    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.failed:
            crash = getattr(report.longrepr, "reprcrash", None)
            reason = (crash.message if crash else report.longreprtext).partition("\n")[0]
            # scripts/test.sh holds back the standard output of a stage that runs beside another.
            print(f"\n==> FAILED in {report.when}: {report.nodeid}: {reason:.200}", file=sys.stderr)


def pytest_configure(config: pytest.Config) -> None:
    # Workers send their reports to the main process.
    if not hasattr(config, "workerinput"):
        config.pluginmanager.register(_FailureNames())


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item,
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if report.failed and report.when == "call":
        item.stash[_HAS_FAILED] = True
    return report


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_teardown(item: pytest.Item) -> None:
    """After a failure, end all shared fixtures: the test may have left their nodes broken."""
    if _HAS_FAILED in item.stash:
        # pytest does this after the last test, and has no public call for it.
        item.session._setupstate.teardown_exact(None)
