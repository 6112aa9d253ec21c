"""The long poll `pollItems` on a real node: what it sends to whom. `claims` shows who waits."""

from __future__ import annotations

import json
import secrets
from collections.abc import Iterator
from typing import Any

import httpx
import pytest
from support.forked import run_forked
from support.ports import free_port
from support.proxies import Site, running_site
from support.roles import token_with
from support.waiting import wait_until

from ssgovern.sdk.configuration.limits import CONFIG_INLINE_BYTES_MAX

_PORT = free_port()
_URL = f"http://127.0.0.1:{_PORT}/api/v1/namespaces/default/following/default/items"


class Program:
    """Uses each version that it receives."""

    def __init__(self, token: str, *names: str) -> None:
        self.token, self.id = token, secrets.token_hex(8)
        self.known: dict[str, Any] = {name: {"tag": "", "version": 0} for name in names}

    def send(self, wait: str = "30s") -> httpx.Response:
        items = [
            {"name": name, "received": known["tag"], "version": known["version"]}
            for name, known in self.known.items()
        ]
        body = {"id": self.id, "name": "web", "items": items}
        headers = {"authorization": f"Bearer {self.token}"}
        return httpx.post(
            f"{_URL}?wait={wait}", json=body, headers=headers, trust_env=False, timeout=60
        )

    def poll(self, wait: str = "30s") -> dict[str, Any]:
        changed = {
            item["name"]: item for item in self.send(wait).raise_for_status().json()["items"]
        }
        self.known |= changed
        return changed


def _restart(site: Site) -> None:
    site.node.kill()
    site.node.start()
    wait_until(lambda: run_forked("status", env=site.env).returncode == 0, site.node.said)


@pytest.fixture(scope="module")
def site() -> Iterator[Site]:
    with running_site() as found:
        found.node.kill()
        made = found.run(f"access init --json -d {found.node.data_dir}")
        found.env["SS_GOVERN_TOKEN"] = json.loads(made)["token"]
        found.run(f"config new-key {found.path}/keys")
        found.node.arguments = "--http-port", str(_PORT), "--config-keys-file", f"{found.path}/keys"
        _restart(found)
        yield found


def test_a_right_covers_the_existence_of_profiles_and_nothing_else(site: Site) -> None:
    """Another item is refused whether it exists or not; a profile's item only if it exists."""
    token = token_with(site.env, "cart", "default default/cart.* config-read")
    site.run("config publish - --as other.yaml", "n: 1")
    for name in ("other.yaml", "absent.yaml", "cart-prod.json"):
        assert Program(token, "cart.yaml", name).send().status_code == 403
    program = Program(token, "cart.yaml", "cart-prod.yaml")
    assert [(item["version"], item["problem"]) for item in program.poll().values()] == [(0, "")] * 2
    site.run("config publish - --as cart-prod.yaml", "n: 2")
    [denied] = program.poll().values()
    assert "config-read" in denied["problem"]
    assert not denied["content"]


def test_a_secret_is_sent_once_its_right_is_granted(site: Site) -> None:
    """Each read is audited, and a poll that sends nothing is not."""
    site.run("config publish - --as db.yaml --secret", "key: hunter2")
    program = Program(token_with(site.env, "db", "default default/db.* config-read"), "db.yaml")
    assert "config-read-secret" in program.poll()["db.yaml"]["problem"]
    assert "hunter2" not in str(program.known)
    assert not program.poll("0")
    token_with(site.env, "db", "default default/db.* config-read,config-read-secret")
    assert program.poll("0")["db.yaml"]["content"] == "key: hunter2"
    assert not program.poll("0")
    token_id = program.token.split("_")[1]
    [read] = [
        entry
        for entry in json.loads(site.run("audit --json"))["entries"]
        if "/following/" in entry["target"] and token_id in entry["who"]
    ]
    assert "db.yaml" in read["subject"]


def test_a_release_arrives_whole_and_tags_outlive_the_node(site: Site) -> None:
    """A long content is fetched before any item of its release is sent."""
    program = Program(site.env["SS_GOVERN_TOKEN"], "short.yaml", "long.yaml")
    program.poll()
    for number in range(3):
        contents = {"short.yaml": f"n: {number}"}
        contents["long.yaml"] = f"n: {number} #" + "x" * CONFIG_INLINE_BYTES_MAX
        for name, text in contents.items():
            (site.path / name).write_text(text)
        site.run(f"config release r{number} {site.path}/short.yaml {site.path}/long.yaml")
        assert {name: item["content"] for name, item in program.poll().items()} == contents
    _restart(site)
    assert not program.poll("5s")
    assert "web" in site.run("config followers long.yaml")
    program.known.clear()
    program.poll("0")
    wait_until(lambda: "web" not in site.run("config followers long.yaml"))
