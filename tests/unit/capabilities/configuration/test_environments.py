"""Comparing two sides of an item by key, and promoting keys from one to the other."""

from __future__ import annotations

import json
from typing import Any

import pytest
import yaml  # type: ignore[import-untyped]
from hypothesis import given, settings
from hypothesis import strategies as st

from ssgovern.capabilities.configuration.environments.differences import (
    ItemContent,
    ItemDifference,
    differences,
)
from ssgovern.capabilities.configuration.environments.promoting import promoted
from ssgovern.errors import InvalidArgumentError


def item(text: str, syntax: str = "yaml", *, secret: bool = False) -> ItemContent:
    return ItemContent(f"a.{syntax}", "text", text.encode(), secret)


def compared(source: ItemContent, target: ItemContent) -> ItemDifference:
    return differences([("g", source, target)])[0]


@pytest.mark.parametrize(
    "other",
    [
        item("pool.max_size=5\npool.hosts=a,b\ncodes.404=x\non-line=true", "properties"),
        item(
            "pool.MAX-SIZE:5\npool.hosts[0]=a\npool.hosts[1]=b\ncodes[404]=x\nonLine true",
            "properties",
        ),
        item(
            '{"pool": {"maxSize": "5", "hosts": ["a", "b"]}, "codes.404": "x", "online": true}',
            "json",
        ),
        item("\ufeff# note\r\nonLine: yes\r\npool.hosts: a,b\r\npool.maxSize: 5\r\ncodes.404: x"),
    ],
)
def test_spellings_and_syntaxes_that_spring_binds_alike_are_equal(other: ItemContent) -> None:
    source = item("pool:\n  max-size: 5\n  hosts: [a, b]\ncodes:\n  404: x\non-line: true\n")
    assert compared(source, other).status == "same"


def test_keys_that_are_only_spelled_alike_are_reported() -> None:
    """As keys of a map they differ, so the comparison names them, also inside a list."""
    source = item("db:\n  slave_1: a\nl:\n- maxSize: 1\ncodes:\n  404: x\n")
    found = compared(source, item("db.slave1=a\nl[0].max_size=1\ncodes.404=x", "properties"))
    assert found.status == "same"
    assert [difference[1:] for difference in found.respelled] == [
        ("db.slave_1", "db.slave1"),
        ("l[0].maxSize", "l[0].max_size"),
    ]


@pytest.mark.parametrize("syntax", ["properties", "toml"])
def test_the_end_of_a_long_value_is_marked_and_its_password_hidden(syntax: str) -> None:
    """This holds by key and by line, however long the equal part is."""
    url = "url=mysql://app:{0}Hush@db-{0}/shop?" + "a=1&" * 2_000 + "b=2{1}"
    found = compared(item(url.format("test", "&c=3"), syntax), item(url.format("prod", ""), syntax))
    if found.lines:
        [(old, new)] = found.lines.rows
        assert old is not None
        assert new is not None
        found = found._replace(marks=[(new.parts, old.parts)])
    [(source, target)] = found.marks
    assert [part.text for part in source if part.differs] == ["db-test", "&c=3"]
    assert [part.text for part in target if part.differs] == ["db-prod"]
    assert "Hush" not in repr(found)


def test_a_document_for_a_cloud_platform_has_its_own_keys() -> None:
    """Its value does not hide the general one, and a general key is not promoted into it."""
    cloud = "---\nspring.config.activate.on-cloud-platform: kubernetes\na: 3\n"
    source, target = item(f"a: 1\nb: 1\n{cloud}"), item(f"a: 2\n{cloud}")
    assert compared(source, target).changed == [("a", "1", "2")]
    assert promoted(source, target, ["b"])[0].decode() == f"a: 2\nb: 1\n{cloud}"


