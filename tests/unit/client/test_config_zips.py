"""Zip files of items: our own format, Nacos and Apollo exports, and malformed archives."""

from __future__ import annotations

import io
import json
import struct
import zipfile
import zlib
from collections.abc import Mapping
from typing import Any

import pytest

from ssgovern import limits
from ssgovern.capabilities.configuration.content.zips import Archive, write_archive
from ssgovern.capabilities.configuration.sdk.syntax import plain_value
from ssgovern.capabilities.configuration.sdk.values import ConfigVersion
from ssgovern.errors import InvalidArgumentError, LimitExceededError


def zipped(files: Mapping[str, bytes | str], **options: Any) -> io.BytesIO:
    file = io.BytesIO()
    with zipfile.ZipFile(file, "w", zipfile.ZIP_DEFLATED, **options) as archive:
        for name, content in files.items():
            archive.writestr(name, content)
    return file


def contents(archive: Archive) -> dict[str, bytes]:
    return {f"{each.group}/{each.name}": archive.content(each).content for each in archive.items}


def version(content: bytes, type_: str, **said: Any) -> ConfigVersion:
    facts = {"comment": "", "description": "", "labels": {}} | said
    return ConfigVersion(
        1, type_, content, len(content), "", 0, "", deleted=False, restores=0, revision=1, **facts
    )


def test_export_and_import_round_trip() -> None:
    """Items round-trip exactly with their metadata, including binary and dot-named ones."""
    file = io.BytesIO()
    items = {
        "shop/orders.yaml": version("池: 3\r\n".encode(), "yaml", labels={"team": "shop", "b": ""}),
        "notes": version(b"\xff\x00", "text", description="说明\n: {x"),
        ".env": version(b"A=1", "properties"),
    }
    with write_archive(file, "default") as add:
        for name, each in items.items():
            add(name, each)
    archive = Archive(file)
    for found in archive.items:
        wanted = items[found.name]
        assert archive.content(found).content == wanted.content
        assert (found.group, found.type) == ("default", wanted.type)
        assert (found.description, found.labels) == (wanted.description, wanted.labels)
    assert len(archive.items) == len(items)


def test_a_path_traversal_name_is_not_exported() -> None:
    with (
        pytest.raises(InvalidArgumentError, match="would lead out of the zip file"),
        write_archive(io.BytesIO(), "default") as add,
    ):
        add("../../etc/passwd", version(b"", "text"))


def test_files_of_nacos() -> None:
    """Both Nacos export formats are read, and their metadata files do not become items."""
    said = """
metadata:
- !!com.alibaba.nacos.config.server.model.ConfigMetadata$ConfigExportItem
  appName: shop
  configTags: a,b
  dataId: orders
  desc: what orders runs with
  group: DEFAULT_GROUP
  type: yaml
- {appName: '', configTags: null, dataId: page, desc: null, group: SHOP, type: html}
"""
    files = {"DEFAULT_GROUP/orders": "a: 1\r\n", "SHOP/page": "<p>"}
    archive = Archive(zipped({**files, ".metadata.yml": said}))
    [orders, page] = archive.items
    assert (orders.group, orders.name, orders.type) == ("DEFAULT_GROUP", "orders", "yaml")
    assert (orders.description, orders.labels) == ("what orders runs with", {"a": "", "b": ""})
    assert (page.group, page.type, page.description, page.labels) == ("SHOP", "text", "", {})
    assert contents(archive)["DEFAULT_GROUP/orders"] == b"a: 1\r\n"
    old = Archive(zipped({**files, ".meta.yml": "DEFAULT_GROUP.orders.app=shop"}))
    assert [each.type for each in old.items] == ["text", "text"]


def test_a_hand_made_archive() -> None:
    """Top-level files have no group, and files added by the operating system are skipped."""
    names = ("a.yaml", "shop/b/c.toml", ".DS_Store", "__MACOSX/shop/._b", "shop/.schema.json")
    files = zipped(dict.fromkeys(names, "{}"))
    assert [(each.group, each.name) for each in Archive(files).items] == [
        ("", "a.yaml"),
        ("shop", "b/c.toml"),
        ("shop", ".schema.json"),
    ]


APOLLO = {
    "ann/shop/app.metadata": "{}",
    "shop+common.appnamespace.metadata": "{}",
    "ann/shop/PRO/default.cluster.metadata": "{}",
    "ann/shop/PRO/shop+default+application.properties": json.dumps(
        [
            {"key": "b c", "value": " two\nlines = 1", "lineNum": 3},
            {"key": "a", "value": "C:\\x", "comment": "first\nof all", "lineNum": 1},
            {"key": "", "value": "", "comment": "", "lineNum": 2},
        ]
    ),
    "ann/shop/PRO/shop+north+limits.yml": json.dumps([{"key": "content", "value": "a: 1\n"}]),
    "ann/shop/PRO/shop+default+old.yml": "b: 1\n",
}


def test_files_of_apollo() -> None:
    """Apollo key-value lists become equivalent properties, and older plain-text exports are read
    too."""
    found = contents(Archive(zipped(APOLLO)))
    properties = found.pop("shop/application.properties").decode()
    assert properties.startswith("# first\n# of all\na = ")
    assert plain_value(properties, "properties") == {"a": "C:\\x", "b c": " two\nlines = 1"}
    assert found == {"shop+north/limits.yml": b"a: 1\n", "shop/old.yml": b"b: 1\n"}


