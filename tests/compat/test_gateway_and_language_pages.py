"""The examples on the pages about the gateway and other languages work as written."""

from __future__ import annotations

import os
import re
import shutil
import signal
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from harness.pages import ROOT
from installers.telemetry import TOOLS, is_installed
from support.tutorials import Reader

from ssgovern.gateway.envoy.directory import try_lock

_TRACE_ID = "[0-9a-f]{32}"
_NEWEST_TRACE = f"$(ss-govern telemetry traces --limit 1 2> /dev/null | grep -oE '{_TRACE_ID}')"
_VARYING = re.compile(rf"{_TRACE_ID}  \S+ \S+|[\d.]+ m?s\b|\d+ +[\d.]+/s +\d+")
_STOP = "```console\n$ kill $(jobs -p); wait\n```\n"


class _Reader(Reader):
    """Also saves files that begin with `// NAME`, and accepts other ids, times and counts."""

    def _read(self, language: str, text: str) -> None:
        if name := re.match(r"// (\w+\.\w+)\n", text):
            (self._folder / name[1]).write_text(text)
        super()._read(language, text)

    def _check(self, command: str, shown: str, *, is_repeated: bool) -> None:
        super()._check(
            re.sub(_TRACE_ID, _NEWEST_TRACE, command),
            _VARYING.sub("...", shown),
            is_repeated=is_repeated or command.startswith("ss-govern rules explain"),
        )


@pytest.fixture
def folder() -> Iterator[Path]:
    # pytest's directories are too long for sockets.
    with tempfile.TemporaryDirectory(prefix="page") as path:
        yield Path(path)
        for file in Path(path).rglob("envoy.pid"):
            with file.open() as lock:
                if not try_lock(lock.fileno()):
                    os.kill(int(lock.read()), signal.SIGKILL)


def follow(page: str, folder: Path, **variables: str) -> None:
    (copy := folder / "page.md").write_text(
        (ROOT / "docs" / page).read_text("utf-8") + _STOP, "utf-8"
    )
    _Reader(folder).follow(str(copy), {"SS_GOVERN_STATE_DIR": str(folder), **variables})


@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    "page",
    [
        "en/guides/gateway/routes.md",
        "en/guides/gateway/authentication.md",
        "en/guides/services/any-language.md",
    ],
)
def test_every_command_prints_what_the_page_shows(page: str, folder: Path) -> None:
    """With only the ports replaced, every command succeeds and has the printed output."""
    follow(page, folder)


@pytest.mark.timeout(900)
@pytest.mark.skipif(
    not (is_installed("go-grpc-page") and is_installed("node-grpc-page")),
    reason="the page's libraries are not installed",
)
def test_go_and_node_register_obey_a_rule_and_share_a_trace(folder: Path) -> None:
    """gRPC for Node.js once rejected the bootstrap of `--xds`, so all its calls failed."""
    for name in ("go.mod", "go.sum"):
        shutil.copy(TOOLS / "go-grpc-page" / name, folder)
    (folder / "node_modules").symlink_to(TOOLS / "node-grpc-page/node_modules")
    follow("en/guides/services/grpc.md", folder, SS_GOVERN_TELEMETRY_START="auto")