@pytest.mark.parametrize(
    ("syntax", "line"), [("yaml", '"cors[{}].origin": x\n'), ("properties", "cors[{}].origin=x\n")]
)
def test_the_order_of_patterns_in_a_map_counts(syntax: str, line: str) -> None:
    """Regression: a promotion put `/health` after `/**`, and a comparison saw no difference."""

    def paths(text: str) -> ItemContent:
        return item("".join(map(line.format, text.split())), syntax)

    source = paths("/health /a/* /b/* /**")
    assert compared(source, paths("/a/* /b/* /** /health")).reordered == ["cors[/health]"]
    assert compared(source, paths("/b/* /a/* /health /**")).reordered == []
    with pytest.raises(InvalidArgumentError, match=r"cors\[/health\] and a pattern"):
        promoted(source, paths("/a/* /b/* /**"), [], with_missing=True)
    assert len(promoted(source, paths("/b/*"), [], with_missing=True)[1]) == 3


def test_missing_keys_are_told_from_other_values() -> None:
    """A list is one key, a profile's keys are its own, and a password is never shown."""
    profile = "---\nspring.config.activate.on-profile: eu\n"
    source = item(f"a: 1\nl: [x, y]\ndb.password: p\nb: 2\n{profile}a: 3\n")
    found = compared(source, item(f"a: 1\nl: [x]\ndb.password: q\nc:\n{profile}"))
    assert found.missing == [("b", "2", None), ("a@eu", "3", None)]
    assert found.extra == [("c", None, "")]
    assert found.changed == [("l", "[0]: x\n[1]: y", "[0]: x"), ("db.password", "******", "******")]


@pytest.mark.parametrize("text", ["a: hush\nb: hush", "a: [hush", "hush"])
def test_no_value_of_either_side_is_shown_if_one_is_secret(text: str) -> None:
    for sides in (
        (item(text, secret=True), item("a: hush2")),
        (item(text), item("c: 1", secret=True)),
    ):
        found = compared(*sides)
        assert (found.status, "hush" in repr(found)) == ("different", False)


def test_other_text_is_compared_by_line() -> None:
    """Invalid YAML may lack keys, so it ranks as unknown; line ends are no difference."""
    assert compared(item("x\r\ny", "txt"), item("x\ny\n", "txt")).status == "same"
    assert compared(item("[1]", "json"), item("[2]", "json")).lines
    invalid = compared(item("a: [1"), item("a: 1"))
    assert (invalid.rank, bool(invalid.lines)) == (1, True)
    assert (
        "the source is not valid yaml (line 2)"
        in compared(item("a: 1\n b: 2"), item("a: 1")).problem
    )


@pytest.mark.parametrize(
    ("syntax", "source", "target", "keys", "expected"),
    [
        (
            "yaml",
            "a:\n  maxSize: '010'",
            "# 头\na:\n    max-size: 1  # why\n\nb: ~\n",
            "a.max_size",
            "# 头\na:\n    max-size: '010'  # why\n\nb: ~\n",
        ),
        (
            "yaml",
            "a:\n  c:\n    d: 1\n    e: 2",
            "a:\n    b: 1 # one\n\n# next\nz: 1",
            "a.c.d a.c.e",
            "a:\n    b: 1 # one\n    c:\n      d: 1\n      e: 2\n\n# next\nz: 1",
        ),
        (
            "yaml",
            "a.b.c: 1",
            "\ufeffa:\r\n  x: 1\r\n",
            "a.b.c",
            "\ufeffa:\r\n  x: 1\r\n  b.c: 1\r\n",
        ),
        (
            "yaml",
            "a:\n  l:\n  - x\n  - y: 1\n    z: 2\n# c\n",
            "a:\n    l: [q]\n    m: 1\n",
            "a.l",
            "a:\n    l:\n    - x\n    - y: 1\n      z: 2\n    m: 1\n",
        ),
        (
            "yaml",
            "k: |\n  one\n  two\nb: 1",
            "a: |\n  text\n\n",
            "k",
            "a: |\n  text\nk: |\n  one\n  two\n\n",
        ),
        ("yaml", "a: {c: 2}", "a: {b: 1}", "a.c", "a: {b: 1, c: 2}"),
        ("yaml", "a: 1", "# empty\n", "a", "# empty\na: 1\n"),
        (
            "yaml",
            "m:\n  b: 2",
            "x: &x\n  a: 1\nm:\n  <<: *x\n",
            "m.b",
            "x: &x\n  a: 1\nm:\n  <<: *x\n  b: 2\n",
        ),
        (
            "yaml",
            "spring.profiles: eu\na: 2",
            "a: 0\n---\nspring.profiles: eu\n---\nb: 1\n",
            "a@eu",
            "a: 0\n---\nspring.profiles: eu\na: 2\n---\nb: 1\n",
        ),
        (
            "json",
            '{"a": {"c": [1]}, "d": {"e": null}}',
            '{\n\t"a": {\n\t\t"b": 1.10\n\t}\n}\n',
            "a.c d.e",
            '{\n\t"a": {\n\t\t"b": 1.10,\n\t\t"c": [1]\n\t},\n\t"d": {"e": null}\n}\n',
        ),
        (
            "properties",
            "maxSize=2,\\\n  3\nnew : \\u4e2d",
            "# c \\\r\nmax-size = 1\r\nz=1",
            "maxSize new",
            "# c \\\r\nmax-size = 2,\\\r\n  3\r\nz=1\r\nnew : \\u4e2d\r\n",
        ),
        ("json", '{"b":2}', r'{"a":"\ud83d\ude00"}', "b", r'{"a":"\ud83d\ude00", "b":2}'),
        ("properties", "l[0]=x", "l[0]=a\n# keep\nl[1]=b\nz=1\n", "l", "l[0]=x\n# keep\nz=1\n"),
    ],
)
def test_only_the_chosen_keys_change(
    syntax: str, source: str, target: str, keys: str, expected: str
) -> None:
    content, _ = promoted(item(source, syntax), item(target, syntax), keys.split())
    assert content.decode() == expected


