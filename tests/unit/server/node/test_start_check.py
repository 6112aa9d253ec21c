"""`server --check` rejects the same setups as a start, but tolerates a running node."""

from __future__ import annotations

import asyncio
import os
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest
from support.ports import free_port

from ssgovern.errors import ConfigError
from ssgovern.model import NodeId
from ssgovern.runtime.real import RealDisk
from ssgovern.server.node.config.keys import ServerConfig
from ssgovern.server.node.config.load import load_config
from ssgovern.server.node.membership import identity
from ssgovern.server.node.membership.identity import Identity
from ssgovern.server.node.start_check import CANNOT_FOUND, RUNS, check_start


def config_of(data_dir: Path, **said: str) -> ServerConfig:
    flags: dict[str, str | bool | None] = {"listen.port": "0", "data_dir": str(data_dir)}
    return load_config(None, {}, {**flags, **{k.replace("__", "."): v for k, v in said.items()}})


def files_in(directory: Path) -> list[str]:
    return sorted(str(path) for path in directory.rglob("*"))


def test_a_valid_setup_passes_and_leaves_no_trace(tmp_path: Path) -> None:
    """Checking a valid setup succeeds and leaves no files or directories."""
    config = config_of(
        tmp_path / "new" / "data", log__style="files", log__dir=str(tmp_path / "log")
    )
    assert check_start(config) == ""
    assert files_in(tmp_path) == []


def test_all_startup_faults_are_reported_together(tmp_path: Path) -> None:
    """Faults in certificates, directories, access and ports are reported together."""
    (tmp_path / "file").touch()
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        config = config_of(
            tmp_path / "data",
            tls__cert="no.pem",
            tls__key="no.key",
            log__style="files",
            log__dir=str(tmp_path / "file"),
            listen__host="127.0.0.1,0.0.0.0",
            http__port=str(port),
        )
        with pytest.raises(ConfigError) as caught:
            check_start(config)
    first, tls, log, access, http = caught.value.message.splitlines()
    assert "would not start" in first
    assert "no.pem: cannot be read" in tls
    assert "is no directory" in log
    assert "no admin is set up for this node" in access
    assert f"http.port = {port}: cannot listen there" in http


def test_a_directory_of_another_node_is_refused(tmp_path: Path) -> None:
    """The check rejects a data directory that belongs to another node id."""

    async def make() -> None:
        disk = RealDisk(str(tmp_path))
        await identity.create(disk, Identity(b"c" * 16, NodeId(7), b"u" * 16))
        await disk.close()

    asyncio.run(make())
    before = files_in(tmp_path)
    with pytest.raises(ConfigError, match="belongs to node 7, not to node 1"):
        check_start(config_of(tmp_path))
    assert check_start(config_of(tmp_path, node__id="7")) == ""
    assert files_in(tmp_path) == before


def test_a_candidate_needs_an_admin_only_if_it_brings_data(tmp_path: Path) -> None:
    """Regression: an empty candidate was refused, although it waits for the restored node."""
    config = config_of(
        tmp_path,
        node__id="1",
        listen__host="0.0.0.0",
        listen__trusted_network="true",
        listen__port=str(port := free_port()),
        listen__advertise=f"10.99.0.1:{port}",
        http__port="0",
        cluster__candidates=f"1@10.99.0.1:{port},2@10.99.0.2:7420,3@10.99.0.3:7420",
        cluster__secret="0123456789abcdef" * 4,
    )
    assert check_start(config) == CANNOT_FOUND

    async def make() -> None:
        disk = RealDisk(str(tmp_path))
        await identity.create(disk, Identity(b"c" * 16, NodeId(1), b"u" * 16))
        await disk.close()

    asyncio.run(make())
    with pytest.raises(ConfigError, match="no admin is set up"):
        check_start(config)


def test_a_node_that_runs_is_no_fault(tmp_path: Path) -> None:
    """The check passes while a running node holds the data directory."""

    async def body() -> str:
        disk = RealDisk(str(tmp_path))
        try:
            return await asyncio.to_thread(check_start, config_of(tmp_path, listen__port="1"))
        finally:
            await disk.close()

    assert asyncio.run(body()) == RUNS


@pytest.mark.stage("privileged")
@pytest.mark.skipif(os.geteuid() != 0, reason="needs to become another user")
@pytest.mark.parametrize("mode", [0o755, 0o700])
def test_a_directory_that_another_user_has_is_refused(mode: int) -> None:
    """The check rejects a directory that the current user cannot write or enter."""
    program = (
        "import os, sys\n"
        "from ssgovern.server.node.config.load import load_config\n"
        "from ssgovern.server.node.start_check import check_start\n"
        "os.setgid(65534); os.setuid(65534)\n"
        "check_start(load_config(None, {}, {'listen.port': '0', 'data_dir': sys.argv[1]}))\n"
    )
    # Not below pytest's own directories, which are closed to other users.
    with tempfile.TemporaryDirectory() as outer:
        os.chmod(outer, mode)
        done = subprocess.run(
            [sys.executable, "-c", program, f"{outer}/data"], capture_output=True, text=True
        )
    assert f"this user cannot write {outer}" in done.stderr
