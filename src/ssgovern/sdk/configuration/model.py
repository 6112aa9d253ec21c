"""Converts a tree to a program's model type. Pure.

Dataclasses are built here. For pydantic and msgspec, scalars are prepared here from the text that
was typed, and the library builds and checks the model. A mismatch raises InvalidArgumentError with
the path of the offending value. Invariant: no error quotes a secret or a variable of the program,
or is chained to an error that does.
"""

from __future__ import annotations

import enum
import re
import sys
from collections.abc import Callable, Collection
from typing import Any, cast

from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.configuration.binding import Binder, child_path, fault_at
from ssgovern.sdk.configuration.fields import Kind, kind_of, validator_of
from ssgovern.sdk.configuration.scalars import (
    AmbiguityError,
    MismatchError,
    choice,
    scalar,
)
from ssgovern.sdk.configuration.settings_sources import without_overridden
from ssgovern.sdk.configuration.tree import (
    EMPTY,
    PlainScalar,
    Private,
    Tagged,
    Unconverted,
    is_null,
    plain,
    walk,
)

_SECTIONS = ("record", "mapping", "list")
_ERRORS_SHOWN = 3
_CHECK_CHARS_MAX = 300
_CONSTRAINTS = ("gt", "ge", "lt", "le", "multiple_of", "min_length", "max_length", "expected")
"""The members of a pydantic error's context that come from the model, and not from the input."""
_MSGSPEC_PLACE = re.compile(r" - at `\$\.?([^`]+)`\Z")


class _Mode(enum.Enum):
    BUILD = enum.auto()
    PREPARE = enum.auto()
    """A library builds the model, and decides about the values that do not fit here."""
    PASS = enum.auto()
    """As PREPARE, but the program's own validator expects text, not what it would be parsed to."""


def converted[T](value: Any, model: type[T]) -> T:
    """Convert JSON that a program wrote to `model`. Raises InvalidArgumentError."""
    if value is None and kind_of(model).form == "record":
        value = EMPTY
    return cast("T", Converter(secret=False, is_typed=False).convert(value, model))


