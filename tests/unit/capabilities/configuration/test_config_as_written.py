"""Configuration as people, editors and platforms write it: accepted, or clearly rejected."""

from __future__ import annotations

import codecs
from pathlib import Path

import pytest

from ssgovern.server.node.config.keys import ServerConfig
from ssgovern.server.node.config.load import ConfigFaultsError, load_config

SECRET = "a-secret-of-this-cluster"


def read(directory: Path, content: str | bytes) -> ServerConfig:
    file = directory / "node.toml"
    file.write_bytes(content.encode() if isinstance(content, str) else content)
    return load_config(file, {}, {})


@pytest.mark.parametrize(
    "raw",
    [
        codecs.BOM_UTF8 + "# für Köln\nlisten.port = 7433".encode(),
        "# für Köln\nlisten.port = 7433".encode("utf-16"),
        codecs.BOM_UTF16_BE + "# für Köln\nlisten.port = 7433".encode("utf-16-be"),
        "# für Köln\r\n[listen]\r\nport = 7433\r\n".encode(),
    ],
    ids=["utf-8", "utf-16", "utf-16-be", "crlf"],
)
def test_an_editors_byte_order_mark_is_no_text(raw: bytes, tmp_path: Path) -> None:
    """Byte order marks and CRLF are handled in both the configuration and the secret file."""
    assert read(tmp_path, raw).listen.port == 7433
    secret = tmp_path / "secret"
    secret.write_bytes((SECRET + "\r\n").encode("utf-16"))
    found = load_config(None, {}, {"cluster.secret_file": str(secret)})
    assert found.cluster_secrets == (SECRET.encode(),)


@pytest.mark.parametrize(
    ("line", "found"),
    [
        ('log.level = "INFO"', "info"),
        ('log.level = "warn"', "warning"),
        ('log.style = "JSON"', "json"),
        ('tls.client_auth = "None"', "none"),
        ('durability = "SYNC"', "sync"),
        ('durability = "Interval(100MS)"', "interval(100ms)"),
        ('cluster.acks = "All"', "all"),
        ("cluster.acks = 2", "2"),
        ('protection.share = "0.25"', 0.25),
        ('listen.port = " 7433 "', 7433),
        ('listen.insecure = "yes"', True),
        ("node.name = 7", "7"),
        ('listen.host = "[::1]"', "::1"),
        ('listen.host = ["127.0.0.1", "::1"]', "127.0.0.1,::1"),
        ('listen.host = "127.0.0.1, ::1"', "127.0.0.1,::1"),
    ],
)
def test_a_value_may_be_spelled_as_people_do(line: str, found: object, tmp_path: Path) -> None:
    """Values may differ in case, or use short forms, quoted numbers or lists."""
    value: object = read(tmp_path, line)
    for part in line.partition(" = ")[0].split("."):
        value = getattr(value, part)
    assert value == found
    assert type(value) is type(found)


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ('listen.host = "127.0.0.1:7433"', "the port belongs into listen.port"),
        ('http.host = "[::1]:7433"', "the port belongs into http.port"),
        ('listen.host = "http://registry/"', "only a host belongs here, its port into listen.port"),
        ("listen.host = “127.0.0.1”", "“ is a typographic quote"),
        ('listen.host = "„registry“"', "„ is a typographic quote"),
        ("listen.port =\u00a07433", "there is a special space in it (U+00A0)"),
        ('node.zone = "room\u00a01"', "there is a special space in it (U+00A0)"),
        ('data_dir = "D:\\Users\\registry"', "a backslash in double quotes begins an escape"),
        ('data_dir = "D:\\new"', "a backslash in double quotes begins an escape"),
        ('cluster.join = "http://registry:7420"', "it is a URL: write registry:7420"),
        ("listen.port = 7433\0", "without a byte order mark"),
    ],
)
def test_a_usual_mistake_is_called_by_its_name(text: str, cause: str, tmp_path: Path) -> None:
    """The fault for a common mistake explains that specific mistake."""
    with pytest.raises(ConfigFaultsError) as caught:
        read(tmp_path, text)
    (fault,) = caught.value.faults
    assert cause in str(fault)


def test_hosts_have_one_name_in_any_spelling() -> None:
    """Host names are compared ignoring case and a trailing dot."""
    flags: dict[str, str | bool | None] = {
        "node.id": "1",
        "cluster.secret": SECRET,
        "listen.advertise": "node-1.example:7420",
        "cluster.candidates": "1@Node-1.Example.:7420,2@b.example,3@c.example",
    }
    assert load_config(None, {}, flags).is_candidate
    flags["cluster.candidates"] = "1@node-1.example,2@B.example,3@b.example."
    with pytest.raises(ConfigFaultsError, match="named twice"):
        load_config(None, {}, flags)


@pytest.mark.parametrize("service", ["SS_GOVERN", "SS_GOVERN_HTTP", "SS_GOVERN_LISTEN"])
@pytest.mark.parametrize("address", ["10.0.0.1", "[fd00::1]"])
def test_links_to_services_of_kubernetes_are_no_configuration(service: str, address: str) -> None:
    """Kubernetes service link variables are ignored, even if they look like settings."""
    link = f"tcp://{address}:7421"
    environ = {
        f"{service}_SERVICE_HOST": address.strip("[]"),
        f"{service}_SERVICE_PORT": "7421",
        f"{service}_SERVICE_PORT_HTTP": "7421",
        f"{service}_PORT": link,
        f"{service}_PORT_7421_TCP": link,
        f"{service}_PORT_7421_TCP_PROTO": "tcp",
        f"{service}_PORT_7421_TCP_PORT": "7421",
        f"{service}_PORT_7421_TCP_ADDR": address.strip("[]"),
    }
    assert load_config(None, environ, {}) == load_config(None, {}, {})


def test_variables_may_keep_the_quotes_of_their_file() -> None:
    """Quotes around a variable's value, which `docker --env-file` keeps, are stripped."""
    environ = {"SS_GOVERN_LISTEN_PORT": '"7433"', "SS_GOVERN_LISTEN_HOST": "'::1'"}
    listen = load_config(None, environ, {}).listen
    assert (listen.host, listen.port) == ("::1", 7433)


def test_variables_may_end_with_a_newline() -> None:
    """A trailing newline in a variable, as Kubernetes secrets often have, is stripped."""
    environ = {"SS_GOVERN_CLUSTER_SECRET": f"{SECRET}\n", "SS_GOVERN_NODE_ZONE": "east\r\n"}
    config = load_config(None, environ, {})
    assert (config.cluster_secrets, config.node.zone) == ((SECRET.encode(),), "east")


def test_nodes_on_one_machine_have_names_of_their_own() -> None:
    """The default node name is the host name, plus the node id if nodes share a machine."""
    near: dict[str, str | bool | None] = {
        "cluster.candidates": "1@127.0.0.1:7420,2@127.0.0.1:7430,3@127.0.0.1:7440"
    }
    names = [load_config(None, {}, {**near, "node.id": str(n)}).node.name for n in (1, 2, 3)]
    machine = load_config(None, {}, {}).node.name
    assert names == [f"{machine}-{number}" for number in (1, 2, 3)]
    assert load_config(None, {}, {**near, "node.id": "2", "node.name": "b"}).node.name == "b"
    far: dict[str, str | bool | None] = {
        "node.id": "1",
        "cluster.secret": SECRET,
        "cluster.candidates": "1@a.example,2@b.example,3@c.example",
    }
    assert load_config(None, {}, far).node.name == machine
