"""Text diffs in the console and on the command line."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ssgovern.capabilities.configuration.commands.text import show_side_by_side
from ssgovern.capabilities.configuration.content.difference import difference, side_by_side

TEXTS = st.lists(st.sampled_from(["a\n", "b\n", "c\r\n", "\n", "d"]), max_size=30).map("".join)


def test_a_diff_shows_context() -> None:
    """A diff shows context with the line numbers of both texts and omits distant lines."""
    old = "".join(f"{number}\n" for number in range(1, 21))
    new = old.replace("\n10\n", "\nten\n").removesuffix("\n")
    shown = [(line.sign, line.old, line.new, line.text, line.ends) for line in difference(old, new)]
    assert shown == [
        ("@", 0, 0, "", True),
        (" ", 7, 7, "7", True),
        (" ", 8, 8, "8", True),
        (" ", 9, 9, "9", True),
        ("-", 10, 0, "10", True),
        ("+", 0, 10, "ten", True),
        (" ", 11, 11, "11", True),
        (" ", 12, 12, "12", True),
        (" ", 13, 13, "13", True),
        ("@", 0, 0, "", True),
        (" ", 17, 17, "17", True),
        (" ", 18, 18, "18", True),
        (" ", 19, 19, "19", True),
        ("-", 20, 0, "20", True),
        ("+", 0, 20, "20", False),
    ]


@given(old=TEXTS, new=TEXTS, most=st.sampled_from([0, 5_000]))
def test_a_diff_is_complete(old: str, new: str, most: int) -> None:
    """A diff contains every change, and is empty for equal texts."""
    shown = difference(old, new, most)
    assert bool(shown) is (old != new)
    lines: list[str | None] = list(old.splitlines(keepends=True))
    made: dict[int, str] = {}
    there = new.splitlines(keepends=True)
    for line in shown:
        if line.sign == "-":
            assert (lines[line.old - 1] or "").rstrip("\r\n") == line.text
            lines[line.old - 1] = None
        elif line.sign == "+":
            made[line.new] = there[line.new - 1]
            assert made[line.new].rstrip("\r\n") == line.text
    left = (line for line in lines if line is not None)
    result = [made.get(number) or next(left) for number in range(1, len(there) + 1)]
    assert result == there
    assert next(left, None) is None


@given(old=TEXTS, new=TEXTS)
def test_each_column_holds_the_lines_of_its_text(old: str, new: str) -> None:
    """The left column is the diff without additions, and the right one without removals."""
    lines = difference(old, new)
    rows = side_by_side(lines)
    assert [left for left, _ in rows if left] == [line for line in lines if line.sign != "+"]
    assert [right for _, right in rows if right] == [line for line in lines if line.sign != "-"]


def test_columns_stay_aligned_in_a_terminal(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Wide characters and long lines keep the columns aligned, and control codes are escaped."""
    monkeypatch.setenv("COLUMNS", "43")
    show_side_by_side("a: 1\nb: 订单服务的名称\n", "a: 1\nb: \x1b\nc: 3\n", "x 1", "x 2")
    assert capsys.readouterr().out.splitlines() == [
        "x 1                  | x 2",
        "    1  a: 1          |     1  a: 1",
        "    2- b: 订单服务的 |     2+ b: \\x1b",
        "       名称          |",
        "                     |     3+ c: 3",
    ]
