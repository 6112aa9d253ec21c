"""`config copy`, `export` and `import` against a node: show the diff, then apply it."""

from __future__ import annotations

import zipfile
from collections.abc import Awaitable, Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import click
import pytest
from support.nodes import config_of, run_world, serving

from ssgovern.capabilities.configuration.commands.transfer import copy, export_items, import_items
from ssgovern.capabilities.configuration.settings import ConfigurationSettings
from ssgovern.cli.connection import connected
from ssgovern.cli.options import Target
from ssgovern.errors import InvalidArgumentError, NotFoundError
from ssgovern_sim.world.runtime import SimRuntime

COPY = {
    "every": False,
    "all_groups": False,
    "to_namespace": None,
    "to_group": None,
    "dry_run": False,
    "comment": "",
}
IMPORT = {
    "for_nacos": True,
    "layout": None,
    "environment": "",
    "search_paths": "",
    "tenant": "",
    "folder": "",
    "secrets": (),
    "invalid_as_text": False,
    "encoding": "",
    "dry_run": False,
    "comment": "",
}


def run(body: Callable[[Target], Awaitable[None]]) -> None:
    """Run a test body with the address of a node that supports secrets."""

    async def life(runtime: SimRuntime) -> None:
        config = config_of(config=ConfigurationSettings(keys="0a" * 32))
        async with serving(config, runtime) as stage:
            address = f"127.0.0.1:{stage.ready.port}"
            await body(Target(address, "staging", None, 5.0, json=False, debug=False))

    run_world(0, life)


async def call(command: click.Command, target: Target, code: int = 0, **options: Any) -> None:
    """Call a command in this loop."""
    assert await command.callback.__wrapped__(target, **options) == code  # type: ignore[union-attr]


def test_items_are_copied_with_their_metadata(capsys: pytest.CaptureFixture[str]) -> None:
    """Copying transfers the selected items with their metadata, skipping identical ones."""

    async def body(target: Target) -> None:
        async with connected(target) as registry:
            publish = registry.configuration.publish
            await publish("notes", "a: 1\n", type="yaml", labels={"team": "x"}, description="d")
            await publish("b.yaml", "b: 1\n")
            await publish("b.yaml.schema.json", '{"required": ["b"]}')
            options = COPY | {"to_namespace": "prod"}
            await call(copy, target, names=("notes",), **options | {"dry_run": True})
            await call(copy, target, names=("notes",), **options)
            await publish("notes", "a: 2\n", type="yaml")
            await call(copy, target, names=(), **options | {"every": True})
            await call(copy, target, names=(), **options | {"every": True})
            with pytest.raises(NotFoundError, match="there is no c"):
                await call(copy, target, names=("b.yaml", "c"), **options)
            for names, said in ((("b.yaml",), COPY), ((), options)):
                with pytest.raises(InvalidArgumentError, match="pass --"):
                    await call(copy, target, names=names, **said)
            await call(copy, target, names=("b.yaml",), **COPY | {"to_group": "other"})
            assert [item.name for item in await registry.configuration.items(group="other")] == [
                "b.yaml"
            ]
        there = Target(target.server, "prod", None, 5.0, json=False, debug=False)
        async with connected(there) as registry:
            first = await registry.configuration.get("notes", 1)
            assert (first.type, first.labels, first.description) == ("yaml", {"team": "x"}, "d")
            assert first.comment == "copied from staging/default"
            assert (await registry.configuration.get("notes")).text == "a: 2\n"
            assert len(await registry.configuration.items()) == 3

    run(body)
    out = capsys.readouterr().out
    assert out.startswith(
        "add notes\nadd notes\nadd b.yaml.schema.json\nadd b.yaml\nchange notes\n"
    )
    assert "-a: 1\n+a: 2\nNothing to change: 3 items already up to date.\n" in out


def test_a_dry_run_says_what_would_be_refused(capsys: pytest.CaptureFixture[str]) -> None:
    """A dry run reports schema violations, unless the schema is changed too."""

    async def body(target: Target) -> None:
        async with connected(target) as registry:
            publish = registry.configuration.publish
            await publish("a.yaml", "a: 1\n")
            await publish("a.yaml.schema.json", '{"required": ["a"]}', group="other")
            options = COPY | {"to_group": "other", "dry_run": True}
            await call(copy, target, names=("a.yaml",), **options)
            await publish("a.yaml", "b: 1\n")
            await call(copy, target, 1, names=("a.yaml",), **options)
            await publish("a.yaml.schema.json", "{}")
            await call(copy, target, names=("a.yaml", "a.yaml.schema.json"), **options)

    run(body)
    err = capsys.readouterr().err
    assert err.startswith("1 change not made: --dry-run.\nWould be refused: a.yaml does not fit")


