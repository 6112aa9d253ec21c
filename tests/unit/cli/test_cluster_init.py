"""The folders that `cluster init` writes."""

from __future__ import annotations

import json
import re
import shutil
import socket
import stat
import subprocess
import time
import tomllib
from contextlib import chdir
from pathlib import Path

import pytest
from click.testing import CliRunner

from ssgovern.capabilities.telemetry.alarms.delivery.receiver_file import parse_receivers
from ssgovern.cli.app import app
from ssgovern.errors import ConfigError
from ssgovern.server.node.access.store import founding_access
from ssgovern.server.node.config.keys import ServerConfig
from ssgovern.server.node.config.load import load_config
from ssgovern.server.node.tls.certificates import read_certificates
from ssgovern.server.node.tls.ports import read_material
from ssgovern.server.service.access import Access

THREE = "10.0.0.1 b.example [fd00::3]:7500"
ALL_PORTS = "--ports nacos,eureka,consul=18500,zookeeper,dns,seata --seata-networks 10.1.0.0/16"


def init(out: Path, arguments: str, code: int = 0) -> str:
    done = CliRunner().invoke(app, ["cluster", "init", "--out", str(out), *arguments.split()])
    assert done.exit_code == code, done.output
    return done.output


def config_in(folder: Path) -> ServerConfig:
    with chdir(folder):
        return load_config(Path("ss-govern.toml"), {}, {})


def contents(out: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in out.rglob("*") if path.is_file()}


@pytest.fixture(scope="module")
def written(tmp_path_factory: pytest.TempPathFactory) -> Path:
    out = tmp_path_factory.mktemp("init")
    said = init(out, f"{THREE} 10.0.0.4 --collector --gateway --names lb.example {ALL_PORTS}")
    assert "ssg_" not in said
    return out


def test_the_nodes_form_one_secure_cluster(written: Path) -> None:
    """They share secrets and the first token; three vote, and each has its own certificate."""
    nodes = [config_in(written / f"node-{n}") for n in (1, 2, 3, 4)]
    assert [node.is_candidate for node in nodes] == [True, True, True, False]
    assert [node.section("telemetry").start for node in nodes] == ["always", *["never"] * 3]
    assert len({(node.cluster_secrets, node.section("config").keys) for node in nodes}) == 1
    token = (written / "operator/admin.token").read_text().strip()
    for node, host in zip(nodes, ("10.0.0.1", "b.example", "fd00::3", "10.0.0.4"), strict=True):
        assert Access(lambda: 0, admin_tokens=node.admin_tokens).authenticate(token)
        assert node.section("consul").port == 18500
        (own,) = read_certificates(str(written / node.node.name / node.tls.cert))
        assert {host, "lb.example"} <= set(own.names)


def test_a_replacement_cluster_keeps_the_keys_that_a_backup_lacks(
    written: Path, tmp_path: Path
) -> None:
    """Clients trust its certificates, and it accepts the old token and decrypts old secrets."""
    assert "needs the folder `operator`" in init(tmp_path, f"10.0.1.1 --keys-from {written}", 2)
    said = init(tmp_path, f"10.0.1.1 10.0.1.2 10.0.1.3 --gateway --keys-from {written}/operator")
    assert "ss-govern restore FILE" in said
    for name in ("operator/ca.key", "operator/admin.password", "gateway/gateway.token"):
        assert (tmp_path / name).read_bytes() == (written / name).read_bytes()
    old, new = config_in(written / "node-1"), config_in(tmp_path / "node-1")
    assert (new.cluster_secrets, new.admin_tokens) == (old.cluster_secrets, old.admin_tokens)
    assert new.section("config").keys == old.section("config").keys
    assert "10.0.1.1:7420" in (tmp_path / "operator/env").read_text()


