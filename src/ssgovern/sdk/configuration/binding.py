"""Arranges the keys of one document as a model declares them. Pure.

`pool.max-size` becomes `max_size` under `pool`, and `hosts[0]` an entry of a list. This comes
before layers are merged, so that a later layer wins however it spells a key. Values are unchanged.
"""

from __future__ import annotations

import difflib
import re
from collections.abc import Collection, Iterator, Sequence
from typing import Any

from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.configuration.fields import Kind, kind_of
from ssgovern.sdk.configuration.tree import EMPTY, Tagged, relaxed

_STEP = re.compile(r"[.\[]")
_BRACKETED = re.compile(r"\[([^\]]*)\](?:\.(.+)|(\[.+))?", re.DOTALL)
_INDEXED = re.compile(r"(.+?)(\[[0-9]+\].*)", re.DOTALL)
_SUGGESTIONS_MAX = 20
_TYPO_CHARS_MIN = 4
_ANYTHING = kind_of(Any)


def child_path(path: str, key: object) -> str:
    """Return the path of a mapping's entry."""
    return f"{path}.{key}" if path else str(key)


def fault_at(path: str, problem: str) -> InvalidArgumentError:
    """Return the error for a value that does not fit."""
    return InvalidArgumentError(f"{path}: {problem}" if path else problem, field="content")


class Binder:
    """Binds documents, and collects the keys that the model does not declare."""

    def __init__(self, *, secret: bool, referenced: Collection[str] = ()) -> None:
        """`referenced` has the relaxed paths that placeholders read, and their sections."""
        self.unknown: list[str] = []
        """The path of each undeclared key, with the field that was probably meant."""
        self.misspelt: list[str] = []
        """Those of `unknown` that resemble a field."""
        self.typos: list[str] = []
        """Those of `misspelt` that are one slip away from a field that the document leaves out."""
        self._secret = secret
        self._referenced = referenced

    def shown(self, key: object) -> str:
        """Return a key that the model does not declare, as a message may show it."""
        if self._secret:
            return "<name hidden>"
        # An escape can stand for half a character, which cannot be logged.
        return f"{key!s:.80}".encode(errors="backslashreplace").decode()

    def bound(self, tree: Any, kind: Kind, path: str = "") -> Any:
        """Return a tree with the model's keys. Raises InvalidArgumentError."""
        return self._bound([tree], kind, path)

    def _bound(self, parts: Sequence[Any], kind: Kind, path: str) -> Any:
        """Bind a value that the document gives in several `parts`, as dotted keys do."""
        if kind.form == "record":
            # The tag of a mapping names a class, and the model has its own.
            parts = [_untagged(part) for part in parts]
        parts = [part for part in parts if part is not EMPTY] or [EMPTY]
        if all(isinstance(part, dict) for part in parts):
            entries = [entry for part in parts for entry in part.items()]
            return self._section(entries, kind, path)
        if any(part != parts[0] for part in parts[1:]):
            raise fault_at(path, "it is set twice, in different spellings: remove one")
        if isinstance(parts[0], list) and kind.form in ("list", "tuple"):
            return self._list([[part] for part in parts[0]], kind, path)
        return parts[0]

    def _section(self, entries: list[tuple[Any, Any]], kind: Kind, path: str) -> Any:
        if kind.form == "record":
            return self._record(entries, kind, path)
        groups: dict[Any, list[Any]] = {}
        indexed = [_BRACKETED.fullmatch(str(key)) for key, _ in entries]
        if (
            entries
            and all(match and match[1].isdecimal() for match in indexed)
            and kind.form != "mapping"
        ):
            for found, (_, value) in zip(filter(None, indexed), entries, strict=True):
                groups.setdefault(int(found[1]), []).append(_nested(found[2] or found[3], value))
            if max(groups) >= len(groups):
                raise fault_at(path, "the list has a gap: number its entries from [0] on")
            return self._list([groups[number] for number in range(len(groups))], kind, path)
        inner = kind.part(kind.args[-1]) if kind.form == "mapping" else _ANYTHING
        for key, value in entries:
            head, rest = _split_key(key, value, inner) if kind.form == "mapping" else (key, "")
            groups.setdefault(head, []).append(_nested(rest, value))
        return {
            key: self._bound(parts, inner, child_path(path, self.shown(key)))
            for key, parts in groups.items()
        }

    def _list(self, entries: list[list[Any]], kind: Kind, path: str) -> list[Any]:
        hints = kind.args if kind.form == "tuple" and len(kind.args) == len(entries) else ()
        inner = kind.part(kind.args[0]) if kind.form == "list" else _ANYTHING
        return [
            self._bound(parts, kind.part(hints[number]) if hints else inner, f"{path}[{number}]")
            for number, parts in enumerate(entries)
        ]

    def _record(self, entries: list[tuple[Any, Any]], kind: Kind, path: str) -> dict[Any, Any]:
        names = _names_of(kind)
        groups: dict[str, list[Any]] = {}
        extra = {}
        undeclared = []
        for key, value in entries:
            for head, rest in _splits(str(key)):
                name = names.get(head) or names.get(relaxed(head))
                if name and not (rest and _is_leaf(kind.field(name))):
                    groups.setdefault(name, []).append(_nested(rest, value))
                    break
            else:
                if kind.extra != "ignored" or kind.has_reader:
                    extra[key] = value
                if kind.extra != "allowed":
                    undeclared.append((str(key), value))
        # The program's own validator may read any key.
        unset = [] if kind.has_reader else [name for name in kind.fields if name not in groups]
        for key, value in undeclared:
            self._add_unknown(
                key,
                kind,
                path,
                [candidate for candidate in unset if _is_typo(key, value, candidate, kind)],
            )
        return extra | {
            name: self._bound(parts, kind.field(name), child_path(path, name))
            for name, parts in groups.items()
        }

    def _add_unknown(self, key: str, kind: Kind, path: str, meant: list[str]) -> None:
        if not meant and relaxed(child_path(path, key)) in self._referenced:
            return
        near = meant
        if not meant and len(self.unknown) < _SUGGESTIONS_MAX:
            near = difflib.get_close_matches(_STEP.split(key)[0][:80], kind.fields, 1, 0.7)
        hint = f" (did you mean {near[0]}?)" if near else ""
        self.unknown.append(child_path(path, self.shown(key)) + hint)
        if near:
            self.misspelt.append(self.unknown[-1])
        if meant:
            self.typos.append(self.unknown[-1])


