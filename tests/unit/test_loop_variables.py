"""A loop's variable is named after what it holds."""

from __future__ import annotations

import ast
import re
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
_VAGUE = "e|each|it|one"
_SUSPECT = re.compile(rf"\b(for|lambda) [\w,*() ]*\b({_VAGUE})\b[\w,() ]*( in\b|:)")


def _python(source: str) -> list[int]:
    """Return the lines on which a loop, a comprehension or a lambda binds a vague name."""
    if not _SUSPECT.search(source):
        return []
    bound: list[tuple[str, int]] = []
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.For | ast.AsyncFor | ast.comprehension):
            names = (part for part in ast.walk(node.target) if isinstance(part, ast.Name))
            bound += ((name.id, name.lineno) for name in names)
        elif isinstance(node, ast.Lambda):
            bound += ((argument.arg, argument.lineno) for argument in node.args.args)
    return sorted(line for name, line in bound if re.fullmatch(_VAGUE, name))


def _matching_lines(pattern: str, source: str) -> list[int]:
    return [source.count("\n", 0, match.start()) + 1 for match in re.finditer(pattern, source)]


def _template(source: str) -> list[int]:
    return _matching_lines(rf"\{{%-? for (\w+, )*({_VAGUE})(, \w+)* in ", source)


def _java(source: str) -> list[int]:
    return _matching_lines(rf"\b({_VAGUE})\)? ->|for \([^;()]* ({_VAGUE}) :", source)


_FINDERS = {"py": _python, "html": _template, "java": _java}


@pytest.mark.parametrize(
    "pattern",
    [
        *(f"{folder}/**/*.py" for folder in ("src", "simulator", "tests", "benchmarks", "scripts")),
        "src/**/*.html",
        "java/src/**/*.java",
    ],
)
def test_no_loop_variable_has_a_vague_name(pattern: str) -> None:
    """No variable of a loop or a lambda is called `e`, `each`, `it` or `one`."""
    find = _FINDERS[pattern.rpartition(".")[2]]
    paths = [path for path in ROOT.glob(pattern) if "node_modules" not in path.parts]
    assert paths
    vague = [
        f"{path.relative_to(ROOT)}:{line}"
        for path in paths
        for line in find(path.read_text("utf-8"))
    ]
    assert not vague, "name the variable after what it holds, as in `for instance in instances`"


@pytest.mark.parametrize(
    ("language", "source"),
    [
        ("py", "for NAME in nodes: pass"),
        ("py", "ids = {key: NAME.id for key, NAME in nodes.items()}"),
        ("py", "nodes.sort(key=lambda NAME: NAME.id)"),
        ("html", "{% for NAME in nodes %}{% endfor %}"),
        ("java", "nodes.forEach(NAME -> NAME.close());"),
        ("java", "for (Node NAME : nodes) {}"),
    ],
)
def test_a_vague_name_is_found(language: str, source: str) -> None:
    """The check finds a vague name in every kind of loop, and accepts a good one."""
    find = _FINDERS[language]
    assert find(source.replace("NAME", "each")) == [1]
    assert find(source.replace("NAME", "node")) == []
