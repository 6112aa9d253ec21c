"""Compiles the expressions of the parameter `filter`. Pure.

Invariants: an expression is either applied in full or rejected; an invalid one is rejected even if
there are no documents to filter; evaluation takes time linear in the expression's length, which is
why regular expressions (`matches`) are rejected.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import NoReturn

from ssgovern.errors import InvalidArgumentError
from ssgovern.protocols.consul import limits

type Predicate = Callable[[Mapping[str, object]], bool]

ANY_KEY = "*"
"""Stands for any key. Filters are checked against a sample document, in which this key marks an
object whose keys are chosen by users, such as `Meta`.
"""

_TOKEN = re.compile(r'\s*("(?:[^"\\]|\\.)*"|`[^`]*`|==|!=|[()\[\]]|[^\s"`()\[\]=!]+)')
_NOT_WORDS = frozenset(("(", ")", "[", "]", "==", "!=", ""))
_TRUTH = dict.fromkeys(("true", "t", "1"), True) | dict.fromkeys(("false", "f", "0"), False)


def compile_filter(text: str, sample: Mapping[str, object]) -> Predicate:
    """Compile a filter expression for documents that have the same structure as `sample`.

    Every list in `sample` must have an element. Raises InvalidArgumentError.
    """
    if len(text) > limits.CONSUL_FILTER_CHARS_MAX:
        _reject(f"it is longer than {limits.CONSUL_FILTER_CHARS_MAX} characters")
    return _FilterParser(_tokens(text.strip()), sample).whole()


def _reject(reason: str) -> NoReturn:
    raise InvalidArgumentError(
        f"Failed to create boolean expression evaluator: {reason}", field="filter"
    )


def _tokens(text: str) -> list[str]:
    found, at = [], 0
    while at < len(text):
        token = _TOKEN.match(text, at)
        if token is None:
            _reject(f"cannot read {text[at : at + 20]!r}")
        found.append(token[1])
        at = token.end()
    return found


class _FilterParser:
    """Recursive descent: `or` binds weakest, then `and`, then `not`."""

    def __init__(self, tokens: list[str], sample: Mapping[str, object]) -> None:
        self._rest = ["", *reversed(tokens)]
        self._sample = sample

    def whole(self) -> Predicate:
        found = self._any_of(0)
        if self._rest[-1]:
            _reject(f"unexpected {self._rest[-1]!r}")
        return found

    def _skip(self, token: str) -> bool:
        is_next = self._rest[-1] == token
        if is_next:
            self._rest.pop()
        return is_next

    def _expect(self, token: str) -> None:
        if not self._skip(token):
            _reject(f"expected {token!r}")

    def _word(self) -> str:
        if self._rest[-1] in _NOT_WORDS:
            _reject("expected a selector or a value")
        return self._rest.pop()

    def _any_of(self, depth: int) -> Predicate:
        parts = [self._all_of(depth)]
        while self._skip("or"):
            parts.append(self._all_of(depth))
        return lambda document: any(part(document) for part in parts)

    def _all_of(self, depth: int) -> Predicate:
        parts = [self._single(depth)]
        while self._skip("and"):
            parts.append(self._single(depth))
        return lambda document: all(part(document) for part in parts)

    def _single(self, depth: int) -> Predicate:
        if depth > limits.CONSUL_FILTER_DEPTH_MAX:
            _reject(f"it is nested more than {limits.CONSUL_FILTER_DEPTH_MAX} times")
        if self._skip("not"):
            inner = self._single(depth + 1)
            return lambda document: not inner(document)
        if self._skip("("):
            inner = self._any_of(depth + 1)
            self._expect(")")
            return inner
        return self._comparison()

    def _comparison(self) -> Predicate:
        first = self._word()
        if self._rest[-1] == "in" or self._rest[-2:] == ["in", "not"]:
            negated = self._skip("not")
            self._expect("in")
            return self._contains(self._path(self._word()), _value_of(first), negated)
        path = self._path(first)
        if self._rest[-1] in ("==", "!="):
            negated = self._rest.pop() == "!="
            return self._equals(path, _value_of(self._word()), negated)
        if self._skip("is"):
            negated = self._skip("not")
            self._expect("empty")
            self._selected(path, "is empty", (str, list, dict))
            return _any_value(path, lambda value: not value, negated)
        negated = self._skip("not")
        if self._skip("contains"):
            return self._contains(path, _value_of(self._word()), negated)
        _reject(
            f"the operator {self._rest[-1]!r} is not supported: use ==, !=, in, not in, contains, "
            "not contains, is empty or is not empty"
        )

    def _path(self, word: str) -> list[str]:
        path = word.split(".")
        while self._skip("["):
            path.append(_value_of(self._word()))
            self._expect("]")
            if self._rest[-1].startswith("."):
                path += self._rest.pop()[1:].split(".")
        return path

    def _selected(self, path: list[str], operator: str, kinds: tuple[type, ...]) -> object:
        """Return the value that a selector picks from the sample document. The expression is
        rejected unless the value's type is in `kinds`.
        """
        value: object = self._sample
        for name in path:
            value = value[0] if isinstance(value, list) else value
            value = value.get(ANY_KEY, value.get(name)) if isinstance(value, dict) else None
        if value is None:
            _reject(f'Selector "{".".join(path)}" is not valid')
        if not isinstance(value, kinds):
            _reject(f'{operator!r} cannot be applied to "{".".join(path)}"')
        return value

    def _equals(self, path: list[str], text: str, negated: bool) -> Predicate:
        sample = self._selected(path, "==", (str, int))
        wanted: object = text
        if isinstance(sample, bool):
            wanted = _TRUTH.get(text.lower())
        elif isinstance(sample, int):
            wanted = int(text) if re.fullmatch(r"-?[0-9]{1,20}", text) else None
        if wanted is None:
            _reject(f'"{".".join(path)}" cannot have the value {text!r}')
        return _any_value(path, lambda value: value == wanted, negated)

    def _contains(self, path: list[str], text: str, negated: bool) -> Predicate:
        sample = self._selected(path, "in", (str, list, dict))
        if isinstance(sample, list) and not isinstance(sample[0], str):
            _reject(f'"{".".join(path)}" is not a list of texts')
        return _any_value(
            path, lambda value: isinstance(value, str | list | dict) and text in value, negated
        )


def _value_of(token: str) -> str:
    if token[0] == "`":
        return token[1:-1]
    try:
        return str(json.loads(token)) if token[0] == '"' else token
    except ValueError:
        _reject(f"{token} is not a valid text")


def _any_value(path: list[str], holds: Callable[[object], bool], negated: bool) -> Predicate:
    # As in Consul, a selector that passes through a list matches if any element matches. A negation
    # applies to each element, not to the overall result.
    return lambda document: any(holds(value) != negated for value in _values(document, path))


def _values(value: object, path: Sequence[str]) -> Iterator[object]:
    if not path or value is None:
        yield value
    elif isinstance(value, list):
        for element in value:
            yield from _values(element, path)
    elif isinstance(value, dict):
        yield from _values(value.get(path[0]), path[1:])
