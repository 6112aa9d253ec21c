"""A search reports what it covered and what it left out."""

from __future__ import annotations

import json

import pytest
from support.config_commands import Command, with_commands
from support.web import Site

from ssgovern import Audience, Configuration
from ssgovern.model import ServiceKey
from ssgovern.server.api.http.console.console import Console
from ssgovern.server.api.http.port.app import HttpApp


def test_a_search_names_what_it_left_out(capsys: pytest.CaptureFixture[str]) -> None:
    """Secrets, other encodings and trials are named, in one group or in all."""

    async def body(command: Command, store: Configuration) -> None:
        await store.publish("a", "nothing")
        await store.publish("a", "主机", audience=Audience(percent=1))
        await store.publish("db", "主机", secret=True)
        await store.publish("old", "主机".encode("gbk"), group="shop")
        await store.publish("web", "x\n主机", group="shop")
        assert await command("list", "--search", "主机") == 1
        assert capsys.readouterr().err == (
            "Found in 0 of 1 item searched in namespace prod, group default."
            " --all-groups searches the whole namespace.\n"
            "Not searched (secret): db\n"
            "Not searched (only the version on trial): a\n"
        )
        assert await command("list", "--search", "主机", "--all-groups") == 0
        printed = capsys.readouterr()
        assert printed.out.splitlines()[-1].split() == ["shop", "web", "2", "主机"]
        assert "Not searched (not UTF-8): shop/old\n" in printed.err
        await command("list", "--search", "主机", "--all-groups", "--json")
        report = json.loads(capsys.readouterr().out)
        assert [(item["group"], item["name"]) for item in report["items"]] == [("shop", "web")]
        assert report["searched"] == 2
        assert [omission["reason"] for omission in report["left_out"]] == [
            "secret",
            "binary",
            "trial",
        ]
        await command("list", "--all-groups")
        rows = [line.split()[:2] for line in capsys.readouterr().out.splitlines()[-4:]]
        assert rows == [["default", "a"], ["default", "db"], ["shop", "old"], ["shop", "web"]]

    with_commands(body)


def test_http_and_the_console_name_what_a_search_left_out() -> None:
    """Such an item is reported beside the matches, never among them."""
    site = Site()
    site.front = HttpApp(site, pages=Console(site, lambda: 1_000))
    site.publish("主机".encode("gbk"), ServiceKey("prod", "default", "old"))
    site.publish("主机", ServiceKey("prod", "default", "web"))
    page = site.ask("/api/v1/namespaces/prod/config/default?search=主机").json()
    assert [item["name"] for item in page["items"]] == ["web"]
    assert page["left_out"] == [{"name": "old", "reason": "binary"}]
    assert "prod/old" in site.ask("/config?ns=prod&text=主机").text.partition("on trial (1):")[2]