class Converter:
    """Converts one tree. If a person typed it (`is_typed`), it must have passed a `Binder`."""

    def __init__(
        self, *, secret: bool, is_typed: bool = True, referenced: Collection[str] = ()
    ) -> None:
        self.binder = Binder(secret=secret, referenced=referenced)
        """Binds the members of unions, which are known only once the layers are merged."""
        self._secret = secret
        self._is_typed = is_typed
        self._declared: set[str] = set()

    def convert(self, tree: Any, hint: Any) -> Any:
        """Return the value of a tree as a `hint`. Raises InvalidArgumentError."""
        return self._child(tree, kind_of(hint), "", _Mode.BUILD)

    def _child(self, tree: Any, kind: Kind, path: str, mode: _Mode) -> Any:
        try:
            return self._value(tree, kind, path, mode)
        except MismatchError as error:
            # A library would report a null, which nobody typed.
            is_blank = tree is EMPTY and mode is _Mode.PREPARE and kind.type in (str, int, float)
            if mode is _Mode.BUILD or is_blank or isinstance(error, AmbiguityError):
                raise fault_at(path, f"{error} is needed{self._instead(tree)}") from None
        # Libraries read True as the number 1.
        value = plain(tree)
        return str(tree) if type(value) is bool else value

    def _value(self, tree: Any, kind: Kind, path: str, mode: _Mode) -> Any:
        if kind.is_optional and (is_null(tree) or (tree == "" and not self._can_be_empty(kind))):
            return None
        if kind.library and mode is _Mode.BUILD:
            inner = kind._replace(library="")
            prepared = self._child(tree, inner, path, _Mode.PREPARE) if self._is_typed else tree
            validate = validator_of(kind, self.convert)
            return self._checked(lambda: validate(prepared), tree, kind, path)
        if kind.has_reader and mode is _Mode.PREPARE:
            mode = _Mode.PASS
        if tree is EMPTY and kind.form in _SECTIONS:
            tree = [] if kind.form == "list" else {}
        if isinstance(tree, Tagged) and kind.form not in ("any", "union"):
            if kind.type is Tagged:
                return plain(tree)
            raise AmbiguityError("a value without a tag (put text that starts with ! in quotes)")
        match kind.form:
            case "any":
                return tree if kind.type is Unconverted else plain(tree)
            case "scalar" | "literal":
                return self._scalar(tree, kind, mode)
            case "union":
                return self._one_of(tree, kind, path, mode)
            case "list" | "tuple":
                return self._list(tree, kind, path, mode)
            case "mapping":
                return self._mapping(tree, kind, path, mode)
            case "record":
                return self._record(tree, kind, path, mode)

    def _scalar(self, tree: Any, kind: Kind, mode: _Mode) -> Any:
        if mode is not _Mode.BUILD and (kind.type in (str, bytes) or _is_library_text(kind)):
            return scalar(tree, str)
        if mode is _Mode.PASS and kind.form == "scalar":
            if type(plain(tree)) in (int, float) or kind.type in (int, float):
                # Raises AmbiguityError if the library would guess.
                scalar(tree, kind.type)
            return plain(tree)
        value = choice(tree, kind.args) if kind.form == "literal" else scalar(tree, kind.type)
        # msgspec accepts a combination of flags only as its number.
        is_flag = kind.form == "scalar" and isinstance(value, enum.Flag)
        return value.value if is_flag and mode is not _Mode.BUILD else value

    def _can_be_empty(self, kind: Kind) -> bool:
        """Whether empty text is a value of a type. If not, it means None, as in `timeout=`."""
        if kind.form == "union":
            return any(self._can_be_empty(kind_of(argument)) for argument in kind.args)
        if kind.form == "literal":
            return "" in kind.args
        if kind.form != "scalar":
            return True
        if kind.library:
            try:
                validator_of(kind, self.convert)("")
            except ValueError:
                return False
            return True
        if issubclass(kind.type, enum.Enum):
            return any(option.value == "" for option in kind.type)
        return issubclass(kind.type, (str, bytes))

    def _list(self, tree: Any, kind: Kind, path: str, mode: _Mode) -> Any:
        if isinstance(tree, str) and path and self._is_typed and mode is not _Mode.PASS:
            tree = _split(tree)
        if not isinstance(tree, (list, tuple, set)):
            raise MismatchError("a list")
        if kind.form == "tuple" and len(tree) != len(kind.args):
            raise MismatchError(f"a list of {len(kind.args)} values")
        kinds = list(map(kind_of, kind.args)) if kind.form == "tuple" else [kind_of(kind.args[0])]
        values = [
            self._child(child, kinds[number % len(kinds)], f"{path}[{number}]", mode)
            for number, child in enumerate(tree)
        ]
        if mode is not _Mode.BUILD:
            return values
        return self._checked(lambda: kind.type(values), tree, kind, path)

    def _mapping(self, tree: Any, kind: Kind, path: str, mode: _Mode) -> Any:
        if not isinstance(tree, dict):
            raise MismatchError("a mapping")
        keys, inner = map(kind_of, kind.args)
        values = kind.type()
        for typed, child in tree.items():
            here = child_path(path, self.binder.shown(typed))
            if (key := self._child(typed, keys, here, mode)) in values:
                raise fault_at(here, "it is set twice, in different spellings: remove one")
            values[key] = self._child(child, inner, here, mode)
        return values

    def _record(self, tree: Any, kind: Kind, path: str, mode: _Mode) -> Any:
        if (
            isinstance(tree, list)
            and issubclass(kind.type, tuple)
            and len(tree) <= len(kind.fields)
        ):
            tree = dict(zip(kind.fields, tree, strict=False))
        if not isinstance(tree, dict):
            raise MismatchError("a mapping")
        if not self._is_typed:
            tree = {str(key).replace("-", "_"): child for key, child in tree.items()} | tree
        elif kind.model is not None:
            tree = without_overridden(tree, kind)
        self._declared.update(kind.fields)
        given = {}
        for name, field in kind.fields.items():
            inner, here = kind.field(name), child_path(path, name)
            if name not in tree:
                if field.is_required and mode is _Mode.BUILD:
                    raise InvalidArgumentError(f"{here} is missing", field="content")
            elif field.is_required or tree[name] is not EMPTY or not _is_section(inner):
                given[name] = self._child(tree[name], inner, here, mode)
        if mode is _Mode.BUILD:
            return self._checked(lambda: kind.type(**given), tree, kind, path)
        return plain({key: child for key, child in tree.items() if key not in kind.fields}) | given

    def _one_of(self, tree: Any, kind: Kind, path: str, mode: _Mode) -> Any:
        """Convert to the member of a union that fits best; among equals, to the first."""
        members = [kind.part(argument) for argument in kind.args]
        accepts_text = any(option.type is str for option in members)
        candidates = []
        errors: list[Exception] = []
        for member in members:
            binder = Binder(secret=self._secret)
            try:
                bound = binder.bound(tree, member, path) if self._is_typed else tree
            except InvalidArgumentError as error:
                errors.append(error)
                continue
            rank = (_misfits(bound, member), len(binder.unknown), _is_foreign(tree, member))
            candidates.append((rank, member, bound, binder.unknown))
        for _, member, bound, unknown in sorted(candidates, key=lambda candidate: candidate[0]):
            try:
                value = self._value(bound, member, path, mode)
            except (MismatchError, InvalidArgumentError) as error:
                errors.append(error)
                continue
            if not (accepts_text and _changes_text(tree, value)):
                self.binder.unknown += unknown
                return value
        for failure in errors:
            if isinstance(failure, (InvalidArgumentError, AmbiguityError)):
                raise failure
        raise MismatchError(" or ".join(dict.fromkeys(map(str, errors))))

    # --- faults ----------------------------------------------------------------------------

    def _is_hidden(self, tree: Any) -> bool:
        return self._secret or any(isinstance(leaf, Private) for _, leaf in walk(tree))

    def _instead(self, tree: Any) -> str:
        if self._is_hidden(tree):
            return " (the value is not shown: it may be secret)"
        if tree is EMPTY:
            return ', but the key has no value: remove the key, or write "" for empty text'
        shown = (
            f"{tree!s:.80}" if isinstance(tree, (PlainScalar, Tagged)) else f"{plain(tree)!r:.80}"
        )
        return f", not {shown}"

    def _checked(self, build: Callable[[], Any], tree: Any, kind: Kind, path: str) -> Any:
        """Run the model's own code, and turn its exception or exit into a fault of this version."""
        try:
            return build()
        except (Exception, SystemExit) as error:  # noqa: BLE001 (the program's code may raise anything)
            hidden = self._is_hidden(tree)
            if type(error).__module__.startswith("pydantic_core") and hasattr(error, "errors"):
                problems = [
                    self._of_pydantic(detail, path, hidden=hidden) for detail in error.errors()
                ]
                fault = fault_at("", "; ".join(problems[:_ERRORS_SHOWN]))
            else:
                name = getattr(kind.model or kind.type, "__name__", "the model")
                why = f"{error!s:.{_CHECK_CHARS_MAX}}"
                if hidden:
                    path = self._place_of_msgspec(error, path)
                    why = f"{type(error).__name__} (its text is not shown: it may quote a secret)"
                fault = fault_at(path, f"{name} rejects it: {why or type(error).__name__}")
        raise fault

    def _place_of_msgspec(self, error: BaseException, path: str) -> str:
        """Extend a path by the declared fields that the end of msgspec's message names."""
        found = _MSGSPEC_PLACE.search(str(error)) if type(error).__module__ == "msgspec" else None
        names = [part.partition("[")[0] for part in found[1].split(".")] if found else []
        for name in filter(self._declared.__contains__, names):
            path = child_path(path, name)
        return path

    def _of_pydantic(self, error: dict[str, Any], path: str, *, hidden: bool) -> str:
        for step in error["loc"]:
            path = child_path(path, step if step in self._declared else self.binder.shown(step))
        why = f"{_without_input(error) if hidden else error['msg']:.{_CHECK_CHARS_MAX}}"
        return f"{path}: {why}" if path else why


