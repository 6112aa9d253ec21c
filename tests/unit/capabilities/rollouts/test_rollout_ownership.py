"""Each part of a rollout's state has one owner, and a function that asks changes nothing."""

from __future__ import annotations

import ast
import dataclasses
import re
from collections.abc import Iterator
from pathlib import Path
from typing import get_args, get_type_hints

from ssgovern.capabilities.rollouts import model

FOLDER = Path(model.__file__).parent
TREES = {e.relative_to(FOLDER).as_posix(): ast.parse(e.read_text()) for e in FOLDER.rglob("*.py")}
OWNERS = {
    (): ("namespace", "group", "service", "number", "plan", "setup"),
    ("states/",): (
        *("phase", "mode", "wait", "since_ms", "step", "shifted_ms", "strikes"),
        *("accepted_episode", "events", "fleet", "marks"),
    ),
    ("judging/",): ("evidence", "tally", "baseline", "caller_watch"),
    ("driver.py", "states/round.py"): ("report",),
}
BEFORE_THE_START = ("preflight.py", "browsers.py", "operations.py", "record.py")
EXCEPTIONS = {
    # Older nodes read `promote --all` from the plan.
    ("states/machine.py", "plan"),
    # An aborted proposal has no outcome to send, and no driver that could record this.
    ("states/transitions.py", "report"),
    # The takeover records whether its notice was sent.
    ("driver.py", "marks"),
    # A listing trims its own copies.
    ("ledger.py", "tally"),
}
CHANGING = ("add", "append", "clear", "extend", "insert", "pop", "remove", "setdefault", "update")


def changed(tree: ast.AST) -> Iterator[str]:
    """Yield the attributes that some code assigns or changes in place, such as `rollout.step`."""
    for node in ast.walk(tree):
        if isinstance(node, ast.Attribute | ast.Subscript) and not isinstance(node.ctx, ast.Load):
            target = ast.unparse(node)
        elif isinstance(node, ast.Attribute) and node.attr in CHANGING:
            target = ast.unparse(node.value)
        else:
            continue
        yield from re.findall(r"^\w+\.\w+", target)


def test_only_its_owner_changes_a_part_of_the_state() -> None:
    owners = {name: paths for paths, names in OWNERS.items() for name in names}
    assert owners.keys() == {each.name for each in dataclasses.fields(model.Rollout)}
    writes = {
        (path, each.removeprefix("rollout."))
        for path, tree in TREES.items()
        for each in changed(tree)
        if each.startswith("rollout.") and path not in BEFORE_THE_START
    }
    assert {e for e in writes if not e[0].startswith(owners[e[1]])} == EXCEPTIONS


def test_no_class_of_the_state_has_more_than_25_fields() -> None:
    """Inherited fields count, so a new field belongs into one of the small parts."""
    sizes: dict[type, int] = {}

    def visit(hint: object) -> None:
        for each in get_args(hint):
            visit(each)
        if isinstance(hint, type) and hint.__module__.startswith("ssgovern.") and hint not in sizes:
            declared = getattr(hint, "model_fields", {}).items()
            hints = {name: each.annotation for name, each in declared} or get_type_hints(hint)
            sizes[hint] = len(hints)
            for each in hints.values():
                visit(each)

    visit(model.Rollout)
    assert {"Running", "Tally", "WatchedCaller"} <= {each.__name__ for each in sizes}
    assert max(sizes.values()) <= 25, sizes


def test_the_judge_cannot_make_a_transition() -> None:
    judging = [ast.unparse(tree) for path, tree in TREES.items() if path.startswith("judging/")]
    assert judging
    assert not any("rollouts.states" in each for each in judging)


def test_a_function_that_asks_changes_nothing() -> None:
    """That includes the functions that it calls, which are matched by their names."""
    functions = [
        node
        for path, tree in TREES.items()
        if path.startswith(("judging/", "states/"))
        for node in ast.walk(tree)
        if isinstance(node, ast.FunctionDef)
    ]

    def changes_an_argument(function: ast.FunctionDef) -> bool:
        given = {each.arg for each in function.args.args}
        calls = (e for e in ast.walk(function) if isinstance(e, ast.Call) and e.args)
        called = (ast.unparse(e.func) for e in calls if ast.unparse(e.args[0]) in given)
        return any(each.partition(".")[0] in given for each in changed(function)) or any(
            each.rpartition(".")[2] in commands for each in called
        )

    commands: set[str] = set()
    while more := {each.name for each in functions if changes_an_argument(each)} - commands:
        commands |= more
    assert {"advance", "weigh"} <= commands
    assert not [e for e in commands if re.match(r"_?(is|ha[sd]|may|can|needs|lacks|looks)(_|$)", e)]
