"""Import, export and copy of whole namespaces, and what they keep, hide and report."""

from __future__ import annotations

import json
import zipfile
from collections.abc import Mapping
from pathlib import Path

import click
import pytest
from support.config_commands import Command, with_commands

from ssgovern import Configuration
from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.configuration import limits


def zipped(folder: Path, files: Mapping[str, str]) -> Path:
    with zipfile.ZipFile(folder / "in.zip", "w", zipfile.ZIP_DEFLATED) as archive:
        for name, text in files.items():
            archive.writestr(name, text)
    return folder / "in.zip"


def test_a_whole_namespace_is_exported_and_copied(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """`--all-groups` covers every group; without it, the other groups are named."""
    file = tmp_path / "all.zip"

    async def body(command: Command, configuration: Configuration) -> None:
        await configuration.publish("a.txt", "a")
        await configuration.publish("b.txt", "b", group="shop")
        await configuration.publish("db.txt", "hush", group="shop", secret=True)
        await command("export", file)
        assert "left out 1 other group (shop): --all-groups" in capsys.readouterr().err
        await command("export", file, "--all-groups", "--json")
        said = json.loads(capsys.readouterr().out)
        assert (said["items"], said["groups"]) == (2, ["default", "shop"])
        assert [omission["name"] for omission in said["left_out"]] == ["shop/db.txt"]
        await command("copy", "--all-groups", "--to-namespace", "test")
        assert capsys.readouterr() == ("add a.txt\nadd shop/b.txt\nadd shop/db.txt\n", "3 added.\n")
        await configuration.publish("db.txt", "hush 2", group="shop", secret=True)
        await command("copy", "--all-groups", "--to-namespace", "test")
        assert capsys.readouterr() == ("compare secret shop/db.txt\n", "1 changed, 2 unchanged.\n")

    with_commands(body)
    with zipfile.ZipFile(file) as archive:
        assert archive.namelist() == ["default/a.txt", "shop/b.txt", ".metadata.yml"]


def test_an_item_keeps_what_the_source_does_not_state(tmp_path: Path) -> None:
    """Type, description and labels survive an import and a copy, and the kept type is checked."""

    async def body(command: Command, configuration: Configuration) -> None:
        await configuration.publish(
            "orders", "a: 1", group="G", type="yaml", description="d", labels={"team": "x"}
        )
        with pytest.raises(
            InvalidArgumentError, match="nothing was imported:\nG/orders: not valid"
        ):
            await command("import", zipped(tmp_path, {"G/orders": "a: [", "G/first": "1"}))
        await command("import", zipped(tmp_path, {"G/orders": "a: 2"}))
        await configuration.publish("orders", "a: 3", type="yaml")
        await command("copy", "orders", "--to-group", "G")
        history = await configuration.history("orders", group="G")
        found = [(version.type, version.description, version.labels) for version in history]
        assert found == [("yaml", "d", {"team": "x"})] * 3

    with_commands(body)


def test_an_import_marks_secrets_and_quotes_none(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """No diff or error shows an item that is or becomes secret, and a typo publishes nothing."""

    async def body(command: Command, configuration: Configuration) -> None:
        await configuration.publish("db.yaml", "a: hush", group="G")
        file = zipped(tmp_path, {"G/db.yaml": "a: hush", "G/cipher-x": "hush", "G/b.txt": "b"})
        with pytest.raises(InvalidArgumentError, match="matches no item"):
            await command("import", file, "--secret", "bd.*")
        for dry in (["--dry-run"], []):
            await command("import", file, "--secret", "db.*", "--secret", "cipher-*", *dry)
        found = {item.name: item.version.secret for item in await configuration.items(group="G")}
        assert found == {"b.txt": False, "cipher-x": True, "db.yaml": True}
        for name, words in (("G/db.yaml", []), ("G/new.yaml", ["--secret", "*"])):
            with pytest.raises(InvalidArgumentError, match="Details are hidden") as caught:
                await command("import", zipped(tmp_path, {name: "a: hush: 1"}), *words)
            assert "hush" not in caught.value.message

    with_commands(body)
    assert "hush" not in "".join(capsys.readouterr())


def test_an_import_reports_what_it_did_not_do(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Empty files are named, size is checked before syntax, and a stop half-way is reported."""

    async def body(command: Command, configuration: Configuration) -> None:
        await configuration.publish("b.json", "{}", group="G")
        await configuration.publish("b.json.schema.json", '{"type": "object"}', group="G")
        await command("import", zipped(tmp_path, {"G/a.txt": "a", "G/b.json": ""}))
        assert capsys.readouterr().err == "left out G/b.json: the file is empty\n1 added.\n"
        long = zipped(tmp_path, {"G/b.json": "[" * (limits.CONFIG_CONTENT_BYTES_MAX + 1)})
        with pytest.raises(InvalidArgumentError, match=str(limits.CONFIG_CONTENT_BYTES_MAX)):
            await command("import", long, "--invalid-as-text")
        with pytest.raises(InvalidArgumentError, match="does not fit"):
            await command("import", zipped(tmp_path, {"G/a.txt": "b", "G/b.json": "[]"}))
        assert "stopped after 1 change" in capsys.readouterr().err

    with_commands(body)


def test_an_import_goes_where_nacos_clients_look(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """`DEFAULT_GROUP` becomes `default`, and a place that they cannot read needs an option."""

    async def body(command: Command, configuration: Configuration) -> None:
        file = zipped(tmp_path, {"DEFAULT_GROUP/a.txt": "a"})
        with pytest.raises(click.ClickException, match="--not-for-nacos"):
            await command("import", file, "-g", "DEFAULT_GROUP")
        await command("import", file, "-g", "DEFAULT_GROUP", "--not-for-nacos")
        await command("import", zipped(tmp_path, {"DEFAULT_GROUP/c": "c"}), "--not-for-nacos")
        assert len(await configuration.items(group="DEFAULT_GROUP")) == 2
        assert not await configuration.items(group="default")
        both = {"DEFAULT_GROUP/a.txt": "a", "default/b.txt": "b"}
        with pytest.raises(InvalidArgumentError, match=r"both have a\.txt"):
            await command("import", zipped(tmp_path, both | {"default/a.txt": "c"}), "--for-nacos")
        await command("import", zipped(tmp_path, both))
        assert "the two groups become one" in capsys.readouterr().err
        assert [item.name for item in await configuration.items(group="default")] == [
            "a.txt",
            "b.txt",
        ]

    with_commands(body)
