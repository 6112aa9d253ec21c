"""Each TLS recipe of the manual connects to its node, and refuses a wrong CA or host name."""

from __future__ import annotations

import json
import os
import re
import shutil
import ssl
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

import httpx
import pytest
from harness.pages import ROOT
from harness.programs import ISOLATED, START_S_MAX, Program
from harness.tls_recipes import PROOF, RECIPES, Recipe
from installers.tls import BUILT
from support.forked import run_forked
from support.waiting import wait_until

import ssgovern

pytestmark = [
    pytest.mark.skipif(not (BUILT / "consul-go").exists(), reason="the probes are not built"),
    pytest.mark.skipif(not ISOLATED, reason="needs the usual ports in a network namespace"),
    pytest.mark.timeout(3 * START_S_MAX),
]

NAMED, UNNAMED = "127.0.0.1", "127.0.0.2"
"""The node listens on both addresses, but its certificate names only the first."""
_HOST_NAMES = {NAMED: "localhost", UNNAMED: "127.2"}
"""The resolver reads the short form as an address, while libraries take it for a name."""
_REFUSALS = {
    "wrong-ca": "PKIX path|unknown authority|unable to (get local issuer|verify the first)"
    "|certificate verify failed|CERTIFICATE_VERIFY_FAILED|not trusted|trusted CA",
    "wrong-host": "No subject alternative names? matching|doesn't match|does not match"
    "|Failed to verify both|valid for [^\n]*not 127|address mismatch|not in peer certificate"
    "|no alternative certificate subject name|Hostname Verification|is not for 127",
}
"""How the libraries word a refusal, so that a failure for another reason does not pass."""
_PORTS = {"nacos": 8848, "eureka": 8761, "consul": 8500, "zookeeper": 2181, "spring-config": 8888}
_PORTS |= {"http": 7421, "telemetry-skywalking": 11800}


class SecuredNode(NamedTuple):
    folder: Path
    token: str
    admin: dict[str, str]


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SecuredNode]:
    folder = tmp_path_factory.mktemp("tls")
    for name in ("ours", "strangers"):
        made = run_forked("tls", "init", f"--out={folder}/{name}", f"--hosts=localhost,{NAMED}")
        assert made.returncode == 0
    founded = json.loads(run_forked("access", "init", f"-d{folder}/data", "--json").stdout)
    admin = {"SS_GOVERN_TOKEN": founded["token"], "SS_GOVERN_TLS_CA": f"{folder}/ours/ca.pem"}
    flags = [f"--{name}-port={port}" for name, port in _PORTS.items()]
    hosts = (*_PORTS.keys() - {"telemetry-skywalking"}, "telemetry")
    flags += [f"--{name}-host=0.0.0.0" for name in hosts]
    flags += [f"--tls-cert={folder}/ours/node-1.pem", f"--tls-key={folder}/ours/node-1.key"]
    flags += [f"--tls-ca={folder}/ours/ca.pem", "--host=0.0.0.0", "--port=7420"]
    flags += ["--telemetry-start=always", "--telemetry-free-bytes=0"]
    server = Program(
        f"exec {Path(sys.executable).parent}/ss-govern server -d data {' '.join(flags)}",
        *(folder, {}, folder / "node.log"),
    )
    with ExitStack() as stack:
        stack.callback(server.kill)
        secured = SecuredNode(folder, "", admin)
        wait_until(lambda: bool(command(secured, "telemetry status")), server.log.read_text, 180)
        (folder / "orders.properties").write_text(f"greeting={PROOF}\n")
        command(secured, f"config publish {folder}/orders.properties")
        registry = stack.enter_context(
            ssgovern.blocking.connect(
                f"{NAMED}:7420", tls=admin["SS_GOVERN_TLS_CA"], token=founded["token"]
            )
        )
        for name in (PROOF, "stock"):
            registry.register(name, host=NAMED, port=9, metadata={"proof": PROOF})
        roles = "--role registrar --role config-reader"
        yield secured._replace(token=command(secured, f"access tokens create {roles}").strip())


def command(node: SecuredNode, words: str) -> str:
    done = run_forked(*words.split(), env={**os.environ, **node.admin})
    if done.returncode:
        raise ConnectionError(done.stderr)
    return done.stdout


def collected(node: SecuredNode, kind: str) -> str:
    trust = ssl.create_default_context(cafile=node.admin["SS_GOVERN_TLS_CA"])
    headers = {"authorization": f"Bearer {node.admin['SS_GOVERN_TOKEN']}"}
    url = f"https://{NAMED}:7421/api/v1/telemetry/{kind}"
    return httpx.get(url, headers=headers, verify=trust, trust_env=False, timeout=60).text


@pytest.mark.parametrize("case", ["right", *_REFUSALS])
@pytest.mark.parametrize("recipe", RECIPES, ids=lambda recipe: recipe.name)
def test_a_recipe_trusts_only_its_node(
    node: SecuredNode, recipe: Recipe, case: str, tmp_path: Path
) -> None:
    """A library that cannot refuse is accepted only if its page says so."""
    shutil.copytree(node.folder / "ours", tmp_path, dirs_exist_ok=True)
    if case == "wrong-ca":
        shutil.copy(node.folder / "strangers/ca.pem", tmp_path)
    (tmp_path / "tls").symlink_to(".")
    name = f"{recipe.name}-{case}"
    java = f"-Xmx200m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Duser.home={tmp_path}"
    variables = {
        "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
        "HOME": str(tmp_path),
        "JAVA_HOME": str(Path(shutil.which("javac") or "").resolve().parents[1]),
        "JAVA_TOOL_OPTIONS": java,
        "ORDERS_TOKEN": node.token,
        "NAME": name,
    }
    host = UNNAMED if case == "wrong-host" else NAMED
    host = _HOST_NAMES[host] if recipe.needs_host_name else host
    script = re.sub(r"\bnode\d\b", host, recipe.script)
    program = Program(script, tmp_path, variables, tmp_path / "output.log")

    def said() -> str:
        return "\n".join(path.read_text("utf-8", "replace") for path in tmp_path.rglob("*.log"))

    def has_connected() -> bool:
        if recipe.sends:
            listed = collected(node, recipe.sends.replace("$NAME", name))
            return recipe.proof.replace("$NAME", name) in listed
        return recipe.proof in program.log.read_text("utf-8", "replace")

    def has_refused() -> bool:
        return case != "right" and bool(re.search(_REFUSALS[case], said()))

    def has_ended() -> bool:
        return not program.is_running or (bool(recipe.sends) and (has_connected() or has_refused()))

    try:
        wait_until(has_ended, said, START_S_MAX)
    finally:
        program.kill()
    if case == "right" or recipe.warning:
        assert has_connected(), said()
        assert recipe.warning in (ROOT / "docs/en/migrate/nacos.md").read_text("utf-8")
    else:
        assert (has_connected(), has_refused()) == (False, True), said()
