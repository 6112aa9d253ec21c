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

from ssgovern.capabilities.configuration.content.zips import (
    Archive,
    ArchiveOptions,
    ExportChoice,
    Unpacked,
    write_archive,
)
from ssgovern.errors import InvalidArgumentError, LimitExceededError
from ssgovern.sdk.configuration import limits
from ssgovern.sdk.configuration.syntax import plain_value
from ssgovern.sdk.configuration.values import ConfigVersion


def zipped(files: Mapping[str, bytes | str], **options: Any) -> io.BytesIO:
    file = io.BytesIO()
    with zipfile.ZipFile(file, "w", zipfile.ZIP_DEFLATED, **options) as archive:
        for name, content in files.items():
            archive.writestr(name, content)
    return file


def opened(file: io.BytesIO, **options: str) -> Archive:
    return Archive(file, ArchiveOptions(**options))


def unpacked(archive: Archive) -> list[Unpacked]:
    return list(filter(None, map(archive.unpack, archive.listing.items)))


def contents(archive: Archive) -> dict[str, bytes]:
    return {f"{item.group}/{item.name}": item.content for item in unpacked(archive)}


def left_out(archive: Archive) -> dict[str, str]:
    return dict(archive.listing.left_out.keys())


def version(content: bytes, type_: str, **said: Any) -> ConfigVersion:
    facts = {"comment": "", "description": "", "labels": {}} | said
    return ConfigVersion(
        1, type_, content, len(content), "", 0, "", deleted=False, restores=0, revision=1, **facts
    )


def test_export_and_import_round_trip() -> None:
    """Items round-trip exactly with their metadata, including binary, empty and dot-named ones."""
    file = io.BytesIO()
    items = {
        "shop/orders.yaml": version("池: 3\r\n".encode(), "yaml", labels={"team": "shop", "b": ""}),
        "notes": version(b"\xff\x00", "text", description="说明!!now\n: {x"),
        ".env": version(b"A=1", "properties", labels={"zones": "a, b", "x=y": "z"}),
        ".metadata.yml": version(b"", "yaml"),
        "a\\b+c+d.metadata": version(b"x", "text"),
    }
    with write_archive(file) as add:
        for name, config_version in items.items():
            add("de/fault", name, config_version)
    found = unpacked(opened(file))
    for item in found:
        wanted = items[item.name]
        assert (item.group, item.type, item.content) == ("de/fault", wanted.type, wanted.content)
        assert (item.description or "", item.labels or {}) == (wanted.description, wanted.labels)
    assert len(found) == len(items)


def test_a_name_that_is_no_path_is_not_exported() -> None:
    """A name that would lead out of the archive, or repeat a path, is noted and left out."""
    choice = ExportChoice()
    places = [("g", "../../etc/passwd"), ("g", "folder/"), ("g", "a/b"), ("g/a", "b")]
    assert [place for place in places if choice.accept(*place, secret=False, trial=0)] == [
        places[2]
    ]
    assert [note.kind for note in choice.left_out] == ["name"] * 3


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
    archive = opened(zipped({**files, ".metadata.yml": said}))
    [orders, page] = unpacked(archive)
    assert (orders.group, orders.name, orders.type) == ("DEFAULT_GROUP", "orders", "yaml")
    assert (orders.description, orders.labels) == ("what orders runs with", {"a": "", "b": ""})
    assert (page.group, page.type, page.description, page.labels) == ("SHOP", "text", None, None)
    assert contents(archive)["DEFAULT_GROUP/orders"] == b"a: 1\r\n"
    old = opened(zipped({**files, ".meta.yml": "DEFAULT_GROUP.orders.app=shop"}))
    assert [item.type for item in unpacked(old)] == [None, None]