def test_secrets_are_only_where_they_are_needed(written: Path) -> None:
    """No other user can read a file, and a gateway's token is no admin's."""
    files = contents(written)
    for name, folders in {
        "ca.key": {"operator"},
        "admin.token": {"operator"},
        "admin.password": {"operator"},
        "gateway.token": {"operator", "gateway"},
        "cluster.secret": {"operator", "node-1", "node-2", "node-3", "node-4"},
    }.items():
        secret = files[written / "operator" / name].strip()
        assert {path.parent.name for path, text in files.items() if secret in text} == folders
    for folder in written.iterdir():
        assert stat.S_IMODE(folder.stat().st_mode) == 0o700
    access = Access(lambda: 0)
    access.replace(founding_access(str(written / "node-1/founding.access")))
    gateway = access.authenticate(files[written / "gateway/gateway.token"].decode().strip())
    assert gateway is not None
    assert (gateway.everywhere, set(gateway.somewhere)) == ((), {"read", "config-read", "register"})


def test_adding_a_node_changes_no_file_but_the_list(written: Path, tmp_path: Path) -> None:
    """Ids are not reused after a folder is deleted, and a retired first token does not return."""
    out = shutil.copytree(written, tmp_path / "copy")
    shutil.rmtree(out / "node-4")
    before = contents(out)
    assert "nothing was written" in init(out, THREE, code=2)
    assert contents(out) == before
    init(out, "10.0.0.5 --add")
    after = contents(out)
    assert [path.name for path in before if before[path] != after[path]] == ["nodes"]
    first, added = config_in(out / "node-1"), config_in(out / "node-5")
    assert (added.is_candidate, len(added.seeds)) == (False, 4)
    assert (added.cluster_secrets, added.access.admin_token_hash, added.section("nacos")) == (
        first.cluster_secrets,
        first.access.admin_token_hash,
        first.section("nacos"),
    )
    (out / "operator/admin.token").write_text("ssg_another_one\n")
    init(out, "10.0.0.6 --add --id 9")
    assert not config_in(out / "node-9").admin_tokens


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        ("", "name the nodes' addresses"),
        ("a a", "is taken"),
        ("a:7420 a:7421", "is taken"),
        ("0.0.0.0", "nobody can dial"),
        ("http://a", "it is a URL"),
        ("a b_c!", "b_c!"),
        ("localhost b", "loopback"),
        ("a b --zones x", "one zone for each"),
        ("a --ports etcd", "nacos, eureka"),
        ("a --ports nacos=7421", "7421 twice"),
        ("a --ports seata", "--seata-networks"),
        ("a --ports sentinel", "--sentinel-networks"),
        ("a --ports skywalking", "needs --collector"),
        ("a --add", "--add needs the --out"),
    ],
)
def test_a_mistake_writes_nothing(tmp_path: Path, arguments: str, said: str) -> None:
    """The error says what is wrong."""
    assert said in init(tmp_path, arguments, code=2)
    assert not list(tmp_path.iterdir())


def test_only_the_collector_gets_skywalkings_port(tmp_path: Path) -> None:
    """The port is a setting of the collector, and has no section of its own."""
    init(tmp_path, "a b --collector --ports skywalking")
    first, second = ((tmp_path / f"node-{n}/ss-govern.toml").read_text() for n in (1, 2))
    assert first.count("skywalking") == first.count("\nskywalking_port = 11800\n") == 1
    assert "skywalking" not in second


def test_a_damaged_founding_file_is_refused(tmp_path: Path) -> None:
    """A cluster must not be founded without the credentials that the operator holds."""
    (tmp_path / "file").write_text("x")
    for name in ("file", "missing"):
        with pytest.raises(ConfigError, match="founding_file"):
            founding_access(str(tmp_path / name))


def test_the_unit_is_the_documented_one(written: Path) -> None:
    """deploy/ has a copy for installations by hand."""
    documented = Path(__file__).parents[3] / "deploy/systemd/ss-govern.service"
    assert (written / "node-1/ss-govern.service").read_bytes() == documented.read_bytes()


