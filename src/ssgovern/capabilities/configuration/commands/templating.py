"""Jinja templates for `config render`. Imported on demand, because Jinja is optional.

Does not know where values come from. Invariant: a template prints the value that an item holds, or
fails; it never prints `None` or a method in the value's place.
"""

from __future__ import annotations

import copy
import json
import re
import traceback
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import click
import jinja2
from jinja2 import nodes
from jinja2.compiler import CodeGenerator, Frame

from ssgovern.sdk.configuration.tree import PlainScalar, plain

_CALLED = "()"
_DECIMAL = re.compile(r"-?[0-9]+\.[0-9]+")
_TYPE_TESTS = ("true", "false", "boolean", "integer", "sameas")


class _Decimal(float):
    """A number that keeps its digits, because `1.10` may be a version."""

    typed: str

    def __str__(self) -> str:
        return self.typed


class _Switch(int):
    """A boolean typed as `on`, `no` or similar, which nginx and Redis need in that spelling.

    `bool` cannot be subclassed, so it is converted for Jinja's type tests and for `tojson`.
    """

    typed: str

    def __repr__(self) -> str:
        return repr(bool(self))


def template_value(tree: Any) -> Any:
    """Return a new copy of the value that a tree has without a model, which prints as typed."""
    if isinstance(tree, dict):
        keys = plain(dict.fromkeys(tree))
        return dict(zip(keys, map(template_value, tree.values()), strict=True))
    if isinstance(tree, list):
        return [template_value(child) for child in tree]
    value = plain(tree)
    spelt: _Decimal | _Switch
    if isinstance(tree, PlainScalar) and type(value) is float and _DECIMAL.fullmatch(tree):
        spelt = _Decimal(value)
    elif (
        isinstance(tree, PlainScalar)
        and type(value) is bool
        and tree.lower() not in ("true", "false")
    ):
        spelt = _Switch(value)
    else:
        return copy.deepcopy(value)
    spelt.typed = str(tree)
    return spelt


def _bools(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: _bools(element) for key, element in value.items()}
    if isinstance(value, (list, tuple)):
        return [_bools(element) for element in value]
    return bool(value) if isinstance(value, _Switch) else value


def _with_bools(test: Any) -> Callable[..., bool]:
    return lambda *values: test(*(bool(x) if isinstance(x, _Switch) else x for x in values))


class _Generator(CodeGenerator):
    """Marks called attributes, so that `a.items()` is the method and `a.items` is the key."""

    def visit_Template(self, node: nodes.Template, frame: Frame | None = None) -> None:  # noqa: N802
        for call in node.find_all(nodes.Call):
            if isinstance(call.node, nodes.Getattr):
                call.node.attr += _CALLED
        super().visit_Template(node, frame)


class _Environment(jinja2.Environment):
    code_generator_class = _Generator

    def getattr(self, obj: Any, attribute: str) -> Any:
        if isinstance(obj, Mapping) and not attribute.endswith(_CALLED):
            return self.getitem(obj, attribute)
        return super().getattr(obj, attribute.removesuffix(_CALLED))

    def getitem(self, obj: Any, argument: Any) -> Any:
        if isinstance(obj, Mapping) and isinstance(argument, str) and argument not in obj:
            return self.undefined(obj=obj, name=argument)
        return super().getitem(obj, argument)


def _printable(value: object) -> object:
    if value is None:
        raise jinja2.TemplateRuntimeError(
            "the value is null: publish one, or write `| default('', true)` in the template"
        )
    if callable(value) and not isinstance(value, jinja2.Undefined):
        raise jinja2.TemplateRuntimeError("this is a method, not a value: is the section missing?")
    return value.typed if isinstance(value, _Switch) else value


def load_template(path: Path) -> jinja2.Template:
    """Compile a template. Raises ClickException."""
    environment = _Environment(
        loader=jinja2.FileSystemLoader(path.parent, encoding="utf-8-sig"),
        undefined=jinja2.StrictUndefined,
        finalize=_printable,
        keep_trailing_newline=True,
        # Do not escape values: the output may be any kind of file, not just HTML.
        autoescape=False,
    )
    environment.tests.update({name: _with_bools(environment.tests[name]) for name in _TYPE_TESTS})
    environment.policies["json.dumps_function"] = lambda x, **how: json.dumps(_bools(x), **how)
    try:
        return environment.get_template(path.name)
    except jinja2.TemplateSyntaxError as error:
        raise click.ClickException(f"{error.name} line {error.lineno}: {error.message}") from error
    except UnicodeDecodeError as error:
        raise click.ClickException(f"{path} is not UTF-8: save it as UTF-8") from error


def spells_out(template: jinja2.Template, name: str) -> bool:
    """Whether a template's own file has a name in quotes, so that the name is not computed."""
    try:
        source = Path(template.filename or "").read_text("utf-8", "replace")
    except OSError:
        return False
    return f'"{name}"' in source or f"'{name}'" in source


def describe_failure(template: jinja2.Template, error: Exception, *, secret: bool) -> str:
    """Return where and why rendering failed. With `secret`, omit a reason that may quote it."""
    place = template.name
    # Jinja rewrites tracebacks, so that its frames name a template's file and line.
    for frame, line in traceback.walk_tb(error.__traceback__):
        if "__jinja_exception__" in frame.f_globals:
            place = f"{Path(frame.f_code.co_filename).name} line {line}"
    if secret:
        return f"{place}: {type(error).__name__} (no details, because the template reads a secret)"
    kind = "" if isinstance(error, jinja2.TemplateError) else f"{type(error).__name__}: "
    return f"{place}: {kind}{error}"
