"""How `config apply` turns a directory into changes."""

from __future__ import annotations

import hashlib
from pathlib import Path

import pytest

from ssgovern.capabilities.configuration.commands.apply import read_files, validations, wanted_of
from ssgovern.capabilities.configuration.commands.sync import changes
from ssgovern.capabilities.configuration.validating.validation import validate
from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.configuration.values import ConfigVersion


def version(text: str) -> ConfigVersion:
    checksum = hashlib.sha256(text.encode()).hexdigest()
    return ConfigVersion(3, "text", None, len(text), checksum, 0, "", "", "", {}, False, 0, 9)


def checked_files(folder: Path) -> dict[str, str]:
    files = read_files(folder)
    for validation in validations(files, {}):
        validate(validation)
    return files


def test_items_are_named_after_their_files(tmp_path: Path) -> None:
    """Each file, in any supported encoding, becomes an item of its name; hidden files are
    skipped."""
    (tmp_path / ".git").mkdir()
    (tmp_path / ".git" / "config").write_text("x")
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop" / "a.yaml").write_bytes(b"\xef\xbb\xbfa: 1\r\n")
    (tmp_path / "b.toml").write_bytes("b = 1\n".encode("utf-16"))
    assert read_files(tmp_path) == {"b.toml": "b = 1\n", "shop/a.yaml": "a: 1\n"}


def test_files_fit_their_schemas(tmp_path: Path) -> None:
    """Files are validated against their schemas, including the group's dot-named schema."""
    (tmp_path / "a.yaml").write_text("size: 1\n")
    (tmp_path / "a.yaml.schema.json").write_text('{"required": ["size"]}')
    (tmp_path / ".schema.json").write_text("{}")
    assert [*checked_files(tmp_path)] == [".schema.json", "a.yaml", "a.yaml.schema.json"]
    (tmp_path / "a.yaml").write_text("siz: 1\n")
    with pytest.raises(InvalidArgumentError, match="'size' is a required property"):
        checked_files(tmp_path)
    (tmp_path / "a.yaml.schema.json").unlink()
    (tmp_path / "a.txt").write_text("any")
    assert len(checked_files(tmp_path)) == 3
    (tmp_path / ".schema.json").write_text('{"required": ["name"]}')
    with pytest.raises(InvalidArgumentError, match=r"a.yaml does not fit \.schema\.json: .*'name'"):
        checked_files(tmp_path)


def test_a_schema_is_changed_before_its_items() -> None:
    """A schema is published before its items, and need not match those about to change."""
    files = {"a": "1", "a.schema.json": "{}", "b": "2", "b.schema.json": "{}"}
    wanted = changes(wanted_of(files), {"a": version("0"), "b": version("2")})
    assert [(change.name, change.force) for change in wanted] == [
        ("a.schema.json", True),
        ("b.schema.json", False),
        ("a", False),
    ]


def test_only_what_differs_is_changed() -> None:
    """Only differing items are published, and items without a file are deleted only on request."""
    files = {"new": "1", "same": "2", "other": "3"}
    present = {"same": version("2"), "other": version("x"), "gone": version("y")}
    assert [(change.verb, change.name) for change in changes(wanted_of(files), present)] == [
        ("add", "new"),
        ("change", "other"),
    ]
    last = list(changes(wanted_of(files), present, prune=True))[-1]
    assert (last.verb, last.name) == ("delete", "gone")


def test_unusable_files_abort_before_any_change(tmp_path: Path) -> None:
    """Files that cannot be items are reported together, and editor backups are ignored."""
    (tmp_path / "a.yaml").write_text("a: 1\n")
    (tmp_path / "a.yaml~").write_text("a: 0\n")
    assert list(read_files(tmp_path)) == ["a.yaml"]
    (tmp_path / "b copy.yaml").write_text("b: 1\n")
    (tmp_path / "long.txt").write_text("x" * 600_000)
    with pytest.raises(InvalidArgumentError, match=r"(?s)nothing was.*b copy\.yaml.*long\.txt"):
        read_files(tmp_path)
