"""Converting configuration text to typed values, with errors that give the location."""

from __future__ import annotations

import tracemalloc
from dataclasses import dataclass, field
from enum import Enum
from typing import Any, Literal

import pydantic
import pytest
import yaml

from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.configuration import yaml_syntax
from ssgovern.sdk.configuration.limits import (
    CONFIG_CONTENT_BYTES_MAX,
    CONFIG_WRITTEN_OUT_MAX,
)
from ssgovern.sdk.configuration.model import converted
from ssgovern.sdk.configuration.syntax import plain_value


class Level(Enum):
    LOW = "low"
    HIGH = "high"


@dataclass
class Pool:
    size: int
    wait_s: float = 0.5


@dataclass
class Settings:
    pool: Pool
    debug: bool = False
    level: Level = Level.LOW
    mode: Literal["a", "b"] = "a"
    hosts: list[str] = field(default_factory=list)
    limits: dict[str, int] = field(default_factory=dict)
    note: str | None = None


class Model(pydantic.BaseModel):
    size: int


@pytest.mark.parametrize(
    ("type_", "text"),
    [
        ("json", '{"pool": {"size": 3}, "hosts": ["a"], "debug": true}'),
        ("json", '\ufeff{"pool": {"size": "3"}, "hosts": ["a"], "debug": "yes"}'),
        ("yaml", "pool: {size: 3}\nhosts: [a]\ndebug: on\n"),
        ("toml", 'hosts = ["a"]\ndebug = true\n[pool]\nsize = 3\n'),
    ],
)
def test_every_type_of_file_gives_the_same(type_: str, text: str) -> None:
    """Every file type yields the same values, converting numbers and booleans from text."""
    wanted = Settings(Pool(3), debug=True, hosts=["a"])
    assert converted(plain_value(text, type_), Settings) == wanted


@pytest.mark.parametrize(
    ("said", "wrong"),
    [
        ({}, "pool is missing"),
        ({"pool": 3}, "pool: a mapping is needed, not 3"),
        ({"pool": {"size": "many"}}, "pool.size: a whole number is needed, not 'many'"),
        ({"pool": {"size": 1.5}}, "pool.size: a whole number is needed, not 1.5"),
        ({"pool": {"size": True}}, "pool.size: a whole number is needed, not True"),
        ({"pool": {"size": 1}, "level": "x"}, "level: one of low, high is needed, not 'x'"),
        ({"pool": {"size": 1}, "mode": "x"}, "mode: one of a, b is needed, not 'x'"),
        ({"pool": {"size": 1}, "hosts": [1]}, r"hosts\[0\]: text is needed, not 1"),
    ],
)
def test_a_mismatch_names_its_location(said: Any, wrong: str) -> None:
    with pytest.raises(InvalidArgumentError, match=wrong):
        converted(said, Settings)


def test_names_are_written_with_dashes_or_underscores() -> None:
    assert converted({"size": 1, "wait-s": 2}, Pool) == Pool(1, 2.0)


def test_a_model_of_pydantic_converts_itself() -> None:
    assert converted({"size": "3"}, Model) == Model(size=3)
    with pytest.raises(InvalidArgumentError, match="size"):
        converted({"size": "x"}, Model)


def test_properties_are_read_as_java_does() -> None:
    """Properties follow Java's rules for separators, comments, continuation lines and escapes."""
    text = "# c\n! c\na = 1\nb:2\nc 3\n  d\\ e = f\\\n   g\nname=\\u4f60\nempty\nurl=http\\://x\n"
    assert plain_value(text, "properties") == {
        "a": "1",
        "b": "2",
        "c": "3",
        "d e": "fg",
        "name": "你",
        "empty": "",
        "url": "http://x",
    }


@pytest.mark.parametrize(("type_", "text"), [("json", "{"), ("toml", "a =\n"), ("yaml", "a: ]")])
def test_a_syntax_error_names_its_line(type_: str, text: str) -> None:
    with pytest.raises(InvalidArgumentError, match=rf"not valid {type_}: .*line 1"):
        plain_value(text, type_)


def doubled(line: str) -> str:
    """Return forty lines, each of which refers twice to the one before."""
    lines = (line.replace("N", str(n)).replace("M", str(n - 1)) for n in range(1, 41))
    return "a0: &a0 {x: 1}\n" + "".join(lines)


@pytest.mark.parametrize(
    "text",
    [
        doubled("aN: &aN [*aM, *aM]\n"),
        doubled("aN: &aN {<<: [*aM, *aM]}\n"),
        f"a: &a {'x' * 30_000}\nb: [{'*a, ' * 50}]\n",
        "a: &a [*a]\n",
        "a: &a {<<: *a}\n",
    ],
    ids=["lists", "merged", "long text", "itself", "merges itself"],
)
@pytest.mark.parametrize("loader", ["CSafeLoader", "SafeLoader"])
def test_aliases_that_multiply_are_refused(
    text: str, loader: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Exponentially expanding YAML aliases are rejected, with and without libyaml."""
    monkeypatch.setattr(yaml, "CSafeLoader", getattr(yaml, loader))
    tracemalloc.start()
    try:
        with pytest.raises(InvalidArgumentError, match="written out: use fewer"):
            plain_value(text, "yaml")
        assert tracemalloc.get_traced_memory()[1] < 16 << 20
    finally:
        tracemalloc.stop()


def test_aliases_are_resolved() -> None:
    text = "base: &base {size: 3, wait-s: 2}\npool: {<<: *base, size: 4}\nsame: [*base, *base]\n"
    base = {"size": 3, "wait-s": 2}
    assert plain_value(text, "yaml") == {
        "base": base,
        "pool": {"size": 4, "wait-s": 2},
        "same": [base, base],
    }


def test_aliases_may_be_in_the_longest_item(monkeypatch: pytest.MonkeyPatch) -> None:
    """One alias does not make a maximum-size YAML item exceed the expansion limit."""
    monkeypatch.setattr(yaml_syntax, "CONFIG_WRITTEN_OUT_MAX", 2 * 1_000)
    assert CONFIG_WRITTEN_OUT_MAX == 2 * CONFIG_CONTENT_BYTES_MAX
    values = ["a"] * 495
    text = f"[&a b,*a ,{','.join(values)}]"
    assert len(text) == 1_000
    assert plain_value(text, "yaml") == ["b", "b", *values]


@pytest.mark.parametrize(
    "value", ["!!bool maybe", "!!int ''", "!!timestamp x", "!!float 1" + ":00" * 200 + ".5"]
)
def test_a_value_that_does_not_fit_its_type_is_refused(value: str) -> None:
    with pytest.raises(
        InvalidArgumentError, match="line 1, column 4: a value does not fit its type"
    ):
        plain_value(f"a: {value}", "yaml")


def test_an_empty_file_of_yaml_holds_nothing() -> None:
    assert plain_value("# nothing\n", "yaml") is None


@pytest.mark.parametrize("loader", ["CSafeLoader", "SafeLoader"])
def test_control_characters_in_yaml_are_refused(
    loader: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Control characters in YAML are rejected, with and without libyaml."""
    monkeypatch.setattr(yaml, "CSafeLoader", getattr(yaml, loader))
    with pytest.raises(
        InvalidArgumentError, match="not valid yaml: line 1, column 4: unacceptable character"
    ):
        plain_value("a: \x01", "yaml")