def test_a_group_round_trips_through_a_zip_file(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "all.zip"

    async def body(target: Target) -> None:
        async with connected(target) as registry:
            configuration = registry.configuration
            await configuration.publish("shop/a.yaml", "a: 1\n", labels={"team": "x"})
            await configuration.publish("b.txt", b"\xff")
            await call(export_items, target, file=file, prefix="", all_groups=False)
            await call(import_items, target, file=file, **IMPORT)
            await configuration.publish("shop/a.yaml", "a: 2\n")
            await configuration.delete("b.txt")
            await call(import_items, target, file=file, **IMPORT | {"dry_run": True})
            assert (await configuration.get("shop/a.yaml")).version == 2
            await call(import_items, target, file=file, **IMPORT)
            assert (await configuration.get("b.txt")).content == b"\xff"
            back = await configuration.get("shop/a.yaml")
            assert (back.text, back.labels, back.comment) == (
                "a: 1\n",
                {"team": "x"},
                "imported from all.zip",
            )

    run(body)
    assert [path.name for path in tmp_path.iterdir()] == ["all.zip"]
    out = capsys.readouterr().out
    assert out.startswith(
        f"wrote 2 items to {file}\nNothing to change: 2 items already up to date.\n"
    )
    assert "-a: 2\n+a: 1\n" in out


def test_secrets_are_copied_and_neither_shown_nor_exported(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    async def body(target: Target) -> None:
        there = Target(target.server, "prod", None, 5.0, json=False, debug=False)
        async with connected(target) as registry, connected(there) as other:
            await registry.configuration.publish("db.txt", "hush 2", secret=True)
            await other.configuration.publish("db.txt", "hush 1")
            await call(copy, target, names=("db.txt",), **COPY | {"to_namespace": "prod"})
            copied = await other.configuration.get("db.txt")
            assert (copied.text, copied.secret) == ("hush 2", True)
        await call(export_items, target, file=tmp_path / "all.zip", prefix="", all_groups=False)

    run(body)
    said = capsys.readouterr()
    assert said.out == f"compare secret db.txt\nwrote 0 items to {tmp_path / 'all.zip'}\n"
    assert said.err.startswith("1 changed.\nleft out default/db.txt: secret;")


def test_all_files_are_validated_before_import(tmp_path: Path) -> None:
    """Import validates all files first, can treat invalid ones as text, and can override the
    group."""
    file = tmp_path / "nacos.zip"
    with zipfile.ZipFile(file, "w") as archive:
        archive.writestr("SHOP/a.yaml", "a: @b@")
        archive.writestr("SHOP/b c.txt", "b")
        archive.writestr("DEFAULT_GROUP/d.yaml", "d: 1")

    async def body(target: Target) -> None:
        wrong = r"SHOP/a\.yaml: not valid yaml: line 1, column 4: .*\nSHOP/b c\.txt: .*spaces"
        with pytest.raises(InvalidArgumentError, match=wrong):
            await call(import_items, target, file=file, **IMPORT)
        with zipfile.ZipFile(file, "w") as archive:
            archive.writestr("SHOP/a.yaml", "a: @b@")
            archive.writestr("DEFAULT_GROUP/d.yaml", "d: 1")
        await call(import_items, target, file=file, **IMPORT | {"invalid_as_text": True})
        async with connected(target) as registry:
            configuration = registry.configuration
            assert (await configuration.get("a.yaml", group="SHOP")).type == "text"
            assert (await configuration.get("d.yaml", group="default")).type == "yaml"

    run(body)


def test_an_import_keeps_app_name_beside_other_labels(tmp_path: Path) -> None:
    """It becomes a label of a new item and of an existing one."""
    file = tmp_path / "nacos.zip"
    with zipfile.ZipFile(file, "w") as archive:
        about = "".join(f"- {{dataId: {name}, group: default, appName: shop}}\n" for name in "ab")
        archive.writestr(".metadata.yml", f"metadata:\n{about}")
        for name in "ab":
            archive.writestr(f"default/{name}", name)

    async def body(target: Target) -> None:
        async with connected(target) as registry:
            await registry.configuration.publish("a", "a", labels={"team": "x"})
            await call(import_items, target, file=file, **IMPORT)
            labels = [(await registry.configuration.get(name)).labels for name in "ab"]
            assert labels == [{"team": "x", "appName": "shop"}, {"appName": "shop"}]

    run(body)


def test_an_import_into_nacoss_default_namespace_is_refused(tmp_path: Path) -> None:
    """Nacos's clients read `public` from another namespace, so they would find nothing there."""
    file = tmp_path / "nacos.zip"
    with zipfile.ZipFile(file, "w") as archive:
        archive.writestr("SHOP/a.yaml", "a: 1")

    async def body(target: Target) -> None:
        public = replace(target, namespace="public")
        with pytest.raises(click.ClickException, match="--not-for-nacos"):
            await call(import_items, public, file=file, **IMPORT)
        async with connected(public) as registry:
            assert not await registry.configuration.items(group="SHOP")
            await call(import_items, public, file=file, **IMPORT | {"for_nacos": False})
            assert len(await registry.configuration.items(group="SHOP")) == 1

    run(body)
