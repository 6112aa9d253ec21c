"""A governed program keeps its lists on disk without being asked to."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

from support.ports import free_port
from support.proxies import running_site
from support.waiting import wait_until

from ssgovern import blocking

_PROGRAM = """
from ssgovern.sdk.calls.governor import governor_of
print(len(governor_of().find_blocking("orders").instances))
governor_of().close()
"""


def test_a_program_that_restarts_in_an_outage_finds_its_services(tmp_path: Path) -> None:
    """Also without a usable home; but never in the lists of another token or cluster."""

    def run(prelude: str = "", **variables: str) -> tuple[int, str]:
        given = {"HOME": str(tmp_path), "TMPDIR": str(tmp_path), "SS_GOVERN_REPORT": "off"}
        given |= {"SS_GOVERN_SERVER": site.node.address, **variables}
        command = [sys.executable, "-c", prelude + _PROGRAM]
        done = subprocess.run(command, env=given, capture_output=True, text=True, check=True)
        return int(done.stdout), done.stderr

    (no_home := tmp_path / "file").touch()
    with running_site() as site, blocking.connect(site.node.address) as registry:
        registry.register("orders", host="127.0.0.1", port=80)
        assert run() == run(HOME=str(no_home)) == (1, "")
    assert run()[0] == run(HOME=str(no_home))[0] == 1
    assert run(SS_GOVERN_TOKEN="other")[0] == 0
    assert run(SS_GOVERN_SERVER=f"127.0.0.1:{free_port()}")[0] == 0
    assert run(SS_GOVERN_CACHE_DIR="off")[0] == run("import pytest")[0] == 0
    (tmp_path / f"ss-govern-lists-{os.geteuid()}").chmod(0o777)
    count, said = run(HOME=str(no_home))
    assert (count, "SS_GOVERN_CACHE_DIR" in said) == (0, True)


def test_a_reader_writes_the_cache_once_the_writer_has_ended(tmp_path: Path) -> None:
    """In a graceful reload, all new workers start while an old one still holds the directory."""
    with running_site() as site:
        address = site.node.address
        with blocking.connect(address, cache_dir=tmp_path) as old:
            old.register("web", host="127.0.0.1", port=80)
            with blocking.connect(address, cache_dir=tmp_path) as new:
                new.register("orders", host="127.0.0.1", port=80)
                with new.subscribe("orders"):
                    old.close()
                    wait_until(lambda: any(tmp_path.glob("*.list")))
