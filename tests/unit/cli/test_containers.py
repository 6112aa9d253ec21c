"""The image, Compose files and manifests match the command, its settings and each other.

No container runs here; `make test-image` does that.
"""

from __future__ import annotations

import os
import re
import shlex
import socket
import subprocess
import sys
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

import click
import pytest
import yaml
from support.pods import MANIFESTS, documented, manifests, plain_manifest

import ssgovern
from ssgovern.capabilities.telemetry.child import is_wanted
from ssgovern.cli.admin.pod_secret import PodSecret
from ssgovern.cli.app import LazyGroup, app
from ssgovern.cli.options import Target
from ssgovern.errors import ConfigError
from ssgovern.runtime.container import cores_max, describe_probe, memory_bytes_max
from ssgovern.server.node.bootstrap import founder_id, with_id
from ssgovern.server.node.config.keys import ServerConfig
from ssgovern.server.node.config.load import load_config
from ssgovern.server.node.tls.requirement import credential_hosts, require_tls

ROOT = Path(__file__).parents[3]
DOCKERFILE = ROOT / "Dockerfile"
NACOS = ROOT / "deploy/compose/nacos.yaml"
ONE = ROOT / "deploy/compose/one-node.yaml"
THREE = ROOT / "deploy/compose/three-nodes.yaml"
LABELS = {"app.kubernetes.io/name": "ss-govern"}


def instructions() -> list[tuple[str, str]]:
    """Return the instructions of the Dockerfile, each in one line."""
    text = re.sub(r"^\s*#.*\n", "", DOCKERFILE.read_text("utf-8"), flags=re.MULTILINE)
    lines = text.replace("\\\n", " ").splitlines()
    return [(line.split()[0], line.partition(" ")[2]) for line in lines if line.strip()]


def image_variables() -> dict[str, str]:
    (said,) = (text for name, text in instructions() if name == "ENV")
    return dict(part.split("=", 1) for part in shlex.split(said))


def copied() -> Iterator[str]:
    """Yield the source paths that the image copies."""
    for name, text in instructions():
        if name == "COPY" and not text.startswith("--from"):
            yield from text.split()[:-1]


def parse(*arguments: str) -> None:
    """Parse a command as the program would, without running it."""
    command: click.Command = LazyGroup()
    rest = list(arguments)
    while isinstance(command, click.Group):
        found = command.get_command(click.Context(command), rest.pop(0))
        assert found is not None, arguments
        command = found
    command.make_context("ss-govern", rest)


def services(file: Path) -> dict[str, dict[str, Any]]:
    found: dict[str, dict[str, Any]] = yaml.safe_load(file.read_text("utf-8"))["services"]
    return found


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a directory with the access files that a cluster's nodes share."""
    place = tmp_path_factory.mktemp("shared")
    with pytest.raises(SystemExit) as ended:
        app.main(["access", "init", "--cluster", "--write", str(place)])
    assert not ended.value.code
    return place


def configured(service: dict[str, Any], shared: Path | None) -> ServerConfig:
    """Return the configuration of a node in a container. Raises ConfigError."""
    said = {key: str(value) for key, value in service.get("environment", {}).items()}
    if shared is not None:
        assert Path(said["SS_GOVERN_CONFIG"]) == Path("/etc/ss-govern/cluster.toml")
        assert Path(said["SS_GOVERN_TOKEN_FILE"]) == Path("/etc/ss-govern/admin.token")
    config = load_config(shared and shared / "cluster.toml", {**image_variables(), **said}, {})
    return with_id(config, founder_id(config)) if config.needs_id else config


# --- the image -------------------------------------------------------------------------------


