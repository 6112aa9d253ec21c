"""A port that carries credentials listens beyond loopback only with TLS or a trusted network."""

from __future__ import annotations

from pathlib import Path

import pytest

from ssgovern.errors import ConfigError
from ssgovern.server.node.config.keys import ProtocolSection, ServerConfig, config_keys
from ssgovern.server.node.config.load import load_config
from ssgovern.server.node.tls.requirement import credential_hosts, require_tls

WITH_CREDENTIALS = (
    *("listen", "http", "telemetry"),
    *("nacos", "eureka", "consul", "zookeeper", "spring-config"),
)
WITHOUT_CREDENTIALS = ("dns", "seata", "sentinel")
TLS = {"tls.cert": "node.pem", "tls.key": "node.key"}


def check(config: ServerConfig) -> str:
    """Return the refusal, or "" if the node may start."""
    try:
        require_tls(config, credential_hosts(config))
    except ConfigError as error:
        return error.message
    return ""


def opened(section, more=None, host="0.0.0.0") -> ServerConfig:
    port = {} if section == "telemetry" else {f"{section}.port": "9000"}
    return load_config(None, {}, {f"{section}.host": host, **port, **(more or {})})


def test_every_section_with_a_host_is_classified() -> None:
    """A new listener must be added to one of the two lists."""
    sections = {key.name[:-5] for key in config_keys() if key.name.endswith(".host")}
    assert sections == {*WITH_CREDENTIALS, *WITHOUT_CREDENTIALS}
    assert ProtocolSection.carries_credentials


@pytest.mark.parametrize("section", WITH_CREDENTIALS)
def test_a_port_with_credentials_needs_a_choice(section) -> None:
    """The refusal names the port and both remedies, and either remedy lets the node start."""
    refusal = check(opened(section))
    assert f"({section}.host = 0.0.0.0)" in refusal
    assert "tls.cert" in refusal
    assert "listen.trusted_network = true" in refusal
    assert not check(opened(section, TLS))
    assert not check(opened(section, {"listen.trusted_network": True}))


@pytest.mark.parametrize("section", WITHOUT_CREDENTIALS)
def test_a_port_without_credentials_needs_none(section) -> None:
    """Its clients send nothing that TLS would protect."""
    assert not check(opened(section))


@pytest.mark.parametrize(
    ("host", "is_refused"),
    [
        ("127.0.0.2,::1,localhost", False),
        ("127.0.0.1,192.0.2.1", True),
        ("::", True),
        ("registry.example", True),
    ],
)
def test_every_address_of_a_port_counts(host, is_refused) -> None:
    """One address beyond loopback is enough, and a name counts as such an address."""
    assert bool(check(opened("http", host=host))) == is_refused


@pytest.mark.parametrize(
    ("section", "off"),
    [
        ("http", {"http.port": "0"}),
        ("nacos", {"nacos.port": "0"}),
        ("telemetry", {"telemetry.start": "never"}),
    ],
)
def test_a_port_that_is_off_does_not_count(section, off) -> None:
    """Its host has no effect."""
    assert not check(opened(section, off))


def test_a_proxy_with_tls_does_not_protect_the_way_to_the_node() -> None:
    """Only a proxy on the node's own machine needs no statement."""
    proxy = {"http.public_url": "https://console.example", "http.trusted_proxies": "192.0.2.1"}
    assert check(opened("http", proxy))
    assert not check(opened("http", proxy, host="127.0.0.1"))


def test_a_plain_port_needs_tls_beside_it() -> None:
    """`accept_plain` is the choice for one port of a node with TLS, and waives nothing else."""
    assert check(opened("nacos", {"nacos.accept_plain": True}))
    assert not check(opened("nacos", {"nacos.accept_plain": True, **TLS}))


@pytest.mark.parametrize("key", ["trusted_network", "published_locally", "insecure"])
def test_the_statements_of_0_9_still_hold(tmp_path: Path, key) -> None:
    """Each works in a file and as a variable, and only if it is true."""
    for value in ("true", "false"):
        (file := tmp_path / "node.toml").write_text(f"[listen]\n{key} = {value}\n")
        for given in ((file, {}), (None, {f"SS_GOVERN_LISTEN_{key.upper()}": value})):
            assert bool(check(load_config(*given, {"listen.host": "::"}))) == (value == "false")
