"""The built image, the tools beside it, and a real Nacos client."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

from build_image import BUILT, ROOT
from support.containers import Image
from support.hosts import Hosts
from support.waiting import wait_until


def image() -> Image:
    described = json.loads((BUILT / "image.json").read_text())
    config = described["Docker"]["config"] if "Docker" in described else described
    variables = dict(each.split("=", 1) for each in config["Env"])
    root = (BUILT / "rootfs").resolve()
    return Image(root, variables, config["Entrypoint"], config["Healthcheck"]["Test"][1:])


def tool(name: str, *arguments: object) -> str:
    command = [str(BUILT / "tools/bin" / name), *map(str, arguments)]
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout


def network(stack: ExitStack, count: int) -> Hosts:
    hosts = Hosts(count)
    stack.callback(hosts.remove)
    assert not hosts.build()
    return hosts


def use_nacos(launcher: Sequence[str], address: str, folder: Path, password: str = "") -> None:
    """Wait until Nacos's Python client has registered, and has read `greeting=hello`."""
    program = (ROOT / "examples/clients/python/with_nacos_grpc.py").read_text()
    if password:
        program = program.replace(".build()", f'.username("nacos").password({password!r}).build()')
    command = [
        *launcher,
        "env",
        f"NACOS_ADDR={address}",
        BUILT / "client/bin/python",
        "-c",
        program,
    ]
    output = folder / "nacos-client.log"
    with (
        output.open("w") as log,
        subprocess.Popen(command, cwd=folder, stdout=log, stderr=log) as client,
    ):
        try:
            for line in ("orders: 127.0.0.1:8013", "config: greeting=hello"):
                wait_until(lambda line=line: line in output.read_text(), output.read_text, 90)
        finally:
            client.kill()