def _is_typo(key: str, value: Any, name: str, kind: Kind) -> bool:
    """Whether a key is a field's name with one letter added, dropped, replaced or moved by one.

    Short names and numbered ones resemble each other by chance: `mode` and `node`, `db` and `db2`.
    """
    head = _STEP.split(key)[0]
    typed, wanted = relaxed(head), relaxed(name)
    if abs(len(typed) - len(wanted)) > 1 or len(wanted) < _TYPO_CHARS_MIN:
        return False
    is_section = isinstance(value, dict) or key.startswith(f"{head}.")
    if is_section != (kind.field(name).form in ("record", "mapping")):
        return False
    left, right = typed, wanted
    while left and left[:1] == right[:1]:
        left, right = left[1:], right[1:]
    if left[:1].isdigit() or right[:1].isdigit():
        return False
    is_replaced = left[1:] == right[1:] and len(wanted) > _TYPO_CHARS_MIN
    return is_replaced or left[1:] == right or left in (right[1:], right[1::-1] + right[2:])


def _untagged(tree: Any) -> Any:
    return tree.value if isinstance(tree, Tagged) and isinstance(tree.value, dict) else tree


def _nested(rest: str | None, value: Any) -> Any:
    return {rest: value} if rest else value


def _is_leaf(kind: Kind) -> bool:
    if kind.form == "union":
        return all(_is_leaf(kind_of(argument)) for argument in kind.args)
    return kind.form in ("scalar", "literal")


def _names_of(kind: Kind) -> dict[str, str]:
    """Map each spelling to its field. An exact name wins over an alias or a relaxed name."""
    exact = {alias: name for name, field in kind.fields.items() for alias in field.aliases}
    exact |= {name: name for name in kind.fields}
    # `user-name` means `user_name`, even if there is also a field `username`.
    exact = {spelling.replace("_", "-"): name for spelling, name in exact.items()} | exact
    return {relaxed(spelling): name for spelling, name in exact.items()} | exact


def _splits(key: str) -> Iterator[tuple[str, str]]:
    """Yield the whole key, and then each way to read it as a name followed by a path."""
    yield key, ""
    for step in _STEP.finditer(key, 1, 1_000):
        if rest := key[step.start() :].removeprefix("."):
            yield key[: step.start()], rest


def _split_key(key: Any, value: Any, inner: Kind) -> tuple[Any, str]:
    """Split the key of a mapping's entry, which may itself contain dots, as host names do."""
    if not isinstance(key, str) or inner.form == "any":
        return key, ""
    if (found := _BRACKETED.fullmatch(key)) and (not _is_leaf(inner) or key[-1] == "]"):
        return found[1], found[2] or found[3] or ""
    if inner.form in ("list", "tuple") and (found := _INDEXED.fullmatch(key)):
        return found[1], found[2]
    if (
        inner.form not in ("record", "mapping")
        or value is EMPTY
        or isinstance(value, (dict, Tagged))
    ):
        return key, ""
    names, splits = _names_of(inner), list(_splits(key))[1:]
    fitting = (split for split in splits if relaxed(_STEP.split(split[1])[0]) in names)
    return next(fitting, splits[0] if splits else (key, ""))
