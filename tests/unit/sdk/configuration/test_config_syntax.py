"""Syntax errors in configuration text, with their locations."""

from __future__ import annotations

import pytest
import yaml

from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.configuration.syntax import check_syntax, plain_value


def refusal(content: bytes | str, type_: str) -> InvalidArgumentError:
    with pytest.raises(InvalidArgumentError) as caught:
        check_syntax(content if isinstance(content, bytes) else content.encode(), type_)
    return caught.value


@pytest.mark.parametrize(
    ("type_", "text", "line", "column", "shown"),
    [
        ("json", '{\n  "a": 1,\n  b: 2\n}', 3, 3, "b: 2"),
        ("json", '{"NaN": "NaN",\n "a": [1, NaN]}', 2, 11, '"a": [1, NaN]}'),
        ("yaml", "a: 1\npool: size: 3\n", 2, 11, "pool: size: 3"),
        ("yaml", "a: 1\nb: [1, 2\n", 3, 1, ""),
        ("yaml", "a: 1\n---\nb: 2: 3\n", 3, 5, "b: 2: 3"),
        ("yaml", "ä: 1\nb: \x07\n", 2, 4, "b: \ufffd"),
        ("toml", "[a]\nb = 1\nc d = 2\n", 3, 3, "c d = 2"),
        ("toml", "a = 1\nb =", 2, 4, "b ="),
        ("properties", "a = 1\nb = \\u12x4\n", 2, 5, "b = \\u12x4"),
        ("properties", "a = 1\rb = \\u12\r", 2, 5, ""),
        ("yaml", "name: {{ x }}\n", 1, 8, "name: {{ x }}"),
        ("xml", "<a>\n  <b></c>\n</a>", 2, 8, "<b></c>"),
        ("xml", "<a/>\n<b/>", 2, 1, "<b/>"),
        ("xml", "", 1, 1, ""),
    ],
)
def test_an_error_shows_its_location_and_line(
    type_: str, text: str, line: int, column: int, shown: str
) -> None:
    error = refusal(text, type_)
    assert error.message.startswith(f"not valid {type_}: line {line}, column {column}: ")
    assert error.message.endswith(f": {shown}" if shown else "")
    assert (error.fields["line"], error.fields["column"]) == (str(line), str(column))


def test_of_a_long_line_its_place_is_shown() -> None:
    text = '{"a": [' + "1, " * 100_000 + "x, " + "2, " * 100 + "3]}"
    message = refusal(text, "json").message
    assert len(message) < 200
    assert "1, x, 2" in message


def test_errors_are_reported_without_libyaml(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(yaml, "CSafeLoader", yaml.SafeLoader)
    message = refusal("a: 1\npool: size: 3\n", "yaml").message
    assert message.startswith("not valid yaml: line 2, column 11: mapping values")


@pytest.mark.parametrize(
    ("type_", "text"),
    [
        ("xml", '<?xml version="1.0" encoding="GBK"?>\n<!-- 数据库 --><a b="1">数据</a>'),
        ("xml", '<!DOCTYPE a SYSTEM "file:///nowhere.dtd"><a>&b;</a>'),
        ("xml", '<!DOCTYPE a [<!ENTITY b SYSTEM "file:///nowhere">]><a>&b;</a>'),
        ("yaml", "# 数据库\npool: 3\n"),
        ("yaml", ""),
        ("yaml", "a: 1\n---\nb: 2\n"),
        ("json", "\ufeff{}"),
        ("json", '{"//": "a comment", "//": "another"}'),
        ("properties", "a=1\na=2\n"),
        ("properties", "a\x85b = 1\n"),
    ],
)
def test_valid_text_passes(type_: str, text: str) -> None:
    """Valid text passes regardless of its declarations, and external references are not loaded."""
    check_syntax(text.encode(), type_)


def test_entity_expansion_is_bounded() -> None:
    """XML entities are not expanded in text, and their expansion in attributes is bounded."""
    levels = "".join(f'<!ENTITY e{n} "{f"&e{n - 1};" * 10}">' for n in range(1, 10))
    head = f'<!DOCTYPE a [<!ENTITY e0 "lol">{levels}]>'
    check_syntax(f"{head}<a>&e9;</a>".encode(), "xml")
    assert "amplification" in refusal(f'{head}<a b="&e9;"/>', "xml").message


@pytest.mark.parametrize(
    ("content", "looks_like"),
    [
        ("名称: 订单".encode("gbk"), "GBK"),
        ("a: 1\n".encode("utf-16"), "UTF-16, as Windows saves it"),
        ("a: é\n".encode("utf-16-le"), "UTF-16 without a byte order mark"),
        ("prix: 3 €, été\n".encode("cp1252"), "Latin-1"),
        (b"PK\x03\x04\x14\x00\xff\xff", "a zip file"),
    ],
)
def test_undecodable_bytes_get_an_encoding_hint(content: bytes, looks_like: str) -> None:
    message = refusal(content, "yaml").message
    assert looks_like in message
    assert message.endswith("save it as UTF-8")
    assert check_syntax(content, "text") is None


@pytest.mark.parametrize(
    "text",
    [
        "rules:\n- !SHARDING\n  tables: {}\n",
        "role: !GetAtt [worker, Arn]\nname: !Sub '${Stage}-x'\n",
        "pool: !!com.example.Pool\n  size: 4\n",
        "run: !!python/object/apply:os.getcwd []\n",
        "<<: !include a.yaml\n<<: !include b.yaml\n",
        "a: &a {x: 1}\nb: &b {x: 2}\nc:\n  <<: *a\n  <<: *b\n  x: 3\n",
        "operator: =\nshift: <<\n=: 1\n",
        "day: 2024-13-45\nnumber: 0x_\n",
        "a: &same 1\nb: &same 2\n",
        "? [a, b]\n: 1\n",
        "1.1: old\n1.10: new\non: 1\nyes: 2\n",
        "a: 1\n---\na: 2\n",
    ],
)
def test_yaml_is_checked_for_syntax_only(text: str) -> None:
    """Well-formed YAML passes, whatever its tags and values mean, and a program can read it."""
    check_syntax(text.encode(), "yaml")
    assert plain_value(text, "yaml")


@pytest.mark.parametrize(
    ("type_", "text", "line", "stored"),
    [
        ("yaml", "a: 1\nb: 2\na: 3\n", 3, {"a": 3, "b": 2}),
        ("yaml", "a:\n- {b: 1,\n   'b': 2}\n", 3, {"a": [{"b": 2}]}),
        ("yaml", "x: 1\n---\na: 1\na: 2\n", 4, {"x": 1, "a": 2}),
        ("json", '{"a": {"a": "}"},\n "\\u0061": 2}', 2, {"a": 2}),
    ],
)
def test_a_duplicate_key_is_refused_only_in_a_new_version(
    type_: str, text: str, line: int, stored: object
) -> None:
    error = refusal(text, type_)
    assert "duplicate key" in error.message
    assert error.fields["line"] == str(line)
    assert plain_value(text, type_) == stored


@pytest.mark.parametrize("type_", ["yaml", "json"])
def test_deep_nesting_is_refused(type_: str) -> None:
    assert " nest" in refusal("[" * 200_000 + "]" * 200_000, type_).message


def test_a_program_reads_xml_as_text() -> None:
    assert plain_value("<a/>", "xml") == "<a/>"