def test_files_of_an_older_apollo_are_known_by_their_names() -> None:
    """Older Apollo exports without `.metadata` are recognized by their file names."""
    older = {"ann/shop/PRO/shop+default+a.yml": "a: 1\n", "ann/shop/FAT/shop+default+a.yml": ""}
    assert contents(Archive(zipped(older), environment="PRO")) == {"shop/a.yml": b"a: 1\n"}
    with pytest.raises(InvalidArgumentError, match="only files of Apollo have environments"):
        Archive(zipped({"G/a.yml": ""}), environment="PRO")


def test_files_zipped_by_hand_are_converted() -> None:
    """Text files are converted like single files, and binary ones keep their bytes."""
    files = {
        "G/a.yml": "名: 值\r\n".encode("gb18030"),
        "G/b.txt": "b\r\n".encode("utf-16"),
        "G/c.png": b"\x89PNG\r\n\x1a\n\0",
    }
    archive = Archive(zipped(files))
    assert [archive.content(each) for each in archive.items] == [
        ("名: 值\n".encode(), "GBK, CRLF"),
        (b"b\n", "UTF-16 with BOM, CRLF"),
        (files["G/c.png"], ""),
    ]


def test_an_unclear_encoding_must_be_stated() -> None:
    """A file in an encoding that is not recognised is named, and `encoding` reads it."""
    files = {"G/a.yml": "имя: заказы\n".encode("cp1251")}
    with pytest.raises(InvalidArgumentError, match=r"G/a\.yml: byte 1 is not UTF-8.*--encoding"):
        contents(Archive(zipped(files)))
    stated = Archive(zipped(files), encoding="windows-1251")
    assert contents(stated) == {"G/a.yml": "имя: заказы\n".encode()}


def test_one_of_apollos_environments_is_chosen() -> None:
    files = zipped({**APOLLO, "ann/shop/DEV/shop+default+a.yml": "[]"})
    with pytest.raises(InvalidArgumentError, match="environments DEV, PRO: choose one with --env"):
        Archive(files)
    assert len(Archive(files, environment="DEV").items) == 1
    with pytest.raises(InvalidArgumentError, match="no environment X: there are DEV, PRO"):
        Archive(files, environment="X")


@pytest.mark.parametrize("encoding", ["gb18030", "utf-8"])
def test_file_names_in_a_legacy_encoding(encoding: str) -> None:
    """File names in an undeclared legacy encoding, as written by Windows, can be read."""
    file = io.BytesIO(_unmarked("shop/订单.yaml".encode(encoding), b"a: 1"))
    assert contents(Archive(file)) == {"shop/订单.yaml": b"a: 1"}


def _unmarked(name: bytes, content: bytes) -> bytes:
    """Return a zip file with one stored file whose name is not marked as UTF-8."""
    facts = struct.pack(
        "<HHHHHIIIHH",
        20,
        0,
        0,
        0,
        33,
        zlib.crc32(content),
        len(content),
        len(content),
        len(name),
        0,
    )
    local = b"PK\x03\x04" + facts + name + content
    central = b"PK\x01\x02" + struct.pack("<H", 20) + facts + struct.pack("<HHHII", 0, 0, 0, 0, 0)
    central += name
    end = struct.pack("<HHHHIIH", 0, 0, 1, 1, len(central), len(local), 0)
    return local + central + b"PK\x05\x06" + end


@pytest.mark.parametrize(
    "name", ["../a.yaml", "a/../../b", "/etc/passwd", "a//b", "..\\a.yaml", "./a"]
)
def test_path_traversal_names_are_rejected(name: str) -> None:
    with pytest.raises(InvalidArgumentError, match="is not a safe relative path"):
        Archive(zipped({name: ""}))


def test_backslashes_separate_folders() -> None:
    [found] = Archive(zipped({"shop\\a.yaml": ""})).items
    assert (found.group, found.name) == ("shop", "a.yaml")


@pytest.mark.filterwarnings("ignore:Duplicate name")
def test_a_duplicate_name_is_rejected() -> None:
    file = zipped({"a/b": "1"})
    with zipfile.ZipFile(file, "a") as archive:
        archive.writestr("a/b", "2")
    with pytest.raises(InvalidArgumentError, match="'a/b' is in the zip file twice"):
        Archive(file)


def test_unpacked_size_is_limited(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """File size, total size and file count are limited, whatever the archive declares."""
    archive = Archive(zipped({"a/bomb": b"\0" * (64 << 20)}))
    with pytest.raises(LimitExceededError, match="exceeds the size limit of an item"):
        contents(archive)
    monkeypatch.setattr(limits, "CONFIG_ZIP_BYTES_MAX", 2_500)
    with pytest.raises(LimitExceededError, match="or of the archive"):
        contents(Archive(zipped({f"a/{number}": "x" * 1_000 for number in range(3)})))
    monkeypatch.setattr(limits, "CONFIG_ZIP_FILES_MAX", 2)
    with pytest.raises(LimitExceededError, match="more than 2 files"):
        Archive(zipped({f"a/{number}": "" for number in range(3)}))


def test_unreadable_files_are_reported() -> None:
    whole = zipped({"a/b": "x" * 1_000}).getvalue()
    for raw, wrong in (
        (b"", "this is not a zip file"),
        (b"name: x\n" * 100, "this is not a zip file"),
        (whole[:-30], "this is not a zip file"),
        (whole.replace(b"PK\x01\x02", b"PK\x01\x03"), "not a readable zip file"),
        (whole[:40] + b"\xff\xff" + whole[42:], "'a/b' is damaged"),
    ):
        with pytest.raises(InvalidArgumentError, match=wrong):
            contents(Archive(io.BytesIO(raw)))