@pytest.mark.stage("e2e")
@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="systemd is not installed")
def test_systemd_accepts_the_unit_of_the_gateway(written: Path, tmp_path: Path) -> None:
    """`systemd-analyze verify` reports no problem in it."""
    unit = tmp_path / "ss-govern-gateway.service"
    text = (written / "gateway" / unit.name).read_text()
    unit.write_text(text.replace("/opt/ss-govern/bin/ss-govern", "/bin/true"))
    done = subprocess.run(["systemd-analyze", "verify", unit], capture_output=True, text=True)
    assert unit.name not in done.stderr


def test_the_voting_nodes_write_backups_and_all_have_a_file_for_receivers(written: Path) -> None:
    """The file names no receiver until its examples are uncommented."""
    nodes = [config_in(written / f"node-{n}") for n in (1, 2, 3, 4)]
    assert [bool(node.section("backup").dir) for node in nodes] == [True, True, True, False]
    text = (written / "node-4" / nodes[3].section("telemetry").receivers_file).read_bytes()
    assert parse_receivers(text) == ({}, [], {})
    found = parse_receivers(re.sub(rb"(?m)^#(?! )", b"", text))
    assert (list(found.receivers), found.problems, list(found.heartbeats)) == (
        ["ops"],
        [],
        ["alive"],
    )


@pytest.mark.parametrize(
    ("line", "is_low"),
    [
        ("port = 53", True),
        ("dns.port=1023 # low", True),
        ('GATEWAY_OPTIONS="--port 8080 --tls-port=443"', True),
        ('GATEWAY_OPTIONS="-p 80"', True),
        ("port = 1024", False),
        ("port = 0", False),
        ("port = 7_420", False),
        ("# add --tls-port 443", False),
    ],
)
def test_the_installer_recognizes_a_low_port(written: Path, line: str, is_low: bool) -> None:
    """Only then does the service get the capability to open one."""
    script = (written / "gateway/install.sh").read_text()
    part = script[script.index("low='") : script.index("as_service()")]
    command = ["sh", "-c", f"settings=/dev/stdin; {part}echo $capabilities"]
    done = subprocess.run(command, input=line, capture_output=True, text=True, check=True)
    assert ("net_bind_service" in done.stdout) == is_low


