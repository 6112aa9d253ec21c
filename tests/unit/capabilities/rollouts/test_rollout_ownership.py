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
TREES = {
    path.relative_to(FOLDER).as_posix(): ast.parse(path.read_text())
    for path in FOLDER.rglob("*.py")
}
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
    assert owners.keys() == {field.name for field in dataclasses.fields(model.Rollout)}
    writes = {
        (path, name.removeprefix("rollout."))
        for path, tree in TREES.items()
        for name in changed(tree)
        if name.startswith("rollout.") and path not in BEFORE_THE_START
    }
    assert {write for write in writes if not write[0].startswith(owners[write[1]])} == EXCEPTIONS


def test_no_class_of_the_state_has_more_than_25_fields() -> None:
    """Inherited fields count, so a new field belongs into one of the small parts."""
    sizes: dict[type, int] = {}

    def visit(hint: object) -> None:
        for argument in get_args(hint):
            visit(argument)
        if isinstance(hint, type) and hint.__module__.startswith("ssgovern.") and hint not in sizes:
            declared = getattr(hint, "model_fields", {}).items()
            hints = {name: field.annotation for name, field in declared} or get_type_hints(hint)
            sizes[hint] = len(hints)
            for annotation in hints.values():
                visit(annotation)

    visit(model.Rollout)
    assert {"Running", "Tally", "WatchedCaller"} <= {size.__name__ for size in sizes}
    assert max(sizes.values()) <= 25, sizes


def test_the_judge_cannot_make_a_transition() -> None:
    judging = [ast.unparse(tree) for path, tree in TREES.items() if path.startswith("judging/")]
    assert judging
    assert not any("rollouts.states" in name for name in judging)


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
        given = {argument.arg for argument in function.args.args}
        calls = (node for node in ast.walk(function) if isinstance(node, ast.Call) and node.args)
        called = (ast.unparse(call.func) for call in calls if ast.unparse(call.args[0]) in given)
        return any(name.partition(".")[0] in given for name in changed(function)) or any(
            name.rpartition(".")[2] in commands for name in called
        )

    commands: set[str] = set()
    while (
        more := {function.name for function in functions if changes_an_argument(function)}
        - commands
    ):
        commands |= more
    assert {"advance", "weigh"} <= commands
    assert not [
        command
        for command in commands
        if re.match(r"_?(is|ha[sd]|may|can|needs|lacks|looks)(_|$)", command)
    ]
