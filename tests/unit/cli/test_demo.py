"""The demo's choice of voters and ports, and what it leaves out."""

from __future__ import annotations

import asyncio
import socket
from pathlib import Path

import pytest
from support.ports import free_port

from ssgovern.cli.demo import shop
from ssgovern.cli.demo.cluster import NODES_MAX, configurations
from ssgovern.cli.demo.steps import HOST, free_ports
from ssgovern.errors import ConfigError
from ssgovern.server.node.config.load import load_config


@pytest.mark.parametrize("count", range(2, NODES_MAX + 1))
def test_any_number_of_nodes_is_one_cluster(count: int, tmp_path: Path) -> None:
    """Every demo configuration is valid, with three voters, or one for fewer than three nodes."""
    ports = [7420 + 10 * number for number in range(count)]
    nodes = []
    for text in configurations(tmp_path / 'a "b"', ports):
        file = tmp_path / "node.toml"
        file.write_text(text, encoding="utf-8")
        nodes.append(load_config(file, {}, {}))
    assert [node.node.id for node in nodes] == list(range(1, count + 1))
    assert len({node.data_dir for node in nodes}) == count
    votes = 3 if count >= 3 else 1
    assert [node.is_candidate for node in nodes] == [n < votes for n in range(count)]
    assert all(node.seeds or votes == 1 for node in nodes)
    for node, port in zip(nodes, ports, strict=True):
        assert node.advertised(port) == f"{HOST}:{port}"


def test_requested_ports_are_used_or_reported_busy() -> None:
    """Ports are assigned ten apart, and the demo fails if one is in use."""
    first = free_port(11)
    with socket.socket() as taken:
        taken.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        taken.bind((HOST, first + 10))
        taken.listen()
        with pytest.raises(ConfigError, match="in use"):
            free_ports(first, 2)
    assert free_ports(first, 2) == [first, first + 10]


def test_any_free_ports_differ() -> None:
    """Automatically chosen ports are distinct."""
    ports = free_ports(0, 5)
    assert len(set(ports)) == 5


def test_without_envoy_the_shop_says_how_to_get_the_gateway(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(shop, "find_spec", lambda _name: None)
    story = shop.ShopDemonstration(tmp_path, free_ports(0, 1))
    assert asyncio.run(story._gateway()) == ""
    assert "pip install '.[gateway]'" in capsys.readouterr().out