def test_a_hand_made_archive() -> None:
    """Top-level files have no group, and files added by the operating system are skipped."""
    names = ("a.yaml", "shop/b/c.toml", ".DS_Store", "__MACOSX/shop/._b", "shop/.schema.json")
    files = zipped(dict.fromkeys(names, "{}"))
    assert [(item.group, item.name) for item in unpacked(opened(files))] == [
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
    found = contents(opened(zipped(APOLLO)))
    properties = found.pop("shop/application.properties").decode()
    assert properties.startswith("# first\n# of all\na = ")
    assert plain_value(properties, "properties") == {"a": "C:\\x", "b c": " two\nlines = 1"}
    assert found == {"shop+north/limits.yml": b"a: 1\n", "shop/old.yml": b"b: 1\n"}


def test_files_of_an_older_apollo_are_known_by_their_names() -> None:
    """Older Apollo exports without `.metadata` are recognized by their file names."""
    older = {"ann/shop/PRO/shop+default+a.yml": "a: 1\n", "ann/shop/FAT/shop+default+a.yml": ""}
    assert contents(opened(zipped(older), environment="PRO")) == {"shop/a.yml": b"a: 1\n"}
    with pytest.raises(InvalidArgumentError, match="only files of Apollo have environments"):
        opened(zipped({"G/a.yml": ""}), environment="PRO")


def test_files_zipped_by_hand_are_converted() -> None:
    """Text files are converted like single files, and binary ones keep their bytes."""
    files = {
        "G/a.yml": "名: 值\r\n".encode("gb18030"),
        "G/b.txt": "b\r\n".encode("utf-16"),
        "G/c.png": b"\x89PNG\r\n\x1a\n\0",
    }
    archive = opened(zipped(files))
    assert [(item.content, item.form) for item in unpacked(archive)] == [
        ("名: 值\n".encode(), "GBK, CRLF"),
        (b"b\n", "UTF-16 with BOM, CRLF"),
        (files["G/c.png"], ""),
    ]


def test_an_unclear_encoding_must_be_stated() -> None:
    """A file in an encoding that is not recognised is named, and `encoding` reads it."""
    files = {"G/a.yml": "имя: заказы\n".encode("cp1251")}
    with pytest.raises(InvalidArgumentError, match=r"G/a\.yml: byte 1 is not UTF-8.*--encoding"):
        contents(opened(zipped(files)))
    stated = opened(zipped(files), encoding="windows-1251")
    assert contents(stated) == {"G/a.yml": "имя: заказы\n".encode()}


def test_one_of_apollos_environments_is_chosen() -> None:
    files = zipped({**APOLLO, "ann/shop/DEV/shop+default+a.yml": "[]"})
    with pytest.raises(InvalidArgumentError, match="environments DEV, PRO: choose one with --env"):
        opened(files)
    assert left_out(opened(files, environment="dev")) == {"PRO": "environment"}
    with pytest.raises(InvalidArgumentError, match="no environment X: there are DEV, PRO"):
        opened(files, environment="X")


@pytest.mark.parametrize("encoding", ["gb18030", "utf-8"])
@pytest.mark.parametrize("name", ["shop/订单.yaml", "shop/系统.yaml"])
def test_file_names_in_a_legacy_encoding(name: str, encoding: str) -> None:
    """File names in an undeclared legacy encoding, as written by Windows, can be read."""
    file = io.BytesIO(_unmarked(name.encode(encoding), b"a: 1"))
    assert contents(opened(file)) == {name: b"a: 1"}


def test_file_names_in_an_unclear_encoding_are_not_guessed() -> None:
    file = io.BytesIO(_unmarked("shop/größe.yaml".encode("cp850"), b"a: 1"))
    with pytest.raises(InvalidArgumentError, match="unknown encoding: pass --encoding"):
        opened(file)
    assert contents(opened(file, encoding="cp850")) == {"shop/größe.yaml": b"a: 1"}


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
    "name", ["../a.yaml", "a/../../b", "/etc/passwd", "a//b", "..\\a.yaml", "a/./b"]
)
def test_path_traversal_names_are_rejected(name: str) -> None:
    with pytest.raises(InvalidArgumentError, match="is not a safe relative path"):
        opened(zipped({name: ""}))


def test_backslashes_separate_folders() -> None:
    [found] = opened(zipped({"shop\\a.yaml": ""})).listing.items
    assert (found.group, found.name) == ("shop", "a.yaml")


@pytest.mark.filterwarnings("ignore:Duplicate name")
def test_a_duplicate_name_is_rejected() -> None:
    file = zipped({"a/b": "1"})
    with zipfile.ZipFile(file, "a") as archive:
        archive.writestr("a/b", "2")
    with pytest.raises(InvalidArgumentError, match="'a/b' is in the zip file twice"):
        opened(file)