def _without_input(error: dict[str, Any]) -> str:
    """Return pydantic's message for an error, built only from what the model itself declares."""
    # The program has loaded pydantic, or there would be no such error.
    known_error = sys.modules["pydantic_core"].PydanticKnownError
    declared = {key: value for key, value in error.get("ctx", {}).items() if key in _CONSTRAINTS}
    try:
        return str(known_error(error["type"], declared or None).message())
    except KeyError, TypeError:
        # The type is the program's own, or its message needs a part of the input.
        return f"it fails the check {error['type']} (the details are not shown: they may be secret)"


def _split(text: str) -> list[str]:
    """Read `a, b` as a list."""
    if is_null(text) or text.lstrip().startswith("[") or "\n" in text.strip():
        raise MismatchError("a list")
    if isinstance(text, PlainScalar) and "," not in text:
        return [text]
    marked = Private if isinstance(text, Private) else str
    return [marked(part.strip()) for part in text.split(",")] if text.strip() else []


def _is_section(kind: Kind) -> bool:
    if kind.form == "union":
        return any(_is_section(kind_of(argument)) for argument in kind.args)
    return kind.form in _SECTIONS


def _is_library_text(kind: Kind) -> bool:
    """Whether a type is pydantic's `SecretStr` or one of its relatives."""
    return kind.form == "scalar" and kind.type.__name__.startswith("Secret")


def _misfits(tree: Any, kind: Kind) -> int:
    """Count the missing fields of a record, and the Literal fields that have another value."""
    if kind.form != "record" or not isinstance(tree, dict):
        return 0
    count = 0
    for name, field in kind.fields.items():
        if name not in tree:
            count += field.is_required
        elif (inner := kind_of(field.hint)).form == "literal":
            try:
                choice(tree[name], inner.args)
            except MismatchError:
                count += len(kind.fields)
    return count


def _is_foreign(tree: Any, kind: Kind) -> bool:
    """Whether a member of a union differs from the type that the value has without a model."""
    if isinstance(tree, (dict, list)):
        return kind.form in ("scalar", "literal")
    value = plain(tree)
    if isinstance(value, str) or kind.form != "scalar":
        return kind.form not in ("scalar", "literal")
    return type(value) is not kind.type


def _changes_text(tree: Any, value: Any) -> bool:
    """Whether text was read as a number or boolean that is written otherwise, as `007` is."""
    return (
        isinstance(plain(tree), str)
        and type(value) in (int, float, bool)
        and str(value).lower() != tree.lower()
    )