def test_the_build_context_is_complete(tmp_path: Path) -> None:
    """The copied files exist, are in the build context and suffice to build the package."""
    let_in = {
        line[1:] for line in (ROOT / ".dockerignore").read_text().splitlines() if line[:1] == "!"
    }
    assert set(copied()) == let_in
    for name in let_in - {"deploy/healthcheck.py"}:
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).symlink_to(ROOT / name)
    command = [sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", "dist"]
    # tests/integration/registry/test_release.py compiles the hot path, which takes seconds.
    pure = {**os.environ, "SS_GOVERN_PURE_PYTHON": "1"}
    done = subprocess.run(
        command, cwd=tmp_path, env=pure, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr


def ports_of(config: ServerConfig) -> set[int]:
    """Return the ports of a node, and of its collector if it runs one."""
    telemetry = config.section("telemetry")
    collector = {telemetry.http_port, telemetry.grpc_port} if is_wanted(config) else set()
    return {config.listen.port, config.http.port, *collector}


def test_the_image_runs_a_reachable_node_as_non_root() -> None:
    """The image runs as non-root with a valid command, valid settings and the node's ports."""
    found = dict(instructions())
    entry, command = yaml.safe_load(found["ENTRYPOINT"]), yaml.safe_load(found["CMD"])
    assert entry == ["tini", "-s", "--", "ss-govern"]
    parse(*command)
    config = configured({}, None)
    assert set(map(int, found["EXPOSE"].split())) == ports_of(config)
    assert config.data_dir == found["VOLUME"] == found["WORKDIR"]
    assert found["USER"] == "10001:10001"


def test_the_image_does_not_trust_the_network_by_itself() -> None:
    """Only the operator knows where its ports are published."""
    config = configured({}, None)
    with pytest.raises(ConfigError, match="SS_GOVERN_LISTEN_TRUSTED_NETWORK=true"):
        require_tls(config, credential_hosts(config))


def test_the_image_has_curl_for_health_checks() -> None:
    """Compose files for Nacos check its health with curl."""
    assert "curl" in dict(instructions())["RUN"].split()


def test_the_health_check_ignores_a_proxy(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The check asks the node itself and reports its answer, whatever `http_proxy` says."""

    class Node(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(statuses.pop(0) if self.path == "/healthz/live" else 404)
            self.end_headers()

    statuses = [200, 503]
    with HTTPServer(("127.0.0.1", 0), Node) as node, socket.socket() as closed:
        node.timeout = 60
        closed.bind(("127.0.0.1", 0))
        monkeypatch.setenv("SS_GOVERN_PROBE_FILE", str(tmp_path / "probe"))
        describe_probe("0.0.0.0", node.server_port, "/healthz/live")
        environment = {
            **os.environ,
            "http_proxy": f"http://127.0.0.1:{closed.getsockname()[1]}",
        }
        codes = []
        for _ in range(2):
            command = [sys.executable, ROOT / "deploy/healthcheck.py"]
            with subprocess.Popen(command, env=environment) as check:
                node.handle_request()
            codes.append(check.returncode)
    assert (codes, statuses) == ([0, 1], [])


@pytest.mark.parametrize(
    ("settings", "host"),
    [
        ({}, "0.0.0.0"),
        ({"listen.host": "10.0.0.1"}, "10.0.0.1"),
        ({"eureka.host": "127.0.0.1"}, "127.0.0.1"),
        ({"eureka.anonymous_roles": "reader"}, "127.0.0.1"),
        ({"in_container": "false"}, "127.0.0.1"),
    ],
)
def test_a_port_of_the_image_is_reachable(settings: dict[str, str], host: str) -> None:
    """It follows the native port, unless it has a host, or would give rights to strangers."""
    config = load_config(None, image_variables(), {"eureka.port": "8761", **settings})
    assert config.protocols["eureka"].host == host


@pytest.mark.parametrize(
    ("groups", "files", "limits"),
    [
        ("0::/", {"cpu.max": "150000 100000", "memory.max": "4096"}, (2, 4096)),
        ("0::/a", {"a/cpu.max": "max 100000", "a/memory.max": "max"}, (0, 0)),
        (
            "0::/a/b",
            {
                "a/cpu.max": "2 1",
                "a/b/cpu.max": "3 1",
                "a/memory.max": "7",
                "a/b/memory.max": "max",
            },
            (2, 7),
        ),
        ("0::/a/b", {"a/cpu.max": "3 1", "a/b/cpu.max": "1 1", "c/memory.max": "7"}, (1, 0)),
        (
            "4:memory:/a/b",
            {"memory/a/memory.limit_in_bytes": "7", "memory/a/b/memory.limit_in_bytes": "9" * 19},
            (0, 7),
        ),
        ("4:memory:/docker/1", {"memory/memory.limit_in_bytes": "4096"}, (0, 4096)),
        ("3:cpu,cpuacct:/", {"cpu/cpu.cfs_quota_us": "50", "cpu/cpu.cfs_period_us": "100"}, (1, 0)),
        ("3:cpu:/", {"cpu/cpu.cfs_quota_us": "-1", "cpu/cpu.cfs_period_us": "100"}, (0, 0)),
    ],
)
def test_limits_are_read(
    tmp_path: Path, groups: str, files: dict[str, str], limits: tuple[int, int]
) -> None:
    """Both versions of cgroups are understood, with and without a limit, also on a parent."""
    tree = {"proc/self/cgroup": groups} | {f"sys/fs/cgroup/{k}": v for k, v in files.items()}
    for name, text in tree.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"{text}\n")
    assert (cores_max(tmp_path), memory_bytes_max(tmp_path)) == limits


def test_no_message_names_a_public_index() -> None:
    """A stranger could publish a package with our name there."""
    sources = (path for kind in ("py", "html", "sh") for path in (ROOT / "src").rglob(f"*.{kind}"))
    assert not [path for path in sources if b"ss-govern[" in path.read_bytes()]


# --- Compose ---------------------------------------------------------------------------------


@pytest.mark.parametrize("file", [ONE, THREE], ids=lambda file: file.stem)
def test_compose_publishes_node_ports_on_loopback_only(file: Path, shared: Path) -> None:
    """Every node has a valid configuration, and all of its ports are published."""
    published, listening, volumes = set(), set(), set()
    for name, service in services(file).items():
        volumes |= {
            volume.partition(":")[0]
            for volume in service.get("volumes", ())
            if isinstance(volume, str)
        }
        for port in service.get("ports", ()):
            host, outside, inside = port.split(":")
            assert (host, outside) == ("127.0.0.1", inside)
            published.add(int(inside))
        if name.startswith("node"):
            config = configured(service, shared if file is THREE else None)
            listening |= ports_of(config)
            assert service["read_only"]
        if "command" in service:
            parse(*service["command"].split())
    assert published == listening
    assert volumes == set(yaml.safe_load(file.read_text("utf-8"))["volumes"])


@pytest.mark.parametrize("file", [NACOS, ONE, THREE], ids=lambda file: file.stem)
def test_compose_builds_its_image_once(file: Path) -> None:
    """One service builds the image, and the others never fetch that name from a registry."""
    (builder,) = (service for service in services(file).values() if "build" in service)
    assert (file.parent / builder["build"] / "Dockerfile").exists()
    for service in services(file).values():
        assert service == builder or (service["image"], service["pull_policy"]) == (
            "ss-govern",
            "never",
        )


@pytest.mark.parametrize("file", [NACOS, ONE], ids=lambda file: file.stem)
def test_a_single_node_writes_backups_to_its_second_volume(file: Path) -> None:
    """Regression: the volume was mounted, and stayed empty."""
    (service,) = services(file).values()
    assert f"backups:{configured(service, None).backup.dir}" in service["volumes"]


@pytest.mark.parametrize("file", [NACOS, ONE], ids=lambda file: file.stem)
def test_a_single_node_without_tls_is_published_on_loopback(file: Path) -> None:
    """That makes its statement about the network true."""
    (service,) = services(file).values()
    assert configured(service, None).listen.trusted_network
    assert all(port.startswith("127.0.0.1:") for port in service["ports"])


def test_the_nodes_of_compose_are_its_candidates(shared: Path) -> None:
    """Each Compose node has the address given in the candidate list."""
    configs = [configured(s, shared) for n, s in services(THREE).items() if n.startswith("node")]
    assert len(configs) == 3
    for config in configs:
        here = {candidate.node_id: candidate.address.port for candidate in config.candidates}
        assert here[config.node.id] == config.listen.port
        assert len(here) == 3


# --- Kubernetes ------------------------------------------------------------------------------


def test_the_manifests_agree_with_each_other() -> None:
    """All references to ports, volumes, services and labels resolve."""
    found = manifests()
    stateful = found["StatefulSet", "ss-govern"]["spec"]
    pod = stateful["template"]
    (container,) = pod["spec"]["containers"]
    ports = {port["name"]: port["containerPort"] for port in container["ports"]}
    config = configured({}, None)
    assert ports == {"native": config.listen.port, "http": config.http.port}

    assert pod["metadata"]["labels"] == stateful["selector"]["matchLabels"] == LABELS
    assert found["PodDisruptionBudget", "ss-govern"]["spec"]["selector"]["matchLabels"] == LABELS
    for name in ("ss-govern", "ss-govern-nodes"):
        spec = found["Service", name]["spec"]
        assert spec["selector"] == LABELS
        assert {port["port"] for port in spec["ports"]} <= set(ports.values())
        assert {port["targetPort"] for port in spec["ports"]} <= set(ports)
    assert ("Service", stateful["serviceName"]) in found

    mounted = {mount["name"] for mount in container["volumeMounts"]}
    claimed = {template["metadata"]["name"] for template in stateful["volumeClaimTemplates"]}
    assert mounted == claimed | {volume["name"] for volume in pod["spec"]["volumes"]}
    for probe in ("livenessProbe", "readinessProbe"):
        assert container[probe]["httpGet"]["port"] == "http"
    assert container["image"] == f"ss-govern:{ssgovern.__version__}"


@pytest.mark.parametrize("name", ["ss-govern", "ss-govern-collector"])
@pytest.mark.parametrize(
    ("variant", "choice"),
    [("tls", "SS_GOVERN_TLS_CERT"), ("trusted-network", "SS_GOVERN_LISTEN_TRUSTED_NETWORK")],
)
def test_a_manifest_makes_one_choice(variant: str, choice: str, name: str) -> None:
    """It ships no key, and gives only the nodes the admin's token."""
    found = manifests(plain_manifest(variant))
    pod = found["StatefulSet", name]["spec"]["template"]["spec"]
    variables = {variable["name"] for variable in pod["containers"][0]["env"]}
    assert variables & {"SS_GOVERN_TLS_CERT", "SS_GOVERN_LISTEN_TRUSTED_NETWORK"} == {choice}
    assert ("admin.token" in str(pod)) == (name == "ss-govern")
    assert "Secret" not in {kind for kind, _ in found}


def test_the_upgrade_of_0_9_applies_no_manifest() -> None:
    """`kubectl apply -f deploy/kubernetes/` must neither turn TLS on nor waive it."""
    assert all(path.is_dir() for path in MANIFESTS.iterdir())


def test_the_chart_has_the_package_s_version() -> None:
    """`make manifests` was run for this version."""
    chart = ROOT / "deploy/helm/ss-govern"
    assert yaml.safe_load((chart / "Chart.yaml").read_text())["appVersion"] == ssgovern.__version__


def test_the_steps_for_kubernetes_create_the_namespace(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The command and the manual both do so, because `kubectl apply` fails without it."""
    with pytest.raises(SystemExit):
        app.main([*documented("--ports nacos\n").split()[1:], f"--out={tmp_path}"])
    assert documented("kubectl create namespace") in capsys.readouterr().out


def test_an_applications_secret_gets_no_key_from_the_file_of_the_ca(tmp_path: Path) -> None:
    """Some PEM files hold a certificate together with its key."""
    key, ca = (
        f"-----BEGIN {label}-----\nAA==\n-----END {label}-----\n"
        for label in ("PRIVATE KEY", "CERTIFICATE")
    )
    (tmp_path / "ca.pem").write_text(ca + key + ca)
    tls = ssgovern.Tls(str(tmp_path / "ca.pem"))
    target = Target("a:7420", "default", None, 1, json=False, debug=False, tls=tls)
    assert PodSecret.of("cart", target).files == {"ca.crt": (ca + ca).encode()}
