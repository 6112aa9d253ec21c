"""Jinja templates for `config render`. Imported on demand, because Jinja is optional.

Does not know where values come from. Invariant: a template prints the value that an item holds, or
fails; it never prints `None` or a method in the value's place.
"""

from __future__ import annotations

import traceback
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import click
import jinja2
from jinja2 import nodes
from jinja2.compiler import CodeGenerator, Frame

_CALLED = "()"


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
    return value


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