def test_unpacked_size_is_limited(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """File size, total size and file count are limited, whatever the archive declares."""
    archive = opened(zipped({"a/bomb": b"\0" * (64 << 20)}))
    with pytest.raises(LimitExceededError, match="exceeds the size limit of an item"):
        contents(archive)
    monkeypatch.setattr(limits, "CONFIG_ZIP_BYTES_MAX", 2_500)
    with pytest.raises(LimitExceededError, match="when unpacked"):
        contents(opened(zipped({f"a/{number}": "x" * 1_000 for number in range(3)})))
    monkeypatch.setattr(limits, "CONFIG_ZIP_FILES_MAX", 2)
    with pytest.raises(LimitExceededError, match="more than 2 files"):
        opened(zipped({f"a/{number}": "" for number in range(3)}))


def test_unreadable_files_are_reported() -> None:
    whole = zipped({"a/b": "x" * 1_000}).getvalue()
    for raw, wrong in (
        (b"", "this is not a zip file"),
        (b"name: x\n" * 100, "this is not a zip file"),
        (whole[:-30], "this is not a zip file"),
        (whole.replace(b"PK\x01\x02", b"PK\x01\x03"), "not a readable zip file"),
        (whole[:40] + b"\xff\xff" + whole[42:], "a/b: it is damaged"),
    ):
        with pytest.raises(InvalidArgumentError, match=wrong):
            contents(opened(io.BytesIO(raw)))


EXPORT = {
    "SHOP/1.10": "size: 1\n",
    ".metadata.yml": "metadata:\n- {dataId: 1.10, group: SHOP, type: yaml, desc: !!binary YQli}\n",
}


@pytest.mark.parametrize("top", ["export/", "./", "a/b c/", "export\\", ".export/"])
def test_an_export_that_was_zipped_again(top: str) -> None:
    """The folder with the metadata is the top, and the files around it are noted."""
    files = {top + path: content for path, content in EXPORT.items()}
    noise = (f"__MACOSX/{top}SHOP/._1.10", f"{top}SHOP/.DS_Store", f"{top}SHOP/Thumbs.db")
    archive = opened(zipped(files | dict.fromkeys((x.replace("/./", "/") for x in noise), "x")))
    assert unpacked(archive) == [Unpacked("SHOP", "1.10", "yaml", "a b", None, b"size: 1\n")]
    assert left_out(archive) == dict.fromkeys(("__MACOSX", ".DS_Store", "Thumbs.db"), "system")


def test_a_folder_without_metadata_is_recognized_or_asked_for() -> None:
    """A folder around the groups is never silently taken for a group."""
    for top, group in (("nacos_config_export_2024", "SHOP"), ("mine", "DEFAULT_GROUP")):
        archive = opened(zipped({f"{top}/{group}/a": "1", f"{top}/read.me": "2"}))
        assert list(contents(archive)) == [f"{group}/a", "/read.me"]
        assert archive.listing.remarks == [(f"{top}/", "folder")]
    unclear = zipped({"mine/SHOP/a": "1", "mine/.DS_Store": "x"})
    with pytest.raises(
        InvalidArgumentError, match=r"--folder mine if it is a folder, or --folder \."
    ):
        opened(unclear)
    assert list(contents(opened(unclear, folder="mine"))) == ["SHOP/a"]
    assert list(contents(opened(unclear, folder="."))) == ["mine/SHOP/a"]


def test_one_of_several_exports_is_chosen() -> None:
    files = zipped(
        {f"{top}/{path}": text for top in ("dev", "prod") for path, text in EXPORT.items()}
    )
    with pytest.raises(InvalidArgumentError, match="several exports, in dev/, prod/"):
        opened(files)
    archive = opened(files, folder="prod/")
    assert list(contents(archive)) == ["SHOP/1.10"]
    assert left_out(archive)["dev/SHOP/1.10"] == "outside"
    with pytest.raises(InvalidArgumentError, match=r"unpack it, and import inner\.zip"):
        opened(zipped({"inner.zip": files.getvalue()}))


def test_every_skipped_file_is_noted() -> None:
    files = {
        ".metadata.yml": EXPORT[".metadata.yml"],
        "G/empty.json": "",
        "G/blank.yaml": "\ufeff \r\n",
        "G/cipher-db.yaml": "a: 1",
        "G/a.yaml~": "a: 1",
        ".git/HEAD": "x",
        ".git/config": "x",
    }
    file = zipped(files)
    with zipfile.ZipFile(file, "a") as adding:
        link = zipfile.ZipInfo("G/link.yaml")
        link.external_attr = 0o120777 << 16
        adding.writestr(link, "a.yaml")
    archive = opened(file)
    assert not contents(archive)
    assert left_out(archive) == {
        "SHOP/1.10": "no_file",
        "G/empty.json": "empty",
        "G/blank.yaml": "empty",
        "G/cipher-db.yaml": "cipher",
        "G/a.yaml~": "hidden",
        ".git": "hidden",
        "G/link.yaml": "link",
    }


def test_damaged_metadata_is_not_ignored() -> None:
    for text in ("", "metadata: 3", "metadata:\n- {dataId: a}"):
        with pytest.raises(InvalidArgumentError, match="has no list `metadata`"):
            opened(zipped({"G/a": "1", ".metadata.yml": text}))


def test_an_export_of_apollo_that_was_zipped_again() -> None:
    """Empty namespaces and macOS files are noted, and a JSON list stays the content that it is."""
    files = {
        "x/infra+db.appnamespace.metadata": "{}",
        "x/ann/shop/PRO/shop+default+db.properties": '[{"key": "a", "value": "1"}]',
        "x/ann/shop/PRO/shop+default+routes.json": '[{"path": "/"}]',
        "x/ann/shop/PRO/shop+north+application.properties": "[]",
        "__MACOSX/x/ann/shop/PRO/._shop+default+routes.json": "x",
    }
    archive = opened(zipped(files))
    assert contents(archive) == {
        "shop/db.properties": b"a = 1\n",
        "shop/routes.json": b'[{"path": "/"}]',
    }
    assert sorted(left_out(archive).values()) == ["empty", "system"]
    assert archive.listing.remarks == [("shop/db.properties", "linked")]
    assert contents(opened(zipped({"PRO/shop+default+a.yml": "a: 1"}))) == {"shop/a.yml": b"a: 1"}