@pytest.mark.parametrize(
    ("source", "target", "key", "reason"),
    [
        (item("a: hush", secret=True), item("a: 1"), "a", "make that secret first"),
        (item("a: 2"), item("a: &x 1\nb: *x"), "a", "without changing other keys"),
        (item("x.a: 2"), item("x: &x {a: 1}\nb: *x"), "x.a", "without changing other keys"),
        (item("x: &x hush\na: *x"), item("b: 1"), "a", "anchor"),
        (item("a: {b: 1}"), item("a: 1"), "a.b", "without changing other keys"),
        (item("a: 1"), item("a: {b: 1}"), "a", "without changing other keys"),
        (item("l: [1]"), item("l:\n- 2 # why\n- 3"), "l", "comments"),
        (item("spring.profiles: eu\na: 1"), item("b: 1"), "a@eu", "no document"),
        (item("a=1", "properties"), item("b: 1"), "a", "both items must"),
        (item("a: 1"), item("a: [hush", secret=True), "a", "not valid yaml"),
        (item("a: 1"), item("a: 2"), "b", "no key b"),
    ],
)
def test_an_unsafe_promotion_is_refused(
    source: ItemContent, target: ItemContent, key: str, reason: str
) -> None:
    with pytest.raises(InvalidArgumentError, match=reason) as raised:
        promoted(source, target, [key])
    assert "hush" not in raised.value.message


_VALUES = st.integers() | st.text("a #:'\"中\n", max_size=5) | st.lists(st.integers(), max_size=2)
_LEAVES = st.dictionaries(st.sampled_from("abc"), _VALUES, min_size=1)
_TREES = st.dictionaries(st.sampled_from("xyz"), _LEAVES, min_size=1)


@settings(max_examples=40)
@given(_TREES, _TREES, st.sampled_from(["yaml", "json"]), st.sampled_from([2, 4]))
def test_another_parser_reads_the_missing_keys_beside_the_old_ones(
    source: Any, target: Any, syntax: str, indent: int
) -> None:
    dump = json.dumps if syntax == "json" else yaml.safe_dump
    sides = item(dump(source, indent=2), syntax), item(dump(target, indent=indent), syntax)
    content, _ = promoted(*sides, [], with_missing=True)
    merged = {key: source.get(key, {}) | target.get(key, {}) for key in {*source, *target}}
    assert (json.loads if syntax == "json" else yaml.safe_load)(content) == merged