def test_the_probe_finds_a_gateway_by_its_own_options() -> None:
    """It ignores the options that name no port."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        words = f"cluster probe --host 0.0.0.0 -m a=b --certificates x --tls-port {port} --zone a"
        assert CliRunner().invoke(app, words.split()).output == f"serves port {port}\n"
    assert CliRunner().invoke(app, words.split()).exit_code == 1


def test_a_lost_operators_folder_is_rebuilt_from_a_node(written: Path, tmp_path: Path) -> None:
    """A renewal makes no CA meanwhile; then old and new nodes share secrets and trust."""
    operator = tmp_path / "operator"
    renewal = CliRunner().invoke(app, ["tls", "init", "--out", str(operator)])
    assert (renewal.exit_code, operator.exists()) == (2, False)
    said = init(tmp_path, f"{THREE} --rebuild-from {written}/node-4")
    init(tmp_path, "10.0.0.5 --add --id 5")
    old, new = config_in(written / "node-1"), config_in(tmp_path / "node-5")
    assert (old.cluster_secrets, old.section("config").keys) == (
        new.cluster_secrets,
        new.section("config").keys,
    )
    assert f'admin_token_hash = "{new.access.admin_token_hash}"' in said
    trusting = new.tls.model_copy(update={"ca": str(operator / "ca.pem")})
    for folder in (written / "node-1", tmp_path / "node-5"):
        with chdir(folder):
            assert not read_material(trusting, int(time.time() * 1000)).rejection

    shutil.copy(written / "operator/ca.pem", operator)
    assert "ca.key is not the key" in init(tmp_path, "10.0.0.6 --add", 2)
    assert not (tmp_path / "node-6").exists()


def test_the_installer_learns_of_a_backup_folder_on_another_disk(tmp_path: Path) -> None:
    """The unit must name that folder, or it is read-only."""
    file = tmp_path / "ss-govern.toml"
    file.write_text('[backup]\ndir = "/mnt/other disk"\n')
    done = CliRunner().invoke(app, ["cluster", "probe", "--config", str(file), "--folders"])
    assert "/mnt/other disk" in done.output.splitlines()


@pytest.mark.parametrize("group", ["consul", "default"])
def test_only_a_new_cluster_gets_a_group_for_consuls_keys(
    group: str, written: Path, tmp_path: Path
) -> None:
    """Added and restored nodes find the keys where the first nodes keep them."""
    out = shutil.copytree(written, tmp_path / "copy")
    if group == "default":
        # As release 0.5.0 wrote them.
        [file], settings = (out / "operator").glob("*.json"), out / "node-1/ss-govern.toml"
        choices = json.loads(file.read_text())
        del choices["kv_group"]
        file.write_text(json.dumps(choices))
        settings.write_text(settings.read_text().replace('kv_group = "consul"', ""))
    init(tmp_path / "restored", f"{THREE} --ports consul --keys-from {out}/operator")
    init(tmp_path / "rebuilt", f"{THREE} --ports consul --rebuild-from {out}/node-1")
    for folder in (out, tmp_path / "rebuilt"):
        init(folder, "10.0.0.5 --add --id 5")
    for node in ("copy/node-1", "copy/node-5", "restored/node-1", "rebuilt/node-5"):
        assert config_in(tmp_path / node).section("consul").kv_group == group


@pytest.mark.parametrize("logins", ["with-logins", "without-logins"])
def test_one_option_sets_every_kind_of_cluster_up_for_leaving_nacos(
    tmp_path: Path, logins: str
) -> None:
    """Machines, also later ones, compose and the chart accept plain clients at the Nacos port."""
    option, is_open = f"--leave-nacos {logins}", logins == "without-logins"
    said = init(tmp_path / "a", f"10.0.0.1 --ports eureka {option}")
    assert ("needs no login" in said, "import-users" in said) == (is_open, not is_open)
    init(tmp_path / "a", "10.0.0.2 --add")
    roles = "from-nacos-anonymous" if is_open else ""
    for node in (config_in(tmp_path / f"a/node-{n}") for n in (1, 2)):
        nacos = node.section("nacos")
        assert (nacos.port, nacos.accept_plain, nacos.anonymous_roles) == (8848, True, roles)
        assert node.tls.cert
        assert not node.section("eureka").accept_plain
    init(tmp_path / "b", f"--kubernetes prod {option}")
    assert "nacos: 8848" in (tmp_path / "b/kubernetes/values.yaml").read_text()
    init(tmp_path / "c", f"--compose {tmp_path / 'volume'} {option}")
    for folder in (tmp_path / "b/kubernetes", tmp_path / "volume"):
        nacos = tomllib.loads((folder / "cluster.toml").read_text())["nacos"]
        assert (nacos["accept_plain"], nacos.get("anonymous_roles", "")) == (True, roles)
        assert (roles in founding_access(str(folder / "founding.access")).roles) == is_open


def test_a_renewal_for_kubernetes_prints_its_own_steps(tmp_path: Path) -> None:
    """Applying the new folder, as at the first installation, would erase the receivers."""
    old, new = tmp_path / "old", tmp_path / "new"
    assert "helm install" in init(old, "--kubernetes prod")
    renewal = f"--kubernetes prod --keys-from {old}/operator"
    said, before = init(new, renewal), contents(old)
    copy, apply = (line.split() for line in said.splitlines() if line.startswith("  "))
    subprocess.run(copy, check=True)
    changed = {path.name for path, content in contents(old).items() if content != before[path]}
    assert changed == {"node.pem", "node.key"}
    assert apply == ["kubectl", "apply", "-k", f"{old}/kubernetes"]
    shutil.rmtree(old / "kubernetes")
    assert "apply -k INSTALLED_FOLDER" in init(tmp_path / "third", renewal)
