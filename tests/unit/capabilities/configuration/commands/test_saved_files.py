"""Configuration files in the encodings and line endings that editors save."""

from __future__ import annotations

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ssgovern.capabilities.configuration.commands.apply import read_files
from ssgovern.capabilities.configuration.content.saved_files import read_saved
from ssgovern.capabilities.rules.commands.files import read_text as read_rules
from ssgovern.errors import InvalidArgumentError

CHINESE = "# 订单服务的数据库连接池\n名称: 订单\npool: 5\n"


@pytest.mark.parametrize(
    ("text", "encoding", "form"),
    [
        (CHINESE, "utf-8", ""),
        (CHINESE, "utf-8-sig", "UTF-8 with BOM"),
        (CHINESE, "utf-16", "UTF-16 with BOM"),
        (CHINESE, "utf-32", "UTF-32 with BOM"),
        (CHINESE, "gbk", "GBK"),
        ("名称: 订单\n", "gbk", "GBK"),
        ("unit: 秒\n", "gbk", "GBK"),
        ("pool: 5\n", "utf-16-le", "UTF-16"),
        ("pool: 5\nname: 订单\n", "utf-16-be", "UTF-16"),
        ("city: Köln\nGröße: 3\n", "latin-1", "Windows-1252"),
        ("prix: 3 €, été\nação: 1\n", "cp1252", "Windows-1252"),
    ],
)
def test_every_form_gives_the_same_text(text: str, encoding: str, form: str) -> None:
    """The text does not depend on how the file was saved, and the form says how it was."""
    assert read_saved(text.encode(encoding)) == (text, form)
    windows = text.replace("\n", "\r\n").encode(encoding)
    assert read_saved(windows) == (text, f"{form}, CRLF".removeprefix(", "))


@pytest.mark.parametrize(
    ("text", "encoding"),
    [
        ("# 訂單服務的資料庫連線\n", "big5"),
        ("# 注文サービスの設定\n", "shift_jis"),
        ("# 注文サービスの設定\n", "euc_jp"),
        ("# 주문 서비스의 데이터베이스 설정\n", "euc_kr"),
        ("имя: заказы\n", "cp1251"),
        ("AÇÃO: 1\n", "cp1252"),
    ],
)
def test_an_unclear_encoding_is_not_guessed(text: str, encoding: str) -> None:
    """Bytes that could be misread as GBK or Windows-1252 need a stated encoding."""
    with pytest.raises(InvalidArgumentError, match="--encoding"):
        read_saved(text.encode(encoding))
    assert read_saved(text.encode(encoding), encoding).text == text


@pytest.mark.parametrize(
    "raw",
    ["a: Köln\n".encode() + "b: Köln\n".encode("latin-1"), CHINESE.encode()[:21], b"\x89PNG\0\0"],
)
def test_damaged_utf8_is_not_taken_for_another_encoding(raw: bytes) -> None:
    """Mixed, truncated and binary files are refused."""
    with pytest.raises(InvalidArgumentError, match="is not UTF-8"):
        read_saved(raw)


def test_xml_declares_its_encoding() -> None:
    """The declared encoding is used, and the declaration then names the stored one."""
    xml = '<?xml version="1.0" encoding="{}"?><a>設定</a>'
    assert read_saved(xml.format("Big5").encode("big5")) == (xml.format("UTF-8"), "BIG5")


@pytest.mark.parametrize("name", ["klingon", "base64", "idna", "unicode_escape", "\0"])
def test_an_unknown_encoding_is_named(name: str) -> None:
    """Only text encodings can be stated."""
    with pytest.raises(InvalidArgumentError, match="not a known encoding"):
        read_saved(b"\xff", name)


def test_a_directory_may_mix_encodings(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """A stated encoding leaves UTF-8 files alone, and each conversion is reported."""
    (tmp_path / "new.yaml").write_bytes("a: 設定\n".encode())
    (tmp_path / "old.yaml").write_bytes("a: 設定\r\n".encode("big5"))
    assert read_files(tmp_path, "big5") == {"new.yaml": "a: 設定\n", "old.yaml": "a: 設定\n"}
    assert capsys.readouterr().err == (
        f"{tmp_path / 'old.yaml'}: converted from BIG5, CRLF."
        " To read it in another encoding, pass --encoding\n"
    )


@pytest.mark.parametrize(
    ("encoding", "notice"),
    [
        ("utf-8", ""),
        ("utf-8-sig", ""),
        ("utf-16", "converted from UTF-16 with BOM\n"),
        ("utf-16-le", "converted from UTF-16\n"),
        ("gbk", "converted from GBK. If that is the wrong encoding, save the file as UTF-8\n"),
    ],
)
def test_a_file_of_rules_is_read_alike(
    encoding: str, notice: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    text = "service: orders\nkind: limit\nrules:\n- {name: all, rate: 5/s, note: 订单服务的限流}\n"
    (file := tmp_path / "rules.yaml").write_bytes(text.encode(encoding))
    assert read_rules(str(file)) == text
    assert capsys.readouterr().err == (notice and f"{file}: {notice}")


@given(st.binary(max_size=40))
def test_any_bytes_are_converted_or_refused(raw: bytes) -> None:
    """A result can be stored as UTF-8 and has no carriage returns."""
    try:
        text = read_saved(raw).text
    except InvalidArgumentError:
        return
    assert b"\r" not in text.encode()
