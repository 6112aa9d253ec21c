"""`config import` of a checkout of a Spring Cloud Config repository."""

from __future__ import annotations

from pathlib import Path

import click
import pytest
from support.config_commands import Command, with_commands

from ssgovern import Configuration
from ssgovern.capabilities.configuration.content.spring_files import spring_documents
from ssgovern.errors import InvalidArgumentError


def checkout(top: Path, files: dict[str, str | bytes]) -> Path:
    for name, content in files.items():
        (top / name).parent.mkdir(parents=True, exist_ok=True)
        (top / name).write_bytes(content.encode() if isinstance(content, str) else content)
    return top


def test_every_file_is_imported_or_named(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Files become the items that Config Server would load, and each difference is named."""
    files: dict[str, str | bytes] = {
        ".git/HEAD": "ref: refs/heads/main",
        "README.md": "text",
        "application.yml": "\ufeffdb: {password: '{cipher}AQB'}\r\n",
        "empty.yml": "",
        "latin.properties": b"a=caf\xe9\n",
        "utf8.properties": "a=中\n",
        "importer.yml": "spring.config.import: db.yml",
        "k8s.yml": "spring.config.activate.on-cloud-platform: kubernetes",
        "application-eu.yml": "spring.profiles.include: metric",
        "teams/a/stock.yaml": "a: 1",
        "teams/notes.yml": "a: 1",
        "apps/orders/application-prod.yml": "a: 2",
        "apps/orders/orders.yml": "a: 3",
        "apps/orders/pay.yml": "a: 4",
        "old/pay.yml": "a: 5",
    }
    (checkout(tmp_path, files) / "link.yml").symlink_to("application.yml")

    async def body(command: Command, items: Configuration) -> None:
        assert not await command("import", tmp_path, "--search-paths", "teams/*,apps/{application}")
        assert {item.name for item in await items.items()} == {
            *("application.yml", "application-eu.yml", "importer.yml", "k8s.yml", "stock.yaml"),
            *("latin.properties", "utf8.properties", "orders.yml", "orders-prod.yml"),
        }
        assert (await items.get("latin.properties")).text == "a=café\n"

    with_commands(body)
    said = capsys.readouterr().err
    for line in (
        ".git: only the files that are checked out",
        "application.yml: db.password: ss-govern does not decrypt",
        "utf8.properties: Config Server reads .properties as Latin-1",
        "importer.yml: spring.config.import is not followed",
        "k8s.yml: the client decides",
        "application-eu.yml: Spring forbids",
        "apps/orders/application-prod.yml -> orders-prod.yml: renamed",
        "left out README.md: the Spring Cloud Config port serves only",
        "left out apps/orders/pay.yml: Config Server does not load",
        "left out teams/notes.yml: not in a search path",
        "left out old: not in a search path",
        "left out empty.yml",
        "left out link.yml",
    ):
        assert said.count(line) == 1, said
    assert "latin.properties: Config Server" not in said


@pytest.mark.parametrize(
    ("files", "options", "problem"),
    [
        ({"a/good.yml": "a: 2"}, "--search-paths *", "would both become the item good.yml"),
        ({}, "--search-paths {profile}", "only the placeholder {application}"),
        ({}, "--search-paths confg", "no folder matches the search path confg"),
        ({}, "--from=nacos", "read as a Spring Cloud Config repository"),
        ({}, "-g master", "leave out -g master"),
        ({"bad.yml": "a: ["}, "", "bad.yml: not valid yaml"),
        ({"bad.yml": "a: !prod"}, "", "bad.yml: it has a YAML tag"),
    ],
)
def test_a_fault_imports_nothing(
    tmp_path: Path, files: dict[str, str], options: str, problem: str
) -> None:
    """The error names the file or the option."""
    checkout(tmp_path, {"good.yml": "a: 1", **files})

    async def body(command: Command, items: Configuration) -> None:
        with pytest.raises((InvalidArgumentError, click.UsageError)) as raised:
            await command("import", tmp_path, *options.split())
        assert problem in str(raised.value)
        assert not await items.items()

    with_commands(body)


def test_flat_keys_are_bounded() -> None:
    """A long key above many values cannot exhaust a node's memory."""
    content = f"? {'k' * 100_000}\n: [{'1,' * 1000}]".encode()
    with pytest.raises(InvalidArgumentError, match="nest them less deeply"):
        spring_documents("a.yml", content)


def test_a_document_for_a_cloud_platform_hides_no_changed_winner(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Regression: its value won on both sides, although other platforms get another value now."""
    cloud = "spring.config.activate.on-cloud-platform: kubernetes\n"
    general = {"orders.yml": f"a: 1\n---\n{cloud}a: 2", "shared/application.yml": "a: 2"}
    checkout(tmp_path, {**general})

    async def body(command: Command, _items: Configuration) -> None:
        assert not await command("import", tmp_path, "--search-paths", "shared")

    with_commands(body)
    assert "a now comes from orders.yml, not shared/application.yml" in capsys.readouterr().err


def test_changed_winners_and_items_without_files_are_named(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """A shared file in a search path beats an application's own one only in Config Server."""
    files: dict[str, str | bytes] = {
        "orders.yml": "{poolSize: hidden, same: 1, own: 1, hosts: [a, b]}",
        "orders-prod.yml": "{level: 1, general: 1}",
        "shared/application.yml": "{pool-size: 2, same: 1, general: 2, hosts: [a]}",
        "shared/application-prod.yml": "level: 2",
        "pay/pay.yml": "pool-size: 3",
    }
    checkout(tmp_path, files)

    async def body(command: Command, items: Configuration) -> None:
        await items.publish("removed.yml", "a: 1")
        await items.publish("notes.txt", "a")
        assert not await command("import", tmp_path, "--search-paths", "shared,{application}")
        assert await items.get("removed.yml")

    with_commands(body)
    assert [line.partition(":")[0] for line in capsys.readouterr().err.splitlines()] == [
        "hosts now comes from orders.yml, not shared/application.yml",
        "level now comes from orders-prod.yml, not shared/application-prod.yml",
        "poolSize now comes from orders.yml, not shared/application.yml",
        "removed.yml",
        "5 added.",
    ]
